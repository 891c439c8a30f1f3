//! Names the invisible character behind a syntax error. Text that is copied from a web page or a word
//! processor has such characters, and its lines look correct.

use std::ops::Range;

/// Describes the first invisible character in the line of an error that begins at `span`. It ignores
/// quoted text and comments, where these characters are valid.
pub fn cause(text: &str, span: Option<Range<usize>>) -> Option<String> {
    let at = text.floor_char_boundary(span?.start);
    let start = text[..at].rfind('\n').map_or(0, |end| end + 1);
    let (mut quote, mut is_escaped) = (None, false);
    for (column, character) in (1..).zip(text[start..].lines().next()?.chars()) {
        match (quote, character) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (Some(open), _) if open == character => quote = None,
            (None, '"' | '\'') => quote = Some(character),
            (None, '#') => break,
            (None, _) if let Some(name) = name(character) => {
                let code = u32::from(character);
                return Some(format!(
                    "column {column} has {name} (U+{code:04X}); type that part again"
                ));
            }
            _ => {}
        }
    }
    None
}

fn name(character: char) -> Option<&'static str> {
    Some(match character {
        ' ' | '\t' => return None,
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{180e}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{fe00}'..='\u{fe0f}'
        | '\u{feff}' => "an invisible character",
        _ if character.is_control() => "a control character",
        _ if character.is_whitespace() => "a special space",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_character_outside_quotes_and_comments_is_a_cause() {
        let found = cause("a = 1\nb =\u{a0}2\n", Some(10..11)).unwrap();
        assert!(
            found.starts_with("column 4 has a no-break space (U+00A0)"),
            "{found}"
        );
        for line in [
            "a = \"\\\"\u{a0}\" x",
            "a = x # \u{200b}",
            "a = x\nb =\u{a0}2",
            "",
        ] {
            assert_eq!(cause(line, Some(0..1)), None, "{line}");
        }
    }
}
