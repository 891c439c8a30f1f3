//! Checks the bounds of a request's bytes before they are decoded.
//!
//! The decoders of `kafka-protocol` allocate an array by its declared count, so a frame of twenty
//! bytes could demand a hundred gigabytes. This check follows the same layout without allocating.
//! It rejects a count that the remaining bytes cannot hold, and a request that exceeds the
//! [limits](tidelog_broker_cluster::connections::limits) on elements and text.

use super::layout::{Field, HEADER, Kind, Shape};
use tidelog_broker_cluster::connections::limits::{ELEMENTS_MAX, Exceeded, TEXT_BYTES_MAX};

/// Typical memory for one element: decoded, in its handler and in the response.
const ELEMENT_MEMORY_BYTES: usize = 512;
/// Copies that handlers and responses typically make of a name.
const TEXT_COPIES: usize = 2;

/// The measured size of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestSize {
    /// Bytes of the request itself, excluding trailing bytes.
    pub bytes: usize,
    /// Counted as for [`ELEMENTS_MAX`].
    pub elements: usize,
    /// Counted as for [`TEXT_BYTES_MAX`].
    pub text_bytes: usize,
}

impl RequestSize {
    /// An estimate of the memory that handling the request takes, in addition to its frame.
    pub fn memory_bytes(&self) -> usize {
        self.elements * ELEMENT_MEMORY_BYTES + self.text_bytes * TEXT_COPIES
    }
}

/// The reason why a request is rejected before it is decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("truncated message")]
    Truncated,
    #[error("invalid length {0}")]
    Length(i64),
    #[error("an array declares {count} elements, but only {left} bytes remain")]
    Count { count: i64, left: usize },
    #[error("tagged field {tag} is not {size} bytes long")]
    TagSize { tag: u32, size: usize },
    #[error(transparent)]
    LimitExceeded(Exceeded),
}

/// Returns the number of bytes of `body` that a request of this layout and version occupies.
///
/// # Errors
/// Fails if `body` is malformed, or decoding it would take too much memory.
pub fn check(layout: &Shape, version: i16, body: &[u8]) -> Result<usize, Malformed> {
    measure(layout, version, body).map(|extent| extent.bytes)
}

/// Like [`check`], but also counts elements and text.
///
/// # Errors
/// See [`check`].
pub fn measure(layout: &Shape, version: i16, body: &[u8]) -> Result<RequestSize, Malformed> {
    let mut walk = Walk::new(layout, version, body);
    walk.fields(layout.fields)?;
    Ok(RequestSize {
        bytes: body.len() - walk.remaining.len(),
        ..walk.extent
    })
}

/// Like [`check`], for a request header.
///
/// # Errors
/// See [`check`].
pub fn check_header(header_version: i16, frame: &[u8]) -> Result<usize, Malformed> {
    check(&HEADER, header_version, frame)
}

/// Returns the size of the leading fields of a message. Tagged fields are excluded, because they
/// follow all others.
///
/// # Errors
/// Fails if `body` does not start with such fields.
pub fn length_of(first: &Shape, version: i16, body: &[u8]) -> Result<usize, Malformed> {
    let mut walk = Walk::new(first, version, body);
    // This also measures responses, to which the request limits do not apply.
    walk.is_limited = false;
    walk.plain(first.fields)?;
    Ok(body.len() - walk.remaining.len())
}

struct Walk<'a> {
    remaining: &'a [u8],
    version: i16,
    flexible: bool,
    is_limited: bool,
    extent: RequestSize,
    /// Bytes of the strings that are fields of the current struct.
    own_text_bytes: usize,
}

impl<'a> Walk<'a> {
    fn new(shape: &Shape, version: i16, bytes: &'a [u8]) -> Walk<'a> {
        Walk {
            remaining: bytes,
            version,
            flexible: version >= shape.flexible,
            is_limited: true,
            extent: RequestSize::default(),
            own_text_bytes: 0,
        }
    }

    fn fields(&mut self, fields: &'static [Field]) -> Result<(), Malformed> {
        let outer_text_bytes = std::mem::take(&mut self.own_text_bytes);
        let elements_before = self.extent.elements;
        self.plain(fields)?;
        if self.flexible {
            self.tags(fields)?;
        }
        let own_text_bytes = std::mem::replace(&mut self.own_text_bytes, outer_text_bytes);
        let nested = self.extent.elements - elements_before;
        self.add_text(own_text_bytes.saturating_mul(1 + nested))
    }

    fn plain(&mut self, fields: &'static [Field]) -> Result<(), Malformed> {
        let mut plain = fields.iter();
        plain.try_for_each(
            |field| match field.tag.is_none() && field.is_in(self.version) {
                true => self.field(field.kind),
                false => Ok(()),
            },
        )
    }

    fn field(&mut self, kind: Kind) -> Result<(), Malformed> {
        match kind {
            Kind::Fixed(size) => self.skip(size),
            Kind::String | Kind::ShortString => {
                self.own_text_bytes += self.string(kind)?;
                Ok(())
            }
            Kind::Bytes if self.flexible => self.compact_bytes(),
            Kind::Bytes => {
                let length = self.int32()?;
                self.skip(self.length(i64::from(length))?)
            }
            Kind::Fixeds(size) => {
                let count = self.count()?;
                // An array of single bytes, such as acknowledgement types, is data like a string.
                match size {
                    1 => self.add_text(count)?,
                    _ => self.add_elements(count)?,
                }
                self.skip(count.saturating_mul(size))
            }
            Kind::Strings => {
                let count = self.count()?;
                self.add_elements(count)?;
                (0..count).try_for_each(|_| {
                    let bytes = self.string(Kind::String)?;
                    self.add_text(bytes)
                })
            }
            Kind::Structs(fields) => {
                let count = self.count()?;
                self.add_elements(count)?;
                (0..count).try_for_each(|_| self.fields(fields))
            }
            Kind::OptionalStruct(fields) => {
                let present = self.remaining.first() == Some(&1);
                self.skip(1)?;
                if present { self.fields(fields) } else { Ok(()) }
            }
            Kind::Struct(fields) => self.fields(fields),
        }
    }

    fn tags(&mut self, fields: &'static [Field]) -> Result<(), Malformed> {
        let count = self.varint()?;
        // Each field has a tag and a size of at least one byte each.
        self.check_count(i64::from(count))?;
        for _ in 0..count {
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            let known = fields
                .iter()
                .find(|f| f.tag == Some(tag) && f.is_in(self.version));
            if let Some(field) = known {
                let before = self.remaining.len();
                self.field(field.kind)?;
                // The decoder ignores the declared size, so it must equal the actual size.
                if before - self.remaining.len() != size {
                    return Err(Malformed::TagSize { tag, size });
                }
            } else {
                self.add_elements(1)?;
                self.skip(size)?;
            }
        }
        Ok(())
    }

    /// Reads an array's element count, which is 0 for null. Each element takes at least one byte.
    fn count(&mut self) -> Result<usize, Malformed> {
        let count = if self.flexible {
            i64::from(self.varint()?) - 1
        } else {
            i64::from(self.int32()?)
        };
        self.check_count(count)?;
        self.length(count)
    }

    fn check_count(&self, count: i64) -> Result<(), Malformed> {
        let left = self.remaining.len();
        match usize::try_from(count) {
            Ok(n) if n > left => Err(Malformed::Count { count, left }),
            _ => Ok(()),
        }
    }

    /// −1 means null. Other negative lengths are invalid.
    fn length(&self, length: i64) -> Result<usize, Malformed> {
        match length {
            -1 => Ok(0),
            other => usize::try_from(other).map_err(|_| Malformed::Length(other)),
        }
    }

    fn compact_bytes(&mut self) -> Result<(), Malformed> {
        let length = self.varint()?.saturating_sub(1);
        self.skip(length as usize)
    }

    /// Skips a string and returns its length. As in Kafka, a compact string has the same maximum
    /// length as in older versions, because stored strings have two-byte lengths.
    fn string(&mut self, kind: Kind) -> Result<usize, Malformed> {
        let length = if self.flexible && matches!(kind, Kind::String) {
            let length = self.varint()?.saturating_sub(1);
            if length > i16::MAX.unsigned_abs().into() {
                return Err(Malformed::Length(length.into()));
            }
            length as usize
        } else {
            let (length, rest) = self
                .remaining
                .split_first_chunk()
                .ok_or(Malformed::Truncated)?;
            self.remaining = rest;
            self.length(i64::from(i16::from_be_bytes(*length)))?
        };
        self.skip(length)?;
        Ok(length)
    }

    fn int32(&mut self) -> Result<i32, Malformed> {
        let (value, rest) = self
            .remaining
            .split_first_chunk()
            .ok_or(Malformed::Truncated)?;
        self.remaining = rest;
        Ok(i32::from_be_bytes(*value))
    }

    /// Reads a varint as the decoder does: at most five bytes, dropping bits beyond the 32nd.
    fn varint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0_u32;
        for i in 0..5 {
            let (byte, rest) = self.remaining.split_first().ok_or(Malformed::Truncated)?;
            self.remaining = rest;
            value |= u32::from(byte & 0x7f) << (i * 7);
            if *byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), Malformed> {
        self.remaining = self.remaining.get(bytes..).ok_or(Malformed::Truncated)?;
        Ok(())
    }

    fn add_elements(&mut self, count: usize) -> Result<(), Malformed> {
        self.extent.elements += count;
        if self.is_limited && self.extent.elements > ELEMENTS_MAX {
            return Err(Malformed::LimitExceeded(Exceeded::Elements));
        }
        Ok(())
    }

    fn add_text(&mut self, bytes: usize) -> Result<(), Malformed> {
        self.extent.text_bytes = self.extent.text_bytes.saturating_add(bytes);
        if self.is_limited && self.extent.text_bytes > TEXT_BYTES_MAX {
            return Err(Malformed::LimitExceeded(Exceeded::Text));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::layout::{INT32S, STRING, shape, structs};

    const TOPICS: Shape = shape(1, &[structs(&[STRING, INT32S])]);

    fn one_topic(name_bytes: usize, partitions: usize) -> Result<RequestSize, Malformed> {
        let mut body = 1_i32.to_be_bytes().to_vec();
        body.extend((name_bytes as i16).to_be_bytes());
        body.resize(body.len() + name_bytes, b'x');
        body.extend((partitions as i32).to_be_bytes());
        body.resize(body.len() + 4 * partitions, 0);
        measure(&TOPICS, 0, &body)
    }

    #[test]
    fn numbers_count_as_elements() {
        let largest = one_topic(249, ELEMENTS_MAX - 1).expect("within the limits");
        assert_eq!(largest.elements, ELEMENTS_MAX);
        let error = Malformed::LimitExceeded(Exceeded::Elements);
        assert_eq!(one_topic(1, ELEMENTS_MAX), Err(error));
    }

    #[test]
    fn a_name_counts_for_each_element_below_it() {
        assert_eq!(one_topic(10, 3).map(|extent| extent.text_bytes), Ok(40));
        let error = Malformed::LimitExceeded(Exceeded::Text);
        assert_eq!(one_topic(30_000, 100_000), Err(error));
    }
}
