//! Avro through the public API.

mod codec;
mod compatibility;
mod judge;
mod limits;
mod parsing;
mod properties;
mod random;

use tidelog_schemas::{Dependency, Format, Schema, SchemaError};

/// Parses a schema in which `'` stands for `"`.
fn parse_with(text: &str, dependencies: &[&str]) -> Result<Schema, SchemaError> {
    let texts: Vec<String> = dependencies.iter().map(|text| quoted(text)).collect();
    let name = "dependency";
    let dependencies = Vec::from_iter(texts.iter().map(|text| Dependency { name, text }));
    Schema::parse(Format::Avro, &quoted(text), &dependencies)
}

fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text:.500}: {error}"))
}

fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.expect_err(expected).to_string();
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
    assert!(message.len() < 3_000, "{} bytes", message.len());
}
