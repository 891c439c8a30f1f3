//! Parses the output of `tidelog consume --output json`, one object per line.

use anyhow::{Context, Error, Result, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use tidelog_client::{Header, Record};

/// A record as printed. Bytes that are not UTF-8 are in a field with the suffix `_base64`.
#[derive(Deserialize)]
struct Printed {
    key: Option<String>,
    key_base64: Option<String>,
    /// An absent value differs from a null one: an object without `value` is invalid and must not
    /// become a tombstone.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    value_base64: Option<String>,
    #[serde(default)]
    headers: Vec<PrintedHeader>,
    timestamp_ms: Option<i64>,
    partition: Option<i32>,
}

#[derive(Deserialize)]
struct PrintedHeader {
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(value).map(Some)
}

/// Parses a line into a record, with the fields of `common` applied. The line's partition is used
/// only with `keep_partition`.
///
/// # Errors
/// Fails if the line is not such an object.
pub fn record(line: &[u8], common: &Record, keep_partition: bool) -> Result<Record> {
    let printed: Printed = serde_json::from_slice(line).map_err(describe)?;
    if printed.value.is_none() && printed.value_base64.is_none() {
        return Err(anyhow!("missing field \"value\" (it may be null)"));
    }
    let headers = printed.headers.into_iter().map(|header| {
        Ok(Header {
            key: header.key,
            value: bytes(header.value, header.value_base64)?,
        })
    });
    let mut headers = headers.collect::<Result<Vec<_>>>()?;
    headers.extend_from_slice(&common.headers);
    // Records in the oldest formats have no timestamp, which is printed as -1.
    let timestamp_ms = printed.timestamp_ms.filter(|&ms| ms >= 0);
    Ok(Record {
        topic: common.topic.clone(),
        partition: common
            .partition
            .or(printed.partition.filter(|_| keep_partition)),
        key: bytes(printed.key, printed.key_base64)?,
        value: bytes(printed.value.flatten(), printed.value_base64)?,
        headers,
        timestamp_ms: common.timestamp_ms.or(timestamp_ms),
    })
}

fn bytes(text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>> {
    let Some(base64) = base64 else {
        return Ok(text.map(Bytes::from));
    };
    let bytes = BASE64.decode(&base64);
    let bytes = bytes.with_context(|| format!("{base64:?} is not valid Base64"))?;
    Ok(Some(bytes.into()))
}

/// Drops the parser's line number, which is always 1; the caller knows the real one.
fn describe(error: serde_json::Error) -> Error {
    let text = error.to_string();
    let reason = text.split(" at line ").next().unwrap_or(&text);
    anyhow!(
        "column {}: {reason}; expected the format of `tidelog consume --output json`",
        error.column()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Record> {
        record(line.as_bytes(), &Record::default(), false)
    }

    #[test]
    fn options_take_precedence_over_fields_of_a_line() {
        let common = Record::new("t", "").with_partition(3).with_timestamp_ms(5);
        let line = br#"{"topic":"u","partition":1,"timestamp_ms":9,"value":"v"}"#;
        let read = record(line, &common, true).unwrap();
        assert_eq!(&*read.topic, "t");
        assert_eq!((read.partition, read.timestamp_ms), (Some(3), Some(5)));
    }

    #[test]
    fn partitions_are_kept_only_on_request() {
        let line = br#"{"partition":1,"timestamp_ms":-1,"value":null,"later":"field"}"#;
        for (keep, expected) in [(false, None), (true, Some(1))] {
            let read = record(line, &Record::default(), keep).unwrap();
            assert_eq!((read.partition, read.value), (expected, None));
            assert_eq!(read.timestamp_ms, None);
        }
    }

    #[test]
    fn other_objects_are_rejected() {
        for (line, expected) in [
            (r#"{"user":"ann"}"#, "missing field \"value\""),
            (r#"{"value":{"user":"ann"}}"#, "column 9: invalid type: map"),
            (r#"{"value":"a"} x"#, "column 15: trailing characters"),
            (r#"{"value_base64":"?"}"#, "\"?\" is not valid Base64"),
            ("ann", "consume --output json"),
        ] {
            let error = format!("{:#}", read(line).unwrap_err());
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
