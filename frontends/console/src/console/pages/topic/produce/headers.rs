//! The headers of the produce form, one per line: `NAME: VALUE`, `NAME=VALUE`, `NAME (hex): 00ff`,
//! or just `NAME` for a null value. A name may be quoted as a JSON string.

use super::form::{Kind, encode_field, hex, read};
use tidelog_client::Header;

/// The suffix of a header name whose value is in hex.
const HEX_SUFFIX: &str = " (hex)";

/// The text that [`parse`] reads as these headers.
pub fn format(headers: &[Header]) -> String {
    let lines = headers.iter().map(|header| {
        let is_plain = |c: char| c.is_alphanumeric() || "-_./$@".contains(c);
        let name = match !header.key.is_empty() && header.key.chars().all(is_plain) {
            true => header.key.clone(),
            false => serde_json::Value::from(header.key.as_str()).to_string(),
        };
        match encode_field(header.value.as_ref()) {
            (Kind::None, _) => name,
            (Kind::Text, text) if !text.contains('\n') && text.trim() == text => {
                format!("{name}: {text}")
            }
            _ => format!(
                "{name}{HEX_SUFFIX}: {}",
                hex(header.value.as_deref().unwrap_or_default())
            ),
        }
    });
    Vec::from_iter(lines).join("\n")
}

/// # Errors
/// Fails if a line has no name or no clear end of its name, or if a hex value is invalid.
pub fn parse(text: &str) -> Result<Vec<Header>, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(header).collect()
}

fn header(line: &str) -> Result<Header, String> {
    let wrong = || {
        format!(
            "the header “{line}” is unclear: use NAME: VALUE, and put a name with : or = in double \
             quotes"
        )
    };
    let (key, rest) = split_name(line).ok_or_else(wrong)?;
    let (kind, rest) = match rest.strip_prefix(HEX_SUFFIX) {
        Some(rest) => (Kind::Hex, rest),
        None if rest.is_empty() => return Ok(Header { key, value: None }),
        None => (Kind::Text, rest),
    };
    let value = rest
        .trim_start()
        .strip_prefix([':', '='])
        .ok_or_else(wrong)?;
    let value = read(kind, value.trim(), &format!("the header {key}"))?;
    Ok(Header { key, value })
}

/// Returns the name and the rest of the line, or `None` if the line can be read in several ways.
fn split_name(line: &str) -> Option<(String, &str)> {
    if line.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(line).into_iter::<String>();
        let name = strings.next()?.ok()?;
        return Some((name, &line[strings.byte_offset()..]));
    }
    let Some(first) = line.find([':', '=']) else {
        return Some((line.to_owned(), ""));
    };
    let (name, rest) = line.split_at(first);
    // In `ce:type: x`, either colon could end the name.
    let is_bare_colon = rest.starts_with(':') && !rest.starts_with(": ");
    if is_bare_colon && rest[1..].contains([':', '=']) {
        return None;
    }
    let name = name.trim_end();
    let name = name.strip_suffix(HEX_SUFFIX).unwrap_or(name);
    (!name.is_empty()).then(|| (name.to_owned(), &line[name.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_typed_line_is_read_as_meant_or_rejected() {
        for (line, key, value) in [
            ("type=OrderPlaced", "type", Some("OrderPlaced")),
            ("url=http://a", "url", Some("http://a")),
            ("url: http://a?b=c", "url", Some("http://a?b=c")),
            ("a:b", "a", Some("b")),
            (r#""ce:type": x"#, "ce:type", Some("x")),
            ("a (hex): 62", "a", Some("b")),
            ("null", "null", None),
        ] {
            let (key, value) = (key.to_owned(), value.map(Into::into));
            assert_eq!(parse(line), Ok(vec![Header { key, value }]), "{line}");
        }
        for line in [": x", "ce:type: x", "ce:type=x", r#""a" b"#, "a (hex): x"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn headers_round_trip(
            headers in prop::collection::vec(
                ("([a:= \"\n\\\\]| \\(hex\\)){0,4}", prop::option::of("[a:= \"\n\r\0ü]{0,4}")),
                0..4,
            )
        ) {
            let header = |(key, value): (String, Option<String>)| Header { key, value: value.map(Into::into) };
            let headers = Vec::from_iter(headers.into_iter().map(header));
            // A browser sends each line break as CRLF.
            prop_assert_eq!(parse(&format(&headers).replace('\n', "\r\n")), Ok(headers));
        }
    }
}
