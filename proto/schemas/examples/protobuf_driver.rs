//! Gives `tests/schemas/protoc-judge` access to this crate: one JSON request and one response per line.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_schemas::{Dependency, Format, Schema, fingerprint};

#[derive(Deserialize)]
struct Request {
    schema: String,
    /// Import paths and schemas.
    dependencies: Vec<(String, String)>,
    /// Records in Base64.
    decode: Vec<String>,
    /// Message names and JSON.
    encode: Vec<(String, String)>,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for line in std::io::stdin().lines() {
        let response = respond(&serde_json::from_str(&line?)?);
        let response = response.unwrap_or_else(|error| json!({ "error": error.to_string() }));
        println!("{response}");
    }
    Ok(())
}

fn respond(request: &Request) -> Result<Value, Box<dyn std::error::Error>> {
    let dependencies = request.dependencies.iter();
    let dependencies: Vec<_> = dependencies
        .map(|(name, text)| Dependency { name, text })
        .collect();
    let schema = Schema::parse(Format::Protobuf, &request.schema, &dependencies)?;
    let (mut decoded, mut encoded) = (Vec::new(), Vec::new());
    for record in &request.decode {
        decoded.push(schema.decode(&BASE64_STANDARD.decode(record)?)?);
    }
    for (message, json) in &request.encode {
        encoded.push(BASE64_STANDARD.encode(schema.encode(json, Some(message))?));
    }
    Ok(json!({
        "text": schema.text(),
        "normalized": schema.normalized_text(),
        "identity": schema.identity(),
        "serialized": schema.formatted("serialized"),
        "fingerprint": fingerprint(Format::Protobuf, &schema.text()),
        "decoded": decoded,
        "encoded": encoded,
    }))
}
