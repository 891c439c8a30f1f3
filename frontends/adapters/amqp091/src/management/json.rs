//! Translates tables to JSON and back.

use super::response::ApiError;
use crate::codec::DEPTH_MAX;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json, json};
use tidelog_messaging::{Table, Value};

/// The maximum length of a short string in AMQP.
const SHORT_BYTES_MAX: usize = 255;

/// Converts a table to a JSON object. If a name is repeated, its first value is shown, because that
/// is the one that applies.
pub fn of_table(table: &Table) -> Json {
    let entries = table.iter().rev();
    let entries = entries.map(|(name, value)| (name.clone(), of_value(value)));
    let mut object: Vec<(String, Json)> = entries.collect::<Map<_, _>>().into_iter().collect();
    // The entries are sorted, so that equal tables have equal texts even if JSON maps keep their
    // order of insertion.
    object.sort_by(|a, b| a.0.cmp(&b.0));
    Json::Object(object.into_iter().collect())
}

fn of_value(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(flag) => json!(flag),
        Value::U64(number) => json!(number),
        Value::F32(number) => json!(number),
        Value::F64(number) => json!(number),
        Value::Decimal { scale, unscaled } => {
            json!(f64::from(*unscaled) / 10f64.powi((*scale).into()))
        }
        Value::Timestamp(ms) => json!(ms / 1000),
        Value::Text(bytes) | Value::Binary(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::List(list) => list.iter().map(of_value).collect(),
        Value::Table(table) => of_table(table),
        integer => json!(integer.as_integer()),
    }
}

/// Converts JSON to a table. RabbitMQ writes an empty table as `{}`, `[]` or `null`, so all three
/// are accepted.
pub fn to_table(json: &Json) -> Result<Table, ApiError> {
    match json {
        Json::Object(object) => to_entries(object, 1),
        Json::Null => Ok(Table::new()),
        Json::Array(list) if list.is_empty() => Ok(Table::new()),
        _ => Err(ApiError::invalid("arguments must be a JSON object")),
    }
}

fn to_entries(object: &Map<String, Json>, depth: usize) -> Result<Table, ApiError> {
    let mut table = Table::new();
    for (name, value) in object {
        check_short("a name in a table", name)?;
        table.push((name.clone(), to_value(value, depth)?));
    }
    Ok(table)
}

fn to_value(json: &Json, depth: usize) -> Result<Value, ApiError> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::I64(integer),
            None => Value::F64(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => Value::text(text.as_str()),
        _ if depth >= DEPTH_MAX => {
            let reason = format!("tables and arrays are nested more than {DEPTH_MAX} deep");
            return Err(ApiError::invalid(reason));
        }
        Json::Array(list) => {
            let items = list.iter().map(|item| to_value(item, depth + 1));
            Value::List(items.collect::<Result<_, _>>()?)
        }
        Json::Object(object) => Value::Table(to_entries(object, depth + 1)?),
    })
}

/// Fails for a text that AMQP could not carry as a short string.
pub fn check_short(what: &str, text: &str) -> Result<(), ApiError> {
    if text.len() > SHORT_BYTES_MAX {
        let reason = format!("{what} may have at most {SHORT_BYTES_MAX} bytes");
        return Err(ApiError::invalid(reason));
    }
    Ok(())
}

/// Reads a boolean, which RabbitMQ also accepts as a string.
pub fn flag<'de, D: Deserializer<'de>>(from: D) -> Result<Option<bool>, D::Error> {
    let flag = match Json::deserialize(from)? {
        Json::Null => return Ok(None),
        Json::Bool(flag) => Some(flag),
        Json::String(text) => text.parse().ok(),
        _ => None,
    };
    let invalid = || serde::de::Error::custom("expected true or false");
    flag.map(Some).ok_or_else(invalid)
}

/// Reads an integer, which RabbitMQ also accepts as a string.
pub fn integer<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let integer = match Json::deserialize(from)? {
        Json::Null => return Ok(None),
        Json::String(text) => text.parse().ok(),
        other => other.as_i64(),
    };
    let invalid = || serde::de::Error::custom("expected an integer");
    integer.map(Some).ok_or_else(invalid)
}

/// Reads tags, which RabbitMQ accepts as a list or as one string with commas.
pub fn tags<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    let listed: Vec<String> = match Json::deserialize(from)? {
        Json::Null => return Ok(None),
        Json::String(text) => text.split(',').map(str::to_owned).collect(),
        other => serde_json::from_value(other)
            .map_err(|_| serde::de::Error::custom("expected a list of tags"))?,
    };
    let trimmed = listed
        .iter()
        .map(|tag| tag.trim())
        .filter(|tag| !tag.is_empty());
    Ok(Some(trimmed.map(str::to_owned).collect()))
}

/// Adds the fields of `more` to `object`.
pub fn extend(object: &mut Json, more: Json) {
    if let (Json::Object(object), Json::Object(more)) = (object, more) {
        object.extend(more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_survives_a_round_trip() {
        let json = json!({"a": [1, -2.5, null, {"b": true}], "é": "text", "n": i64::MIN});
        assert_eq!(of_table(&to_table(&json).unwrap()), json);
        assert_eq!(to_table(&json!([])), Ok(Table::new()));
    }

    #[test]
    fn what_amqp_cannot_carry_is_rejected() {
        let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
        to_table(&nested(DEPTH_MAX)).unwrap();
        to_table(&nested(DEPTH_MAX + 1)).unwrap_err();
        to_table(&json!({"n".repeat(256): 1})).unwrap_err();
        to_table(&json!("text")).unwrap_err();
    }
}
