//! Makes text from clients safe to show on one line.

/// Whether a character could end a line, control a terminal or reorder the text around it.
pub fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces such characters with escapes like `\n`. Backslashes are kept, so that JSON stays valid
/// and a second application changes nothing.
///
/// The log's writer applies this to every event. Code that logs does not need to.
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            printable.extend(c.escape_default());
        } else {
            printable.push(c);
        }
    }
    printable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_once() {
        let escaped = printable("a\r\n\u{1b}[31m\u{85}\u{2028}\u{202e}\\ü");
        assert_eq!(escaped, r"a\r\n\u{1b}[31m\u{85}\u{2028}\u{202e}\ü");
        assert_eq!(printable(&escaped), escaped);
    }
}
