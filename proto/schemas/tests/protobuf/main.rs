//! Protobuf schemas through the crate's interface. `tests/schemas/protoc-judge` compares them with protoc.

mod codec;
mod compatibility;
mod limits;
mod parsing;
mod properties;

use tidelog_schemas::{Dependency, Format, Schema, SchemaError};

fn try_parse(text: &str, dependencies: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let dependencies = dependencies
        .iter()
        .map(|&(name, text)| Dependency { name, text });
    Schema::parse(Format::Protobuf, text, &dependencies.collect::<Vec<_>>())
}

fn parse(text: &str) -> Schema {
    try_parse(text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn proto3(body: &str) -> Schema {
    parse(&format!("syntax = \"proto3\";\n{body}"))
}

fn serialized(schema: &Schema) -> String {
    schema
        .formatted("serialized")
        .expect("Protobuf has this form")
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let message = result
        .err()
        .map_or("no error".to_owned(), |error| error.to_string());
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
    assert!(message.len() < 1_000, "an error of {} bytes", message.len());
}
