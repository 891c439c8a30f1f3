//! The records of `_schemas`, in Confluent's format.

use super::definition::{Annotations, Definition, Reference};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::sync::Arc;
use tidelog_broker_api::StateRecord;
use tidelog_schemas::Format;
use tidelog_schemas::wire::Guid;

/// The fields of a JSON object.
pub type Fields = Map<String, Value>;

/// The subject that a setting belongs to, or `None` for the whole registry.
pub type Scope = Option<Arc<str>>;

/// The key of a record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Key {
    Schema(Arc<str>, i32),
    Config(Scope),
    Mode(Scope),
    DeleteSubject(Arc<str>),
    ClearSubject(Scope),
    /// Other registries ignore its value, which here holds the highest id.
    Noop,
}

/// In the order in which Confluent writes them, because compaction compares bytes.
#[derive(Serialize, Deserialize)]
struct KeyFields<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: i32,
}

impl Key {
    /// Accepts any order of fields, and unknown fields. `None` for a record that the registry has no
    /// use for: one of an unknown type, or of a context other than the default.
    pub fn parse(bytes: &[u8]) -> Result<Option<Key>, String> {
        let fields: KeyFields<'_> = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
        let scope: Scope = fields.subject.as_deref().map(Arc::from);
        if scope.as_ref().is_some_and(|name| name.starts_with(":.")) {
            return Ok(None);
        }
        let subject = || scope.clone().ok_or("the key has no subject");
        Ok(Some(match &*fields.keytype {
            "SCHEMA" => Key::Schema(subject()?, fields.version.ok_or("the key has no version")?),
            "CONFIG" => Key::Config(scope),
            "MODE" => Key::Mode(scope),
            "DELETE_SUBJECT" => Key::DeleteSubject(subject()?),
            "CLEAR_SUBJECT" => Key::ClearSubject(scope),
            "NOOP" if scope.is_none() => Key::Noop,
            _ => return Ok(None),
        }))
    }

    pub fn to_bytes(&self) -> Bytes {
        let (keytype, subject, version) = match self {
            Key::Schema(subject, version) => ("SCHEMA", Some(subject), Some(*version)),
            Key::Config(scope) => ("CONFIG", scope.as_ref(), None),
            Key::Mode(scope) => ("MODE", scope.as_ref(), None),
            Key::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(subject), None),
            Key::ClearSubject(scope) => ("CLEAR_SUBJECT", scope.as_ref(), None),
            Key::Noop => ("NOOP", None, None),
        };
        json(&KeyFields {
            keytype: keytype.into(),
            subject: subject.map(|subject| Cow::Borrowed(&**subject)),
            version,
            magic: i32::from(version.is_some()),
        })
    }

    pub fn with_value(&self, value: &impl Serialize) -> StateRecord {
        StateRecord {
            key: self.to_bytes(),
            value: Some(json(value)),
        }
    }
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    pub id: i32,
    pub is_deleted: bool,
    pub definition: Arc<Definition>,
    /// The fields that another registry has stored and this one does not know, as a JSON object.
    pub other_fields: Option<Bytes>,
}

/// The value of a `SCHEMA` record.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaValue {
    subject: Option<String>,
    version: Option<i32>,
    id: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<Vec<Reference>>,
    #[serde(flatten)]
    annotations: Annotations,
    schema: String,
    deleted: Option<bool>,
    #[serde(flatten)]
    other_fields: Fields,
}

impl Version {
    pub fn parse(bytes: &[u8]) -> Result<Version, String> {
        let value: SchemaValue = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
        let format = value.schema_type.map_or(Ok(Format::Avro), |t| t.parse());
        let guid = value.other_fields.get("guid").and_then(Value::as_str);
        let definition = Definition::new(
            format.map_err(|error| error.to_string())?,
            value.schema,
            value.references.unwrap_or_default(),
            value.annotations.pruned(),
            guid.and_then(Guid::parse),
        );
        Ok(Version {
            id: value.id,
            is_deleted: value.deleted.unwrap_or(false),
            definition: Arc::new(definition),
            other_fields: (!value.other_fields.is_empty()).then(|| json(&value.other_fields)),
        })
    }

    pub fn to_record(&self, subject: &Arc<str>, version: i32) -> StateRecord {
        let definition = &self.definition;
        let other_fields = self.other_fields.as_deref();
        let other_fields = other_fields.and_then(|fields| serde_json::from_slice(fields).ok());
        Key::Schema(subject.clone(), version).with_value(&SchemaValue {
            subject: Some(subject.to_string()),
            version: Some(version),
            id: self.id,
            schema_type: (definition.format != Format::Avro).then(|| definition.format.to_string()),
            references: (!definition.references.is_empty()).then(|| definition.references.to_vec()),
            annotations: definition.annotations.clone(),
            schema: definition.text.to_string(),
            deleted: Some(self.is_deleted),
            other_fields: other_fields.unwrap_or_default(),
        })
    }
}

/// The value of a `CONFIG` or `MODE` record: the scope's subject and `fields`.
pub fn scoped(scope: &Scope, mut fields: Fields) -> Fields {
    if let Some(subject) = scope {
        fields.insert("subject".to_owned(), (**subject).into());
    }
    fields
}

/// The fields of a value that are not null, without its subject.
pub fn unscoped(bytes: &[u8]) -> Result<Fields, String> {
    let mut fields: Fields = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
    fields.retain(|name, value| name != "subject" && !value.is_null());
    Ok(fields)
}

/// The number in one field of a value.
pub fn number(bytes: &[u8], field: &str) -> Option<i32> {
    let number = unscoped(bytes).ok()?.get(field)?.as_i64()?;
    number.try_into().ok()
}

fn json(value: &impl Serialize) -> Bytes {
    let bytes = serde_json::to_vec(value).expect("all keys of a record's objects are strings");
    bytes.into()
}
