//! The bytes that reads return.
//!
//! Touching a mapped page that cannot be read kills the process with SIGBUS, whereas a system call only
//! fails. Mapped bytes are therefore only ever passed to the kernel, and [`Mapped`] does not dereference.

use crate::deferred_delete::SharedFile;
use bytes::{Buf, Bytes};
use std::borrow::Borrow;
use std::io::{self, IoSlice};
use std::ops::Deref;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// A part of a file that has been verified, and does not change.
#[derive(Clone)]
pub struct Mapped {
    pages: Bytes,
    file: Arc<SharedFile>,
    position: u64,
}

impl Mapped {
    pub(super) fn new(pages: Bytes, file: Arc<SharedFile>, position: u64) -> Mapped {
        Mapped {
            pages,
            file,
            position,
        }
    }

    fn part(&self, from: usize, to: usize) -> Mapped {
        Mapped::new(
            self.pages.slice(from..to),
            self.file.clone(),
            self.position + from as u64,
        )
    }
}

impl std::fmt::Debug for Mapped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} bytes at {} of {:?}",
            self.pages.len(),
            self.position,
            self.file
        )
    }
}

/// Verified bytes in the memory of this process.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    bytes: Bytes,
    /// The same bytes in their file, from which a response sends them.
    source: Option<Mapped>,
}

impl Slice {
    pub(super) fn copy_of(source: Mapped, bytes: Bytes) -> Slice {
        debug_assert_eq!(source.pages.len(), bytes.len());
        let source = Some(source);
        Slice { bytes, source }
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The bytes from `from` to `to`.
    #[must_use]
    pub fn part(&self, from: usize, to: usize) -> Slice {
        Slice {
            bytes: self.bytes.slice(from..to),
            source: self.source.as_ref().map(|source| source.part(from, to)),
        }
    }
}

impl From<Bytes> for Slice {
    fn from(bytes: Bytes) -> Slice {
        Slice {
            bytes,
            source: None,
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

/// Bytes to send. Those of a file take no memory of this process.
#[derive(Clone, Debug)]
pub enum Outgoing {
    Memory(Bytes),
    File(Mapped),
}

impl Outgoing {
    pub fn len(&self) -> usize {
        self.for_kernel().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The argument for a system call. The caller must not read through it.
    pub fn for_kernel(&self) -> IoSlice<'_> {
        match self {
            Outgoing::Memory(bytes) => IoSlice::new(bytes),
            Outgoing::File(mapped) => IoSlice::new(&mapped.pages),
        }
    }

    /// The file that holds these bytes, and their position in it.
    pub fn location(&self) -> Option<(&SharedFile, u64)> {
        match self {
            Outgoing::Memory(_) => None,
            Outgoing::File(mapped) => Some((&mapped.file, mapped.position)),
        }
    }

    /// The bytes, which those of a file have to be read for.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        match self {
            Outgoing::Memory(bytes) => Ok(bytes.clone()),
            Outgoing::File(_) => {
                let mut bytes = vec![0; self.len()];
                self.copy_to(0, &mut bytes).map(|()| bytes.into())
            }
        }
    }

    /// Fills `buffer` with the bytes from `from` on, of which there must be enough.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn copy_to(&self, from: usize, buffer: &mut [u8]) -> io::Result<()> {
        match self {
            Outgoing::Memory(bytes) => buffer.copy_from_slice(&bytes[from..][..buffer.len()]),
            Outgoing::File(Mapped { file, position, .. }) => {
                file.read_exact_at(buffer, position + from as u64)?;
            }
        }
        Ok(())
    }

    /// Skips the first `count` bytes.
    pub fn advance(&mut self, count: usize) {
        match self {
            Outgoing::Memory(bytes) => bytes.advance(count),
            Outgoing::File(mapped) => {
                mapped.pages.advance(count);
                mapped.position += count as u64;
            }
        }
    }
}

impl From<Bytes> for Outgoing {
    fn from(bytes: Bytes) -> Outgoing {
        Outgoing::Memory(bytes)
    }
}

impl From<Slice> for Outgoing {
    fn from(slice: Slice) -> Outgoing {
        slice
            .source
            .map_or(Outgoing::Memory(slice.bytes), Outgoing::File)
    }
}

/// The form in which a read returns batches: [`Slice`] to decode them, or [`Outgoing`] to send them.
pub trait ReadForm: From<Slice> + Send + 'static {
    /// Whether the read keeps the bytes that it has verified.
    const KEEPS_BYTES: bool;

    /// `bytes` is empty unless they are kept.
    fn of(source: Mapped, bytes: Vec<u8>) -> Self;
}

impl ReadForm for Slice {
    const KEEPS_BYTES: bool = true;

    fn of(source: Mapped, bytes: Vec<u8>) -> Slice {
        Slice::copy_of(source, bytes.into())
    }
}

impl ReadForm for Outgoing {
    const KEEPS_BYTES: bool = false;

    fn of(source: Mapped, _: Vec<u8>) -> Outgoing {
        Outgoing::File(source)
    }
}
