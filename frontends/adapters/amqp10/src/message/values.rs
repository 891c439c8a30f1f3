//! Translates between AMQP's values and the core's, which lack some types.

use crate::codec::Item;
use tidelog_messaging::{Table, Value};
use uuid::Uuid;

/// Converts an id or a name of any type to the text that other protocols see.
pub fn to_text(item: &Item) -> Option<String> {
    let uuid = || {
        item.as_uuid()
            .map(|bytes| Uuid::from_bytes(bytes).to_string())
    };
    let number = || item.integer().map(|number| number.to_string());
    item.text().map(str::to_owned).or_else(uuid).or_else(number)
}

pub fn to_value(item: &Item) -> Value {
    match item {
        Item::Null => Value::Null,
        Item::Bool(value) => Value::Bool(*value),
        Item::U8(value) => Value::U8(*value),
        Item::U16(value) => Value::U16(*value),
        Item::U32(value) => Value::U32(*value),
        Item::U64(value) => Value::U64(*value),
        Item::I8(value) => Value::I8(*value),
        Item::I16(value) => Value::I16(*value),
        Item::I32(value) => Value::I32(*value),
        Item::I64(value) => Value::I64(*value),
        Item::F32(value) => Value::F32(*value),
        Item::F64(value) => Value::F64(*value),
        Item::Timestamp(value) => Value::Timestamp(*value),
        Item::Opaque(_, bytes) => {
            to_text(item).map_or_else(|| Value::Binary(bytes.clone()), Value::text)
        }
        Item::Binary(bytes) => Value::Binary(bytes.clone()),
        Item::String(text) | Item::Symbol(text) => Value::text(text),
        Item::List(items) | Item::Array(items) => Value::List(items.iter().map(to_value).collect()),
        Item::Map(_) => Value::Table(to_table(item)),
        Item::Described(pair) => to_value(&pair.1),
    }
}

pub fn to_table(map: &Item) -> Table {
    let entries = map.entries().iter();
    entries
        .map(|(key, item)| (to_text(key).unwrap_or_default(), to_value(item)))
        .collect()
}

pub fn from_value(value: &Value) -> Item {
    match value {
        Value::Null => Item::Null,
        Value::Bool(value) => Item::Bool(*value),
        Value::U8(value) => Item::U8(*value),
        Value::U16(value) => Item::U16(*value),
        Value::U32(value) => Item::U32(*value),
        Value::U64(value) => Item::U64(*value),
        Value::I8(value) => Item::I8(*value),
        Value::I16(value) => Item::I16(*value),
        Value::I32(value) => Item::I32(*value),
        Value::I64(value) => Item::I64(*value),
        Value::F32(value) => Item::F32(*value),
        Value::F64(value) => Item::F64(*value),
        Value::Timestamp(value) => Item::Timestamp(*value),
        Value::Decimal { scale, unscaled } => {
            Item::F64(f64::from(*unscaled) / 10f64.powi((*scale).into()))
        }
        Value::Text(bytes) | Value::Binary(bytes) => value
            .as_str()
            .map_or_else(|| Item::Binary(bytes.clone()), Item::from),
        Value::List(values) => Item::List(values.iter().map(from_value).collect()),
        Value::Table(table) => from_table(table),
    }
}

pub fn from_table(table: &Table) -> Item {
    Item::Map(
        table
            .iter()
            .map(|(name, value)| (name.as_str().into(), from_value(value)))
            .collect(),
    )
}
