//! The tokens of a message that was accepted after a redelivery.

use super::*;
use crate::engine::ack_history::{ACK_HISTORY_MAX, RETENTION_MS};

fn accept(leader: &mut Leader, deliveries: u32, is_lenient: bool) -> bool {
    let change = LeaseChangeRecord {
        generation: leader.engine.generation(),
        deliveries,
        disposition: Disposition::Accept.into(),
        ..LeaseChangeRecord::default()
    };
    leader.iteration(|engine| engine.change_lease(&change, is_lenient).is_ok())
}

#[test]
fn only_the_accepting_token_can_be_repeated() {
    let leader = &mut Leader::new(QueueSettings::default());
    leader.publish(&Message::default());
    assert_eq!(leader.receive(), Some((0, 1)));
    leader.now_ms += LEASE_MS as i64;
    assert_eq!(leader.receive(), Some((0, 2)));
    for _ in 0..2 {
        assert!(accept(leader, 2, false) && !accept(leader, 1, false) && accept(leader, 1, true));
        leader.fail_over();
    }
    leader.iteration(|engine| engine.seek(&ShareProgress::begin(0, 0)));
    assert_eq!(leader.receive(), Some((0, 1)));
    assert!(accept(leader, 1, false) && accept(leader, 1, false));
    assert!(leader.progress.named.is_empty());
}

#[test]
fn the_history_is_bounded_in_number_and_age() {
    let mut leader = Leader::new(QueueSettings::default());
    leader.iteration(|engine| {
        (0..=ACK_HISTORY_MAX as i64).for_each(|at| engine.ack_history.add(at, 2, at))
    });
    assert_eq!(leader.progress.named.len(), ACK_HISTORY_MAX);
    leader.fail_over();
    leader.now_ms = RETENTION_MS + ACK_HISTORY_MAX as i64;
    leader.iteration(|_| ());
    assert_eq!(leader.progress.named.len(), 1);
}
