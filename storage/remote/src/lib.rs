//! The object stores of tiered storage, behind the trait [`ObjectStore`].
//!
//! [`config`] validates the settings, and [`open`] returns the store that they name: a `directory`,
//! or one of `s3`, `azure` and `gcs`, which share `cloud` and the Cargo feature `s3`. [`memory`] is a
//! store with injectable faults for tests and the simulation. This crate knows nothing of the objects'
//! contents, and may depend only on `proto`.

#[cfg(feature = "s3")]
mod azure;
#[cfg(feature = "s3")]
mod cloud;
pub mod config;
mod directory;
#[cfg(feature = "s3")]
mod gcs;
pub mod memory;
#[cfg(feature = "s3")]
mod s3;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use config::StoreConfig;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;

/// The least size of every part of an [`Upload`] but the last, as S3 requires.
pub const PART_BYTES_MIN: usize = 5 << 20;

/// Why a request to a store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the object does not exist")]
    NotFound,
    #[error("the object already exists")]
    AlreadyExists,
    /// Any other failure. The request may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

/// A request in flight. Dropping it cancels the request, which may still take effect.
pub type Request<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// An object in a [`Listing`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The last segment of the key.
    pub name: String,
    pub bytes: u64,
    /// When the object was written, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// The immediate children of a prefix, each sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub objects: Vec<ObjectInfo>,
    /// The next segment of longer keys.
    pub prefixes: Vec<String>,
}

/// A store of immutable objects. Keys are segments joined by `/`, relative to the store's URL. An
/// object appears whole or not at all, and is durable when the request that wrote it succeeds.
///
/// The caller sets deadlines and retries failed requests.
pub trait ObjectStore: Send + Sync + 'static {
    /// Writes an object, replacing any other with its key.
    fn put<'a>(&'a self, key: &'a str, content: Vec<Bytes>) -> Request<'a, ()>;

    /// Writes an object, or fails with [`StoreError::AlreadyExists`].
    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> Request<'a, ()>;

    /// Starts an object that is written in parts.
    fn begin_upload<'a>(&'a self, key: &'a str) -> Request<'a, Box<dyn Upload>>;

    /// Reads a non-empty range of an object, or all of it. A range that extends beyond the object
    /// is cut short, possibly to nothing.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes>;

    /// Lists the children of `prefix`, which is empty or a key without a trailing `/`.
    fn list<'a>(&'a self, prefix: &'a str) -> Request<'a, Listing>;

    /// Deletes an object. Succeeds if there is none.
    fn delete<'a>(&'a self, key: &'a str) -> Request<'a, ()>;
}

/// An object that is being written. If it is dropped, its parts may remain in the store.
pub trait Upload: Send {
    /// Appends a part; see [`PART_BYTES_MIN`].
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<'_, ()>;

    /// Makes the object visible.
    fn complete(&mut self) -> Request<'_, ()>;

    /// Removes the parts, except on Azure, where they expire.
    fn abort(&mut self) -> Request<'_, ()>;
}

/// Returns the store that `config` names, without contacting it.
///
/// # Errors
/// Fails if this build lacks support for the store, or its client cannot be set up.
pub fn open(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, String> {
    match config {
        StoreConfig::Directory(root) => Ok(Arc::new(directory::Directory::new(root))),
        #[cfg(feature = "s3")]
        StoreConfig::S3(config) => Ok(Arc::new(s3::open(config)?)),
        #[cfg(feature = "s3")]
        StoreConfig::Azure(config) => Ok(Arc::new(azure::open(config)?)),
        #[cfg(feature = "s3")]
        StoreConfig::Gcs(config) => Ok(Arc::new(gcs::open(config)?)),
        #[cfg(not(feature = "s3"))]
        _ => Err(config::NO_CLOUDS.to_owned()),
    }
}
