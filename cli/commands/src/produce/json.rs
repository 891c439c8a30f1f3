//! Reads back what `tidelog consume --output json` prints, one object a line.

use anyhow::{Context, Error, Result, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use tidelog_client::{Header, Record};

/// A record as it is printed. Bytes that are no UTF-8 stand under a name that ends with `_base64`.
#[derive(Deserialize)]
struct Printed {
    key: Option<String>,
    key_base64: Option<String>,
    /// Whether there is one is another question than whether it is null: an object without a value
    /// is no record, and must not become a tombstone.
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

/// The record of a line, with what all have in `common`; for its partition only if that is wanted.
///
/// # Errors
/// When the line is no such object.
pub fn record(line: &[u8], common: &Record, keep_partition: bool) -> Result<Record> {
    let printed: Printed = serde_json::from_slice(line).map_err(describe)?;
    if printed.value.is_none() && printed.value_base64.is_none() {
        return Err(anyhow!("there is no \"value\", which may be null"));
    }
    let headers = printed.headers.into_iter().map(|header| {
        Ok(Header {
            key: header.key,
            value: bytes(header.value, header.value_base64)?,
        })
    });
    let mut headers = headers.collect::<Result<Vec<_>>>()?;
    headers.extend_from_slice(&common.headers);
    // Records of the oldest formats have no time, which is printed as -1.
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
    let bytes = bytes.with_context(|| format!("{base64:?} is no Base64"))?;
    Ok(Some(bytes.into()))
}

/// The line is known better to the caller than to the parser, which sees one only.
fn describe(error: serde_json::Error) -> Error {
    let text = error.to_string();
    let what = text.split(" at line ").next().unwrap_or(&text);
    anyhow!(
        "column {}: {what}; this takes what `tidelog consume --output json` prints",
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
    fn what_is_given_for_all_records_comes_before_what_a_line_says() {
        let common = Record::new("t", "").with_partition(3).with_timestamp_ms(5);
        let line = br#"{"topic":"u","partition":1,"timestamp_ms":9,"value":"v"}"#;
        let read = record(line, &common, true).unwrap();
        assert_eq!(&*read.topic, "t");
        assert_eq!((read.partition, read.timestamp_ms), (Some(3), Some(5)));
    }

    #[test]
    fn partitions_are_kept_only_when_asked_for() {
        let line = br#"{"partition":1,"timestamp_ms":-1,"value":null,"later":"field"}"#;
        for (keep, expected) in [(false, None), (true, Some(1))] {
            let read = record(line, &Record::default(), keep).unwrap();
            assert_eq!((read.partition, read.value), (expected, None));
            assert_eq!(read.timestamp_ms, None);
        }
    }

    #[test]
    fn other_objects_are_refused() {
        for (line, told) in [
            (r#"{"user":"ann"}"#, "there is no \"value\""),
            (r#"{"value":{"user":"ann"}}"#, "column 9: invalid type: map"),
            (r#"{"value":"a"} x"#, "column 15: trailing characters"),
            (r#"{"value_base64":"?"}"#, "\"?\" is no Base64"),
            ("ann", "consume --output json"),
        ] {
            let error = format!("{:#}", read(line).unwrap_err());
            assert!(error.contains(told), "{line}: {error}");
        }
    }
}
