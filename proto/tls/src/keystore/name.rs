//! Formats distinguished names by RFC 2253, exactly as Java does, because ACLs and mapping rules
//! written for Apache Kafka rely on that form.

use super::der::{OBJECT_ID, Reader, SEQUENCE, SET, UTF8_STRING};
use std::fmt::Write;

const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const GENERAL_STRING: u8 = 0x1b;
const BMP_STRING: u8 = 0x1e;
/// The string types. Like Java, this module reads all of them as UTF-8.
const TEXTS: [u8; 6] = [
    UTF8_STRING,
    PRINTABLE_STRING,
    T61_STRING,
    IA5_STRING,
    GENERAL_STRING,
    BMP_STRING,
];

/// The attribute types that have a keyword. All others are written as OIDs.
const KEYWORDS: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
];

/// Formats a `Name` with its last RDN first, as in `CN=ann,O=Acme\, Inc`. Returns `None` if it is
/// malformed.
pub fn text(name: &[u8]) -> Option<String> {
    let mut parts = Reader::new(name).inside(SEQUENCE)?;
    let mut texts = Vec::new();
    while !parts.is_empty() {
        let mut pairs = parts.inside(SET)?;
        let mut joined = Vec::new();
        while !pairs.is_empty() {
            joined.push(pair(pairs.inside(SEQUENCE)?)?);
        }
        texts.push(joined.join("+"));
    }
    texts.reverse();
    Some(texts.join(","))
}

fn pair(mut pair: Reader<'_>) -> Option<String> {
    let kind = pair.expect(OBJECT_ID)?;
    let value = pair.take()?;
    let keyword = KEYWORDS.iter().find(|(id, _)| *id == kind);
    match keyword {
        Some((_, keyword)) if TEXTS.contains(&value.tag) => {
            let text = String::from_utf8_lossy(value.content);
            Some(format!("{keyword}={}", escaped(&text)))
        }
        _ => {
            let kind = keyword.map_or_else(|| dotted(kind), |(_, name)| Some((*name).to_owned()));
            let mut text = format!("{}=#", kind?);
            for byte in value.whole {
                let _ = write!(text, "{byte:02x}");
            }
            Some(text)
        }
    }
}

fn escaped(text: &str) -> String {
    let is_blank = |c: char| c == ' ' || c == '\r';
    let first = text.find(|c| !is_blank(c)).unwrap_or(text.len());
    let end = text.trim_end_matches(is_blank).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', c]),
            _ if at < first || at >= end => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Formats an OID in dotted form. Each arc has seven bits per byte, and the first two arcs are
/// encoded as one.
fn dotted(id: &[u8]) -> Option<String> {
    let mut numbers: Vec<u64> = Vec::new();
    let mut number: u64 = 0;
    for byte in id {
        number = number.checked_mul(128)? | u64::from(byte & 0x7f);
        if byte & 0x80 != 0 {
            continue;
        }
        if numbers.is_empty() {
            let first = (number / 40).min(2);
            numbers.push(first);
            number -= 40 * first;
        }
        numbers.push(number);
        number = 0;
    }
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    (!numbers.is_empty()).then(|| numbers.join("."))
}

#[cfg(test)]
mod tests {
    use super::super::der::element;
    use super::*;
    use proptest::prelude::*;

    const CN: &[u8] = KEYWORDS[0].0;
    const OU: &[u8] = KEYWORDS[6].0;
    const O: &[u8] = KEYWORDS[5].0;
    const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

    /// Type, tag, value.
    type Pair<'a> = (&'a [u8], u8, &'a str);

    /// Encodes a name from RDNs, each with one or more attributes.
    fn name(parts: &[&[Pair<'_>]]) -> Vec<u8> {
        let pair = |(kind, tag, value): &Pair<'_>| {
            let kind = element(OBJECT_ID, &[kind]);
            element(SEQUENCE, &[&kind, &element(*tag, &[value.as_bytes()])])
        };
        let set = |pairs: &&[Pair<'_>]| {
            let pairs: Vec<Vec<u8>> = pairs.iter().map(pair).collect();
            element(SET, &[&pairs.concat()])
        };
        let sets: Vec<Vec<u8>> = parts.iter().map(set).collect();
        element(SEQUENCE, &[&sets.concat()])
    }

    /// The expected strings come from Java's `X500Principal.getName()`.
    #[test]
    fn names_are_written_as_java_writes_them() {
        let cases: [(&[&[Pair<'_>]], &str); 6] = [
            (&[], ""),
            (
                &[
                    &[(O, PRINTABLE_STRING, "Acme, Inc")],
                    &[(CN, UTF8_STRING, "ann")],
                ],
                "CN=ann,O=Acme\\, Inc",
            ),
            (
                &[&[(CN, UTF8_STRING, "a"), (OU, UTF8_STRING, "b")]],
                "CN=a+OU=b",
            ),
            (
                &[&[(CN, UTF8_STRING, " #1 ü=<>;\"\\ ")]],
                "CN=\\ \\#1 ü\\=\\<\\>\\;\\\"\\\\\\ ",
            ),
            (
                &[&[(EMAIL, IA5_STRING, "a@b")]],
                "1.2.840.113549.1.9.1=#1603614062",
            ),
            (&[&[(CN, 0x02, "\u{5}")]], "CN=#020105"),
        ];
        for (parts, expected) in cases {
            assert_eq!(text(&name(parts)).as_deref(), Some(expected));
        }
    }

    /// The text without its escapes.
    fn unescaped(text: &str) -> String {
        let mut rest = text.chars();
        let mut plain = String::new();
        while let Some(c) = rest.next() {
            plain.extend(if c == '\\' { rest.next() } else { Some(c) });
        }
        plain
    }

    proptest! {
        #[test]
        fn a_value_cannot_forge_another_name(value in "[^\0]{0,20}", other in "[a-z ,=\\\\]{1,5}") {
            let whole = text(&name(&[&[(CN, UTF8_STRING, &value)]])).expect("a name");
            prop_assert_eq!(unescaped(&whole), format!("CN={value}"));
            let parts = [&[(O, UTF8_STRING, &*other)][..], &[(CN, UTF8_STRING, &value)]];
            let forged = format!("{value},O={other}");
            let forged = text(&name(&[&[(CN, UTF8_STRING, &forged)]]));
            prop_assert!(text(&name(&parts)) != forged);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = text(&element(SEQUENCE, &[&element(SET, &[&bytes])]));
            let _ = dotted(&bytes);
        }
    }
}
