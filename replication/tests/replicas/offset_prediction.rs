//! Offset prediction for batches that are proposed but not yet applied.

use super::harness::{Member, leader, seeds, write};
use bytes::Bytes;
use tidelog_storage::batch::{BatchBuilder, batch_crc};

/// A deterministic random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % limit
    }
}

/// A batch of `records` records starting at `sequence`; producer −1 means no producer id.
fn batch(producer: i64, sequence: i32, records: i32) -> Bytes {
    let mut builder = BatchBuilder::new(0, 0, 1, None);
    (0..records).for_each(|_| builder.push(b"", Some(b"value")));
    let mut batch = builder.finish().to_vec();
    if producer >= 0 {
        batch[43..51].copy_from_slice(&producer.to_be_bytes());
        batch[51..53].copy_from_slice(&0_i16.to_be_bytes());
        batch[53..57].copy_from_slice(&sequence.to_be_bytes());
    }
    let crc = batch_crc(&batch);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Producers pipeline, retry and leave gaps. Every predicted offset must be correct.
#[test]
fn predicted_offsets_match_the_assigned_offsets() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(1);
    let members = [Member::start(dir.path(), 1, &seeds)];
    assert_eq!(write(&members), 0);
    let member = leader(&members);
    let mut predictions = 0;
    for seed in 0..60 {
        let mut rng = Rng(seed);
        let mut sequences = [0; 4];
        let producer = |number: usize| (seed * 10) as i64 + number as i64;
        for _ in 0..10 {
            let batches = (0..=rng.below(5)).map(|_| {
                let (number, records) = (rng.below(4) as usize, rng.below(3) as i32 + 1);
                let next = sequences[number];
                match rng.below(8) {
                    0 => batch(-1, -1, records),
                    // A duplicate or out-of-order batch.
                    1 => batch(producer(number), (next - records).max(0), records),
                    2 => batch(producer(number), next + 5, records),
                    _ => {
                        sequences[number] = next + records;
                        batch(producer(number), next, records)
                    }
                }
            });
            for (predicted, written) in member.propose_with_offsets(batches.collect()) {
                if let Some(predicted) = predicted {
                    assert_eq!(written.ok(), Some(predicted), "seed {seed}");
                    predictions += 1;
                }
            }
        }
    }
    assert!(predictions > 600, "{predictions}");
    // For in-order batches every offset is predicted.
    let in_order: Vec<_> = (0..20).map(|n| batch(9_000, n, 1)).collect();
    let first = member.end();
    for ((predicted, written), offset) in member
        .propose_with_offsets(in_order)
        .into_iter()
        .zip(first..)
    {
        assert_eq!((predicted, written.ok()), (Some(offset), Some(offset)));
    }
    for member in members {
        member.stop();
    }
}
