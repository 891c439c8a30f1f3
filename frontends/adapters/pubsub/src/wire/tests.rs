//! Tests the generated messages and their encodings.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;
use std::io::Write as _;

/// The generated code is committed, so that builds do not need the generator. This test keeps it
/// current.
#[test]
fn generated_code_matches_the_proto_file() -> std::io::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut config = tonic_prost_build::Config::new();
    config
        .bytes(["."])
        .btree_map(["."])
        .skip_debug(["."])
        .disable_comments(["."])
        .compile_well_known_types()
        .extern_path(".google.protobuf", "crate::wire");
    config
        .out_dir(directory.path())
        .compile_fds(json::compile().include_imports(true).file_descriptor_set())?;
    let generated = std::fs::read_to_string(directory.path().join("pubsub.rs"))?;
    if std::env::var_os("UPDATE_PROTO").is_some() {
        return std::fs::write("src/wire/generated.rs", generated);
    }
    assert!(
        generated == include_str!("generated.rs"),
        "run UPDATE_PROTO=1 cargo test -p tidelog-pubsub"
    );
    Ok(())
}

proptest! {
    #[test]
    fn frames_survive_any_chunking(sent in vec(any::<Vec<u8>>(), 0..5), chunk in 1..40_usize) {
        let bytes: Vec<u8> = sent.iter().flat_map(|message| framing::frame(message)).collect();
        let (mut buffer, mut received) = (bytes::BytesMut::new(), Vec::new());
        for part in bytes.chunks(chunk) {
            buffer.extend_from_slice(part);
            while let Some(message) = framing::take_message(&mut buffer, 1000).expect("valid") {
                received.push(message);
            }
        }
        prop_assert_eq!(received, sent);
    }
}

#[test]
fn limits_apply_before_memory_is_taken() {
    assert!(framing::take_message(&mut [0, 0, 0, 1, 0][..].into(), 255).is_err());
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    encoder.write_all(&[7; 1000]).expect("in memory");
    let compressed = encoder.finish().expect("in memory");
    assert_eq!(framing::gunzip(&compressed, 1000), Ok(vec![7; 1000].into()));
    assert_eq!(
        framing::gunzip(&compressed, 999),
        Err(framing::too_large(999))
    );
    let many = format!(r#"{{"messages":[{}{{}}]}}"#, "{},".repeat(100_000));
    assert!(json::to_protobuf("PublishRequest", many.as_bytes(), "").is_err());
}

#[test]
fn json_has_both_spellings_and_numeric_enums() {
    let body = br#"{"topic":{"kms_key_name":"k","satisfiesPzs":true,"state":1}}"#;
    let encoded = json::to_protobuf(
        "UpdateTopicRequest",
        body,
        "%24alt=json&update_mask=a_b%2CcD",
    );
    let request = UpdateTopicRequest::decode(&*encoded.expect("valid")).expect("valid");
    assert_eq!(request.update_mask.expect("set").paths, ["a_b", "c_d"]);
    let json = json::from_protobuf("Topic", &request.topic.expect("set").encode_to_vec());
    assert_eq!(
        json,
        Ok(br#"{"kmsKeyName":"k","satisfiesPzs":true,"state":"ACTIVE"}"#.into())
    );
}

#[test]
fn the_query_has_enums_and_the_id_of_a_new_schema() {
    for query in ["view=FULL", "view=2"] {
        let encoded = json::to_protobuf("SchemaViewRequest", b"", query).expect("valid");
        let request = SchemaViewRequest::decode(&*encoded).expect("valid");
        assert!(request.view() == SchemaView::Full);
    }
    let encoded = json::to_protobuf(
        "CreateSchemaRequest",
        br#"{"definition":"d"}"#,
        "schemaId=123",
    );
    let request = CreateSchemaRequest::decode(&*encoded.expect("valid")).expect("valid");
    assert_eq!(request.schema_id, "123");
    assert_eq!(request.schema.expect("set").definition, "d");
}
