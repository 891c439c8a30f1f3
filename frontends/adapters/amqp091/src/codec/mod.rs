//! The wire format of AMQP 0-9-1, with the field types of RabbitMQ's errata.

mod field;
mod frame;
mod header;
pub mod method;
#[cfg(test)]
pub(crate) mod tests;

pub use field::{DEPTH_MAX, decode_table, truncated};
pub use frame::{FRAME_OVERHEAD, Frame, FrameKind, Frames, PROTOCOL_HEADER};
pub use header::{ContentHeader, Properties};
pub use method::{Method, method_id};

/// The reason for which bytes are not valid AMQP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("a field extends past the end of its frame")]
    Truncated,
    #[error("a frame has bytes after its last field")]
    TrailingBytes,
    #[error("a name is not valid UTF-8")]
    NotUtf8,
    #[error("unknown field type {0:#04x}")]
    FieldType(u8),
    #[error("tables and arrays are nested more than {DEPTH_MAX} deep")]
    Depth,
    #[error("unknown method {1} of class {0}")]
    Method(u16, u16),
    #[error("content of class {0}, expected 60")]
    ContentClass(u16),
    #[error("unknown frame type {0}")]
    FrameType(u8),
    #[error("a frame of {bytes} bytes exceeds the limit of {max}")]
    FrameSize { bytes: usize, max: usize },
    #[error("invalid frame end marker")]
    FrameEnd,
}
