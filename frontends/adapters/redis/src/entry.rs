//! Stores the fields of an entry as a record, and shows any record as an entry.

use crate::request::{self, Limits, Parser};
use bytes::{Bytes, BytesMut};
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use std::collections::HashSet;
use tidelog_messaging::{MESSAGE_BYTES_MAX, Message, Value, record};

/// The name of the extension, stored as the header `tl.redis`, that states the format of the
/// record's value.
const EXTENSION: &str = "redis";
const JSON: &[u8] = b"json";
const RESP: &[u8] = b"resp";
/// The fields that are also stored as headers, where the broker and other protocols expect the
/// trace context.
const TRACE_FIELDS: [&str; 2] = ["traceparent", "tracestate"];

/// Encodes the fields as a JSON object. Returns `None` if a name repeats, a string is binary, or
/// escapes make the object too large.
fn to_json(fields: &[Bytes]) -> Option<Vec<u8>> {
    let mut names = HashSet::new();
    if fields.len() > 2 && !fields.iter().step_by(2).all(|name| names.insert(&name[..])) {
        return None;
    }
    let mut json = Vec::with_capacity(fields.iter().map(|field| field.len() + 4).sum());
    for (index, field) in fields.iter().enumerate() {
        json.push(if index == 0 { b'{' } else { b",:"[index % 2] });
        serde_json::to_writer(&mut json, str::from_utf8(field).ok()?).ok()?;
    }
    json.push(b'}');
    (json.len() <= MESSAGE_BYTES_MAX).then_some(json)
}

/// Encodes the fields of an entry as a record. Names and values alternate in `fields`, and there
/// must be at least one pair.
pub fn encode(fields: &[Bytes]) -> Bytes {
    let mut message = Message::default();
    if let [name, value] = fields
        && name == "value"
    {
        message.body = value.clone();
        return record::encode(&message);
    }
    let (format, body) = to_json(fields).map(|json| (JSON, json)).unwrap_or_else(|| {
        let mut array = Vec::new();
        request::encode(fields, &mut array);
        (RESP, array)
    });
    message.body = body.into();
    message.extensions = vec![(EXTENSION.to_owned(), format.into())];
    for name in TRACE_FIELDS {
        if let Some([_, value]) = fields.chunks(2).find(|pair| pair[0] == name) {
            message
                .properties
                .push((name.to_owned(), Value::Text(value.clone())));
        }
    }
    record::encode(&message)
}

/// A visitor that reads the members of a JSON object in their order.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<Bytes>;

    fn expecting(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        f.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<Bytes>, A::Error> {
        let mut fields = Vec::new();
        while fields.len() < Limits::AUTHENTICATED.arguments
            && let Some((name, value)) = map.next_entry::<String, String>()?
        {
            fields.extend([name.into(), value.into()]);
        }
        Ok(fields)
    }
}

fn own_fields(message: &Message) -> Option<Vec<Bytes>> {
    let fields = match &message.extension(EXTENSION)?[..] {
        JSON => {
            let mut json = serde_json::Deserializer::from_slice(&message.body);
            json.deserialize_map(Members)
                .ok()
                .filter(|_| json.end().is_ok())
        }
        RESP if message.body.starts_with(b"*") => {
            let mut input = BytesMut::from(&message.body[..]);
            Parser::default()
                .next(&mut input, Limits::AUTHENTICATED)
                .ok()?
                .filter(|_| input.is_empty())
        }
        _ => None,
    };
    fields.filter(|fields| !fields.is_empty() && fields.len().is_multiple_of(2))
}

/// Decodes a record. Returns the alternating names and values of its entry, and its message.
pub fn decode(encoded: &Bytes) -> (Vec<Bytes>, Message) {
    let message = record::decode(encoded.clone());
    let fields = own_fields(&message).unwrap_or_else(|| {
        let mut fields = vec!["value".into(), message.body.clone()];
        fields.extend(
            message
                .key
                .iter()
                .flat_map(|key| ["key".into(), key.clone()]),
        );
        for (name, value) in record::headers(encoded) {
            // Such a header is renamed, because clients collect the fields in a map, where it would
            // replace the body or the key.
            let name = match name {
                b"value" | b"key" => [b"tl.app.", name].concat().into(),
                _ => encoded.slice_ref(name),
            };
            fields.extend([name, encoded.slice_ref(value)]);
        }
        fields
    });
    (fields, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn field() -> impl Strategy<Value = Bytes> {
        prop_oneof![
            6 => "value|traceparent|[ab\"\\\\\né]{0,2}".prop_map(Bytes::from),
            1 => vec(any::<u8>(), 0..4).prop_map(Bytes::from),
        ]
    }

    proptest! {
        #[test]
        fn fields_keep_their_bytes_and_order(pairs in vec([field(), field()], 1..4)) {
            prop_assert_eq!(decode(&encode(&pairs.concat())).0, pairs.concat());
        }
    }

    #[test]
    fn other_protocols_see_a_plain_value_json_or_an_array() {
        let message = |text: &'static str| {
            decode(&encode(&Vec::from_iter(text.split(' ').map(Bytes::from)))).1
        };
        assert_eq!(message("value x").body, "x");
        assert_eq!(message("b 1 a 2").body, r#"{"b":"1","a":"2"}"#);
        assert!(message("a 1 a 2").body.starts_with(b"*4\r\n$1\r\na"));
        assert_eq!(
            message("a 1 traceparent t").properties,
            [("traceparent".to_owned(), Value::text("t"))]
        );
    }

    #[test]
    fn a_record_with_a_false_format_is_foreign() {
        let message = Message {
            body: "[1]".into(),
            key: Some("k".into()),
            properties: vec![("value".to_owned(), Value::text("v"))],
            extensions: vec![(EXTENSION.to_owned(), JSON.into())],
            ..Message::default()
        };
        assert_eq!(
            decode(&record::encode(&message)).0,
            [
                "value",
                "[1]",
                "key",
                "k",
                "tl.app.value",
                "v",
                "tl.redis",
                "json"
            ]
        );
    }
}
