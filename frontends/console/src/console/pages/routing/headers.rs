//! Headers and arguments as `NAME=VALUE, …`. Quotes tell the text `"2"` from the number `2`.

use tidelog_messaging::{Table, Value};

/// # Errors
/// Returns a sentence for the user.
pub fn parse(mut rest: &str) -> Result<Table, String> {
    let mut table = Table::new();
    while !rest.trim().is_empty() {
        let invalid = || format!("Headers: expected NAME=VALUE at {:?}.", rest.trim());
        let (name, after) = rest.split_once('=').ok_or_else(invalid)?;
        let (value, after) = first_value(after.trim_start()).ok_or_else(invalid)?;
        if name.contains(',') {
            return Err(invalid());
        }
        table.push((name.trim().to_owned(), value));
        rest = after;
    }
    Ok(table)
}

/// Returns the value at the start of `text`, and what follows its comma.
fn first_value(text: &str) -> Option<(Value, &str)> {
    if !text.starts_with('"') {
        let (value, rest) = text.split_once(',').unwrap_or((text, ""));
        return Some((unquoted(value.trim()), rest));
    }
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let value = Value::text(strings.next()?.ok()?);
    match text[strings.byte_offset()..].trim_start() {
        "" => Some((value, "")),
        rest => Some((value, rest.strip_prefix(',')?)),
    }
}

fn unquoted(text: &str) -> Value {
    match serde_json::from_str(text) {
        Ok(serde_json::Value::Null) => Some(Value::Null),
        Ok(serde_json::Value::Bool(value)) => Some(Value::Bool(value)),
        Ok(serde_json::Value::Number(number)) => {
            let integer = number.as_i64().map(Value::I64);
            integer.or_else(|| number.as_f64().map(Value::F64))
        }
        _ => None,
    }
    .unwrap_or_else(|| Value::text(text))
}

/// Formats a table so that [`parse`] reads its texts, numbers and booleans back.
pub fn format(table: &Table) -> String {
    let pairs = table.iter();
    let pairs = pairs.map(|(name, value)| format!("{name}={}", format_value(value)));
    Vec::from_iter(pairs).join(", ")
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => f64::from(*value).to_string(),
        Value::F64(value) => value.to_string(),
        Value::Decimal { scale, unscaled } => format!("decimal {unscaled}e-{scale}"),
        Value::Timestamp(ms) => format!("timestamp {ms}"),
        Value::Text(bytes) | Value::Binary(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            match first_value(&text) {
                Some((read, _)) if read.as_str() == Some(&*text) => text.to_string(),
                _ => serde_json::Value::from(&*text).to_string(),
            }
        }
        Value::List(items) => {
            let items = Vec::from_iter(items.iter().map(format_value));
            format!("[{}]", items.join(", "))
        }
        Value::Table(table) => format!("{{{}}}", format(table)),
        integer => integer.as_integer().unwrap_or_default().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_header_needs_a_name_and_a_whole_value() {
        for invalid in ["a", "a, b=1", "a=\"b", "a=\"b\"c"] {
            parse(invalid).expect_err(invalid);
        }
    }

    proptest! {
        #[test]
        fn values_keep_their_types(values in prop::collection::vec(prop_oneof![
            "(true|null|2|a|[\", =.]){0,3}".prop_map(Value::text),
            any::<i64>().prop_map(Value::I64),
            any::<bool>().prop_map(Value::Bool),
            Just(Value::F64(2.5)),
        ], 0..4)) {
            let table = Table::from_iter(values.into_iter().map(|value| ("n".to_owned(), value)));
            prop_assert_eq!(parse(&format(&table)), Ok(table));
        }
    }
}
