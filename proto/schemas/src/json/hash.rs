//! Hashes JSON in one pass, without a tree. White space, escapes, the order of keys and the
//! spelling of numbers make no difference.

use super::{Reader, SyntaxError, Token};
use std::hash::{DefaultHasher, Hasher};

/// Combines two hashes. Their order matters.
pub fn mix(first: u64, second: u64) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed =
        (first.wrapping_add(1).wrapping_mul(ODD).rotate_left(29) ^ second).wrapping_mul(ODD);
    mixed ^ (mixed >> 32)
}

pub fn string(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish()
}

pub fn number(value: f64) -> u64 {
    // Adding zero turns -0 into 0.
    mix(3, (value + 0.0).to_bits())
}

/// Combines hashes whose order and repetition do not matter.
pub fn set(mut hashes: Vec<u64>) -> u64 {
    hashes.sort_unstable();
    hashes.dedup();
    hashes.into_iter().fold(0, mix)
}

/// Combines the hashes of keys and values. Of a repeated key, the last value counts.
pub fn members(mut members: Vec<(u64, u64)>) -> u64 {
    members.reverse();
    members.sort_by_key(|&(key, _)| key);
    members.dedup_by_key(|&mut (key, _)| key);
    let hashes = members.into_iter().map(|(key, value)| mix(key, value));
    hashes.fold(0, mix)
}

/// Reads and hashes the next value.
pub fn value(reader: &mut Reader<'_>) -> Result<u64, SyntaxError> {
    let token = reader.value()?;
    rest(&token, reader)
}

/// Reads and hashes the value that begins with `token`.
pub fn rest(token: &Token<'_>, reader: &mut Reader<'_>) -> Result<u64, SyntaxError> {
    Ok(match token {
        Token::Null => mix(1, 0),
        Token::Bool(value) => mix(2, u64::from(*value)),
        Token::Number(text) => number(text.parse().unwrap_or_default()),
        Token::String(text) => string(text),
        Token::Array => {
            let mut hash = mix(4, 0);
            while reader.has_item()? {
                hash = mix(hash, value(reader)?);
            }
            hash
        }
        Token::Object => {
            let mut hashes = Vec::new();
            while let Some(key) = reader.key()? {
                hashes.push((string(&key), value(reader)?));
            }
            mix(5, members(hashes))
        }
    })
}
