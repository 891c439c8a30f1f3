//! Decodes keys and values with the schemas that they name.

use super::cache::Cache;
use super::error::Error;
use super::quoted_numbers::QuotedNumbers;
use super::registry::Registry;
use crate::Header;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidelog_schemas::wire::{self, SchemaId};
use tidelog_schemas::{CodecError, Format, Schema, SchemaError};
use tokio::time::Instant;

/// How long an id that gave no schema is not requested again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
const FAILURES_MAX: usize = 10_000;
const FAILURE_BYTES_MAX: usize = 1 << 20;

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// The header that may hold this part's schema id.
    pub fn header(self) -> &'static str {
        match self {
            Part::Key => wire::KEY_HEADER,
            Part::Value => wire::VALUE_HEADER,
        }
    }

    /// The schema id of `payload`, from a header or its prefix, and the body for
    /// [`Schema::decode`]. Ids begin at 1, so a small 64-bit number is not mistaken for one.
    pub fn locate<'a>(
        self,
        payload: &'a [u8],
        headers: &[Header],
    ) -> Option<(SchemaId, Cow<'a, [u8]>)> {
        let header = headers.iter().rfind(|header| header.key == self.header());
        let located = wire::locate(payload, header.and_then(|header| header.value.as_deref()));
        located.filter(|(id, _)| !matches!(id, SchemaId::Id(..=0)))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Key => "key",
            Part::Value => "value",
        })
    }
}

/// Why a key or a value cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// Neither the bytes nor a header name a schema.
    #[error("no schema id")]
    NoSchemaId,
    /// The registry has no such schema. Other binary data may begin like an id by chance.
    #[error("schema {0} is not in the registry")]
    UnknownSchema(SchemaId),
    /// The registered schema cannot be parsed.
    #[error("schema {0} cannot be used: {1}")]
    InvalidSchema(SchemaId, SchemaError),
    /// The registry is unreachable or refused the request. The record itself may be valid.
    #[error("fetch schema {0}: {1}")]
    Registry(SchemaId, Error),
    /// The bytes do not match the schema, or the decoded value does not match the Rust type.
    #[error("does not match schema {0}: {1}")]
    Mismatch(SchemaId, CodecError),
}

/// A decoded key or value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    /// The schema that it was written with.
    pub id: SchemaId,
    /// One line of JSON.
    pub json: String,
}

/// Decodes keys and values of any registered schema. Clones share their caches.
///
/// Each record is read with the schema that it was written with, so give newer fields of a Rust
/// type a default. An id that is unknown, forbidden or invalid is requested again after ten seconds.
#[derive(Clone)]
pub struct Deserializer {
    registry: Registry,
    failures: Arc<Mutex<Cache<SchemaId, (DecodeError, Instant)>>>,
}

impl fmt::Debug for Deserializer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deserializer").finish_non_exhaustive()
    }
}

impl Deserializer {
    /// Creates a deserializer that fetches schemas from `registry`.
    pub fn new(registry: Registry) -> Deserializer {
        Deserializer {
            registry,
            failures: Arc::new(Mutex::new(Cache::new(FAILURES_MAX, FAILURE_BYTES_MAX))),
        }
    }

    /// Converts a record's key or value to JSON.
    ///
    /// # Errors
    /// See [`DecodeError`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn to_json(
        &self,
        part: Part,
        payload: &[u8],
        headers: &[Header],
    ) -> Result<Decoded, DecodeError> {
        Ok(self.decode(part, payload, headers).await?.0)
    }

    /// Converts a record's key or value to a Rust value, through its JSON form. Protobuf's
    /// 64-bit integers, which are strings there, can be read into integers. Bytes, NaN and infinite
    /// floats stay the strings that [`Serializer::serialize`](super::Serializer::serialize) describes.
    ///
    /// # Errors
    /// See [`DecodeError`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn deserialize<T: DeserializeOwned>(
        &self,
        part: Part,
        payload: &[u8],
        headers: &[Header],
    ) -> Result<T, DecodeError> {
        let (Decoded { id, json }, format) = self.decode(part, payload, headers).await?;
        let value = match format {
            Format::Protobuf => {
                serde_json::from_str(&json).and_then(|value| T::deserialize(QuotedNumbers(value)))
            }
            _ => serde_json::from_str(&json),
        };
        value.map_err(|error| DecodeError::Mismatch(id, CodecError(error.to_string())))
    }

    async fn decode(
        &self,
        part: Part,
        payload: &[u8],
        headers: &[Header],
    ) -> Result<(Decoded, Format), DecodeError> {
        let located = part.locate(payload, headers);
        let (id, body) = located.ok_or(DecodeError::NoSchemaId)?;
        let schema = self.schema(id).await?;
        match schema.decode(&body) {
            Ok(json) => Ok((Decoded { id, json }, schema.format())),
            Err(error) => Err(DecodeError::Mismatch(id, error)),
        }
    }

    /// The schema for an id from [`Part::locate`], for callers that decode on another thread.
    ///
    /// # Errors
    /// See [`DecodeError`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, DecodeError> {
        if let Some(schema) = self.registry.cache.get(id) {
            return Ok(schema);
        }
        if let Some((failure, until)) = self.failures.lock().get(&id)
            && Instant::now() < *until
        {
            return Err(failure.clone());
        }
        let failure = match self.registry.schema(id).await {
            Ok(schema) => return Ok(schema),
            Err(Error::Schema(error)) => DecodeError::InvalidSchema(id, error),
            Err(error) if is_unknown(id, &error) => DecodeError::UnknownSchema(id),
            Err(error) if error.status() == Some(403) => DecodeError::Registry(id, error),
            Err(error) => return Err(DecodeError::Registry(id, error)),
        };
        let entry = (failure.clone(), Instant::now() + FAILURE_LIFETIME);
        let bytes = failure.to_string().len();
        self.failures.lock().insert(id, entry, bytes);
        Err(failure)
    }
}

/// A general 404 for an id means that the URL is wrong, but older registries have no GUIDs.
fn is_unknown(id: SchemaId, error: &Error) -> bool {
    error.is_not_found() || (matches!(id, SchemaId::Guid(_)) && error.status() == Some(404))
}
