//! A message as entered in the produce form, where every field is text.

use bytes::Bytes;
use serde::Deserialize;
use std::fmt::Write as _;
use tidelog_client::ConsumerRecord;

/// The encoding of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    #[default]
    Text,
    /// Bytes as two hexadecimal digits each.
    Hex,
    /// JSON that is encoded with a subject's schema.
    Schema,
    /// Null, as opposed to empty text.
    None,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct ProduceForm {
    pub partition: String,
    pub key_kind: Kind,
    pub key: String,
    pub value_kind: Kind,
    pub value: String,
    /// One per line, as [`super::headers`] describes.
    pub headers: String,
    /// The subject, version and Protobuf message for [`Kind::Schema`]; empty for the default.
    pub key_subject: String,
    pub key_version: String,
    pub key_message: String,
    pub value_subject: String,
    pub value_version: String,
    pub value_message: String,
}

impl ProduceForm {
    /// The form that resends a record's key and value. A record with a key is partitioned by that key.
    pub fn of(record: &ConsumerRecord) -> ProduceForm {
        let (key_kind, key) = match encode_field(record.key.as_ref()) {
            // The key's field has one line, and empty text in it means null.
            (Kind::Text, text) if text.is_empty() || text.contains('\n') => {
                (Kind::Hex, hex(text.as_bytes()))
            }
            field => field,
        };
        let (value_kind, value) = encode_field(record.value.as_ref());
        ProduceForm {
            partition: match record.key {
                Some(_) => String::new(),
                None => record.partition.to_string(),
            },
            key_kind,
            key,
            value_kind,
            value,
            ..ProduceForm::default()
        }
    }

    pub fn uses_schema(&self) -> bool {
        [self.key_kind, self.value_kind].contains(&Kind::Schema)
    }

    /// # Errors
    /// Fails if the key is marked as hex but is not valid hex.
    pub fn key(&self) -> Result<Option<Bytes>, String> {
        match (self.key_kind, self.key.is_empty()) {
            // An empty field means a null key, not an empty one.
            (Kind::Text | Kind::Schema, true) => Ok(None),
            (kind, _) => read(kind, &self.key, "the key"),
        }
    }

    /// # Errors
    /// Fails if the value is marked as hex but is not valid hex.
    pub fn value(&self) -> Result<Option<Bytes>, String> {
        read(self.value_kind, &self.value, "the value")
    }

    /// Selects [`Kind::Schema`] for a text whose subject, version or message is filled in.
    ///
    /// # Errors
    /// Fails if such a part is in hex, which no schema can encode.
    pub fn apply_subjects(&mut self) -> Result<(), String> {
        let key = [&self.key_subject, &self.key_version, &self.key_message];
        let value = [
            &self.value_subject,
            &self.value_version,
            &self.value_message,
        ];
        for (part, kind, fields) in [
            ("key", &mut self.key_kind, key),
            ("value", &mut self.value_kind, value),
        ] {
            match *kind {
                _ if fields.iter().all(|field| field.trim().is_empty()) => {}
                Kind::Text => *kind = Kind::Schema,
                Kind::Hex => {
                    return Err(format!(
                        "the {part} is in hex and has a schema: enter it as JSON, or clear its schema's fields"
                    ));
                }
                Kind::Schema | Kind::None => {}
            }
        }
        Ok(())
    }
}

/// Encodes bytes for a form field. Hex is used where browsers would alter line endings or drop
/// non-text bytes.
pub fn encode_field(bytes: Option<&Bytes>) -> (Kind, String) {
    let Some(bytes) = bytes else {
        return (Kind::None, String::new());
    };
    let is_safe = |text: &&str| !text.contains(|c: char| c.is_control() && c != '\t' && c != '\n');
    match std::str::from_utf8(bytes).ok().filter(is_safe) {
        Some(text) => (Kind::Text, text.to_owned()),
        None => (Kind::Hex, hex(bytes)),
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

pub fn read(kind: Kind, text: &str, field: &str) -> Result<Option<Bytes>, String> {
    match kind {
        Kind::None => Ok(None),
        // Browsers send each line break as CRLF.
        Kind::Text | Kind::Schema => Ok(Some(text.replace("\r\n", "\n").into())),
        Kind::Hex => {
            let wrong = || format!("{field} is not valid hex: use two digits (0-9, a-f) per byte");
            let digits = text.chars().filter(|c| !c.is_whitespace());
            let digits = digits.map(|digit| digit.to_digit(16).ok_or_else(wrong));
            let digits: Vec<u32> = digits.collect::<Result<_, _>>()?;
            let pairs = digits.chunks(2).map(|pair| match *pair {
                [high, low] => Ok((high << 4 | low) as u8),
                _ => Err(wrong()),
            });
            let bytes: Vec<u8> = pairs.collect::<Result<_, _>>()?;
            Ok(Some(bytes.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_round_trips_through_the_form() {
        let record = |key: Option<&'static [u8]>, value: Option<&'static [u8]>| ConsumerRecord {
            topic: "t".into(),
            partition: 3,
            offset: 0,
            timestamp_ms: 0,
            key: key.map(Bytes::from_static),
            value: value.map(Bytes::from_static),
            headers: Vec::new(),
        };
        for record in [
            record(Some(b"k"), Some(b"{\n\t\"a\": 1\n}")),
            record(Some(b"\0\0\0\x07"), Some(b"a\r\nb")),
            record(Some(b"\nhello"), Some(b"\0\0\0\0\x01\x0e")),
            record(Some(b""), None),
            record(None, None),
            record(None, Some(b"")),
        ] {
            let mut form = ProduceForm::of(&record);
            // As a browser sends it.
            form.key = form.key.replace('\n', "");
            form.value = form.value.replace('\n', "\r\n");
            assert_eq!(form.key(), Ok(record.key.clone()));
            assert_eq!(form.value(), Ok(record.value.clone()));
            assert_eq!(form.partition.is_empty(), record.key.is_some());
        }
    }

    #[test]
    fn an_error_names_the_invalid_field() {
        let form = ProduceForm {
            value_kind: Kind::Hex,
            value: "0 1 2".to_owned(),
            ..ProduceForm::default()
        };
        assert!(
            form.value()
                .is_err_and(|text| text.starts_with("the value"))
        );
        assert_eq!(form.key(), Ok(None));
    }
}
