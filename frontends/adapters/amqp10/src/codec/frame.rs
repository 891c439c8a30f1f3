//! Splits and encodes frames (part 2, section 2.3).

use super::{Decoder, Item};
use crate::error::{Result, fault};
use bytes::{BufMut as _, Bytes, BytesMut};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    Amqp = 0,
    Sasl = 1,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Frame {
    pub channel: u16,
    /// The performative, which is null in an empty frame.
    pub performative: Item,
    pub payload: Bytes,
}

impl Frame {
    pub const EMPTY: &[u8] = &[0, 0, 0, 8, 2, 0, 0, 0];

    /// Removes the next frame from `buffer`, if it is complete.
    pub fn split(
        buffer: &mut BytesMut,
        kind: FrameKind,
        bytes_max: usize,
    ) -> Result<Option<Frame>> {
        let Some(&[a, b, c, d, words, found, high, low]) = buffer.first_chunk() else {
            return Ok(None);
        };
        let (size, start) = (
            u32::from_be_bytes([a, b, c, d]) as usize,
            4 * usize::from(words),
        );
        if size > bytes_max || !(8..=size).contains(&start) || found != kind as u8 {
            let reason = format!("the frame is malformed, or has more than {bytes_max} bytes");
            return Err(fault("amqp:connection:framing-error", reason));
        }
        if buffer.len() < size {
            return Ok(None);
        }
        let mut body = Decoder::new(buffer.split_to(size).freeze().slice(start..));
        Ok(Some(Frame {
            channel: u16::from_be_bytes([high, low]),
            performative: if start == size {
                Item::Null
            } else {
                body.item()?
            },
            payload: body.rest,
        }))
    }

    pub fn encode(&self, kind: FrameKind, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0, 0, 0, 0, 2, kind as u8]);
        out.put_u16(self.channel);
        self.performative.encode(out);
        out.extend_from_slice(&self.payload);
        let size = (out.len() - start) as u32;
        out[start..start + 4].copy_from_slice(&size.to_be_bytes());
    }
}
