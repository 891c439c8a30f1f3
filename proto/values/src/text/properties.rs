//! Parses Java `.properties` files as `java.util.Properties` does.

/// One setting of a file. It has no `Debug`, because the value may be a secret.
pub struct Property {
    /// The name of the setting.
    pub name: String,
    /// Includes trailing whitespace, which Kafka ignores.
    pub value: String,
    /// Line number, starting at 1.
    pub line: usize,
}

/// The characters that Java treats as whitespace in this format.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Returns all settings in file order, including duplicates.
///
/// # Errors
/// Describes the first invalid escape, with its line number.
pub fn parse(text: &str) -> Result<Vec<Property>, String> {
    let mut properties = Vec::new();
    for (line, text) in logical_lines(text) {
        let (name, value) = split(&text);
        let unescaped = |text| unescape(text).map_err(|reason| format!("line {line}: {reason}"));
        properties.push(Property {
            name: unescaped(name)?,
            value: unescaped(value)?,
            line,
        });
    }
    Ok(properties)
}

/// Returns the logical lines, with continuations joined and without comments and blank lines. Each
/// has the 1-based number of its first physical line.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (number, line) in (1..).zip(natural_lines(text)) {
        let line = line.trim_start_matches(BLANKS);
        let (first, mut joined) = open.take().unwrap_or((number, String::new()));
        // A continuation line is never a comment, whatever it starts with.
        if joined.is_empty() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        let first = if joined.is_empty() { number } else { first };
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        let is_continued = backslashes % 2 == 1;
        joined.push_str(&line[..line.len() - usize::from(is_continued)]);
        if is_continued {
            open = Some((first, joined));
        } else {
            lines.push((first, joined));
        }
    }
    lines.extend(open.filter(|(_, joined)| !joined.is_empty()));
    lines
}

/// Splits at `\n`, `\r` and `\r\n`.
fn natural_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else {
            rest = None;
            return Some(text);
        };
        let after = &text[end..];
        let after = after.strip_prefix("\r\n").unwrap_or(&after[1..]);
        rest = (!after.is_empty()).then_some(after);
        Some(&text[..end])
    })
}

/// The name ends at the first unescaped `=`, `:` or whitespace. Whitespace around the separator is
/// dropped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|c| {
        let ends_here = !is_escaped && (BLANKS.contains(&c) || c == '=' || c == ':');
        is_escaped = c == '\\' && !is_escaped;
        ends_here
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Result<String, String> {
    // Java strings consist of UTF-16 code units, so a character above 0xffff takes two escapes.
    let mut units = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(mut character) = rest.next() {
        if character == '\\' {
            let Some(escaped) = rest.next() else { break };
            character = match escaped {
                'u' => {
                    units.push(unit(rest.as_str())?);
                    rest = rest.as_str()[4..].chars();
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{c}',
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| {
        "unpaired surrogate escape (\\ud800 to \\udfff): write both halves of the pair".to_owned()
    })
}

/// Parses the four hexadecimal digits at the start of `text`.
fn unit(text: &str) -> Result<u16, String> {
    let digits = text
        .get(..4)
        .filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
    unit.ok_or_else(|| {
        let shown: String = text.chars().take(4).collect();
        format!(
            "invalid escape \\u{shown}: expected four hexadecimal digits; write a backslash as \
             \\\\"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(text: &str) -> Vec<(usize, String, String)> {
        let all = parse(text).expect(text);
        all.into_iter().map(|g| (g.line, g.name, g.value)).collect()
    }

    #[test]
    fn parsing_matches_java() {
        for (text, expected) in [
            ("a=1", &[(1, "a", "1")][..]),
            (
                "a = 1 \n b:2\r\nc 3\rd",
                &[(1, "a", "1 "), (2, "b", "2"), (3, "c", "3"), (4, "d", "")],
            ),
            ("a : = 1\nb  =: 2", &[(1, "a", "= 1"), (2, "b", ": 2")]),
            ("# x\\\n ! y = 1\n\n\t#\nd=#", &[(5, "d", "#")]),
            (
                "a=1,\\\n    2,\\\r\n\t3\nb=4",
                &[(1, "a", "1,2,3"), (4, "b", "4")],
            ),
            ("a=1\\\n# 2\nb=3", &[(1, "a", "1# 2"), (3, "b", "3")]),
            ("a=1\\\n\nb=2", &[(1, "a", "1"), (3, "b", "2")]),
            ("\\\n\n# c\na=1\\", &[(4, "a", "1")]),
            ("a\\=b\\ c\\:=d\\\\", &[(1, "a=b c:", "d\\")]),
            ("a=\\t\\n\\r\\f\\x\\ y", &[(1, "a", "\t\n\r\u{c}x y")]),
            ("\\u00fc=\\uD834\\uDD1E\\u0041BC", &[(1, "ü", "𝄞ABC")]),
            ("a=1\na=2", &[(1, "a", "1"), (2, "a", "2")]),
            ("=1", &[(1, "", "1")]),
            ("", &[]),
        ] {
            let expected = expected.iter();
            let expected: Vec<_> = expected
                .map(|(line, name, value)| (*line, (*name).to_owned(), (*value).to_owned()))
                .collect();
            assert_eq!(read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_escape_is_reported_with_its_line() {
        for (text, expected) in [
            (
                "\nlog.dirs=C:\\users\\kafka",
                "line 2: invalid escape \\users",
            ),
            ("a=\\u+123", "line 1: invalid escape \\u+123"),
            ("a=\\u12", "line 1: invalid escape \\u12:"),
            ("a=\\u00ü0", "line 1: invalid escape \\u00ü0"),
            ("a=\\uD834x", "line 1: unpaired surrogate escape"),
        ] {
            let message = parse(text).err().expect(text);
            assert!(message.starts_with(expected), "{message}");
        }
    }

    /// One of the ways to write a character in a properties file.
    fn written(character: char, way: u8) -> String {
        let is_special = "=: \t\u{c}\\#!\n\r".contains(character);
        let escapes = |c: char| {
            let mut units = [0; 2];
            let units = c.encode_utf16(&mut units).iter();
            units.map(|unit| format!("\\u{unit:04x}")).collect()
        };
        match (character, way) {
            (_, 0) => escapes(character),
            (_, 1) => format!("\\\n  {}", written(character, 2)),
            ('\n', _) => "\\n".to_owned(),
            ('\r', _) => "\\r".to_owned(),
            ('\t', _) => "\\t".to_owned(),
            ('\u{c}', _) => "\\f".to_owned(),
            _ if is_special => format!("\\{character}"),
            _ => character.to_string(),
        }
    }

    fn text() -> impl Strategy<Value = Vec<(char, u8)>> {
        let character = prop_oneof![
            proptest::sample::select(vec![
                '=', ':', ' ', '\t', '\u{c}', '\\', '#', '!', '\n', '\r', 'u'
            ]),
            any::<char>(),
        ];
        proptest::collection::vec((character, 0_u8..6), 0..12)
    }

    proptest! {
        /// Every setting round-trips, in order and with its line number.
        #[test]
        fn settings_round_trip(
            settings in proptest::collection::vec((text(), text(), 0_usize..4, 0_usize..3), 0..6),
        ) {
            let mut file = String::new();
            let mut expected = Vec::new();
            for (name, value, separator, comments) in settings {
                file += ["", "# a = 1 \\\n", "\n  ! b\r\n"][comments];
                let plain = |text: &[(char, u8)]| text.iter().map(|(c, _)| *c).collect::<String>();
                let escaped = |text: &[(char, u8)]| {
                    text.iter().map(|(c, way)| written(*c, *way)).collect::<String>()
                };
                // A setting that continues an empty line has the number of its own line.
                let is_below = name.first().is_some_and(|(_, way)| *way == 1);
                let line = 1 + file.matches('\n').count() + usize::from(is_below);
                expected.push((line, plain(&name), plain(&value)));
                file += &escaped(&name);
                file += ["=", " : ", "\t=", " = "][separator];
                file += &escaped(&value);
                file += "\n";
            }
            prop_assert_eq!(read(&file), expected, "{:?}", file);
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "([a-c=:# !\\\\\n\r]|\\\\u[0-9a-f]{2,5}|ü){0,30}") {
            let _ = parse(&text);
        }
    }
}
