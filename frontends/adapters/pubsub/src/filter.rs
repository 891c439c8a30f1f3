//! Translates a subscription's filter to an SQL selector.
//!
//! Pub/Sub's logic has two values and SQL's has three, so each comparison is made false for a
//! missing attribute.

use crate::status::{Result, Status, invalid, require};
use tidelog_messaging::Filter;

/// The maximum length of a filter, which also bounds the parser's recursion.
const BYTES_MAX: usize = 256;

/// Parses a filter. Returns `None` for the empty filter, which matches every message.
pub fn parse(text: &str) -> Result<Option<Filter>> {
    require(
        text.len() <= BYTES_MAX,
        "a filter may have at most 256 bytes",
    )?;
    if text.trim().is_empty() {
        return Ok(None);
    }
    let mut parser = Parser { text, rest: text };
    let sql = parser.expression()?;
    if !parser.rest.trim().is_empty() {
        return Err(parser.expected("the end; mixing AND and OR needs parentheses"));
    }
    let filter = Filter::parse(&sql).map_err(|_| invalid("the filter is nested too deeply"))?;
    Ok(Some(filter))
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-')
}

fn sql_text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

impl Parser<'_> {
    fn expected(&self, what: &str) -> Status {
        let position = self.text.chars().count() - self.rest.chars().count() + 1;
        invalid(format!(
            "invalid filter at position {position}: expected {what}"
        ))
    }

    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let is_word = token.starts_with(char::is_alphabetic);
        let after = self.rest.strip_prefix(token);
        let after = after.filter(|after| !(is_word && after.starts_with(is_in_word)));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect(&mut self, tokens: &[&str]) -> Result<()> {
        let missing = tokens.iter().find(|token| !self.accept(token));
        missing.map_or(Ok(()), |token| Err(self.expected(&format!("'{token}'"))))
    }

    fn expression(&mut self) -> Result<String> {
        let mut terms = vec![self.term()?];
        for operator in ["AND", "OR"] {
            while self.accept(operator) {
                terms.push(self.term()?);
            }
            if terms.len() > 1 {
                return Ok(format!("({})", terms.join(&format!(" {operator} "))));
            }
        }
        Ok(terms.concat())
    }

    fn term(&mut self) -> Result<String> {
        if self.accept("NOT") || self.accept("-") {
            return Ok(format!("NOT {}", self.term()?));
        }
        if self.accept("(") {
            let inner = self.expression()?;
            return self.expect(&[")"]).map(|()| inner);
        }
        if self.accept("hasPrefix") {
            self.expect(&["(", "attributes", "."])?;
            let key = self.key()?;
            self.expect(&[","])?;
            let prefix = self
                .literal()?
                .replace('!', "!!")
                .replace('%', "!%")
                .replace('_', "!_");
            self.expect(&[")"])?;
            let pattern = sql_text(&(prefix + "%"));
            return Ok(format!(
                "({key} IS NOT NULL AND {key} LIKE {pattern} ESCAPE '!')"
            ));
        }
        self.expect(&["attributes"])?;
        if self.accept(":") {
            return Ok(format!("({} IS NOT NULL)", self.key()?));
        }
        self.expect(&["."])?;
        let key = self.key()?;
        let negation = match self.accept("!=") {
            true => "NOT ",
            false => self.expect(&["="]).map(|()| "")?,
        };
        let value = sql_text(&self.literal()?);
        Ok(format!("{negation}({key} IS NOT NULL AND {key} = {value})"))
    }

    /// Reads the key of an attribute, and returns the name that the selector uses for it.
    fn key(&mut self) -> Result<String> {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(is_in_word);
        let key = match &text[..text.len() - self.rest.len()] {
            "" => self.literal()?,
            word => word.to_owned(),
        };
        Ok(match &*key {
            "content-type" => "sys.ContentType".to_owned(),
            "content-encoding" => "sys.ContentEncoding".to_owned(),
            key => format!("\"{}\"", key.replace('"', "\"\"")),
        })
    }

    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        characters
            .next()
            .inspect(|_| self.rest = characters.as_str())
    }

    fn literal(&mut self) -> Result<String> {
        let quote = ["\"", "'"].into_iter().find(|quote| self.accept(quote));
        let quote = quote.ok_or_else(|| self.expected("a string in quotes"))?;
        let mut content = String::new();
        loop {
            content.push(match self.next() {
                None => return Err(self.expected("a closing quote")),
                Some(c) if quote.starts_with(c) => return Ok(content),
                Some('\\') => self
                    .escaped()
                    .ok_or_else(|| self.expected("an escape sequence"))?,
                Some(c) => c,
            });
        }
    }

    fn escaped(&mut self) -> Option<char> {
        let (first, digits, radix) = match self.next()? {
            c @ ('\\' | '"' | '\'' | '?' | '`') => return Some(c),
            c @ '0'..='3' => (c.to_digit(8)?, 2, 8),
            'x' => (0, 2, 16),
            'u' => (0, 4, 16),
            'U' => (0, 8, 16),
            // These letters stand for the control characters from 7 to 13.
            c => return "abtnvfr".find(c).map(|at| char::from(7 + at as u8)),
        };
        let digit = |code, _| Some(code * radix + self.next()?.to_digit(radix)?);
        char::from_u32((0..digits).try_fold(first, digit)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{message, wire::PubsubMessage};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const KEY: &str = "a|AND|\"|content-type|JMSPriority";
    const VALUE: &str = "[01%_!'\\\\é]{0,2}";

    type Attributes = BTreeMap<String, String>;

    fn matches(filter: &str, attributes: Attributes) -> bool {
        let message = PubsubMessage {
            data: "x".into(),
            attributes,
            ..PubsubMessage::default()
        };
        let filter = parse(filter).expect(filter).expect("not empty");
        filter.matches(&message::to_core(message).expect("valid"))
    }

    /// Generates a filter, together with whether it matches the attributes.
    fn filter(attributes: Attributes) -> impl Strategy<Value = (String, bool)> {
        let comparison = (0..4, KEY, VALUE).prop_map(move |(kind, key, value)| {
            let found = attributes.get(&key);
            match kind {
                0 => (format!("attributes:{key:?}"), found.is_some()),
                1 => (
                    format!("attributes.{key:?}={value:?}"),
                    found == Some(&value),
                ),
                2 => (
                    format!("attributes.{key:?} != {value:?}"),
                    found != Some(&value),
                ),
                _ => (
                    format!("hasPrefix(attributes.{key:?}, {value:?})"),
                    found.is_some_and(|found| found.starts_with(&value)),
                ),
            }
        });
        comparison.prop_recursive(2, 4, 2, |inner| {
            (0..3, inner.clone(), inner).prop_map(|(kind, (a, x), (b, y))| match kind {
                0 => (format!("NOT {a}"), !x),
                1 => (format!("({a} AND {b})"), x && y),
                _ => (format!("({a} OR {b})"), x || y),
            })
        })
    }

    proptest! {
        #[test]
        fn the_selector_agrees_with_the_filter(
            (attributes, (text, expected)) in prop::collection::btree_map(KEY, VALUE, 0..4)
                .prop_flat_map(|attributes| (Just(attributes.clone()), filter(attributes))),
        ) {
            prop_assert_eq!(matches(&text, attributes), expected);
        }
    }

    #[test]
    fn escapes_and_long_prefixes_match() {
        let with = |value: &str| [("a-b".to_owned(), value.to_owned())].into();
        assert!(matches(
            r#"attributes.a-b = "\u307F\x41\101\n" AND -attributes:c"#,
            with("みAA\n")
        ));
        let long = "_".repeat(220);
        assert!(matches(
            &format!("hasPrefix(attributes.a-b, '{long}')"),
            with(&long)
        ));
    }

    #[test]
    fn malformed_filters_are_rejected() {
        for text in [
            "attributes:a AND attributes:b OR attributes:c",
            "attributes:a and attributes:b",
            "attributes.a = 1",
            "attributes.a = \"x",
            "attributes.a = \"\\ud800\"",
            "data = \"x\"",
            &"(".repeat(256),
            &format!("attributes:{}", "a".repeat(246)),
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
