//! Compares keys with the one that a user has typed, who may have copied it from a list of records.
//! Lists show a key as text, as a number, as hex digits, or as the JSON that its schema gives.

use super::{PATIENCE, lock};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use tidelog_client::RecordHead;
use tidelog_client::schemas::{DecodeError, Deserializer, Part, Registry, Schema, SchemaId, wire};

/// Binary keys may begin like a different schema id in each record.
const LOOKUPS_MAX: usize = 1_000;
/// A key with a larger id is more likely binary data, so it leaves no gap if it cannot be decoded.
const LIKELY_ID_MAX: i32 = 1 << 20;

/// The source of the schemas with which a search decodes keys.
#[derive(Debug, Clone, Default)]
pub enum Schemas {
    /// Keys are not decoded, and lists do not decode them either.
    #[default]
    Off,
    Registry(Registry),
    /// Keys that have a schema leave a gap with this reason.
    Unavailable(String),
}

/// Whether lists show these bytes as text.
pub fn is_text(bytes: &[u8]) -> bool {
    let is_odd = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r');
    std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_odd))
}

pub(super) enum Comparison {
    /// The bytes decide.
    Plain(bool),
    /// The decoded key decides, which takes longer.
    Decoded(bool),
    /// [`KeyMatcher::load`] must fetch this schema first.
    NeedsSchema(SchemaId),
    /// The key has a schema that is unavailable for this reason.
    Unknown(Arc<str>),
}

/// A schema, `None` if the registry has no such schema, or the reason why that is unknown.
type Lookup = Result<Option<Arc<Schema>>, Arc<str>>;

pub(super) struct KeyMatcher {
    /// The typed key. If it is text, it has no surrounding spaces.
    typed: Vec<u8>,
    is_text: bool,
    /// The binary keys that lists show as the typed text.
    binary: Vec<Vec<u8>>,
    json: Option<Value>,
    /// `None` if keys are not decoded.
    deserializer: Option<Result<Deserializer, Arc<str>>>,
    schemas: Mutex<HashMap<SchemaId, Lookup>>,
}

impl KeyMatcher {
    pub fn new(typed: &[u8], schemas: Schemas) -> KeyMatcher {
        let is_text = is_text(typed) && !typed.trim_ascii().is_empty();
        let typed = if is_text { typed.trim_ascii() } else { typed };
        let deserializer = match schemas {
            Schemas::Off => None,
            Schemas::Registry(registry) => Some(Ok(Deserializer::new(registry))),
            Schemas::Unavailable(reason) => Some(Err(reason.into())),
        };
        KeyMatcher {
            typed: typed.to_vec(),
            is_text,
            binary: binary_keys(&String::from_utf8_lossy(typed)),
            json: serde_json::from_slice(typed).ok(),
            deserializer: deserializer.filter(|_| is_text),
            schemas: Mutex::default(),
        }
    }

    pub fn compare(&self, head: &RecordHead<'_>) -> Comparison {
        let Some(key) = head.key else {
            return Comparison::Plain(false);
        };
        let is_equal = self.equals_bytes(key);
        let Some(deserializer) = self.deserializer.as_ref().filter(|_| !is_equal) else {
            return Comparison::Plain(is_equal);
        };
        let is_id = |(name, _): &(&[u8], _)| *name == Part::Key.header().as_bytes();
        let header = head.headers().filter(is_id).last().and_then(|(_, id)| id);
        let (id, body) = match wire::locate(key, header) {
            None | Some((SchemaId::Id(..=0), _)) => return Comparison::Plain(false),
            Some(located) => located,
        };
        let may_be_binary =
            header.is_none() && (key.len() == 8 || !matches!(id, SchemaId::Id(..=LIKELY_ID_MAX)));
        let lookup = match deserializer {
            Ok(_) => self.known(id),
            Err(reason) => Some(Err(reason.clone())),
        };
        match lookup {
            None => Comparison::NeedsSchema(id),
            Some(Ok(Some(schema))) => Comparison::Decoded(
                schema
                    .decode(&body)
                    .is_ok_and(|json| self.equals_json(&json)),
            ),
            Some(Err(reason)) if !may_be_binary => Comparison::Unknown(reason),
            Some(_) => Comparison::Plain(false),
        }
    }

    fn known(&self, id: SchemaId) -> Option<Lookup> {
        let schemas = lock(&self.schemas);
        let exhausted = || Err("they name too many different schemas".into());
        let known = schemas.get(&id).cloned();
        known.or_else(|| (schemas.len() >= LOOKUPS_MAX).then(exhausted))
    }

    /// Fetches schemas. After one failure of the registry, the others are not requested.
    pub async fn load(&self, ids: HashSet<SchemaId>) {
        let Some(Ok(deserializer)) = &self.deserializer else {
            return;
        };
        let mut outage: Option<Arc<str>> = None;
        for id in ids {
            if self.known(id).is_some() {
                continue;
            }
            let lookup = match &outage {
                Some(reason) => Err(reason.clone()),
                None => match tokio::time::timeout(PATIENCE, deserializer.schema(id)).await {
                    Ok(Ok(schema)) => Ok(Some(schema)),
                    Ok(Err(DecodeError::UnknownSchema(_))) => Ok(None),
                    Ok(Err(DecodeError::Registry(_, error))) if error.is_transient() => {
                        Err(outage.insert(error.to_string().into()).clone())
                    }
                    Ok(Err(error)) => Err(error.to_string().into()),
                    Err(_) => Err(outage.insert("the registry did not respond".into()).clone()),
                },
            };
            lock(&self.schemas).insert(id, lookup);
        }
    }

    fn equals_bytes(&self, key: &[u8]) -> bool {
        key == self.typed
            || (self.is_text && key.trim_ascii() == self.typed)
            || self.binary.iter().any(|binary| binary == key)
    }

    /// A string may be typed with or without its quotes.
    fn equals_json(&self, json: &str) -> bool {
        serde_json::from_str::<Value>(json).is_ok_and(|value| {
            let text = value.as_str().map(|text| text.as_bytes().trim_ascii());
            text == Some(&self.typed) || Some(&value) == self.json.as_ref()
        })
    }
}

/// The big-endian numbers and the bytes in hex that the text stands for.
fn binary_keys(text: &str) -> Vec<Vec<u8>> {
    let number = text.parse::<i64>().ok();
    let number = number.filter(|number| number.to_string() == text);
    let short = number.and_then(|number| i32::try_from(number).ok());
    let byte = |digits: &str| {
        u8::from_str_radix(digits, 16)
            .ok()
            .filter(|_| digits.len() == 2)
    };
    let keys = [
        number.map(|number| number.to_be_bytes().to_vec()),
        short.map(|number| number.to_be_bytes().to_vec()),
        text.split(' ').map(byte).collect(),
    ];
    let keys = keys.into_iter().flatten();
    keys.filter(|key| !is_text(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_equals_the_text_that_lists_show_for_it() {
        for (typed, key, is_equal) in [
            (&b" ann "[..], &b"ann"[..], true),
            (b"ann", b"ann ", true),
            (b"ann", b"anne", false),
            (b" ", b"", false),
            (b"17", b"\0\0\0\x11", true),
            (b"-1", &[0xff; 8], true),
            (b"017", b"\0\0\0\x11", false),
            (b"1633837924", b"abcd", false),
            (b"ca fe 01", b"\xca\xfe\x01", true),
            (b"\xff\x20", b"\xff", false),
        ] {
            let matcher = KeyMatcher::new(typed, Schemas::Off);
            assert_eq!(matcher.equals_bytes(key), is_equal, "{typed:?} {key:?}");
        }
        let equals =
            |typed: &str, json| KeyMatcher::new(typed.as_bytes(), Schemas::Off).equals_json(json);
        assert!(equals("ann", r#""ann""#) && equals(r#""ann""#, r#""ann""#));
        assert!(equals(r#"{ "id": 17 }"#, r#"{"id":17}"#) && !equals("17", r#"{"id":17}"#));
    }
}
