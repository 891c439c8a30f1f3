//! Splits and encodes frames. A frame consists of a type, a channel number, a payload with its
//! length, and an end marker.

use super::field::Writer;
use super::header::BASIC;
use super::{DecodeError, Method, Properties};
use bytes::{Buf as _, Bytes, BytesMut};

pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\x00\x00\x09\x01";
/// The size of a frame without its payload.
pub const FRAME_OVERHEAD: usize = HEAD_BYTES + 1;

const HEAD_BYTES: usize = 7;
const END: u8 = 0xce;
/// The size from which a body is shared instead of copied. Copying a shorter body is cheaper than
/// writing it as a slice of its own.
const SHARED_BYTES_MIN: usize = 2048;
/// The combined size of the method frame and the header frame of a typical delivery.
const USUAL_HEAD_BYTES: usize = 160;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    Method = 1,
    Header = 2,
    Body = 3,
    Heartbeat = 8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    pub kind: FrameKind,
    pub channel: u16,
    pub payload: Bytes,
}

impl Frame {
    /// Removes the first frame from `buffer`, if it is complete. `max` limits only the payload,
    /// because RabbitMQ also tolerates clients that do not count the overhead.
    pub fn split(buffer: &mut BytesMut, max: usize) -> Result<Option<Frame>, DecodeError> {
        let Some(mut head) = buffer.get(..HEAD_BYTES) else {
            return Ok(None);
        };
        let kind = match head.get_u8() {
            1 => FrameKind::Method,
            2 => FrameKind::Header,
            3 => FrameKind::Body,
            8 => FrameKind::Heartbeat,
            other => return Err(DecodeError::FrameType(other)),
        };
        let (channel, length) = (head.get_u16(), head.get_u32() as usize);
        if length > max {
            let bytes = length.saturating_add(FRAME_OVERHEAD);
            return Err(DecodeError::FrameSize { bytes, max });
        }
        match buffer.get(HEAD_BYTES + length) {
            None => return Ok(None),
            Some(&END) => {}
            Some(_) => return Err(DecodeError::FrameEnd),
        }
        buffer.advance(HEAD_BYTES);
        let payload = buffer.split_to(length).freeze();
        buffer.advance(1);
        Ok(Some(Frame {
            kind,
            channel,
            payload,
        }))
    }
}

/// A buffer of encoded frames. Long bodies are shared instead of copied.
#[derive(Debug, Default)]
pub struct Frames {
    chunks: Vec<Bytes>,
    chunk_bytes: usize,
    tail: Vec<u8>,
}

impl Frames {
    pub fn of(channel: u16, method: impl Into<Method>) -> Frames {
        let mut frames = Frames::default();
        frames.method(channel, method);
        frames
    }

    pub fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn method(&mut self, channel: u16, method: impl Into<Method>) {
        let method = method.into();
        self.frame(FrameKind::Method, channel, |writer| method.write(writer));
    }

    /// Reserves capacity for messages with bodies of these sizes, so that the buffer need not grow.
    pub fn reserve_contents(&mut self, body_bytes: impl Iterator<Item = usize>) {
        let copied = body_bytes.take_while(|bytes| *bytes < SHARED_BYTES_MIN);
        self.tail
            .reserve(copied.map(|bytes| bytes + USUAL_HEAD_BYTES).sum());
    }

    pub fn heartbeat(&mut self) {
        self.frame(FrameKind::Heartbeat, 0, |_| {});
    }

    /// Appends a header frame, and body frames of at most `frame_max` bytes each.
    pub fn content(
        &mut self,
        channel: u16,
        properties: &Properties,
        body: &Bytes,
        frame_max: usize,
    ) {
        self.frame(FrameKind::Header, channel, |writer| {
            writer.write(&BASIC);
            writer.write(&0u16);
            writer.write(&(body.len() as u64));
            properties.write(writer);
        });
        for part in body.chunks(frame_max - FRAME_OVERHEAD) {
            self.tail.push(FrameKind::Body as u8);
            self.tail.extend(channel.to_be_bytes());
            self.tail.extend((part.len() as u32).to_be_bytes());
            if part.len() < SHARED_BYTES_MIN {
                self.tail.extend_from_slice(part);
            } else {
                self.chunk_bytes += self.tail.len() + part.len();
                self.chunks.push(std::mem::take(&mut self.tail).into());
                self.chunks.push(body.slice_ref(part));
            }
            self.tail.push(END);
        }
    }

    /// Returns the slices to write, in order. None of them is empty.
    pub fn into_chunks(mut self) -> Vec<Bytes> {
        if !self.tail.is_empty() {
            self.chunks.push(self.tail.into());
        }
        self.chunks
    }

    fn frame(&mut self, kind: FrameKind, channel: u16, payload: impl FnOnce(&mut Writer<'_>)) {
        let mut writer = Writer::new(&mut self.tail);
        writer.write(&(kind as u8));
        writer.write(&channel);
        writer.sized(payload);
        writer.write(&END);
    }
}
