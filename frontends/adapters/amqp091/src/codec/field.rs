//! Reads and writes the fields of methods and content headers, including tables.

use super::DecodeError;
use bytes::Bytes;
use tidelog_messaging::{Table, Value};

/// The maximum depth to which tables and arrays may be nested, counting the outermost table.
pub const DEPTH_MAX: usize = 16;
const SHORT_BYTES_MAX: usize = u8::MAX as usize;

type Result<T> = std::result::Result<T, DecodeError>;

/// A reader of fields. It copies them, so that a stored value does not keep a socket buffer alive.
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The octet of the preceding bit field, and the mask of its next bit, which is 0 if no bit is
    /// left.
    bits: (u8, u8),
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader {
            rest: bytes,
            bits: (0, 0),
        }
    }

    pub fn finish(self) -> Result<()> {
        match self.rest {
            [] => Ok(()),
            _ => Err(DecodeError::TrailingBytes),
        }
    }

    pub fn read<T: Field>(&mut self) -> Result<T> {
        T::read(self)
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let split = self.rest.split_at_checked(count);
        let (taken, rest) = split.ok_or(DecodeError::Truncated)?;
        *self = Reader::new(rest);
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let taken = self.take(N)?;
        taken.try_into().map_err(|_| DecodeError::Truncated)
    }

    pub fn short(&mut self) -> Result<&'a [u8]> {
        let length: u8 = self.read()?;
        self.take(length.into())
    }

    fn long(&mut self) -> Result<&'a [u8]> {
        let length: u32 = self.read()?;
        self.take(length as usize)
    }

    /// Returns a reader for the contents of a table or an array that is nested at `depth`.
    fn nested(&mut self, depth: usize) -> Result<Reader<'a>> {
        if depth > DEPTH_MAX {
            return Err(DecodeError::Depth);
        }
        self.long().map(Reader::new)
    }

    fn entries(mut self, depth: usize) -> Result<Table> {
        let mut table = Table::new();
        while !self.rest.is_empty() {
            table.push((self.read()?, self.value(depth)?));
        }
        Ok(table)
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        Ok(match self.read::<u8>()? {
            b'V' => Value::Null,
            b't' => Value::Bool(self.read::<u8>()? != 0),
            b'b' => Value::I8(i8::from_be_bytes(self.array()?)),
            b'B' => Value::U8(self.read()?),
            b's' | b'U' => Value::I16(i16::from_be_bytes(self.array()?)),
            b'u' => Value::U16(self.read()?),
            b'I' => Value::I32(i32::from_be_bytes(self.array()?)),
            b'i' => Value::U32(self.read()?),
            b'l' | b'L' => Value::I64(i64::from_be_bytes(self.array()?)),
            b'f' => Value::F32(f32::from_be_bytes(self.array()?)),
            b'd' => Value::F64(f64::from_be_bytes(self.array()?)),
            b'D' => Value::Decimal {
                scale: self.read()?,
                unscaled: i32::from_be_bytes(self.array()?),
            },
            b'T' => Value::Timestamp(i64::from_be_bytes(self.array()?).saturating_mul(1000)),
            b'S' => Value::Text(self.read()?),
            b'x' => Value::Binary(self.read()?),
            b'F' => Value::Table(self.nested(depth + 1)?.entries(depth + 1)?),
            b'A' => {
                let (mut items, mut list) = (self.nested(depth + 1)?, Vec::new());
                while !items.rest.is_empty() {
                    list.push(items.value(depth + 1)?);
                }
                Value::List(list)
            }
            other => return Err(DecodeError::FieldType(other)),
        })
    }
}

/// Decodes the entries of a table that has no length prefix, as in the mechanism AMQPLAIN.
pub fn decode_table(bytes: &[u8]) -> Result<Table> {
    Reader::new(bytes).entries(1)
}

/// Returns the longest prefix of `text` that fits in a short string.
pub fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHORT_BYTES_MAX)]
}

/// A writer that appends fields to a buffer.
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// The mask of the next bit in the last octet, or 0 if that is not a bit field.
    mask: u8,
}

impl<'a> Writer<'a> {
    pub fn new(out: &'a mut Vec<u8>) -> Writer<'a> {
        Writer { out, mask: 0 }
    }

    pub fn write<T: Field>(&mut self, field: &T) {
        field.write(self);
    }

    fn put(&mut self, bytes: &[u8]) {
        self.mask = 0;
        self.out.extend_from_slice(bytes);
    }

    /// Writes a short string, which is truncated to 255 bytes.
    pub fn short(&mut self, bytes: &[u8]) {
        let bytes = &bytes[..bytes.len().min(SHORT_BYTES_MAX)];
        self.put(&[bytes.len() as u8]);
        self.put(bytes);
    }

    /// Writes a length of four bytes, followed by the data that `contents` writes.
    pub fn sized(&mut self, contents: impl FnOnce(&mut Self)) {
        self.put(&[0; 4]);
        let start = self.out.len();
        contents(self);
        let length = (self.out.len() - start) as u32;
        self.out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        self.mask = 0;
    }

    fn tagged(&mut self, tag: u8, bytes: &[u8]) {
        self.put(&[tag]);
        self.put(bytes);
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Null => self.put(b"V"),
            Value::Bool(value) => self.tagged(b't', &[u8::from(*value)]),
            Value::I8(value) => self.tagged(b'b', &value.to_be_bytes()),
            Value::U8(value) => self.tagged(b'B', &[*value]),
            Value::I16(value) => self.tagged(b's', &value.to_be_bytes()),
            Value::U16(value) => self.tagged(b'u', &value.to_be_bytes()),
            Value::I32(value) => self.tagged(b'I', &value.to_be_bytes()),
            Value::U32(value) => self.tagged(b'i', &value.to_be_bytes()),
            Value::I64(value) => self.tagged(b'l', &value.to_be_bytes()),
            // Clients disagree about the meaning of the tag `L`, so tables have no unsigned type of
            // this width.
            Value::U64(value) => match i64::try_from(*value) {
                Ok(signed) => self.value(&Value::I64(signed)),
                Err(_) => self.value(&Value::text(value.to_string())),
            },
            Value::F32(value) => self.tagged(b'f', &value.to_be_bytes()),
            Value::F64(value) => self.tagged(b'd', &value.to_be_bytes()),
            Value::Decimal { scale, unscaled } => {
                self.tagged(b'D', &[*scale]);
                self.put(&unscaled.to_be_bytes());
            }
            Value::Timestamp(ms) => self.tagged(b'T', &(ms / 1000).to_be_bytes()),
            Value::Text(text) => {
                self.put(b"S");
                self.write(text);
            }
            Value::Binary(bytes) => {
                self.put(b"x");
                self.write(bytes);
            }
            Value::List(list) => {
                self.put(b"A");
                self.sized(|writer| list.iter().for_each(|item| writer.value(item)));
            }
            Value::Table(table) => {
                self.put(b"F");
                self.write(table);
            }
        }
    }
}

/// A type of field. `bool` is a bit, `String` a short string, and `Bytes` a long string.
pub trait Field: Sized {
    fn read(reader: &mut Reader<'_>) -> Result<Self>;
    fn write(&self, writer: &mut Writer<'_>);
}

macro_rules! integer_fields {
    ($($integer:ty),*) => {$(
        impl Field for $integer {
            fn read(reader: &mut Reader<'_>) -> Result<Self> {
                reader.array().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer<'_>) {
                writer.put(&self.to_be_bytes());
            }
        }
    )*};
}

integer_fields!(u8, u16, u32, u64);

impl Field for bool {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        let (octet, mask) = match reader.bits {
            (_, 0) => (reader.read()?, 1),
            bits => bits,
        };
        reader.bits = (octet, mask << 1);
        Ok(octet & mask != 0)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        if writer.mask == 0 {
            writer.put(&[0]);
            writer.mask = 1;
        }
        if let (true, Some(octet)) = (*self, writer.out.last_mut()) {
            *octet |= writer.mask;
        }
        writer.mask <<= 1;
    }
}

impl Field for String {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        let text = std::str::from_utf8(reader.short()?);
        text.map(str::to_owned).map_err(|_| DecodeError::NotUtf8)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.short(truncated(self).as_bytes());
    }
}

impl Field for Bytes {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        reader.long().map(Bytes::copy_from_slice)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.sized(|writer| writer.put(self));
    }
}

/// A short string that need not be UTF-8.
impl Field for Vec<u8> {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        reader.short().map(<[u8]>::to_vec)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.short(self);
    }
}

impl Field for Table {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        reader.nested(1)?.entries(1)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.sized(|writer| {
            for (name, value) in self {
                writer.write(name);
                writer.value(value);
            }
        });
    }
}
