//! Colour output, as selected by `--color`. `auto` defers to `anstream`, which checks the terminal,
//! `NO_COLOR`, `CLICOLOR` and `TERM`.

use anstream::{AutoStream, ColorChoice, stream::RawStream};
use std::io::{stderr, stdout};
use tidelog_values::escape::needs_escape;

/// Applies the choice from the command line. The default is `auto`.
pub fn choose(choice: clap::ColorChoice) {
    let choice = match choice {
        clap::ColorChoice::Always => ColorChoice::Always,
        clap::ColorChoice::Never => ColorChoice::Never,
        clap::ColorChoice::Auto => ColorChoice::Auto,
    };
    choice.write_global();
}

/// Whether output to `stream` should be coloured.
pub fn on(stream: &impl RawStream) -> bool {
    AutoStream::choice(stream) != ColorChoice::Never
}

/// Escapes the characters with which untrusted text could control the terminal or reorder a line.
/// Newlines and tabs stay.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) && !matches!(character, '\n' | '\t') {
            plain.extend(character.escape_default());
        } else {
            plain.push(character);
        }
    }
    plain
}

/// Like [`plain`] for the cell of a table, which must stay on its line. An empty text becomes `-`.
pub fn cell(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        _ => plain(text).replace('\n', "\\n").replace('\t', "\\t"),
    }
}

/// Escapes such characters where compact JSON leaves them raw. They can occur only inside strings,
/// so the value stays the same.
pub fn plain_json(line: String) -> String {
    if !line.contains(needs_escape) {
        return line;
    }
    let escape = |c: char| match needs_escape(c) {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.to_string(),
    };
    line.chars().map(escape).collect()
}

fn paint(on: bool, code: &str, text: &str) -> String {
    if on {
        format!("\x1b[{code}m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}

/// Styles a table heading for standard output.
pub fn heading(text: &str) -> String {
    paint(on(&stdout()), "1", text)
}

/// Styles the prefix of an error for standard error.
pub fn error(text: &str) -> String {
    paint(on(&stderr()), "1;31", text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_json_are_escaped() {
        let line = serde_json::json!(["ü\x1b\x7f\u{9b}"]).to_string();
        assert_eq!(plain_json(line), r#"["ü\u001b\u007f\u009b"]"#);
    }

    #[test]
    fn text_cannot_reverse_the_rest_of_its_line() {
        assert_eq!(cell("a\u{202e}b\u{2067}"), r"a\u{202e}b\u{2067}");
        let line = serde_json::json!(["a\u{202e}b"]).to_string();
        assert_eq!(plain_json(line), r#"["a\u202eb"]"#);
        assert_eq!(plain("שלום"), "שלום");
    }

    #[test]
    fn control_characters_in_untrusted_text_are_escaped() {
        assert_eq!(plain("a\x1b[31m\r\u{9b}b"), "a\\u{1b}[31m\\r\\u{9b}b");
        assert_eq!(plain("ünï\n\t\"x\""), "ünï\n\t\"x\"");
    }
}
