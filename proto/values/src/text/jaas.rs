//! Parses the value of Kafka's `sasl.jaas.config`.

use std::collections::BTreeMap;

/// Parses the options of `some.LoginModule required name="value" other=value;`.
pub fn options(text: &str) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    let mut rest = text.trim();
    while let Some((before, after)) = rest.split_once('=') {
        let name = before.split_whitespace().last().unwrap_or_default();
        let after = after.trim_start();
        let mut value = String::new();
        let mut end = after.len();
        if let Some(quote) = after.chars().next().filter(|c| matches!(c, '"' | '\'')) {
            let mut characters = after.char_indices().skip(1);
            while let Some((at, character)) = characters.next() {
                match character {
                    '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
                    _ if character == quote => {
                        end = at + 1;
                        break;
                    }
                    _ => value.push(character),
                }
            }
        } else {
            end = after.find([' ', '\t', '\n', ';']).unwrap_or(after.len());
            value.push_str(&after[..end]);
        }
        options.insert(name.to_owned(), value);
        rest = &after[end..];
    }
    options
}
