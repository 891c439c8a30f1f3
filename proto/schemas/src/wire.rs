//! How a record names its schema.
//!
//! A key or value begins with the byte 0 and a big-endian id. Alternatively a header holds that
//! prefix, or the byte 1 and the schema's GUID. Protobuf's message indexes follow the prefix in
//! either place.

use std::borrow::Cow;
use std::fmt;

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// A reference to a registered schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// The number that the registry assigned.
    Id(i32),
    /// The hash of the schema, which is the same in every registry.
    Guid(Guid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => id.fmt(f),
            SchemaId::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A schema's globally unique id. It is written like a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Parses 32 hexadecimal digits, ignoring hyphens.
    #[must_use]
    pub fn parse(text: &str) -> Option<Guid> {
        let digits = text.replace('-', "");
        let is_valid = digits.len() == 32 && digits.bytes().all(|b| b.is_ascii_hexdigit());
        let number = u128::from_str_radix(&digits, 16)
            .ok()
            .filter(|_| is_valid)?;
        Some(Guid(number.to_be_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            let hyphen = if [4, 6, 8, 10].contains(&index) {
                "-"
            } else {
                ""
            };
            write!(f, "{hyphen}{byte:02x}")?;
        }
        Ok(())
    }
}

/// Splits a payload or a header's value into the schema id and the rest.
#[must_use]
pub fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&MAGIC_ID, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Id(i32::from_be_bytes(*id)), rest))
        }
        (&MAGIC_GUID, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Guid(*guid)), rest))
        }
        _ => None,
    }
}

/// The schema id of a key or value, and the body for [`Schema::decode`](crate::Schema::decode).
/// `header` is the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`], which takes
/// precedence.
#[must_use]
pub fn locate<'a>(payload: &'a [u8], header: Option<&[u8]>) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let Some(header) = header else {
        return split(payload).map(|(id, body)| (id, body.into()));
    };
    Some(match split(header)? {
        (id, []) => (id, payload.into()),
        (id, indexes) => (id, [indexes, payload].concat().into()),
    })
}

/// A payload with the id prefix, for a body from [`Schema::encode`](crate::Schema::encode).
#[must_use]
pub fn frame(id: i32, body: &[u8]) -> Vec<u8> {
    [&[MAGIC_ID][..], &id.to_be_bytes(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_comes_from_the_header_or_else_the_payload() {
        let payload = frame(258, b"body");
        assert_eq!(payload[..5], [0, 0, 0, 1, 2]);
        let found = locate(&payload, None);
        assert_eq!(found, Some((SchemaId::Id(258), b"body".into())));
        let header = [&[1][..], &[7; 16], &[0]].concat();
        let found = locate(b"body", Some(&header));
        let guid = SchemaId::Guid(Guid([7; 16]));
        assert_eq!(found, Some((guid, b"\0body".into())));
        for short in [&[][..], &[0, 0, 0, 1], &[1; 16], &[2; 20]] {
            assert_eq!(split(short), None, "{short:?}");
        }
    }

    #[test]
    fn a_guid_is_written_like_a_uuid() {
        let text = "00112233-4455-6677-8899-aabbccddeeff";
        assert_eq!(Guid::parse(text).expect("valid").to_string(), text);
        assert_eq!(Guid::parse(&text.replacen('0', "+", 1)), None);
        assert_eq!(Guid::parse("0011"), None);
    }
}
