//! A parsed schema of any format.

use crate::avro::QuotedDecimal;
use crate::error::{CodecError, Incompatibility, SchemaError};
use crate::format::Format;
use crate::json::Allowance;
use crate::limits::{DEPENDENCIES_MAX, SCHEMA_BYTES_MAX, TOTAL_BYTES_MAX};
use crate::{Dependency, avro, json_schema, protobuf};

/// A valid schema, with its references resolved.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(json_schema::Schema),
}

/// Evaluates `$body` with the schema of whichever format.
macro_rules! each {
    ($parsed:expr, $schema:ident => $body:expr) => {
        match $parsed {
            Parsed::Avro($schema) => $body,
            Parsed::Protobuf($schema) => $body,
            Parsed::Json($schema) => $body,
        }
    };
}

impl Schema {
    /// Parses a schema. A byte order mark and CRLF line ends make no difference. Protobuf is either
    /// `.proto` text or a `FileDescriptorProto` in Base64.
    ///
    /// `dependencies` holds each referenced schema once, after the schemas that it references.
    ///
    /// # Errors
    /// Fails if the schema or a dependency is invalid or exceeds a limit.
    pub fn parse(
        format: Format,
        text: &str,
        dependencies: &[Dependency<'_>],
    ) -> Result<Schema, SchemaError> {
        check_sizes(text, dependencies)?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Ok(Schema(match format {
            Format::Avro => Parsed::Avro(avro::Schema::parse(text, dependencies)?),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(text, dependencies)?),
            Format::Json => Parsed::Json(json_schema::Schema::parse(text, dependencies)?),
        }))
    }

    /// Like [`parse`](Self::parse), for a schema that a registry holds. Avro's names and defaults
    /// are not validated, because other registries have accepted invalid ones.
    ///
    /// # Errors
    /// As for [`parse`](Self::parse).
    pub fn parse_registered(
        format: Format,
        text: &str,
        dependencies: &[Dependency<'_>],
    ) -> Result<Schema, SchemaError> {
        if format != Format::Avro {
            return Schema::parse(format, text, dependencies);
        }
        check_sizes(text, dependencies)?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let schema = avro::Schema::parse_with(text, dependencies, avro::Strictness::Registered)?;
        Ok(Schema(Parsed::Avro(schema)))
    }

    /// The schema's language.
    #[must_use]
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores and returns. It parses to the same schema.
    #[must_use]
    pub fn text(&self) -> String {
        each!(&self.0, schema => schema.text())
    }

    /// The text that a registry stores with `normalize=true`: the parts whose order has no meaning
    /// are sorted.
    #[must_use]
    pub fn normalized_text(&self) -> String {
        each!(&self.0, schema => schema.normalized_text())
    }

    /// A text that is equal for two schemas exactly if a registry gives them one id, provided that
    /// their references are equal. The comments and layout of Protobuf are not part of it.
    #[must_use]
    pub fn identity(&self) -> String {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.identity(),
            _ => self.text(),
        }
    }

    /// The text for the API's `format` parameter: `serialized` is a Protobuf descriptor in Base64,
    /// and `resolved` is Avro with its references inline. `None` if the schema has no such form.
    #[must_use]
    pub fn formatted(&self, format: &str) -> Option<String> {
        match (&self.0, format) {
            (Parsed::Protobuf(schema), "serialized") => Some(schema.serialized()),
            (Parsed::Avro(schema), "resolved") => Some(schema.resolved_text()),
            _ => None,
        }
    }

    /// The names of the records that the schema describes, for the record name strategies: the full
    /// name of an Avro type, the full names of Protobuf's messages, or the title of a JSON schema.
    #[must_use]
    pub fn record_names(&self) -> Vec<String> {
        each!(&self.0, schema => schema.record_names())
    }

    /// The reasons why this schema cannot read what `writer` wrote. Empty if it can.
    ///
    /// # Errors
    /// Fails if the comparison exceeds a limit.
    pub fn check_reads(&self, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.check_reads(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.check_reads(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.check_reads(writer),
            _ => Ok(vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                path: "schemaType".to_owned(),
                reason: format!(
                    "the reader is {} and the writer is {}",
                    self.format(),
                    writer.format()
                ),
            }]),
        }
    }

    /// Converts a record to one line of JSON. `body` is what follows the schema id; for Protobuf it
    /// begins with the message indexes.
    ///
    /// # Errors
    /// Fails if the body does not match the schema or exceeds a limit.
    pub fn decode(&self, body: &[u8]) -> Result<String, CodecError> {
        each!(&self.0, schema => schema.decode(body))
    }

    /// Checks a record in the format's own binary encoding, without a schema id or message indexes.
    /// A Protobuf record is the file's first message.
    ///
    /// # Errors
    /// Fails if the record does not match the schema or exceeds a limit.
    pub fn check_binary(&self, record: &[u8]) -> Result<(), CodecError> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.check_binary(record),
            _ => self.decode(record).map(drop),
        }
    }

    /// Checks a record in the format's own JSON encoding. For Avro, that is stricter than
    /// [`encode`](Self::encode): every field is present, and the values of unions name their types.
    ///
    /// # Errors
    /// Fails if the record does not match the schema, repeats a key or exceeds a limit.
    pub fn check_json(&self, record: &str) -> Result<(), CodecError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.check_json(record),
            _ => self.encode(record, None).map(drop),
        }?;
        crate::json::Json::check_unique_keys(record)
    }

    /// Converts JSON to what follows the schema id in a record. An Avro decimal is a number, with or
    /// without quotes. `message` names a Protobuf message; the default is the file's first.
    ///
    /// # Errors
    /// Fails if the JSON does not match the schema.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, CodecError> {
        self.encode_within(json, message, &mut Allowance::default())
    }

    /// Like [`encode`](Self::encode), for one of several values that share a limit on their steps.
    ///
    /// # Errors
    /// Fails if the JSON does not match the schema, or the steps are used up.
    pub fn encode_within(
        &self,
        json: &str,
        message: Option<&str>,
        allowance: &mut Allowance,
    ) -> Result<Vec<u8>, CodecError> {
        self.encode_with(json, message, QuotedDecimal::Number, allowance)
    }

    /// Like [`encode_within`](Self::encode_within), but a string holds the bytes of an Avro decimal,
    /// as in Confluent's REST proxy. It accepts all output of [`decode`](Self::decode).
    ///
    /// # Errors
    /// Fails if the JSON does not match the schema, or the steps are used up.
    pub fn encode_confluent(
        &self,
        json: &str,
        message: Option<&str>,
        allowance: &mut Allowance,
    ) -> Result<Vec<u8>, CodecError> {
        self.encode_with(json, message, QuotedDecimal::Bytes, allowance)
    }

    fn encode_with(
        &self,
        json: &str,
        message: Option<&str>,
        quoted_decimal: QuotedDecimal,
        allowance: &mut Allowance,
    ) -> Result<Vec<u8>, CodecError> {
        match (&self.0, message) {
            (Parsed::Protobuf(schema), _) => schema.encode(json, message),
            (_, Some(_)) => Err(CodecError(format!(
                "only Protobuf schemas have messages, and this one is {}",
                self.format()
            ))),
            (Parsed::Avro(schema), None) => schema.encode(json, quoted_decimal, allowance),
            (Parsed::Json(schema), None) => schema.encode(json, allowance),
        }
    }
}

/// A hash of a schema's text that needs no parsing, to find the few stored schemas that are worth
/// comparing with a new one. It is equal for texts whose [`Schema::identity`] or
/// [`Schema::normalized_text`] is equal, and may differ between builds. Protobuf must be `.proto`
/// text.
#[must_use]
pub fn fingerprint(format: Format, text: &str) -> u64 {
    match format {
        Format::Avro => avro::fingerprint(text),
        Format::Protobuf => protobuf::fingerprint(text),
        Format::Json => json_schema::fingerprint(text),
    }
}

fn check_sizes(text: &str, dependencies: &[Dependency<'_>]) -> Result<(), SchemaError> {
    let total = text.len() + dependencies.iter().map(|d| d.text.len()).sum::<usize>();
    let (what, actual, limit) = if text.len() > SCHEMA_BYTES_MAX {
        ("bytes", text.len(), SCHEMA_BYTES_MAX)
    } else if dependencies.len() > DEPENDENCIES_MAX {
        ("references", dependencies.len(), DEPENDENCIES_MAX)
    } else if total > TOTAL_BYTES_MAX {
        ("bytes with its references", total, TOTAL_BYTES_MAX)
    } else {
        return Ok(());
    };
    Err(SchemaError::TooLarge(format!(
        "the schema has {actual} {what}, and the limit is {limit}"
    )))
}
