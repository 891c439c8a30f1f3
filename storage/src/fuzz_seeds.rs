//! The fuzzer's seed inputs in `fuzz/corpus/`. After a format change, regenerate them with `cargo
//! test -p tidelog-storage write_seeds -- --ignored`.

use crate::batch::samples::{Sample, compress_xerial};
use crate::batch::{HEADER_BYTES, for_each_record, validate_produced};
use crate::compression::Compression;
use crate::fuzz_checks::remote_object;
use crate::ids::GroupId;
use crate::journal::{
    EntryRecord, Journal, JournalConfig, Record, read_journal_bytes, record_bytes_of,
};
use crate::log::{AbortedTransaction, Adoption, ObjectWriter, RemoteChange, RemoteRange};
use crate::test_disk::scratch;
use bytes::Bytes;
use std::path::{Path, PathBuf};

type Seeds = Vec<(&'static str, Vec<u8>)>;

pub fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/fuzz/corpus")
        .join(target)
}

/// One record of each kind, in a valid order.
fn records() -> Vec<Record> {
    let group = GroupId(1);
    let entry = |index| Record::Entry {
        group,
        entry: EntryRecord {
            index,
            term: 2,
            kind: 1,
            body: Bytes::from_static(b"body"),
        },
    };
    vec![
        Record::Vote {
            group,
            vote: Bytes::from_static(b"vote"),
        },
        entry(0),
        entry(1),
        Record::Truncate {
            group,
            after: Some(0),
        },
        entry(1),
        Record::Committed {
            group,
            index: 1,
            term: 2,
        },
        Record::Checkpoint {
            group,
            vote: Some(Bytes::from_static(b"vote")),
            applied: Some((1, 2)),
            state: Bytes::from_static(b"state"),
        },
        Record::Remove { group: GroupId(9) },
        entry(2),
    ]
}

/// Bare records, and a whole file with two batches.
fn journal_seeds() -> Seeds {
    let dir = scratch();
    let config = JournalConfig {
        dir: dir.path().to_owned(),
        direct_io: false,
        file_bytes: 64 * 1024,
        ..JournalConfig::default()
    };
    let (journal, _) = Journal::open(config).expect("the journal opens");
    for part in records().chunks(5) {
        journal.submit(part.to_vec(), None);
        assert!(journal.sync_barrier());
    }
    journal.close();
    let path = dir.path().join(format!("{:020}.journal", 1));
    let mut file = std::fs::read(path).expect("the file");
    // The last record ends in a non-zero byte, so trailing zeros are unwritten space.
    while file.last() == Some(&0) {
        file.pop();
    }
    vec![("records", record_bytes_of(&records())), ("file", file)]
}

fn batch_seeds() -> Seeds {
    let sample = || Sample::of(3, 12, 1_000);
    let built = |codec| sample().compressed(codec).build().to_vec();
    let plain = built(Compression::None);
    let xerial = sample()
        .compressed(Compression::Snappy)
        .build_with_body(&compress_xerial(&plain[HEADER_BYTES..], 20));
    vec![
        ("plain", plain.clone()),
        ("idempotent", sample().by_producer(7, 1, 5).build().to_vec()),
        ("gzip", built(Compression::Gzip)),
        ("snappy", built(Compression::Snappy)),
        ("snappy-xerial", xerial.to_vec()),
        ("lz4", built(Compression::Lz4)),
        ("zstd", built(Compression::Zstd)),
    ]
}

/// An object of three chunks with two batches each, from offset `base` on.
fn object(base: i64) -> (RemoteRange, Vec<u8>) {
    let mut bytes = Vec::new();
    for n in 0..6 {
        let batch = Sample::of(3, 4, 1_000 + n).by_producer(7, 1, 3 * n as i32);
        bytes.extend((base + 3 * n).to_be_bytes());
        bytes.extend(&batch.build()[8..]);
    }
    let mut writer = ObjectWriter::new(bytes.len() as u64 / 3);
    writer.push(&bytes).expect("contiguous batches");
    let aborted = AbortedTransaction {
        producer_id: 7,
        first_offset: base + 3,
        last_offset: base + 9,
        last_stable_offset: base + 10,
    };
    let (range, footer) = writer.finish((2, 5), &[aborted], 0, 0).expect("a footer");
    bytes.extend(footer);
    (range, bytes)
}

/// Objects, one of them with the highest offsets, and changes to their list.
fn remote_seeds() -> Seeds {
    let (range, bytes) = object(100);
    let adoption = Adoption {
        start_offset: 101,
        ranges: vec![range, object(range.end).0],
        ..Adoption::default()
    };
    let encoded = |change: RemoteChange| change.to_bytes().to_vec();
    vec![
        ("object", bytes),
        ("object-at-limit", object(i64::MAX - 18).1),
        ("change-added", encoded(RemoteChange::Added(range))),
        ("change-adopted", encoded(RemoteChange::Adopted(adoption))),
    ]
}

#[test]
#[ignore = "writes tests/fuzz/corpus; run by hand"]
fn write_seeds() {
    for (target, seeds) in [
        ("journal_reader", journal_seeds()),
        ("record_batch", batch_seeds()),
        ("remote_object", remote_seeds()),
    ] {
        std::fs::create_dir_all(corpus(target)).expect("the corpus directory");
        for (name, bytes) in seeds {
            std::fs::write(corpus(target).join(name), bytes).expect("written");
        }
    }
}

/// A seed in an outdated format no longer reaches the code that it was made for.
#[test]
fn seeds_match_the_current_formats() {
    for (name, _) in batch_seeds() {
        let bytes = std::fs::read(corpus("record_batch").join(name)).expect("the seed");
        validate_produced(&bytes, 1 << 20).expect(name);
        let mut count = 0;
        for_each_record(&bytes, |_| {
            count += 1;
            true
        })
        .expect(name);
        assert_eq!(count, 3, "{name}");
    }
    for (name, expected) in remote_seeds() {
        let bytes = std::fs::read(corpus("remote_object").join(name)).expect("the seed");
        assert_eq!(bytes, expected, "{name}");
        // Each chunk is checked as it is, with new checksums, and as an adopted one.
        let chunks = if name.starts_with("object") { 3 * 3 } else { 0 };
        assert_eq!(remote_object::run(&bytes), chunks, "{name}");
    }
    let records = std::fs::read(corpus("journal_reader").join("records")).expect("the seed");
    assert_eq!(records, record_bytes_of(&self::records()));
    let file = std::fs::read(corpus("journal_reader").join("file")).expect("the seed");
    let recovered = read_journal_bytes(&file);
    assert_eq!(recovered.corruption, None);
    assert_eq!(recovered.groups[&GroupId(1)].entries.len(), 1);
}
