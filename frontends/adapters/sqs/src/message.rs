//! Translates bodies and message attributes to the core's messages and back.
//!
//! An attribute becomes a property of the nearest type. If that type does not imply the attribute's
//! `DataType`, the `DataType` is stored under `types` in the message's extension `sqs`, which is a
//! JSON object.

use crate::error::{Error, Result};
use crate::wire::{Input, hex, object, xml};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use md5::{Digest as _, Md5};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::record::encode_table;
use tidelog_messaging::{Delivery, Message, Value};

pub const MESSAGE_BYTES_MAX: u32 = 1 << 20;
const ATTRIBUTES_MAX: usize = 10;
/// The maximum number of properties of another protocol's message that become attributes.
const PROPERTIES_MAX: usize = 1000;
const EXTENSION: &str = "sqs";
const EXTENSION_BYTES_MAX: usize = 64 << 10;
/// The attribute that marks a body which is encoded because SQS cannot carry it.
const ENCODING: &str = "tidelog.encoding";

#[derive(Debug, Clone, PartialEq)]
pub struct Attribute {
    pub data_type: String,
    /// The attribute's value, which is UTF-8 unless the type is `Binary`.
    pub value: Bytes,
}

/// The attributes of a message, sorted by name as the digest needs them.
pub type Attributes = BTreeMap<String, Attribute>;

pub fn is_legal(text: &str) -> bool {
    // The fold has no branch, so that the compiler vectorizes the usual case.
    let is_plain = text
        .bytes()
        .fold(true, |all, byte| all & (b' '..0xef).contains(&byte));
    is_plain || text.chars().all(xml::is_legal)
}

fn as_legal(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| is_legal(text))
}

impl Attribute {
    fn new(data_type: &str, value: impl Into<Bytes>) -> Attribute {
        Attribute {
            data_type: data_type.to_owned(),
            value: value.into(),
        }
    }

    /// Returns the data type without its custom suffix.
    pub fn base_type(&self) -> &str {
        self.data_type.split('.').next().unwrap_or_default()
    }

    fn is_binary(&self) -> bool {
        self.base_type() == "Binary"
    }

    /// Returns the value as both wire formats carry it.
    pub fn text(&self) -> String {
        match self.is_binary() {
            true => BASE64.encode(&self.value),
            false => String::from_utf8_lossy(&self.value).into_owned(),
        }
    }

    pub fn to_json(&self) -> Json {
        let member = if self.is_binary() {
            "BinaryValue"
        } else {
            "StringValue"
        };
        object([
            ("DataType", self.data_type.as_str().into()),
            (member, self.text().into()),
        ])
    }

    fn parse(name: &str, input: Input) -> Result<Attribute> {
        let invalid =
            |reason: &str| Error::invalid(format!("The message attribute '{name}' {reason}."));
        let data_type = input
            .text("DataType")?
            .filter(|text| text.len() <= 256 && is_legal(text));
        let mut attribute = Attribute::new(data_type.unwrap_or_default(), "");
        let text = input.text("StringValue")?.unwrap_or_default();
        attribute.value = match attribute.base_type() {
            "Binary" => {
                let decoded = BASE64.decode(input.text("BinaryValue")?.unwrap_or_default());
                decoded.map_err(|_| invalid("is not in base64"))?.into()
            }
            "Number" if !text.parse().is_ok_and(f64::is_finite) => {
                return Err(Error::invalid(format!(
                    "Could not cast message attribute '{name}' value to number."
                )));
            }
            "String" if !is_legal(text) => return Err(invalid("has invalid characters")),
            "String" | "Number" => text.to_owned().into(),
            _ => {
                return Err(invalid(
                    "has an invalid message attribute type, the set of supported type prefixes is Binary, Number, and String",
                ));
            }
        };
        match attribute.value.is_empty() {
            true => Err(invalid("must contain a non-empty value of its type")),
            false => Ok(attribute),
        }
    }

    /// Converts the attribute to a property. A number gets a numeric type only if that keeps its
    /// text, because the digest covers the text.
    fn to_property(&self) -> Value {
        match self.base_type() {
            "Binary" => Value::Binary(self.value.clone()),
            "Number" => {
                let text = self.text();
                let number = text
                    .parse()
                    .map(Value::I64)
                    .or_else(|_| text.parse().map(Value::F64));
                let is_exact = |number: &Value| {
                    Attribute::of("", number).is_some_and(|back| back.value == text)
                };
                number
                    .ok()
                    .filter(is_exact)
                    .unwrap_or_else(|| Value::Text(self.value.clone()))
            }
            _ => Value::Text(self.value.clone()),
        }
    }

    /// Converts a property to an attribute. Returns `None` for a null or empty value, which SQS
    /// does not have.
    fn of(name: &str, property: &Value) -> Option<Attribute> {
        let number = |text: String| {
            let is_finite = text.parse().is_ok_and(f64::is_finite);
            Attribute::new(if is_finite { "Number" } else { "String" }, text)
        };
        let attribute = match property {
            Value::Text(text) if as_legal(text).is_some() => Attribute::new("String", text.clone()),
            Value::Text(bytes) | Value::Binary(bytes) => Attribute::new("Binary", bytes.clone()),
            Value::Bool(value) => Attribute::new("String.boolean", value.to_string()),
            Value::Timestamp(ms) => Attribute::new("Number.timestamp", ms.to_string()),
            Value::U64(value) => number(value.to_string()),
            Value::F32(value) => number(format!("{value:?}")),
            Value::F64(value) => number(format!("{value:?}")),
            Value::Decimal { scale, unscaled } => number(format!("{unscaled}e-{scale}")),
            Value::List(_) | Value::Table(_) => Attribute::new(
                "Binary.amqp",
                encode_table(&vec![(name.to_owned(), property.clone())]),
            ),
            other => number(other.as_integer()?.to_string()),
        };
        (!attribute.value.is_empty()).then_some(attribute)
    }
}

fn check_name(name: &str) -> Result<()> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let lower = name.to_ascii_lowercase();
    let reason = if !name.bytes().all(is_legal) {
        "can contain A-Z, a-z, 0-9, underscore (_), hyphen (-), and period (.) characters"
    } else if name.len() > 256 || name.split('.').any(str::is_empty) {
        "must have 1 to 256 characters, and no period at an end or after another"
    } else if lower.starts_with("aws.") || lower.starts_with("amazon.") {
        "cannot begin with 'AWS.' or 'Amazon.'"
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "The message attribute name '{name}' is invalid. Attribute name {reason}."
    )))
}

pub fn parse_attributes(input: Input, parameter: &str) -> Result<Attributes> {
    let all = input.map(parameter)?;
    if all.len() > ATTRIBUTES_MAX {
        let count = all.len();
        return Err(Error::invalid(format!(
            "Number of message attributes [{count}] exceeds the allowed maximum [10]."
        )));
    }
    let parse = |(name, input): (&str, Input)| {
        check_name(name)?;
        Ok((name.to_owned(), Attribute::parse(name, input)?))
    };
    all.into_iter().map(parse).collect()
}

pub fn md5_hex(text: &str) -> String {
    hex(&Md5::digest(text))
}

/// Returns the MD5 digest of the attributes, which SDKs verify, or `None` if there are no
/// attributes.
pub fn digest(attributes: &Attributes) -> Option<String> {
    let mut md5 = Md5::new();
    let put = |md5: &mut Md5, bytes: &[u8]| {
        md5.update((bytes.len() as u32).to_be_bytes());
        md5.update(bytes);
    };
    for (name, attribute) in attributes {
        put(&mut md5, name.as_bytes());
        put(&mut md5, attribute.data_type.as_bytes());
        md5.update([if attribute.is_binary() { 2 } else { 1 }]);
        put(&mut md5, &attribute.value);
    }
    (!attributes.is_empty()).then(|| hex(&md5.finalize()))
}

/// The content of a message as a client sends and receives it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Content {
    pub body: String,
    pub attributes: Attributes,
    /// The system attribute `AWSTraceHeader`.
    pub trace_header: Option<String>,
    /// Whether the body is a JSON object with a text for each protocol of SNS.
    pub is_structured: bool,
}

impl Content {
    /// Returns the number of bytes that count towards the size limits.
    pub fn size(&self) -> usize {
        let sizes = self
            .attributes
            .iter()
            .map(|(name, each)| name.len() + each.data_type.len() + each.value.len());
        self.body.len() + sizes.sum::<usize>()
    }

    pub fn into_message(self) -> Message {
        let (mut message, mut types) = (Message::default(), serde_json::Map::new());
        for (name, attribute) in self.attributes {
            let property = attribute.to_property();
            if Attribute::of(&name, &property).as_ref() != Some(&attribute) {
                types.insert(name.clone(), attribute.data_type.into());
            }
            message.properties.push((name, property));
        }
        if !types.is_empty() || self.trace_header.is_some() || self.is_structured {
            let extension = object([
                ("types", types.into()),
                ("trace", self.trace_header.into()),
                ("structured", self.is_structured.then_some(true).into()),
            ]);
            message
                .extensions
                .push((EXTENSION.to_owned(), extension.to_string().into()));
        }
        message.body = self.body.into();
        message
    }

    /// Converts a message of any protocol to the content that an SQS client receives.
    pub fn of(message: &Message) -> Content {
        Content::with_body(message, as_legal(&message.body))
    }

    /// Converts a message to the content of an SNS notification. Unlike SQS, SNS carries all of
    /// Unicode.
    pub fn of_notification(message: &Message) -> Content {
        Content::with_body(message, str::from_utf8(&message.body).ok())
    }

    fn with_body(message: &Message, text: Option<&str>) -> Content {
        let extension = message
            .extensions
            .iter()
            .find(|(name, data)| name == EXTENSION && data.len() <= EXTENSION_BYTES_MAX);
        let extension: Json = extension
            .and_then(|(_, data)| serde_json::from_slice(data).ok())
            .unwrap_or_default();
        let mut attributes = Attributes::new();
        for (name, value) in [
            ("content-type", &message.content_type),
            ("content-encoding", &message.content_encoding),
        ] {
            let attribute = value
                .as_ref()
                .and_then(|text| Attribute::of(name, &Value::text(text)));
            attributes.extend(attribute.map(|attribute| (name.to_owned(), attribute)));
        }
        for (name, property) in message.properties.iter().take(PROPERTIES_MAX) {
            let Some(mut attribute) = Attribute::of(name, property).filter(|_| is_legal(name))
            else {
                continue;
            };
            if let Some(declared) = extension["types"][name].as_str()
                && is_legal(declared)
                && Attribute::new(declared, "").is_binary() == attribute.is_binary()
            {
                attribute.data_type = declared.to_owned();
            }
            attributes.insert(name.clone(), attribute);
        }
        let body = text.map(str::to_owned).unwrap_or_else(|| {
            attributes.insert(ENCODING.to_owned(), Attribute::new("String", "base64"));
            BASE64.encode(&message.body)
        });
        Content {
            body,
            attributes,
            trace_header: extension["trace"].as_str().map(str::to_owned),
            is_structured: extension["structured"] == true,
        }
    }

    /// Keeps only the attributes that a receive asks for, and the attribute that marks an encoded
    /// body.
    pub fn select_attributes(&mut self, patterns: &[&str]) {
        let matches = |pattern: &str, name: &str| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix.strip_suffix('.').unwrap_or(prefix)),
            None => pattern == "All" || pattern == name,
        };
        self.attributes.retain(|name, _| {
            name == ENCODING || patterns.iter().any(|pattern| matches(pattern, name))
        });
    }
}

/// Returns a UUID that depends only on `parts`.
pub fn derived_id(parts: &[&[u8]]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, &parts.join(&0));
    let bytes = *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    uuid::Builder::from_custom_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// Returns the id of a message, which is the sender's id or is derived from the message's position.
/// SDKs use it as the id of a batch entry, so a sender's id is only kept if it is valid as one.
pub fn id_of(queue: &Queue, delivery: &Delivery) -> String {
    let (at, own) = (delivery.id, delivery.message.id.clone());
    let own = own.filter(|id| crate::wire::is_name(id, 80));
    own.unwrap_or_else(|| {
        derived_id(&[
            &queue.topic_id,
            &at.partition.to_be_bytes(),
            &at.offset.to_be_bytes(),
        ])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::btree_map;
    use proptest::prelude::*;
    use serde_json::json;
    use tidelog_messaging::record::{decode, encode};

    fn attribute() -> impl Strategy<Value = Attribute> {
        let all = prop_oneof![
            ("String(\\.[a-z]{1,3})?", "\\PC{1,5}"),
            (
                "Number(\\.int)?",
                "[-+]?[0-9]{1,21}(\\.[0-9]{1,2})?(e[0-9])?"
            ),
            ("Binary(\\.gif)?", ".{1,5}"),
        ];
        all.prop_map(|(data_type, value)| Attribute::new(&data_type, value))
    }

    proptest! {
        #[test]
        fn content_survives_the_wire_and_the_log(
            body in "[\\PC\r\n]+",
            attributes in btree_map("[a-c]{1,3}|tl\\.id|content-type", attribute(), 0..10),
            trace_header: Option<String>,
            is_structured: bool,
        ) {
            let wire: Json = attributes.iter().map(|(name, each)| (name, each.to_json())).collect();
            prop_assert_eq!(&parse_attributes(Input(&json!({"a": wire})), "a").expect("valid"), &attributes);
            let content = Content { body, attributes, trace_header, is_structured };
            prop_assert_eq!(Content::of(&decode(encode(&content.clone().into_message()))), content);
        }
    }

    #[test]
    fn a_binary_body_is_encoded_and_always_marked() {
        let properties = vec![
            ("a.b".to_owned(), Value::U8(7)),
            ("c".to_owned(), Value::Bool(true)),
        ];
        let mut content = Content::of(&Message {
            body: "\0".into(),
            properties,
            ..Message::default()
        });
        content.select_attributes(&["a.*"]);
        let all: Vec<_> = content.attributes.values().map(Attribute::text).collect();
        assert_eq!(
            (&*content.body, all.join(" ")),
            ("AA==", "7 base64".to_owned())
        );
    }
}
