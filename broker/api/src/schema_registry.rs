//! What the broker and the console need from the schema registry of the same process.

use crate::handle::User;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// The part of a record that a schema describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    /// The header that may name the part's schema instead of a prefix.
    #[must_use]
    pub fn header(self) -> &'static str {
        match self {
            RecordPart::Key => "__key_schema_id",
            RecordPart::Value => "__value_schema_id",
        }
    }
}

/// How a topic's subjects are named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectNameStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The record's full name.
    Record,
    /// `TOPIC-` and the record's full name.
    TopicRecord,
}

/// A key or value that is produced to a topic with schema id validation.
#[derive(Debug, Clone, Copy)]
pub struct ProducedPart<'a> {
    pub topic: &'a str,
    pub part: RecordPart,
    pub strategy: SubjectNameStrategy,
    pub payload: &'a [u8],
    /// The value of the record's last [`RecordPart::header`].
    pub header: Option<&'a [u8]>,
}

/// Why a key or value fails schema id validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaViolation {
    /// Neither a prefix nor a header names a schema.
    MissingId,
    /// The schema is not a version of the subject that the strategy names.
    NotRegistered,
}

/// The size and the traffic of a registry, for `/metrics`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegistryStats {
    pub schemas: u64,
    pub subjects: u64,
    pub requests: u64,
    /// Responses with a status from 400 to 499.
    pub rejected_requests: u64,
    /// Responses with a status of 500 or more.
    pub failed_requests: u64,
}

/// The schema registry that runs in a broker's process.
pub trait SchemaRegistry: Send + Sync + 'static {
    /// Checks a schema id against what this broker has read of the registry. Unless `may_block` is
    /// set, a check that needs to parse the schema returns [`SchemaViolation::NotRegistered`].
    ///
    /// # Errors
    /// [`SchemaViolation::NotRegistered`] is final only with `may_block`, after
    /// [`catch_up`](Self::catch_up).
    fn validate(&self, produced: &ProducedPart<'_>, may_block: bool)
    -> Result<(), SchemaViolation>;

    /// Waits, for a limited time, until this broker knows every schema that is registered now.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), String>>;

    /// Handles a request of the REST API on behalf of an authenticated user, and returns the status
    /// and the body. `target` is the path and query.
    fn call<'a>(
        &'a self,
        user: &'a User,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, (u16, Bytes)>;

    fn stats(&self) -> RegistryStats;
}
