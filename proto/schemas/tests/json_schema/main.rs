//! JSON Schema through the public API.

mod compatibility;
mod limits;
mod parsing;
mod properties;
mod validation;

use tidelog_schemas::{Dependency, Format, Schema, SchemaError};

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// Replaces `'` by `"`, and `@4` and `@2020` by the `$schema` of those drafts.
fn expand(text: &str) -> String {
    let text = text.replace("@4", DRAFT_4).replace("@2020", DRAFT_2020);
    text.replace('\'', "\"")
}

fn parse_with(text: &str, dependencies: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let texts = Vec::from_iter(
        dependencies
            .iter()
            .map(|&(name, text)| (name, expand(text))),
    );
    let dependencies = Vec::from_iter(texts.iter().map(|(name, text)| Dependency { name, text }));
    Schema::parse(Format::Json, &expand(text), &dependencies)
}

fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text:.500}: {error}"))
}

fn accepts(schema: &Schema, value: &str) -> bool {
    schema.encode(&expand(value), None).is_ok()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.expect_err(expected).to_string();
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
    assert!(message.len() < 3_000, "{} bytes", message.len());
}
