//! Encodes values. Descriptors are written in their one-byte form, because Azure's Python SDK reads
//! no other.

use super::Item;
use bytes::BufMut as _;

/// The bit that is set in the format code of a variable-width value whose size takes four bytes
/// instead of one.
const WIDE: u8 = 0x10;

impl Item {
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Item::Bool(flag) => out.push(if *flag { 0x41 } else { 0x42 }),
            Item::U32(small @ ..=255) => out.extend([0x52, *small as u8]),
            Item::U64(small @ ..=255) => out.extend([0x53, *small as u8]),
            Item::List(items) if items.is_empty() => out.push(0x45),
            Item::Described(pair) => {
                out.push(0);
                pair.0.encode(out);
                pair.1.encode(out);
            }
            _ => match self.variable() {
                Some(bytes) if bytes.len() <= 255 => {
                    out.extend([self.format_code() & !WIDE, bytes.len() as u8]);
                    out.extend_from_slice(bytes);
                }
                _ => {
                    out.push(self.format_code());
                    self.encode_content(out);
                }
            },
        }
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    fn variable(&self) -> Option<&[u8]> {
        match self {
            Item::Binary(bytes) => Some(bytes),
            Item::String(text) | Item::Symbol(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// Returns the format code that fits all values of this value's type.
    fn format_code(&self) -> u8 {
        match self {
            Item::Null => 0x40,
            Item::Bool(_) => 0x56,
            Item::U8(_) => 0x50,
            Item::I8(_) => 0x51,
            Item::U16(_) => 0x60,
            Item::I16(_) => 0x61,
            Item::U32(_) => 0x70,
            Item::I32(_) => 0x71,
            Item::F32(_) => 0x72,
            Item::U64(_) => 0x80,
            Item::I64(_) => 0x81,
            Item::F64(_) => 0x82,
            Item::Timestamp(_) => 0x83,
            Item::Binary(_) => 0xb0,
            Item::String(_) => 0xb1,
            Item::Symbol(_) => 0xb3,
            Item::List(_) => 0xd0,
            Item::Map(_) => 0xd1,
            Item::Array(_) => 0xf0,
            Item::Opaque(code, _) => *code,
            Item::Described(pair) => pair.1.format_code(),
        }
    }

    fn encode_content(&self, out: &mut Vec<u8>) {
        match self {
            Item::Null => {}
            Item::Bool(flag) => out.push((*flag).into()),
            Item::U8(value) => out.put_u8(*value),
            Item::I8(value) => out.put_i8(*value),
            Item::U16(value) => out.put_u16(*value),
            Item::I16(value) => out.put_i16(*value),
            Item::U32(value) => out.put_u32(*value),
            Item::I32(value) => out.put_i32(*value),
            Item::F32(value) => out.put_f32(*value),
            Item::U64(value) => out.put_u64(*value),
            Item::I64(value) => out.put_i64(*value),
            Item::F64(value) => out.put_f64(*value),
            Item::Timestamp(value) => out.put_i64(*value),
            Item::Opaque(_, bytes) => out.extend_from_slice(bytes),
            Item::Described(pair) => pair.1.encode_content(out),
            _ => {
                out.put_u32(0);
                let start = out.len();
                self.encode_sized(out);
                let size = (out.len() - start) as u32;
                out[start - 4..start].copy_from_slice(&size.to_be_bytes());
            }
        }
    }

    fn encode_sized(&self, out: &mut Vec<u8>) {
        match self {
            Item::List(items) => {
                out.put_u32(items.len() as u32);
                items.iter().for_each(|item| item.encode(out));
            }
            Item::Map(entries) => {
                out.put_u32(2 * entries.len() as u32);
                for (key, value) in entries {
                    key.encode(out);
                    value.encode(out);
                }
            }
            Item::Array(items) => {
                out.put_u32(items.len() as u32);
                if let Some(Item::Described(pair)) = items.first() {
                    out.push(0);
                    pair.0.encode(out);
                }
                // An empty array is written as an array of symbols, which is the type that
                // capabilities have.
                out.push(items.first().map_or(0xb3, Item::format_code));
                items.iter().for_each(|item| item.encode_content(out));
            }
            _ => out.extend_from_slice(self.variable().unwrap_or_default()),
        }
    }
}
