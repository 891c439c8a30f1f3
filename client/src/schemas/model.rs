//! Schemas and versions as the registry's API describes them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;
use tidelog_schemas::wire::Guid;
use tidelog_schemas::{Format, SchemaError};

/// A schema as it is registered: its text, and the versions that it references.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "DefinitionBody")]
#[non_exhaustive]
pub struct Definition {
    /// The schema's language.
    pub format: Format,
    /// The schema's text.
    pub text: String,
    /// The schemas that the text names.
    pub references: Vec<Reference>,
    /// Tags and properties, which this client does not interpret.
    pub metadata: Option<Value>,
    /// Rules such as field encryption, which this client does not run.
    pub rule_set: Option<Value>,
}

impl Definition {
    /// Creates a definition without references.
    pub fn new(format: Format, text: impl Into<String>) -> Definition {
        Definition {
            format,
            text: text.into(),
            references: Vec::new(),
            metadata: None,
            rule_set: None,
        }
    }

    /// Appends a reference.
    #[must_use]
    pub fn with_reference(mut self, reference: Reference) -> Definition {
        self.references.push(reference);
        self
    }

    /// The body of a request. It omits default values, which old registries reject.
    pub(super) fn to_body(&self) -> Value {
        let mut body = json!({"schema": self.text});
        if self.format != Format::Avro {
            body["schemaType"] = self.format.as_str().into();
        }
        if !self.references.is_empty() {
            body["references"] = json!(self.references);
        }
        for (name, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            if let Some(value) = value {
                body[name] = value.clone();
            }
        }
        body
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DefinitionBody {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

impl TryFrom<DefinitionBody> for Definition {
    type Error = SchemaError;

    fn try_from(body: DefinitionBody) -> Result<Definition, SchemaError> {
        let format = body.schema_type.filter(|name| !name.is_empty());
        Ok(Definition {
            format: format.map_or(Ok(Format::Avro), |name| name.parse())?,
            text: body.schema,
            references: body.references.unwrap_or_default(),
            metadata: body.metadata,
            rule_set: body.rule_set,
        })
    }
}

/// A schema's reference to a version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The full name (Avro), the import path (Protobuf) or the URL (JSON Schema).
    pub name: String,
    /// The subject of the referenced schema.
    pub subject: String,
    /// Its version.
    pub version: i32,
}

/// One version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SubjectVersion {
    /// The subject.
    pub subject: String,
    /// The version, counted from 1.
    pub version: i32,
    /// The schema's id, which is the same under every subject.
    pub id: i32,
    /// The schema's GUID, if the registry reports one.
    #[serde(default, deserialize_with = "guid")]
    pub guid: Option<Guid>,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

fn guid<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<Guid>, D::Error> {
    let text = Option::<String>::deserialize(value)?;
    Ok(text.as_deref().and_then(Guid::parse))
}

/// Selects a version of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// The highest version.
    Latest,
    /// The version with this number.
    Number(i32),
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Version::Latest => f.write_str("latest"),
            Version::Number(number) => number.fmt(f),
        }
    }
}

/// Whether a request also finds soft-deleted subjects and versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    /// It does not.
    Exclude,
    /// It does.
    Include,
}

/// The result of a compatibility check.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompatibilityCheck {
    /// Whether the schema is compatible.
    pub is_compatible: bool,
    /// The registry's reasons, if it is not.
    pub messages: Vec<String>,
}
