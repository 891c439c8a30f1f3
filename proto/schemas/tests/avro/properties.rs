//! Properties of random schemas.

use crate::random::RandomSchema;
use proptest::prelude::*;
use std::collections::HashMap;
use tidelog_schemas::{Format, Schema, fingerprint};

fn parse(text: &str) -> Schema {
    Schema::parse(Format::Avro, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

proptest! {
    #[test]
    fn all_spellings_have_one_normal_form_and_one_fingerprint(seed: u64, spelling: u64) {
        let random = RandomSchema::new(seed, 0);
        let first = random.text(0);
        let schema = parse(&first);
        prop_assert_eq!(parse(&schema.text()).text(), schema.text());
        for text in [random.text(spelling), schema.text(), schema.normalized_text()] {
            prop_assert_eq!(parse(&text).normalized_text(), schema.normalized_text());
            prop_assert_eq!(fingerprint(Format::Avro, &text), fingerprint(Format::Avro, &first));
        }
        prop_assert_eq!(schema.check_reads(&schema), Ok(Vec::new()));
    }

    #[test]
    fn decoded_records_encode_to_the_same_bytes(seed: u64, values: [u64; 5]) {
        let random = RandomSchema::new(seed, 0);
        let schema = parse(&random.text(0));
        for value in values {
            let encode = |json: &str| schema.encode_confluent(json, None, &mut tidelog_schemas::Allowance::default());
            let bytes = encode(&random.value(value).to_string())?;
            prop_assert_eq!(encode(&schema.decode(&bytes)?)?, bytes);
        }
    }
}

#[test]
fn similar_schemas_rarely_share_a_fingerprint() {
    let mut hashes = HashMap::new();
    for seed in 0..1_000 {
        let text = parse(&RandomSchema::new(seed / 10, seed % 10).text(0)).normalized_text();
        hashes.insert(text.clone(), fingerprint(Format::Avro, &text));
    }
    let distinct = std::collections::HashSet::<_>::from_iter(hashes.values()).len();
    assert!(
        distinct > 400 && distinct * 100 > hashes.len() * 95,
        "{distinct} of {}",
        hashes.len()
    );
}
