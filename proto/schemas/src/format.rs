//! The schema languages.

use crate::error::SchemaError;
use std::fmt;
use std::str::FromStr;

/// A schema language. The registry's API calls it `schemaType`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Format {
    /// Apache Avro, which applies where no type is named.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// The name in the registry's API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Accepts the API's names in any case.
impl FromStr for Format {
    type Err = SchemaError;

    fn from_str(name: &str) -> Result<Format, SchemaError> {
        let mut formats = [Format::Avro, Format::Protobuf, Format::Json].into_iter();
        let format = formats.find(|format| format.as_str().eq_ignore_ascii_case(name));
        format.ok_or_else(|| {
            SchemaError::Invalid(format!(
                "unknown schema type {name:.40?}: use AVRO, PROTOBUF or JSON"
            ))
        })
    }
}
