//! A hash of `.proto` text that needs one pass and no parsing.
//!
//! It sums the hashes of the package, of the names of messages and enums, and of each
//! `name = number` with its scalar type. So order, layout, options and the spelling of type names
//! make no difference. Neither does whether a map is written as `map<K, V>` or with its entry message.

use super::lexer;
use std::hash::{DefaultHasher, Hash, Hasher};

pub fn fingerprint(text: &str) -> u64 {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut tokens = lexer::tokens(text).map(|token| token.text);
    let (mut sum, mut braces, mut brackets) = (0_u64, 0_i64, 0_i64);
    let mut previous = [";"; 3];
    while let Some(token) = tokens.next() {
        let part = match (previous, token) {
            _ if brackets > 0 => 0,
            ([.., ";" | "}"], "package") if braces == 0 => {
                let parts = tokens.by_ref().take_while(|token| *token != ";");
                sum = sum.wrapping_add(parts.fold(0, |package, part| hash((package, part))));
                continue;
            }
            ([";" | "{" | "}", "message" | "enum", name], "{") if !name.ends_with("Entry") => {
                hash(name)
            }
            ([before, kind, name], "=") if kind != "." && lexer::is_identifier(name) => {
                let is_scalar = before != "." && is_scalar(kind);
                match (name, number(&mut tokens)) {
                    (_, None) | ("key", Some(1)) | ("value", Some(2)) => 0,
                    (_, Some(number)) => hash((name, number, is_scalar.then_some(kind))),
                }
            }
            _ => 0,
        };
        sum = sum.wrapping_add(part);
        match token {
            "{" => braces += 1,
            "}" => braces -= 1,
            "[" => brackets += 1,
            "]" => brackets -= 1,
            _ => {}
        }
        previous = [previous[1], previous[2], token];
    }
    sum
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn is_scalar(name: &str) -> bool {
    let stem = name.strip_suffix("32").or(name.strip_suffix("64"));
    matches!(stem, Some("int" | "uint" | "sint" | "fixed" | "sfixed"))
        || matches!(name, "string" | "bytes" | "bool" | "float" | "double")
}

/// Consumes a constant, and returns it if it is an integer.
fn number<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Option<i64> {
    let (sign, digits) = match tokens.next()? {
        "-" => (-1, tokens.next()?),
        digits => (1, digits),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', ..] => (8, digits),
        _ => (10, digits),
    };
    Some(sign * i64::from_str_radix(digits, radix).ok()?)
}
