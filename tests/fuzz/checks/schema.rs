//! Reads arbitrary bytes as a schema, a line `---`, and a rest that is tried as a binary record, as
//! JSON and as a second schema. Nothing may panic, and what is accepted must survive a round trip.

use tidelog_schemas::{Format, Schema, fingerprint};

const SEPARATOR: &[u8] = b"\n---\n";

pub fn run(format: Format, data: &[u8]) {
    let (text, rest) = match data.windows(SEPARATOR.len()).position(|w| w == SEPARATOR) {
        Some(at) => (&data[..at], &data[at + SEPARATOR.len()..]),
        None => (data, &[][..]),
    };
    let Some(schema) = parse(format, &String::from_utf8_lossy(text)) else {
        return;
    };
    check_record(&schema, rest);
    let rest = String::from_utf8_lossy(rest);
    if let Ok(body) = schema.encode(&rest, None) {
        check_record(&schema, &body);
    }
    if let Some(other) = parse(format, &rest) {
        drop(schema.check_reads(&other));
        drop(other.check_reads(&schema));
    }
}

fn parse(format: Format, text: &str) -> Option<Schema> {
    let hash = fingerprint(format, text);
    let schema = Schema::parse(format, text, &[]).ok()?;
    let stored = Schema::parse(format, &schema.text(), &[]).expect("the stored text is valid");
    assert_eq!(stored.identity(), schema.identity());
    let normalized = schema.normalized_text();
    let reparsed = Schema::parse(format, &normalized, &[]).expect("the normal form is valid");
    assert_eq!(reparsed.normalized_text(), normalized);
    assert_eq!(
        fingerprint(format, &normalized),
        fingerprint(format, &schema.text())
    );
    // Protobuf may be a descriptor in Base64, which has no fingerprint.
    assert!(format == Format::Protobuf || hash == fingerprint(format, &normalized));
    Some(schema)
}

fn check_record(schema: &Schema, body: &[u8]) {
    let Ok(json) = schema.decode(body) else {
        return;
    };
    assert!(!json.contains('\n'), "{json}");
    // Only Avro promises a round trip: JSON Schema decodes invalid records, and a Protobuf record
    // need not hold the first message.
    let encode = |json: &str| {
        schema.encode_confluent(json, None, &mut tidelog_schemas::Allowance::default())
    };
    let encoded = encode(&json);
    if schema.format() == Format::Avro {
        let body = encoded.expect("decoded JSON is accepted");
        let json = schema.decode(&body).expect("an encoded record is valid");
        assert_eq!(encode(&json), Ok(body));
    }
}
