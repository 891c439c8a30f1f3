//! Runs the fuzz targets of the formats (`tests/fuzz/`) briefly, on mutations of their seeds.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tidelog_schemas::Format;

#[path = "../../../tests/fuzz/checks/schema.rs"]
mod schema;

/// The seeds of a target, in which a few words or bytes are replaced by others of the same seed.
fn any_input(target: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let corpus = format!(
        "{}/../../tests/fuzz/corpus/{target}",
        env!("CARGO_MANIFEST_DIR")
    );
    let files = std::fs::read_dir(corpus).expect("the seeds");
    let read = files.map(|file| std::fs::read(file.expect("a seed").path()).expect("its bytes"));
    let mut seeds: Vec<Vec<u8>> = read.collect();
    seeds.sort();
    let edits = vec(any::<(Index, Index, Option<u8>)>(), 0..4);
    (select(seeds), edits).prop_map(|(seed, edits)| {
        let is_word = |a: &u8, b: &u8| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric();
        let mut pieces = Vec::from_iter(seed.chunk_by(is_word).map(<[u8]>::to_vec));
        for (at, source, byte) in edits {
            let at = at.index(pieces.len());
            // A word in place of a word often keeps the text valid.
            let is_alike =
                |piece: &&Vec<u8>| is_word(&piece[0], &b'a') == is_word(&pieces[at][0], &b'a');
            let alike = Vec::from_iter(pieces.iter().filter(is_alike));
            let byte = byte.filter(|_| !pieces[at][0].is_ascii_alphabetic());
            pieces[at] = byte.map_or_else(|| source.get(&alike).to_vec(), |byte| vec![byte]);
        }
        pieces.concat()
    })
}

proptest! {
    #[test]
    fn any_bytes_can_be_read_as_avro(bytes in any_input("avro")) {
        schema::run(Format::Avro, &bytes);
    }

    #[test]
    fn any_bytes_can_be_read_as_json_schema(bytes in any_input("json_schema")) {
        schema::run(Format::Json, &bytes);
    }

    #[test]
    fn any_bytes_can_be_read_as_protobuf(bytes in any_input("protobuf")) {
        schema::run(Format::Protobuf, &bytes);
    }
}
