//! Keeps a small Raft entry from holding a large network buffer in memory.

use bytes::Bytes;

/// A slice may keep a buffer of up to this many times its own size.
const MAX_BUFFER_RATIO: usize = 16;

/// Prepares `slice`, which is part of a buffer of `buffer_bytes`, to be kept in a Raft log.
///
/// Logs count only the size of their entries, but a slice keeps its whole buffer alive. A slice
/// that is a small part of its buffer is therefore copied; the others stay zero-copy.
pub fn detach_if_small(slice: Bytes, buffer_bytes: usize) -> Bytes {
    if slice.len() < buffer_bytes / MAX_BUFFER_RATIO {
        Bytes::copy_from_slice(&slice)
    } else {
        slice
    }
}
