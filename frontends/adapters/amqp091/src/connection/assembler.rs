//! Joins the frames of one channel into commands.

use crate::codec::method::BasicPublish;
use crate::codec::{ContentHeader, Frame, FrameKind, method_id};
use crate::context::Command;
use crate::error::{Code, Exception};
use bytes::Bytes;
use tidelog_messaging::MESSAGE_BYTES_MAX;

/// The frame that a channel expects next.
#[derive(Debug, Default)]
pub enum Assembler {
    #[default]
    Method,
    Header {
        method: Bytes,
    },
    Body {
        method: Bytes,
        properties: Bytes,
        received: Vec<u8>,
        missing_bytes: usize,
    },
    /// The rest of the body of a message that is too large, which is discarded.
    Discarded {
        missing_bytes: u64,
    },
}

impl Assembler {
    /// Returns the size of the incomplete message.
    pub fn held_bytes(&self) -> usize {
        match self {
            Assembler::Header { method } => method.len(),
            Assembler::Body {
                method,
                properties,
                received,
                ..
            } => method.len() + properties.len() + received.len(),
            _ => 0,
        }
    }

    /// Copies the frames of the incomplete message, because they would otherwise keep their whole
    /// read buffer alive.
    pub fn detach(&mut self) {
        let copy = |frame: &mut Bytes| *frame = Bytes::copy_from_slice(frame);
        match self {
            Assembler::Header { method } => copy(method),
            Assembler::Body {
                method, properties, ..
            } => {
                copy(method);
                copy(properties);
            }
            _ => {}
        }
    }

    /// Adds a frame, and returns the command that it completes, if any.
    pub fn push(&mut self, frame: Frame) -> Result<Option<Command>, Exception> {
        let payload = frame.payload;
        match (std::mem::take(self), frame.kind) {
            (Assembler::Method, FrameKind::Method) => {
                if method_id(&payload) != Some(BasicPublish::ID) {
                    return Ok(Some(Command::Method(payload)));
                }
                *self = Assembler::Header { method: payload };
                Ok(None)
            }
            (Assembler::Header { method }, FrameKind::Header) => self.header(method, &payload),
            (
                Assembler::Body {
                    method,
                    properties,
                    mut received,
                    missing_bytes,
                },
                FrameKind::Body,
            ) => {
                let missing_bytes = missing_bytes.checked_sub(payload.len());
                let missing_bytes = missing_bytes.ok_or_else(longer_than_announced)?;
                if missing_bytes == 0 && received.is_empty() {
                    return Ok(publish(method, properties, payload));
                }
                if received.capacity() - received.len() < payload.len() {
                    received.reserve_exact(payload.len() + missing_bytes.min(received.len() / 2));
                }
                received.extend_from_slice(&payload);
                if missing_bytes == 0 {
                    return Ok(publish(method, properties, received.into()));
                }
                *self = Assembler::Body {
                    method,
                    properties,
                    received,
                    missing_bytes,
                };
                Ok(None)
            }
            (Assembler::Discarded { missing_bytes }, FrameKind::Body) => {
                let missing_bytes = missing_bytes.checked_sub(payload.len() as u64);
                let missing_bytes = missing_bytes.ok_or_else(longer_than_announced)?;
                if missing_bytes > 0 {
                    *self = Assembler::Discarded { missing_bytes };
                }
                Ok(None)
            }
            (state, _) => Err(Code::UnexpectedFrame.because(match state {
                Assembler::Method => "expected method frame, got non method frame instead",
                Assembler::Header { .. } => "expected content header for class 60",
                Assembler::Body { .. } | Assembler::Discarded { .. } => "expected content body",
            })),
        }
    }

    fn header(&mut self, method: Bytes, payload: &Bytes) -> Result<Option<Command>, Exception> {
        let header = ContentHeader::decode(payload)?;
        let properties = payload.slice_ref(header.properties);
        match header.body_bytes {
            0 => return Ok(publish(method, properties, Bytes::new())),
            missing_bytes if missing_bytes > MESSAGE_BYTES_MAX as u64 => {
                *self = Assembler::Discarded { missing_bytes };
                return Ok(Some(Command::Oversized(missing_bytes)));
            }
            missing_bytes => {
                *self = Assembler::Body {
                    method,
                    properties,
                    received: Vec::new(),
                    missing_bytes: missing_bytes as usize,
                }
            }
        }
        Ok(None)
    }
}

fn publish(method: Bytes, properties: Bytes, body: Bytes) -> Option<Command> {
    Some(Command::Publish {
        method,
        properties,
        body,
    })
}

fn longer_than_announced() -> Exception {
    Code::FrameError.because("a body is longer than its content header announced")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Frames, Properties};
    use bytes::BytesMut;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_body_of_any_size_is_joined(bytes in 0..20_000usize, frame_max in 4096..5000usize) {
            let sent: Bytes = (0..bytes).map(|index| index as u8).collect();
            let mut frames = Frames::of(1, BasicPublish::default());
            frames.content(1, &Properties::default(), &sent, frame_max);
            let mut buffer = BytesMut::from(&frames.into_chunks().concat()[..]);
            let (mut assembler, mut commands) = (Assembler::default(), Vec::new());
            while let Some(frame) = Frame::split(&mut buffer, frame_max - 8)? {
                commands.extend(assembler.push(frame)?);
            }
            let is_whole = matches!(&commands[..], [Command::Publish { body, .. }] if *body == sent);
            prop_assert!(is_whole && assembler.held_bytes() == 0);
        }
    }
}
