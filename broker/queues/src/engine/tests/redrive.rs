//! Messages that a redrive takes from a queue, or makes it deliver again.

use super::*;
use std::collections::BTreeSet;

const MESSAGES: i64 = 10;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn exactly_the_unfinished_and_redelivered_messages_survive_a_failover(
        steps in prop::collection::vec(
            (prop::collection::vec((any::<bool>(), 0..MESSAGES), 1..8), any::<bool>()),
            0..12,
        )
    ) {
        let mut leader = Leader::new(QueueSettings::default());
        (0..MESSAGES).for_each(|_| leader.publish(&Message::default()));
        let mut unfinished = BTreeSet::from_iter(0..MESSAGES);
        let request = Receive { holder: "redrive".into(), messages: 1, bytes: 1, lease_ms: LEASE_MS };
        for (changes, fails) in steps {
            leader.iteration(|engine| {
                for (is_taken, offset) in changes {
                    if is_taken {
                        let (taken, _) = engine.receive_at(&request, &[offset]);
                        assert_eq!(taken.len() == 1, unfinished.remove(&offset));
                        engine.settle_all(&request.holder, Disposition::Accept);
                    } else {
                        assert_eq!(engine.redeliver(&[offset, MESSAGES], -1), Some(vec![MESSAGES]));
                        unfinished.insert(offset);
                    }
                }
            });
            if fails {
                leader.fail_over();
            }
        }
        let delivered = Vec::from_iter(std::iter::from_fn(|| leader.receive()));
        prop_assert_eq!(delivered, Vec::from_iter(unfinished.into_iter().map(|at| (at, 1))));
    }
}

#[test]
fn a_record_that_retention_deletes_soon_is_not_redelivered() {
    let mut leader = Leader::new(QueueSettings::default());
    leader.publish(&Message::default());
    assert_eq!(leader.receive(), Some((0, 1)));
    leader.iteration(|engine| engine.settle(0, Disposition::Accept));
    leader.now_ms += 600;
    leader.iteration(|engine| {
        assert_eq!(engine.redeliver(&[0], 1000), Some(vec![0]));
        assert_eq!(engine.redeliver(&[0], 2000), Some(vec![]));
    });
}
