//! What a schema id stands for.

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::OnceLock;
use tidelog_schemas::wire::Guid;
use tidelog_schemas::{Format, fingerprint};

/// A schema's use of another one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// What clients attach to a schema. The registry stores it unread.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Annotations {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Annotations {
    /// Removes the nulls and empty objects with which clients write absent fields.
    pub fn pruned(self) -> Annotations {
        let prune = |value: Option<Value>| {
            let mut value = value?;
            remove_nulls(&mut value);
            let is_empty = |field: &Value| match field {
                Value::Array(items) => items.is_empty(),
                field => field.as_object().is_some_and(|fields| fields.is_empty()),
            };
            let is_absent = value.as_object().is_some_and(|f| f.values().all(is_empty));
            (!is_absent).then_some(value)
        };
        Annotations {
            metadata: prune(self.metadata),
            rule_set: prune(self.rule_set),
        }
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// A stored schema. It is parsed only when needed, so that a large registry loads quickly.
#[derive(Debug)]
pub struct Definition {
    pub format: Format,
    pub text: Box<str>,
    pub references: Box<[Reference]>,
    pub annotations: Annotations,
    pub guid: Guid,
    pub fingerprint: u64,
    /// Boxed, because most definitions are never parsed. `None` if parsing failed.
    pub derived: OnceLock<Option<Box<Derived>>>,
}

/// What only parsing a schema tells.
#[derive(Debug)]
pub struct Derived {
    /// Hashes of the identity and of the normalized text.
    pub identity: [u8; 32],
    pub normalized: [u8; 32],
    pub record_names: Vec<String>,
}

impl Definition {
    /// `guid` is the one that another registry has stored, if any.
    pub fn new(
        format: Format,
        text: String,
        references: Vec<Reference>,
        annotations: Annotations,
        guid: Option<Guid>,
    ) -> Definition {
        Definition {
            format,
            guid: guid.unwrap_or_else(|| guid_of(&text, &references, &annotations)),
            fingerprint: fingerprint(format, &text),
            text: text.into(),
            references: references.into(),
            annotations,
            derived: OnceLock::new(),
        }
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Definition) -> bool {
        (self.format, &self.text, &self.references, &self.annotations)
            == (
                other.format,
                &other.text,
                &other.references,
                &other.annotations,
            )
    }
}

/// Equal to Confluent's GUID for a schema without annotations.
fn guid_of(text: &str, references: &[Reference], annotations: &Annotations) -> Guid {
    let mut hash = Md5::new();
    hash.update(text);
    for reference in references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    for annotation in [&annotations.metadata, &annotations.rule_set] {
        hash.update(annotation.as_ref().map_or(String::new(), Value::to_string));
    }
    Guid(hash.finalize().into())
}
