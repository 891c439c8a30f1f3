//! Dead letters that wait for their targets.

use super::*;

const FULL: QueueId = QueueId(2);

fn blocked() -> RepublishOutcome {
    RepublishOutcome::Waiting(Obstacle::Blocked(vec![FULL]))
}

fn offsets(batch: &RepublishBatch) -> Vec<i64> {
    batch.messages.iter().map(|m| m.record.offset).collect()
}

fn limited(max_length: u64, overflow: Overflow) -> Leader {
    Leader::new(QueueSettings {
        max_length: Some(max_length),
        overflow: Some(overflow),
        dead_letter_exchange: Some("dead".to_owned()),
        retains_dead_letters: true,
        ..QueueSettings::default()
    })
}

#[test]
fn a_backlog_of_dead_letters_is_counted_takes_no_read_ahead_and_can_be_purged() {
    let mut leader = limited(2, Overflow::DropOldest);
    for _ in 0..50 {
        leader.publish_keys(&[0; 1000]);
        leader.iteration(|_| ());
        let batch = leader.take_batch();
        leader.report(&batch.lane, vec![blocked(); batch.messages.len()]);
    }
    for _ in 0..2 {
        let counts = leader.iteration(Engine::counts);
        assert_eq!((counts.ready, counts.waiting_dead_letters), (2, 49_998));
        assert!(leader.engine.read_ahead_used() <= 3 && leader.progress.len() == 1);
        leader.fail_over();
        while leader.iteration(|engine| engine.is_recovering()) {}
    }
    assert_eq!(leader.receive(), Some((49_998, 1)));
    assert_eq!(leader.iteration(Engine::purge), 1);
    assert_eq!(leader.iteration(Engine::purge_outbox), 49_998);
    assert_eq!(leader.discards(), [(DiscardReason::Purged, 49_999)]);
}

#[test]
fn a_full_target_holds_up_only_its_own_dead_letters_and_gets_them_in_order() {
    let mut leader = limited(0, Overflow::DropOldest);
    leader.publish_keys(b"abc");
    leader.iteration(|_| ());
    let first = leader.take_batch();
    leader.report(
        &first.lane,
        vec![blocked(), RepublishOutcome::Committed, blocked()],
    );
    leader.publish_keys(b"de");
    leader.iteration(|_| ());
    let second = leader.take_batch();
    assert_eq!(
        (offsets(&second), Vec::from_iter(second.blocked.clone())),
        (vec![3, 4], vec![FULL])
    );
    leader.report(&second.lane, vec![RepublishOutcome::Committed, blocked()]);

    // The next leader sends no second copy to the other targets.
    leader.fail_over();
    let probe = leader.take_batch();
    assert_eq!(
        (offsets(&probe), &probe.lane),
        (vec![0], &Some(Obstacle::Blocked(vec![FULL])))
    );
    assert_eq!(leader.engine.in_transit(), 3);
    leader.report(&probe.lane, vec![blocked()]);
    assert_eq!(
        (leader.engine.in_transit(), offsets(&leader.take_batch())),
        (0, vec![])
    );
    leader.now_ms = leader.engine.next_iteration_ms();
    for expected in [vec![0], vec![2, 4]] {
        let batch = leader.take_batch();
        assert_eq!(offsets(&batch), expected);
        leader.report(
            &batch.lane,
            vec![RepublishOutcome::Committed; expected.len()],
        );
    }
    assert_eq!(leader.progress.start, 5);
}

#[test]
fn dead_letters_leave_in_the_order_of_their_deaths() {
    let mut leader = limited(9, Overflow::DropOldest);
    leader.publish_keys(b"abc");
    leader.receive_up_to(3, 0, &[]);
    leader.iteration(|engine| [2, 0, 1].map(|offset| engine.settle(offset, Disposition::Reject)));
    assert_eq!(offsets(&leader.take_batch()), [2, 0, 1]);
}

#[test]
fn waiting_dead_letters_count_towards_a_limit_that_refuses() {
    let mut leader = limited(2, Overflow::Refuse);
    leader.publish_keys(b"a");
    leader.receive();
    leader.iteration(|engine| engine.settle(0, Disposition::Reject));
    let batch = leader.take_batch();
    leader.report(
        &batch.lane,
        vec![RepublishOutcome::Waiting(Obstacle::Unrouted)],
    );
    let two = vec![leader.record(&Message::default()); 2];
    for (is_transaction, first) in [
        (true, AdmissionResult::Refused),
        (false, AdmissionResult::Accepted(0)),
    ] {
        let admitted = leader.iteration(|engine| engine.admit(two.clone(), is_transaction));
        assert_eq!(
            admitted.expect("an admitted batch").results,
            [first, AdmissionResult::Refused]
        );
    }
}

#[test]
fn dead_letters_that_were_stored_without_outcomes_are_forwarded() {
    let mut leader = limited(0, Overflow::DropOldest);
    leader.publish_keys(b"ab");
    leader.iteration(|_| ());
    // Progress stored before `metadata.version` 8 has no targets, consumers or arrivals.
    let state = leader.progress.state_of(0);
    assert!(matches!(state, ShareState::Queued(s) if s.pending_targets.is_none()));
    leader.progress.named = Arc::default();
    leader.progress.queue = Some(QueueInfo::default());
    leader.fail_over();
    leader.iteration(|_| ());
    let batch = leader.take_batch();
    assert_eq!(offsets(&batch), [0, 1]);
    let discarded = RepublishOutcome::Discarded(DiscardReason::Cycle);
    leader.report(&batch.lane, vec![blocked(), discarded]);
    assert_eq!(leader.discards(), [(DiscardReason::Cycle, 1)]);
}

#[test]
fn a_queue_does_not_expire_while_a_transaction_hides_messages() {
    let mut leader = Leader::new(QueueSettings {
        idle_expiry_ms: Some(10),
        dead_letter_exchange: Some("dead".to_owned()),
        ..QueueSettings::default()
    });
    leader.now_ms += 100;
    for (hidden, is_abandoned) in [(1, false), (0, true)] {
        leader.engine.source.1 = hidden;
        assert_eq!(
            leader.iteration(|engine| engine.is_abandoned()),
            is_abandoned
        );
    }
}

#[test]
fn a_queue_does_not_expire_while_its_topic_is_protected() {
    let mut leader = Leader::new(QueueSettings {
        idle_expiry_ms: Some(10),
        ..QueueSettings::default()
    });
    leader.now_ms += 100;
    for may_expire in [false, true] {
        leader.engine.may_expire = may_expire;
        assert_eq!(leader.iteration(|engine| engine.is_abandoned()), may_expire);
    }
}

#[test]
fn the_last_move_changes_for_dead_letters_and_forwarded_messages_but_not_for_consumed_ones() {
    let mut leader = limited(10, Overflow::DropOldest);
    let last_move = |leader: &Leader| leader.progress.queue.and_then(|info| info.last_move);
    leader.publish_keys(b"abc");
    for (offset, disposition) in [(0, Disposition::Accept), (1, Disposition::Reject)] {
        assert_eq!(leader.receive(), Some((offset, 1)));
        leader.iteration(|engine| engine.settle(offset, disposition));
        assert_eq!(last_move(&leader), Some(0));
    }
    let batch = leader.take_batch();
    leader.report(&batch.lane, vec![RepublishOutcome::Committed]);
    let first = last_move(&leader);
    assert!(first > Some(0));
    leader.iteration(|engine| engine.lease_to_forwarder((1, 1000), i64::MAX, false));
    leader.iteration(|engine| engine.settle(2, Disposition::Accept));
    assert!(last_move(&leader) > first);
}
