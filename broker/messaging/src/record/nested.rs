//! Lists and tables in the encoding of AMQP 1.0 (part 1, section 1.6).
//!
//! Two values have no counterpart there, and are described binaries: decimals with a scale, and
//! strings that are not UTF-8.

use crate::{Table, Value};
use bytes::{Buf as _, BufMut as _, Bytes};

/// The most lists and tables that may enclose each other. Deeper ones are stored as null, so an
/// adapter must refuse them.
pub const NESTING_MAX: usize = 100;

const DESCRIBED: u8 = 0x00;
const NULL: u8 = 0x40;
const TRUE: u8 = 0x41;
const FALSE: u8 = 0x42;
const UBYTE: u8 = 0x50;
const BYTE: u8 = 0x51;
const USHORT: u8 = 0x60;
const SHORT: u8 = 0x61;
const UINT: u8 = 0x70;
const INT: u8 = 0x71;
const FLOAT: u8 = 0x72;
const ULONG: u8 = 0x80;
const LONG: u8 = 0x81;
const DOUBLE: u8 = 0x82;
const TIMESTAMP: u8 = 0x83;
const BINARY: u8 = 0xa0;
const STRING: u8 = 0xa1;
const SYMBOL: u8 = 0xa3;
const LIST: u8 = 0xc0;
const MAP: u8 = 0xc1;
/// The bit that is set in the code of a variable-width value whose sizes take four bytes instead of
/// one.
const WIDE: u8 = 0x10;

const DECIMAL_DESCRIPTOR: &[u8] = b"tl:decimal";
const TEXT_DESCRIPTOR: &[u8] = b"tl:text";

/// Encodes a table on its own. An empty one takes no bytes.
pub fn encode_table(table: &Table) -> Bytes {
    let mut out = Vec::new();
    if !table.is_empty() {
        put_table(table, NESTING_MAX, &mut out);
    }
    out.into()
}

/// Reads the result of [`encode_table`]. Anything else yields an empty table.
pub fn decode_table(bytes: Bytes) -> Table {
    match decode(bytes) {
        Some(Value::Table(table)) => table,
        _ => Table::new(),
    }
}

/// Returns whether the bytes begin like a list or a table.
pub(super) fn is_compound(bytes: &[u8]) -> bool {
    matches!(bytes.first().map(|code| code & !WIDE), Some(LIST | MAP))
}

pub(super) fn encode(value: &Value, out: &mut Vec<u8>) {
    put(value, NESTING_MAX, out);
}

/// Decodes a value. Returns `None` unless the bytes are exactly one value.
pub(super) fn decode(mut bytes: Bytes) -> Option<Value> {
    take(&mut bytes, NESTING_MAX).filter(|_| bytes.is_empty())
}

fn put(value: &Value, levels: usize, out: &mut Vec<u8>) {
    let mut fixed = |code: u8, bytes: &[u8]| {
        out.push(code);
        out.extend_from_slice(bytes);
    };
    match value {
        Value::Null => fixed(NULL, &[]),
        Value::List(_) | Value::Table(_) if levels == 0 => fixed(NULL, &[]),
        Value::Bool(true) => fixed(TRUE, &[]),
        Value::Bool(false) => fixed(FALSE, &[]),
        Value::I8(value) => fixed(BYTE, &value.to_be_bytes()),
        Value::U8(value) => fixed(UBYTE, &value.to_be_bytes()),
        Value::I16(value) => fixed(SHORT, &value.to_be_bytes()),
        Value::U16(value) => fixed(USHORT, &value.to_be_bytes()),
        Value::I32(value) => fixed(INT, &value.to_be_bytes()),
        Value::U32(value) => fixed(UINT, &value.to_be_bytes()),
        Value::I64(value) => fixed(LONG, &value.to_be_bytes()),
        Value::U64(value) => fixed(ULONG, &value.to_be_bytes()),
        Value::F32(value) => fixed(FLOAT, &value.to_be_bytes()),
        Value::F64(value) => fixed(DOUBLE, &value.to_be_bytes()),
        Value::Timestamp(value) => fixed(TIMESTAMP, &value.to_be_bytes()),
        Value::Decimal { scale, unscaled } => {
            let [a, b, c, d] = unscaled.to_be_bytes();
            put_described(DECIMAL_DESCRIPTOR, &[*scale, a, b, c, d], out);
        }
        Value::Text(text) if value.as_str().is_some() => put_variable(STRING, text, out),
        Value::Text(text) => put_described(TEXT_DESCRIPTOR, text, out),
        Value::Binary(bytes) => put_variable(BINARY, bytes, out),
        Value::List(items) => put_compound(LIST, items.len(), out, |out| {
            items.iter().for_each(|item| put(item, levels - 1, out));
        }),
        Value::Table(table) => put_table(table, levels, out),
    }
}

fn put_table(table: &Table, levels: usize, out: &mut Vec<u8>) {
    put_compound(MAP, 2 * table.len(), out, |out| {
        for (name, value) in table {
            put_variable(STRING, name.as_bytes(), out);
            put(value, levels - 1, out);
        }
    });
}

fn put_compound(code: u8, count: usize, out: &mut Vec<u8>, put_items: impl FnOnce(&mut Vec<u8>)) {
    out.push(code | WIDE);
    out.put_u32(0);
    let start = out.len();
    out.put_u32(count as u32);
    put_items(out);
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
}

fn put_variable(code: u8, bytes: &[u8], out: &mut Vec<u8>) {
    match u8::try_from(bytes.len()) {
        Ok(length) => out.extend([code, length]),
        Err(_) => {
            out.push(code | WIDE);
            out.put_u32(bytes.len() as u32);
        }
    }
    out.extend_from_slice(bytes);
}

fn put_described(descriptor: &[u8], bytes: &[u8], out: &mut Vec<u8>) {
    out.push(DESCRIBED);
    put_variable(SYMBOL, descriptor, out);
    put_variable(BINARY, bytes, out);
}

fn take(bytes: &mut Bytes, levels: usize) -> Option<Value> {
    let code = bytes.try_get_u8().ok()?;
    if !matches!(code & !WIDE, LIST | MAP) {
        return take_scalar(code, bytes);
    }
    let levels = levels.checked_sub(1)?;
    let mut content = take_variable(code, bytes)?;
    let count = take_size(code, &mut content)?;
    // The count is not trusted for an allocation. The loop ends because every item takes at least
    // one byte.
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(take(&mut content, levels)?);
    }
    match code & !WIDE {
        _ if !content.is_empty() => None,
        LIST => Some(Value::List(items)),
        _ => paired(items).map(Value::Table),
    }
}

fn paired(items: Vec<Value>) -> Option<Table> {
    let mut table = Table::with_capacity(items.len() / 2);
    let mut items = items.into_iter();
    while let Some(name) = items.next() {
        table.push((name.as_str()?.to_owned(), items.next()?));
    }
    Some(table)
}

fn take_scalar(code: u8, bytes: &mut Bytes) -> Option<Value> {
    match code {
        NULL => Some(Value::Null),
        TRUE | FALSE => Some(Value::Bool(code == TRUE)),
        BYTE => bytes.try_get_i8().ok().map(Value::I8),
        UBYTE => bytes.try_get_u8().ok().map(Value::U8),
        SHORT => bytes.try_get_i16().ok().map(Value::I16),
        USHORT => bytes.try_get_u16().ok().map(Value::U16),
        INT => bytes.try_get_i32().ok().map(Value::I32),
        UINT => bytes.try_get_u32().ok().map(Value::U32),
        LONG => bytes.try_get_i64().ok().map(Value::I64),
        ULONG => bytes.try_get_u64().ok().map(Value::U64),
        FLOAT => bytes.try_get_f32().ok().map(Value::F32),
        DOUBLE => bytes.try_get_f64().ok().map(Value::F64),
        TIMESTAMP => bytes.try_get_i64().ok().map(Value::Timestamp),
        DESCRIBED => take_described(bytes),
        _ if code & !WIDE == STRING => take_variable(code, bytes).map(Value::Text),
        _ if code & !WIDE == BINARY => take_variable(code, bytes).map(Value::Binary),
        _ => None,
    }
}

fn take_described(bytes: &mut Bytes) -> Option<Value> {
    let mut part = |expected: u8| {
        let code = bytes.try_get_u8().ok()?;
        take_variable(code, bytes).filter(|_| code & !WIDE == expected)
    };
    let (descriptor, content) = (part(SYMBOL)?, part(BINARY)?);
    match (&descriptor[..], &content[..]) {
        (DECIMAL_DESCRIPTOR, &[scale, a, b, c, d]) => Some(Value::Decimal {
            scale,
            unscaled: i32::from_be_bytes([a, b, c, d]),
        }),
        (TEXT_DESCRIPTOR, _) => Some(Value::Text(content)),
        _ => None,
    }
}

fn take_size(code: u8, bytes: &mut Bytes) -> Option<usize> {
    match code & WIDE {
        0 => bytes.try_get_u8().ok().map(usize::from),
        _ => bytes.try_get_u32().ok().map(|size| size as usize),
    }
}

fn take_variable(code: u8, bytes: &mut Bytes) -> Option<Bytes> {
    let size = take_size(code, bytes)?;
    (size <= bytes.len()).then(|| bytes.split_to(size))
}
