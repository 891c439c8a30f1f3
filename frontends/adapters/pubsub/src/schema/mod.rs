//! Checks schemas: whether a definition is valid, which revisions may follow it, and which messages
//! match it.

mod cache;
mod revisions;

pub use cache::Cache;
pub use revisions::{Revision, Revisions};

use crate::status::{Result, invalid, require};
use crate::wire::{Encoding, SchemaType};
use tidelog_schemas::{Format, Incompatibility, Schema};

const DEFINITION_BYTES_MAX: usize = 300 << 10;
/// The estimated factor by which a parsed schema is larger than its definition.
pub const PARSED_GROWTH: usize = 32;

pub fn parse(kind: SchemaType, definition: &str) -> Result<Schema> {
    let format = match kind {
        SchemaType::Avro => Format::Avro,
        SchemaType::ProtocolBuffer => Format::Protobuf,
        SchemaType::TypeUnspecified => {
            return Err(invalid(
                "the type of a schema must be AVRO or PROTOCOL_BUFFER",
            ));
        }
    };
    require(
        (1..=DEFINITION_BYTES_MAX).contains(&definition.len()),
        "a schema needs a definition of at most 300 KiB",
    )?;
    let schema = Schema::parse(format, definition, &[])
        .map_err(|error| invalid(format!("the definition is invalid: {error}")))?;
    if format == Format::Protobuf {
        let names = schema.record_names();
        let prefix = names
            .iter()
            .min_by_key(|name| name.len())
            .map(|name| format!("{name}."));
        let outside = |prefix: String| {
            names
                .iter()
                .filter(|name| !name.starts_with(&prefix))
                .count()
        };
        require(
            // The check for a brace is needed because the registry's parser also accepts a
            // descriptor in Base64, which has no braces.
            prefix.map(outside) == Some(1) && definition.contains('{'),
            "a Protocol Buffer definition must be text with exactly one top-level message",
        )?;
    }
    Ok(schema)
}

/// Fails unless each of the two schemas can read what the other writes.
pub fn check_compatible(new: &Schema, earlier: &Schema, earlier_id: &str) -> Result<()> {
    // Only the top-level message is ever published, so nested types may come and go with their
    // fields.
    let matters =
        |found: &Incompatibility| found.kind != "MESSAGE_REMOVED" || !found.path.contains('.');
    for (reader, writer, role) in [(new, earlier, "reader"), (earlier, new, "writer")] {
        let found = reader
            .check_reads(writer)
            .map_err(|error| invalid(error.to_string()))?;
        if let Some(reason) = found.into_iter().find(matters) {
            return Err(invalid(format!(
                "as the {role}, the definition is incompatible with revision {earlier_id}: {reason}"
            )));
        }
    }
    Ok(())
}

pub fn check_encoding(encoding: Encoding) -> Result<()> {
    require(
        encoding != Encoding::Unspecified,
        "the encoding must be JSON or BINARY",
    )
}

/// Returns the reason why the data of a message does not match the schema, or `None` if it matches.
pub fn mismatch(schema: &Schema, encoding: Encoding, data: &[u8]) -> Option<String> {
    let checked = match encoding {
        Encoding::Json => match str::from_utf8(data) {
            Ok(text) => schema.check_json(text),
            Err(_) => return Some("the data is not UTF-8".to_owned()),
        },
        _ => schema.check_binary(data),
    };
    checked.err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protobuf(body: &str) -> Result<Schema> {
        parse(
            SchemaType::ProtocolBuffer,
            &format!("syntax = \"proto3\"; package shop; {body}"),
        )
    }

    #[test]
    fn a_protobuf_definition_has_one_top_level_message() {
        let nested = protobuf("message A { message B {} map<string, B> all = 1; }").expect("valid");
        let descriptor = nested.formatted("serialized").expect("Protobuf");
        assert!(parse(SchemaType::ProtocolBuffer, &descriptor).is_err());
        for body in [
            "enum E { X = 0; }",
            "message A {} message AB {}",
            "message A {",
        ] {
            assert!(protobuf(body).is_err(), "{body}");
        }
    }

    #[test]
    fn a_revision_is_compatible_in_both_directions() {
        let earlier = protobuf("message A { string a = 1; }").expect("valid");
        for (body, expected) in [
            ("message A { string a = 1; message B {} B b = 2; }", true),
            ("message A {}", true),
            ("message A { int32 a = 1; }", false),
            ("message Z { string a = 1; }", false),
        ] {
            let checked = check_compatible(&protobuf(body).expect("valid"), &earlier, "0");
            assert_eq!(checked.is_ok(), expected, "{body}");
        }
        let [int, long] =
            ["\"int\"", "\"long\""].map(|text| parse(SchemaType::Avro, text).expect("valid"));
        assert!(check_compatible(&long, &int, "0").is_err());
        assert!(check_compatible(&int, &long, "0").is_err());
    }
}
