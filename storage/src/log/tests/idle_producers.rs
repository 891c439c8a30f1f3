//! Compares the counts of idle producers with a scan of all states.

use super::super::ProducerExpiry;
use super::super::producers::Producers;
use super::Sample;
use crate::batch::BatchHeader;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, rng_seed: RngSeed::Fixed(62), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_counts_of_idle_producers_match_their_states(
        steps in prop::collection::vec((0..7_u8, 0..6_i64, 1..12_i64), 1..80),
    ) {
        let mut producers = Producers::default();
        for (now_ms, (step, id, expiration_ms)) in (0_i64..).zip(steps) {
            let expiry = ProducerExpiry {
                now_ms,
                expiration_ms,
                keep_max: u64::MAX,
                corrects_future: true,
            };
            match step {
                0..=2 => {
                    let batch = Sample::of(1, 5, 1).by_producer(id, 0, 0).build();
                    producers.record_batch(&BatchHeader::parse(&batch).expect("a header"), now_ms);
                }
                3 => producers.expire(&expiry),
                4 => producers.expire(&ProducerExpiry { keep_max: 2, ..expiry }),
                5 => producers.restore(id, None),
                _ => {
                    // This step opens or ends a transaction.
                    if let Some(mut state) = producers.get(id).cloned() {
                        state.txn_first_offset = state.txn_first_offset.xor(Some(0));
                        producers.restore(id, Some(state));
                    }
                }
            }
            let mut expected = BTreeMap::<i64, u64>::new();
            for (_, state) in producers.sorted() {
                if let (Some(since_ms), None) = (state.idle_since_ms, state.txn_first_offset) {
                    *expected.entry(since_ms).or_default() += 1;
                }
            }
            prop_assert_eq!(producers.evictable(), &expected);
            let mut expired = producers.clone();
            expired.expire(&expiry);
            let has_effect = expired.sorted() != producers.sorted();
            prop_assert_eq!(producers.needs_expiry(&expiry), has_effect);
        }
    }
}
