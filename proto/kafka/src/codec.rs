//! Reads and writes table values in Kafka's wire format.
//!
//! Non-flexible versions use lengths of two or four bytes. Flexible versions write the length plus
//! one as a varint, and end each struct with its tagged fields (KIP-482).

use crate::layout::{Field, Kind, Table};
use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
use uuid::Uuid;

/// The reason why a message cannot be decoded or encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("truncated message")]
    Truncated,
    #[error("invalid length {0}")]
    Length(i64),
    #[error("null in a field that is not nullable in this version")]
    Null,
    #[error("a string is not valid UTF-8")]
    Text,
    #[error("unsupported version {0}")]
    Version(i16),
}

type Result<T, E = Malformed> = std::result::Result<T, E>;

/// Maximum number of array elements to preallocate, because the declared count is untrusted.
const PREALLOCATE_MAX: usize = 1024;

/// The most memory that the elements of all arrays of one message may take.
const ELEMENT_BYTES_MAX: usize = 256 << 20;

/// The unread part of a message.
pub struct Reader {
    remaining: Bytes,
    element_bytes_left: usize,
    pub(crate) version: i16,
    pub(crate) flexible: bool,
}

impl Reader {
    pub(crate) fn field<T: Value>(&mut self, field: &Field) -> Result<T> {
        let value = T::read(self)?;
        if !field.takes(&value, self.version) {
            return Err(Malformed::Null);
        }
        Ok(value)
    }

    /// Reads the tagged fields at the end of a struct. `take` receives the content of each and
    /// ignores unknown tags.
    pub(crate) fn tags(
        &mut self,
        mut take: impl FnMut(u32, &mut Reader) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            let mut content = Reader {
                remaining: self.take(size)?,
                ..*self
            };
            take(tag, &mut content)?;
            self.element_bytes_left = content.element_bytes_left;
        }
        Ok(())
    }

    fn take(&mut self, bytes: usize) -> Result<Bytes> {
        if bytes > self.remaining.len() {
            return Err(Malformed::Truncated);
        }
        Ok(self.remaining.split_to(bytes))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let taken = *self.remaining.first_chunk().ok_or(Malformed::Truncated)?;
        self.remaining.advance(N);
        Ok(taken)
    }

    fn varint(&mut self) -> Result<u32> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    /// Reads the number of bytes or elements that follow, or `None` for null. Each element takes at
    /// least one byte.
    fn length(&mut self, width: LengthWidth) -> Result<Option<usize>> {
        let length = match width {
            _ if self.flexible => i64::from(self.varint()?) - 1,
            LengthWidth::TwoBytes => i16::read(self)?.into(),
            LengthWidth::FourBytes => i32::read(self)?.into(),
        };
        if length == -1 {
            return Ok(None);
        }
        let known = usize::try_from(length).map_err(|_| Malformed::Length(length))?;
        if known > self.remaining.len() {
            return Err(Malformed::Length(length));
        }
        Ok(Some(known))
    }
}

/// The output of a message being encoded.
pub struct Writer<'a> {
    out: &'a mut dyn BufMut,
    pub(crate) version: i16,
    pub(crate) flexible: bool,
}

impl Writer<'_> {
    pub(crate) fn field<T: Value>(&mut self, field: &Field, value: &T) -> Result<()> {
        if !field.takes(value, self.version) {
            return Err(Malformed::Null);
        }
        value.write(self)
    }

    /// Encodes the content of a tagged field.
    pub(crate) fn content<T: Value>(&self, field: &Field, value: &T) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        let mut to = Writer {
            out: &mut content,
            version: self.version,
            flexible: self.flexible,
        };
        to.field(field, value)?;
        Ok(content)
    }

    /// Ends a struct with its tagged fields.
    pub(crate) fn tags(&mut self, mut tags: Vec<(u32, Vec<u8>)>) -> Result<()> {
        tags.sort_unstable_by_key(|(tag, _)| *tag);
        self.varint(tags.len())?;
        for (tag, content) in tags {
            self.varint(tag as usize)?;
            self.varint(content.len())?;
            self.out.put_slice(&content);
        }
        Ok(())
    }

    fn varint(&mut self, value: usize) -> Result<()> {
        let mut value = u32::try_from(value).map_err(|_| Malformed::Length(value as i64))?;
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
        Ok(())
    }

    fn length(&mut self, length: Option<usize>, width: LengthWidth) -> Result<()> {
        let too_long = |_| Malformed::Length(length.map_or(-1, |n| n as i64));
        match width {
            _ if self.flexible => self.varint(length.map_or(0, |n| n + 1))?,
            LengthWidth::TwoBytes => {
                let length = length.map_or(Ok(-1), i16::try_from);
                self.out.put_i16(length.map_err(too_long)?);
            }
            LengthWidth::FourBytes => {
                let length = length.map_or(Ok(-1), i32::try_from);
                self.out.put_i32(length.map_err(too_long)?);
            }
        }
        Ok(())
    }
}

/// The width of a length in non-flexible versions.
#[derive(Clone, Copy)]
enum LengthWidth {
    TwoBytes,
    FourBytes,
}

/// A type that a field can have.
pub trait Value: Sized {
    const KIND: Kind;

    /// The value in versions that lack the field, unless the table gives a default.
    fn absent() -> Self;

    /// # Errors
    /// Fails if the bytes are not a valid value.
    fn read(from: &mut Reader) -> Result<Self>;

    /// # Errors
    /// Fails if the value is too long for the version.
    fn write(&self, to: &mut Writer<'_>) -> Result<()>;

    fn is_null(&self) -> bool {
        false
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, version: i16) -> Self;
}

/// A type that can be an array element.
pub trait Element: Value {
    const ARRAY: Kind;
}

/// A type that can be null in some versions. Tables declare it as an `Option`.
pub trait Nullable: Value {
    const OPTION: Kind = Self::KIND;

    /// # Errors
    /// See [`Value::read`].
    fn read_option(from: &mut Reader) -> Result<Option<Self>>;

    /// # Errors
    /// See [`Value::write`].
    fn write_option(value: Option<&Self>, to: &mut Writer<'_>) -> Result<()>;
}

/// A struct defined by a table. `tables!` implements this trait.
pub trait Struct: Default {
    const FIELDS: &'static [Field];

    /// # Errors
    /// See [`Value::read`].
    fn read_fields(from: &mut Reader) -> Result<Self>;

    /// # Errors
    /// See [`Value::write`].
    fn write_fields(&self, to: &mut Writer<'_>) -> Result<()>;

    #[cfg(test)]
    fn any_fields(noise: &mut crate::tests::Noise, version: i16) -> Self;
}

macro_rules! numbers {
    ($($type:ty),+) => {$(
        impl Value for $type {
            const KIND: Kind = Kind::Fixed(size_of::<$type>());

            fn absent() -> Self {
                0
            }

            fn read(from: &mut Reader) -> Result<Self> {
                Ok(Self::from_be_bytes(from.array()?))
            }

            fn write(&self, to: &mut Writer<'_>) -> Result<()> {
                to.out.put_slice(&self.to_be_bytes());
                Ok(())
            }

            #[cfg(test)]
            fn any(noise: &mut crate::tests::Noise, _version: i16) -> Self {
                Self::from_be_bytes(noise.array())
            }
        }

        impl Element for $type {
            const ARRAY: Kind = Kind::Fixeds(size_of::<$type>());
        }
    )+};
}

numbers!(i8, i16, u16, i32, i64);

impl Value for bool {
    const KIND: Kind = Kind::Fixed(1);

    fn absent() -> Self {
        false
    }

    fn read(from: &mut Reader) -> Result<Self> {
        Ok(i8::read(from)? != 0)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        i8::from(*self).write(to)
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, _version: i16) -> Self {
        noise.below(2) == 1
    }
}

impl Value for Uuid {
    const KIND: Kind = Kind::Fixed(16);

    fn absent() -> Self {
        Uuid::nil()
    }

    fn read(from: &mut Reader) -> Result<Self> {
        Ok(Uuid::from_bytes(from.array()?))
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        to.out.put_slice(self.as_bytes());
        Ok(())
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, _version: i16) -> Self {
        Uuid::from_bytes(noise.array())
    }
}

impl Element for Uuid {
    const ARRAY: Kind = Kind::Fixeds(16);
}

impl Value for StrBytes {
    const KIND: Kind = Kind::String;

    fn absent() -> Self {
        StrBytes::new()
    }

    fn read(from: &mut Reader) -> Result<Self> {
        Self::read_option(from)?.ok_or(Malformed::Null)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        Self::write_option(Some(self), to)
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, _version: i16) -> Self {
        let text = ["", "a", "éü", "a topic's name"][noise.below(4)];
        StrBytes::from_static_str(text)
    }
}

impl Element for StrBytes {
    const ARRAY: Kind = Kind::Strings;
}

impl Nullable for StrBytes {
    fn read_option(from: &mut Reader) -> Result<Option<Self>> {
        let Some(length) = from.length(LengthWidth::TwoBytes)? else {
            return Ok(None);
        };
        let text = StrBytes::from_utf8(from.take(length)?);
        text.map(Some).map_err(|_| Malformed::Text)
    }

    fn write_option(value: Option<&Self>, to: &mut Writer<'_>) -> Result<()> {
        to.length(value.map(|text| text.len()), LengthWidth::TwoBytes)?;
        to.out
            .put_slice(value.map(|text| text.as_bytes()).unwrap_or_default());
        Ok(())
    }
}

impl Value for Bytes {
    const KIND: Kind = Kind::Bytes;

    fn absent() -> Self {
        Bytes::new()
    }

    fn read(from: &mut Reader) -> Result<Self> {
        Self::read_option(from)?.ok_or(Malformed::Null)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        Self::write_option(Some(self), to)
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, _version: i16) -> Self {
        let length = noise.below(200);
        (0..length).map(|_| noise.below(256) as u8).collect()
    }
}

impl Nullable for Bytes {
    fn read_option(from: &mut Reader) -> Result<Option<Self>> {
        let length = from.length(LengthWidth::FourBytes)?;
        length.map(|length| from.take(length)).transpose()
    }

    fn write_option(value: Option<&Self>, to: &mut Writer<'_>) -> Result<()> {
        to.length(value.map(Bytes::len), LengthWidth::FourBytes)?;
        to.out
            .put_slice(value.map(|bytes| &bytes[..]).unwrap_or_default());
        Ok(())
    }
}

impl<T: Element> Value for Vec<T> {
    const KIND: Kind = T::ARRAY;

    fn absent() -> Self {
        Vec::new()
    }

    fn read(from: &mut Reader) -> Result<Self> {
        Self::read_option(from)?.ok_or(Malformed::Null)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        Self::write_option(Some(self), to)
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, version: i16) -> Self {
        let count = noise.below(4);
        (0..count).map(|_| T::any(noise, version)).collect()
    }
}

impl<T: Element> Nullable for Vec<T> {
    fn read_option(from: &mut Reader) -> Result<Option<Self>> {
        let Some(count) = from.length(LengthWidth::FourBytes)? else {
            return Ok(None);
        };
        let left = from
            .element_bytes_left
            .checked_sub(count.saturating_mul(size_of::<T>()));
        from.element_bytes_left = left.ok_or(Malformed::Length(count as i64))?;
        let mut elements = Vec::with_capacity(count.min(PREALLOCATE_MAX));
        for _ in 0..count {
            elements.push(T::read(from)?);
        }
        Ok(Some(elements))
    }

    fn write_option(value: Option<&Self>, to: &mut Writer<'_>) -> Result<()> {
        to.length(value.map(Vec::len), LengthWidth::FourBytes)?;
        let mut elements = value.into_iter().flatten();
        elements.try_for_each(|element| element.write(to))
    }
}

impl<T: Nullable> Value for Option<T> {
    const KIND: Kind = T::OPTION;

    fn absent() -> Self {
        Some(T::absent())
    }

    fn read(from: &mut Reader) -> Result<Self> {
        T::read_option(from)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        T::write_option(self.as_ref(), to)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, version: i16) -> Self {
        (noise.below(3) > 0).then(|| T::any(noise, version))
    }
}

impl<S: Struct> Value for S {
    const KIND: Kind = Kind::Struct(S::FIELDS);

    fn absent() -> Self {
        S::default()
    }

    fn read(from: &mut Reader) -> Result<Self> {
        S::read_fields(from)
    }

    fn write(&self, to: &mut Writer<'_>) -> Result<()> {
        self.write_fields(to)
    }

    #[cfg(test)]
    fn any(noise: &mut crate::tests::Noise, version: i16) -> Self {
        S::any_fields(noise, version)
    }
}

impl<S: Struct> Element for S {
    const ARRAY: Kind = Kind::Structs(S::FIELDS);
}

impl<S: Struct> Nullable for S {
    const OPTION: Kind = Kind::OptionalStruct(S::FIELDS);

    fn read_option(from: &mut Reader) -> Result<Option<Self>> {
        let present = i8::read(from)? == 1;
        present.then(|| S::read_fields(from)).transpose()
    }

    fn write_option(value: Option<&Self>, to: &mut Writer<'_>) -> Result<()> {
        match value {
            None => (-1_i8).write(to),
            Some(value) => {
                1_i8.write(to)?;
                value.write_fields(to)
            }
        }
    }
}

/// Decodes a message and leaves any following bytes unread.
///
/// # Errors
/// Fails if the message is malformed or the version is unsupported.
pub(crate) fn decode<S: Struct>(table: &Table, from: &mut impl ByteBuf, version: i16) -> Result<S> {
    let all = from.remaining();
    let mut reader = Reader {
        remaining: from.peek_bytes(0..all),
        element_bytes_left: ELEMENT_BYTES_MAX,
        version,
        flexible: table.is_flexible(version)?,
    };
    let message = S::read_fields(&mut reader)?;
    from.advance(all - reader.remaining.len());
    Ok(message)
}

/// Encodes a message.
///
/// # Errors
/// Fails if the version is unsupported or cannot represent the message.
pub(crate) fn encode<S: Struct>(
    table: &Table,
    message: &S,
    out: &mut dyn BufMut,
    version: i16,
) -> Result<()> {
    message.write_fields(&mut Writer {
        out,
        version,
        flexible: table.is_flexible(version)?,
    })
}

/// The encoded size in `version` of `part`, a struct within a message of `table`.
///
/// # Errors
/// Fails if `part` cannot be encoded in that version.
pub fn encoded_size<S: Struct>(table: &Table, part: &S, version: i16) -> Result<usize> {
    let mut bytes = Vec::new();
    encode(table, part, &mut bytes, version)?;
    Ok(bytes.len())
}
