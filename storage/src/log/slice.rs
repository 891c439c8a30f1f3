//! Log bytes that can be sent without copying them through this process.

use crate::deferred_delete::SharedFile;
use bytes::{Buf, Bytes};
use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// Bytes in memory, and optionally the location of the same bytes in a file. That part of the file
/// does not change while the slice exists.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    bytes: Bytes,
    location: Option<(Arc<SharedFile>, u64)>,
}

impl Slice {
    /// A slice of `bytes`, which `file` holds at `position`.
    pub fn in_file(bytes: Bytes, file: Arc<SharedFile>, position: u64) -> Slice {
        Slice {
            bytes,
            location: Some((file, position)),
        }
    }

    /// The file that holds these bytes, and their position in it.
    pub fn location(&self) -> Option<(&Arc<SharedFile>, u64)> {
        self.location.as_ref().map(|(file, at)| (file, *at))
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The bytes from `from` to `to`.
    #[must_use]
    pub fn part(&self, from: usize, to: usize) -> Slice {
        let location = self.location.as_ref();
        Slice {
            bytes: self.bytes.slice(from..to),
            location: location.map(|(file, position)| (file.clone(), position + from as u64)),
        }
    }

    /// Skips the first `count` bytes.
    pub fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if let Some((_, position)) = &mut self.location {
            *position += count as u64;
        }
    }
}

impl From<Bytes> for Slice {
    fn from(bytes: Bytes) -> Slice {
        Slice {
            bytes,
            location: None,
        }
    }
}

impl Deref for Slice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Borrow<[u8]> for Slice {
    fn borrow(&self) -> &[u8] {
        &self.bytes
    }
}

impl PartialEq for Slice {
    fn eq(&self, other: &Slice) -> bool {
        self.bytes == other.bytes
    }
}
