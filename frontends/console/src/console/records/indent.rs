//! Pretty-prints JSON without parsing it: numbers keep all their digits, keys keep their order, and
//! truncated text is formatted as far as it goes.

/// Indentation stops at this depth, so that the output does not grow quadratically.
const DEPTH_MAX: usize = 32;

pub fn indented(text: &str) -> String {
    let mut out = String::with_capacity(text.len() * 2);
    let mut depth = 0usize;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' => {
                out.push('"');
                while let Some(inner) = characters.next() {
                    out.push(inner);
                    match inner {
                        '\\' => out.extend(characters.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            '{' | '[' => {
                out.push(character);
                while characters.next_if(|c| c.is_ascii_whitespace()).is_some() {}
                if let Some(end) = characters.next_if(|c| matches!(c, '}' | ']')) {
                    out.push(end);
                } else {
                    depth += 1;
                    begin_line(&mut out, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                begin_line(&mut out, depth);
                out.push(character);
            }
            ',' => {
                out.push(',');
                begin_line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            space if space.is_ascii_whitespace() => {}
            other => out.push(other),
        }
    }
    out
}

fn begin_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth.min(DEPTH_MAX)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_its_line_and_stays_as_written() {
        let text = r#"{"b":1.10, "a" : [ 12345678901234567890,{ }],"s":"x:{,\" y","n":[]}"#;
        let expected = r#"{
  "b": 1.10,
  "a": [
    12345678901234567890,
    {}
  ],
  "s": "x:{,\" y",
  "n": []
}"#;
        assert_eq!(indented(text), expected);
        // Truncated text.
        assert_eq!(indented(r#"{"a":"b"#), "{\n  \"a\": \"b");
    }

    #[test]
    fn indentation_depth_is_capped() {
        let deep = "[".repeat(60_000);
        assert!(indented(&deep).len() < 70 * deep.len());
    }
}
