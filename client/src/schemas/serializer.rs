//! Encodes keys and values with one schema.

use super::error::Result;
use super::model::{Definition, Deleted, Version};
use super::registry::Registry;
use bytes::Bytes;
use serde::Serialize;
use std::sync::Arc;
use tidelog_schemas::wire::{self, SchemaId};
use tidelog_schemas::{Allowance, CodecError, Schema};

/// Encodes keys or values with one schema, and prefixes them with its id. Only its creation
/// contacts the registry.
///
/// Values pass through JSON, in the form that [`Schema::encode`] accepts. Rules of the schema, such
/// as field encryption, are not run.
#[derive(Debug, Clone)]
pub struct Serializer {
    id: i32,
    schema: Arc<Schema>,
    message: Option<String>,
}

impl Serializer {
    /// Uses a version that is already registered.
    ///
    /// # Errors
    /// Fails if the version does not exist or cannot be parsed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn new(registry: &Registry, subject: &str, version: Version) -> Result<Serializer> {
        let found = registry.version(subject, version, Deleted::Exclude).await?;
        Serializer::with_id(registry, found.id).await
    }

    /// Registers a schema, unless the subject has it already, and uses it.
    ///
    /// # Errors
    /// Fails if the schema is invalid or incompatible.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the change may still take effect in the registry.
    pub async fn register(
        registry: &Registry,
        subject: &str,
        definition: &Definition,
    ) -> Result<Serializer> {
        let id = registry.register(subject, definition, false).await?;
        Serializer::with_id(registry, id).await
    }

    /// Uses the schema with this id.
    ///
    /// # Errors
    /// Fails if the id is unknown or its schema cannot be parsed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn with_id(registry: &Registry, id: i32) -> Result<Serializer> {
        Ok(Serializer {
            id,
            schema: registry.schema(SchemaId::Id(id)).await?,
            message: None,
        })
    }

    /// Selects a Protobuf message other than the first of the file.
    #[must_use]
    pub fn with_message(mut self, name: impl Into<String>) -> Serializer {
        self.message = Some(name.into());
        self
    }

    /// The id of the schema.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// The parsed schema.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Encodes a value through its JSON form.
    ///
    /// A field of bytes must be a string: Base64 for Protobuf, and one character from U+0000 to
    /// U+00FF per byte for Avro. An Avro decimal is a number, with or without quotes.
    /// NaN and infinite floats become null, which is Protobuf's default
    /// value; to keep them, write the strings `NaN`, `Infinity` and `-Infinity`.
    ///
    /// # Errors
    /// [`Error::Codec`](super::Error::Codec), which names the field, if the value does not match.
    pub fn serialize<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes> {
        let json = serde_json::to_string(value).map_err(|error| CodecError(error.to_string()))?;
        self.serialize_json(&json)
    }

    /// Encodes a JSON document.
    ///
    /// # Errors
    /// As [`Serializer::serialize`].
    pub fn serialize_json(&self, json: &str) -> Result<Bytes> {
        self.serialize_json_within(json, &mut Allowance::default())
    }

    /// Encodes one of several JSON documents that share a limit on the steps of their validation.
    ///
    /// # Errors
    /// As [`Serializer::serialize`], and if the steps are used up.
    pub fn serialize_json_within(&self, json: &str, allowance: &mut Allowance) -> Result<Bytes> {
        let body = (self.schema).encode_within(json, self.message.as_deref(), allowance)?;
        Ok(wire::frame(self.id, &body).into())
    }

    /// Like [`Serializer::serialize_json_within`], but a string holds the bytes of an Avro decimal, as
    /// in Confluent's REST proxy.
    ///
    /// # Errors
    /// As [`Serializer::serialize_json_within`].
    pub fn serialize_confluent_json(&self, json: &str, allowance: &mut Allowance) -> Result<Bytes> {
        let body = (self.schema).encode_confluent(json, self.message.as_deref(), allowance)?;
        Ok(wire::frame(self.id, &body).into())
    }
}
