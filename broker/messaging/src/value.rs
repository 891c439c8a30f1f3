//! Typed values of application properties and arguments.

use bytes::Bytes;

/// Named values, in order. A name may repeat.
pub type Table = Vec<(String, Value)>;

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    I8(i8),
    U8(u8),
    I16(i16),
    U16(u16),
    I32(i32),
    U32(u32),
    I64(i64),
    U64(u64),
    F32(f32),
    F64(f64),
    /// The number `unscaled`, divided by ten to the power of `scale`.
    Decimal {
        scale: u8,
        unscaled: i32,
    },
    /// A time, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// A string. AMQP 0-9-1 does not require it to be UTF-8.
    Text(Bytes),
    Binary(Bytes),
    List(Vec<Value>),
    Table(Table),
}

impl Value {
    pub fn text(text: impl Into<String>) -> Value {
        Value::Text(text.into().into())
    }

    /// Returns the text, if this is a string in UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::Text(text) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Value::Text(bytes) | Value::Binary(bytes) => bytes.len(),
            Value::List(items) => {
                let nested: usize = items.iter().map(Value::heap_bytes).sum();
                items.capacity() * size_of::<Value>() + nested
            }
            Value::Table(table) => table_bytes(table),
            _ => 0,
        }
    }

    /// Returns the value of an integer of any width.
    pub fn as_integer(&self) -> Option<i64> {
        match *self {
            Value::I8(value) => Some(value.into()),
            Value::U8(value) => Some(value.into()),
            Value::I16(value) => Some(value.into()),
            Value::U16(value) => Some(value.into()),
            Value::I32(value) => Some(value.into()),
            Value::U32(value) => Some(value.into()),
            Value::I64(value) => Some(value),
            Value::U64(value) => value.try_into().ok(),
            _ => None,
        }
    }
}

/// Estimates the memory of a table.
pub fn table_bytes(table: &Table) -> usize {
    let entries = table
        .iter()
        .map(|(name, value)| name.len() + value.heap_bytes());
    table.capacity() * size_of::<(String, Value)>() + entries.sum::<usize>()
}

/// Shortens a table that is kept only to be shown to operators, to the entries that fit into a few
/// kilobytes.
pub fn abridged(mut table: Table) -> Table {
    const BYTES_MAX: usize = 4 << 10;
    let mut bytes_left = BYTES_MAX;
    table.retain(|(name, value)| {
        let bytes = size_of::<(String, Value)>() + name.len() + value.heap_bytes();
        let left = bytes_left.checked_sub(bytes);
        left.inspect(|left| bytes_left = *left).is_some()
    });
    table.shrink_to_fit();
    table
}
