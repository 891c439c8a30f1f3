//! Compares the message layouts with Kafka's definitions: `common/message/*.json` from the clients
//! jar, in the directory that `KAFKA_MESSAGES` names. `tests/interop/run messages` downloads them.

use kafka_protocol::messages::ApiKey;
use serde_json::Value;
use std::collections::BTreeMap;
use tidelog_broker_kafka::api::supported;
use tidelog_broker_kafka::wire::layout::{Field, Kind};
use tidelog_proto_kafka::TABLES;

/// Requests and responses by name.
fn definitions() -> BTreeMap<String, Value> {
    let dir = std::env::var("KAFKA_MESSAGES")
        .expect("KAFKA_MESSAGES names the directory of the definitions");
    let files = std::fs::read_dir(dir).expect("the directory");
    let paths = files.map(|file| file.expect("a file").path());
    let paths = paths.filter(|path| path.extension().is_some_and(|e| e == "json"));
    let texts = paths.map(|path| std::fs::read_to_string(path).expect("a text"));
    let messages = texts.map(|text| {
        // These files contain comments, which JSON does not allow.
        let lines = text.lines().filter(|l| !l.trim_start().starts_with("//"));
        let json = lines.collect::<Vec<_>>().join("\n");
        serde_json::from_str::<Value>(&json).expect("JSON")
    });
    messages
        .filter(|message| ["request", "response"].contains(&text(message, "type")))
        .map(|message| (text(&message, "name").to_owned(), message))
        .collect()
}

fn text<'a>(of: &'a Value, key: &str) -> &'a str {
    of[key].as_str().unwrap_or_default()
}

/// Parses `3+`, `0-7` or `5` into an inclusive range. Returns `None` for `none`.
fn versions(of: &Value, key: &str) -> Option<(i16, i16)> {
    let range = text(of, key);
    let (first, last) = match range.strip_suffix('+') {
        Some(first) => (first, "32767"),
        None => range.split_once('-').unwrap_or((range, range)),
    };
    Some((first.parse().ok()?, last.parse().ok()?))
}

fn fields<'a>(message: &'a Value, of: &'a Value) -> &'a [Value] {
    let name = text(of, "type").trim_start_matches("[]");
    let common = message["commonStructs"].as_array();
    let common = common.and_then(|all| all.iter().find(|s| text(s, "name") == name));
    let fields = common.unwrap_or(of)["fields"].as_array();
    fields.map_or(&[], Vec::as_slice)
}

/// Adds a row for each field that exists in a valid version. Nested fields are prefixed with their
/// struct's name.
fn defined(message: &Value, of: &Value, prefix: &str, rows: &mut Vec<String>) {
    let lowest = versions(message, "validVersions").map_or(0, |(lowest, _)| lowest);
    let exists = |field: &&Value| versions(field, "versions").is_some_and(|v| v.1 >= lowest);
    for field in fields(message, of).iter().filter(exists) {
        let mut name = prefix.to_owned();
        for letter in text(field, "name").chars() {
            if letter.is_uppercase() && !name.is_empty() && !name.ends_with('.') {
                name.push('_');
            }
            name.extend(letter.to_lowercase());
        }
        let default = match &field["default"] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let null = versions(field, "nullableVersions").map(|(since, _)| since);
        rows.push(row(
            &name,
            &text(field, "type").replace("records", "bytes"),
            versions(field, "versions").expect("versions"),
            null,
            field["tag"].as_u64(),
            &default,
        ));
        defined(message, field, &format!("{name}."), rows);
    }
}

fn row(
    name: &str,
    kind: &str,
    (since, until): (i16, i16),
    null: Option<i16>,
    tag: Option<u64>,
    default: &str,
) -> String {
    // Omit defaults that equal the type's zero value.
    let default = if ["0", "false"].contains(&default) {
        ""
    } else {
        default
    };
    format!("{name}: {kind} {since}-{until} null {null:?} tag {tag:?} = {default}")
}

/// Tidelog's extensions to Kafka's messages use tags from this number on. Clients skip tags that
/// they do not know.
const OWN_TAGS: u32 = 10_000;

fn ours(fields: &[Field], prefix: &str, rows: &mut Vec<String>) {
    let is_standard = |field: &&Field| field.tag.is_none_or(|tag| tag < OWN_TAGS);
    for field in fields.iter().filter(is_standard) {
        let name = format!("{prefix}{}", field.name);
        let mut kind = field.rust_type.replace(' ', "");
        for (rust, kafka_type) in [("Option<", ""), ("Vec<", "[]"), (">", "")] {
            kind = kind.replace(rust, kafka_type);
        }
        let array = if kind.starts_with("[]") { "[]" } else { "" };
        let kind = match kind.trim_start_matches("[]") {
            "i8" => "int8",
            "i16" => "int16",
            "u16" => "uint16",
            "i32" => "int32",
            "i64" => "int64",
            "StrBytes" => "string",
            "Uuid" => "uuid",
            "Bytes" => "bytes",
            other => other,
        };
        rows.push(row(
            &name,
            &format!("{array}{kind}"),
            (field.since, field.until),
            field.null_since,
            field.tag.map(u64::from),
            &field
                .default
                .replace("None", "null")
                .replace("i32::MAX", "0x7fffffff"),
        ));
        if let Kind::Structs(inner) | Kind::Struct(inner) | Kind::OptionalStruct(inner) = field.kind
        {
            ours(inner, &format!("{name}."), rows);
        }
    }
}

#[test]
#[ignore = "needs Kafka's definitions; run by tests/interop/run messages"]
fn tables_match_kafkas_definitions() {
    let definitions = definitions();
    for table in TABLES {
        let definition = definitions.get(table.name).expect(table.name);
        assert_eq!(
            versions(definition, "validVersions"),
            Some(table.versions),
            "{}",
            table.name
        );
        let flexible =
            versions(definition, "flexibleVersions").map_or(i16::MAX, |(since, _)| since);
        assert_eq!(flexible, table.shape.flexible, "{}", table.name);
        let (mut kafka_rows, mut rows) = (Vec::new(), Vec::new());
        defined(definition, definition, "", &mut kafka_rows);
        ours(table.shape.fields, "", &mut rows);
        // Struct names may omit the API name.
        let api = table.name.trim_end_matches("Request");
        let api = api.trim_end_matches("Response");
        let shortened = |rows: Vec<String>| rows.join("\n").replace(api, "");
        let (kafka_rows, rows) = (shortened(kafka_rows), shortened(rows));
        assert_eq!(kafka_rows, rows, "{}", table.name);
    }
}

/// A supported version beyond a codec's maximum must not add or remove fields.
#[test]
#[ignore = "needs Kafka's definitions; run by tests/interop/run messages"]
fn versions_beyond_a_codec_change_nothing() {
    let definitions = definitions();
    for api in supported::all() {
        let (_, served) = api.versions;
        for side in ["Request", "Response"] {
            let name = format!("{}{side}", api.name());
            if TABLES.iter().any(|table| table.name == name) {
                continue;
            }
            let known = ApiKey::try_from(api.key).expect("a key of the codec's");
            let known = known.valid_versions().max;
            let definition = definitions.get(&name).expect(&name);
            let mut rows = vec![definition];
            while let Some(of) = rows.pop() {
                if let Some((since, until)) = versions(of, "versions") {
                    let begins = known < since && since <= served;
                    let ends = known <= until && until < served;
                    assert!(!begins && !ends, "{name} v{served}: {}", text(of, "name"));
                }
                rows.extend(fields(definition, of));
            }
        }
    }
}

#[test]
#[ignore = "needs Kafka's definitions; run by tests/interop/run messages"]
fn the_protocol_document_has_kafkas_versions() {
    let definitions = definitions();
    let is_broker_api = |message: &&Value| {
        let mut listeners = message["listeners"].as_array().into_iter().flatten();
        listeners.any(|listener| listener == "broker")
    };
    let mut kafka_rows: Vec<_> = definitions
        .values()
        .filter(is_broker_api)
        .map(|message| {
            let (min, max) = versions(message, "validVersions").expect("versions");
            let name = text(message, "name").trim_end_matches("Request");
            (message["apiKey"].as_i64(), name, min, max)
        })
        .collect();
    kafka_rows.sort_unstable();
    let rows = super::KAFKA.iter();
    let rows: Vec<_> = rows
        .map(|(key, name, min, max, _)| (Some(i64::from(*key)), *name, *min, *max))
        .collect();
    assert_eq!(kafka_rows, rows);
}
