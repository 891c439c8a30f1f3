//! The two wire formats. Operations see only the JSON form of requests and responses: [`query`]
//! translates to it, and [`xml`] from it.

mod input;
pub mod query;
#[cfg(test)]
mod tests;
pub mod xml;

pub use input::Input;

use crate::error::{Error, Result};
use serde_json::Value as Json;
use tidelog_messaging::json::count_values;

/// The maximum number of parameters of a request.
const PARAMETERS_MAX: usize = 2000;

/// Parses the body of a JSON request.
pub fn parse_json(body: &[u8]) -> Result<Json> {
    if body.is_empty() {
        return Ok(Json::Null);
    }
    // The values are counted before they are parsed, because a value takes far more memory than its
    // text.
    if body.len() > 8 * PARAMETERS_MAX && count_values(body) > PARAMETERS_MAX {
        return Err(too_many_parameters());
    }
    let parsed = serde_json::from_slice(body).map(Json::Object);
    parsed.map_err(|error| {
        Error::new(
            "SerializationException",
            format!("The body is not a JSON object: {error}"),
        )
    })
}

/// Estimates the memory of a parsed request.
pub fn memory_bytes(value: &Json) -> usize {
    /// The memory of one node of an object's B-tree, which has up to eleven members.
    const NODE_BYTES: usize = 640;
    let of_member = |(name, value): (&String, &Json)| name.len() + memory_bytes(value);
    size_of::<Json>()
        + match value {
            Json::String(text) => text.len(),
            Json::Array(all) => all.iter().map(memory_bytes).sum(),
            Json::Object(all) => NODE_BYTES + all.iter().map(of_member).sum::<usize>(),
            _ => 0,
        }
}

fn too_many_parameters() -> Error {
    Error::invalid(format!(
        "A request may have at most {PARAMETERS_MAX} parameters."
    ))
}

/// Builds an object from the members that are neither null nor empty collections, because AWS omits
/// those.
pub fn object<const N: usize>(members: [(&str, Json); N]) -> Json {
    let is_present = |value: &Json| match value {
        Json::Null => false,
        Json::Array(all) => !all.is_empty(),
        Json::Object(all) => !all.is_empty(),
        _ => true,
    };
    members
        .into_iter()
        .filter(|(_, value)| is_present(value))
        .collect()
}

pub fn hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    bytes
        .iter()
        .flat_map(|byte| [digit(byte >> 4), digit(byte & 15)])
        .collect()
}

pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair.first()?)? << 4 | digit(pair.get(1)?)?) as u8);
    text.as_bytes().chunks(2).map(byte).collect()
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

/// Returns whether the text consists of 1 to `length_max` letters, digits, hyphens and underscores.
pub fn is_name(text: &str, length_max: usize) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=length_max).contains(&text.len()) && text.bytes().all(is_legal)
}
