//! The bytes of a response, ready for a vectored write.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Message};
use std::future::Future;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use tidelog_broker_cluster::connections::limits::{Exceeded, RESPONSE_BYTES_MAX};
use tidelog_net::SendBuffer;
use tidelog_storage::log::Outgoing;

/// Resolves to the encoded response, or to `None` if the client expects none.
pub type ResponseFuture =
    Pin<Box<dyn Future<Output = anyhow::Result<Option<EncodedResponse>>> + Send>>;

/// The request header fields that the response depends on.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    pub version: i16,
    pub correlation_id: i32,
}

impl Head {
    /// Encodes a response message.
    ///
    /// # Errors
    /// Fails if the message is too large, or has a field that its version lacks.
    pub fn encode<M: Encodable + Message + HeaderVersion>(
        self,
        message: &M,
    ) -> anyhow::Result<EncodedResponse> {
        let version = codec_version::<M>(self.version);
        let bytes = message.compute_size(version)?;
        if bytes > RESPONSE_BYTES_MAX {
            return Err(Exceeded::Response.into());
        }
        let mut buffer = start::<M>(self)?;
        buffer.reserve(bytes);
        message.encode(&mut buffer, version)?;
        Ok(finish(buffer, Vec::new()))
    }
}

/// A response as a list of slices. The first starts with the length prefix.
#[derive(Debug, Default)]
pub struct EncodedResponse {
    pub slices: Vec<Outgoing>,
}

/// A part of a response, as the network sends it.
pub struct ResponseBuffer(Outgoing);

impl SendBuffer for ResponseBuffer {
    fn io_slice(&self) -> IoSlice<'_> {
        self.0.for_kernel()
    }

    fn file_position(&self) -> Option<(BorrowedFd<'_>, u64)> {
        let (file, position) = self.0.location()?;
        Some((file.as_fd(), position))
    }

    fn advance(&mut self, count: usize) {
        self.0.advance(count);
    }
}

impl EncodedResponse {
    pub fn into_buffers(self) -> Vec<ResponseBuffer> {
        self.slices.into_iter().map(ResponseBuffer).collect()
    }

    /// The whole response in one buffer.
    ///
    /// # Errors
    /// Fails if fetched records cannot be read from their file.
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        let pieces = self.slices.iter().map(Outgoing::to_bytes);
        Ok(pieces.collect::<io::Result<Vec<_>>>()?.concat().into())
    }

    pub fn len(&self) -> usize {
        self.slices.iter().map(|piece| piece.len()).sum()
    }

    /// The memory that belongs to this response alone. Fetched records are slices of the log or of its
    /// recent batches, and do not count. The list of slices does, and so do the short ones between the
    /// records, which hold the fields of partitions and the headers of recent batches.
    pub fn allocated_bytes(&self) -> usize {
        const COPIED_BYTES_MAX: usize = 256;
        let mut lengths = self.slices.iter().map(|slice| slice.len());
        let first = lengths.next().unwrap_or(0);
        let copied: usize = lengths.filter(|bytes| *bytes <= COPIED_BYTES_MAX).sum();
        first + copied + self.slices.len().saturating_sub(1) * size_of::<Outgoing>()
    }

    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }
}

/// The version to pass to a message's codec. A version that the codec does not know is supported
/// only if it adds no fields.
pub fn codec_version<M: Message>(version: i16) -> i16 {
    version.min(M::VERSIONS.max)
}

/// A buffer with a placeholder for the length, followed by the response header.
pub fn start<M: HeaderVersion>(head: Head) -> anyhow::Result<BytesMut> {
    let mut buffer = BytesMut::with_capacity(256);
    buffer.put_i32(0);
    let mut header = ResponseHeader::default();
    header.correlation_id = head.correlation_id;
    header.encode(&mut buffer, M::header_version(head.version))?;
    Ok(buffer)
}

/// Sets the length, which covers `rest` as well.
pub fn finish(mut first: BytesMut, rest: Vec<Outgoing>) -> EncodedResponse {
    let total = first.len() - 4 + rest.iter().map(|piece| piece.len()).sum::<usize>();
    first[..4].copy_from_slice(&(total as u32).to_be_bytes());
    let mut pieces = Vec::with_capacity(rest.len() + 1);
    pieces.push(first.freeze().into());
    pieces.extend(rest);
    EncodedResponse { slices: pieces }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_charged_for_its_slices_but_not_for_its_records() {
        let slice = |length| Outgoing::from(Bytes::from(vec![0; length]));
        let charged = |slices| finish(BytesMut::zeroed(40), slices).allocated_bytes();
        assert_eq!(charged(Vec::new()), 40);
        assert_eq!(charged(vec![slice(1 << 20)]), 40 + size_of::<Outgoing>());
        let batches = (0..500).flat_map(|_| [slice(61), slice(1000)]);
        let expected = 40 + 500 * (61 + 2 * size_of::<Outgoing>());
        assert_eq!(charged(batches.collect()), expected);
    }
}
