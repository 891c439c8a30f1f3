//! Apache Avro, following its specification and, where that leaves room, its Java library.

mod compatibility;
mod decimal;
mod decoder;
mod defaults;
mod encoder;
mod fingerprint;
mod name;
mod parser;
mod printer;
mod types;
mod union;

pub use encoder::QuotedDecimal;
pub use fingerprint::fingerprint;
pub use parser::Strictness;

use crate::Dependency;
use crate::error::{CodecError, Incompatibility, SchemaError};
use crate::json::{Allowance, Json};
use crate::limits::SCHEMA_BYTES_MAX;
use printer::Form;
use types::{TypeId, Types};

/// A type, with all types that it uses.
#[derive(Debug)]
pub struct Schema {
    types: Types,
    root: TypeId,
    text: String,
}

impl Schema {
    pub fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Schema, SchemaError> {
        Schema::parse_with(text, dependencies, Strictness::New)
    }

    pub fn parse_with(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Schema, SchemaError> {
        let mut parsed = parser::parse(text, dependencies, strictness)?;
        let text = printer::print(&parsed.types, parsed.root, Form::Stored);
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the stored form of the schema has {} bytes, and the limit is {SCHEMA_BYTES_MAX}",
                text.len()
            )));
        }
        if parsed.moves_definitions {
            // The printer defines each type at its first use, which can nest too deeply.
            parsed = parser::parse(&text, dependencies, strictness)?;
        }
        Ok(Schema {
            types: parsed.types,
            root: parsed.root,
            text,
        })
    }

    pub fn text(&self) -> String {
        self.text.clone()
    }

    pub fn normalized_text(&self) -> String {
        printer::print(&self.types, self.root, Form::Normalized)
    }

    pub fn resolved_text(&self) -> String {
        printer::print(&self.types, self.root, Form::Resolved)
    }

    /// For a union, the names of its branches, because serializers name a record by its own type.
    pub fn record_names(&self) -> Vec<String> {
        let ids = match &self.types[self.root].kind {
            types::Kind::Union(union) => &union.branches[..],
            _ => &[self.root],
        };
        let names = ids.iter().map(|&id| self.types[id].full_name().to_owned());
        names.collect()
    }

    pub fn check_reads(&self, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
        compatibility::check(self, writer)
    }

    pub fn decode(&self, body: &[u8]) -> Result<String, CodecError> {
        decoder::decode(&self.types, self.root, body).map_err(|e| e.into_error(self.root_name()))
    }

    pub fn encode(
        &self,
        json: &str,
        quoted_decimal: QuotedDecimal,
        allowance: &mut Allowance,
    ) -> Result<Vec<u8>, CodecError> {
        let value = Json::parse_record(json)?;
        let mut encoder = encoder::Encoder::new(&self.types, json.len());
        encoder.quoted_decimal = quoted_decimal;
        encoder.budget = allowance.budget(json.len());
        let body = encoder.encode(self.root, &value);
        allowance.settle(&encoder.budget);
        body.map_err(|mismatch| mismatch.into_error(self.root_name()))
    }

    pub fn check_json(&self, json: &str) -> Result<(), CodecError> {
        let value = Json::parse_record(json)?;
        let checked =
            encoder::Encoder::new(&self.types, json.len()).check_standard(self.root, &value);
        checked.map_err(|mismatch| mismatch.into_error(self.root_name()))
    }

    /// The beginning of paths in messages.
    fn root_name(&self) -> &str {
        let named = self.types[self.root].named.as_ref();
        named.map_or("$", |named| named.name.simple())
    }
}
