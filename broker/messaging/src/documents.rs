//! Documents: small values that adapters keep in the cluster's metadata.
//!
//! Unlike an entry of the [keyed store](crate::KeyedStore), a document is read without a call, and
//! all live brokers have a change before it is confirmed. Documents suit only state that changes
//! rarely, and are not part of a backup.

use crate::Result;
use bytes::Bytes;
use futures_util::future::BoxFuture;

#[derive(Debug, Clone, Default)]
pub struct Document {
    /// The number of changes so far. A document that was never written has 0, and an empty value.
    pub version: u64,
    pub value: Bytes,
}

pub trait Documents: Send + Sync + 'static {
    /// Returns this broker's copy of a document, or `None` until it has the cluster's metadata.
    fn document(&self, name: &str) -> Option<Document>;

    /// Returns the version that [`Documents::document`] would return.
    fn document_version(&self, name: &str) -> Option<u64>;

    /// Stores the next version of a document. Returns `false`, and changes nothing, unless
    /// `next.version` follows the stored version.
    fn replace_document<'a>(&'a self, name: &'a str, next: Document)
    -> BoxFuture<'a, Result<bool>>;

    /// Resolves when this broker has every change of a document that any broker has confirmed.
    fn await_metadata(&self) -> BoxFuture<'_, Result<()>>;

    /// Resolves when the other live brokers have the metadata that this broker has now.
    fn await_live_brokers(&self) -> BoxFuture<'_, ()>;
}
