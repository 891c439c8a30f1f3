//! The order in which messages are delivered, and when they expire.

use super::*;
use tidelog_broker_cluster::rpc::SeekCall;

const HOUR_MS: i64 = 3_600_000;

fn all(leader: &mut Leader) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Some((offset, _)) = leader.receive() {
        leader.iteration(|engine| engine.settle(offset, Disposition::Accept));
        offsets.push(offset);
    }
    offsets
}

fn with_ttl(ttl_ms: i64) -> Leader {
    Leader::new(QueueSettings {
        message_ttl_ms: Some(ttl_ms as u64),
        ..QueueSettings::default()
    })
}

#[test]
fn two_priorities_keep_the_order_of_normal_messages_and_starve_none() {
    for (priorities, expected) in [
        (&[0, 1, 0, 4, 3][..], &[0, 1, 2, 3, 4][..]),
        (&[0, 0, 5, 9, 5, 9, 5], &[2, 3, 0, 4, 5, 1, 6]),
    ] {
        let mut leader = Leader::new(QueueSettings {
            max_priority: Some(31),
            has_two_priorities: true,
            ..QueueSettings::default()
        });
        for priority in priorities {
            let priority = Some(*priority);
            leader.publish(&Message {
                priority,
                ..Message::default()
            });
        }
        assert_eq!(all(&mut leader), expected);
    }
}

#[test]
fn a_scheduled_message_follows_those_that_came_before_it_was_due() {
    let mut leader = Leader::ordered();
    let (key, due_ms) = (Some(vec![b'a'].into()), Some(leader.now_ms + 20));
    leader.publish(&Message {
        key,
        due_ms,
        ..Message::default()
    });
    leader.publish_keys(b"aaaaaaa");
    leader.now_ms += 30;
    leader.publish_keys(b"a");
    leader.fail_over();
    assert_eq!(all(&mut leader), [1, 2, 3, 4, 5, 6, 7, 0, 8]);
}

#[test]
fn the_log_of_an_exchange_lets_no_message_expire() {
    let definition = QueueDefinition {
        kind: QueueKind::Forwarder {
            exchange: "later".to_owned(),
        },
        ..QueueDefinition::default()
    };
    let mut leader = Leader::of(definition, QueueSettings::default());
    let (ttl_ms, due_ms) = (Some(20), Some(leader.now_ms + 30));
    leader.publish(&Message {
        ttl_ms,
        due_ms,
        ..Message::default()
    });
    assert!(leader.take_batch().messages.is_empty());
    leader.now_ms += 30;
    assert_eq!(leader.take_batch().messages.len(), 1);
}

#[test]
fn a_record_with_an_old_timestamp_lives_from_its_append() {
    let mut leader = with_ttl(16 * HOUR_MS);
    (leader.engine.has_append_time, leader.now_ms) = (false, 1000 * HOUR_MS);
    for timestamp_ms in [1, leader.now_ms] {
        leader.iteration(|_| ());
        let record = leader.record(&Message::default());
        leader.engine.source.0.push(Record {
            timestamp_ms,
            ..record
        });
    }
    for (hours, ready) in [(0, 2), (15, 2), (3, 0)] {
        leader.now_ms += hours * HOUR_MS;
        leader.iteration(|_| ());
        leader.fail_over();
        leader.iteration(|_| ());
        assert_eq!(
            leader.iteration(Engine::counts).ready,
            ready,
            "after {hours} more hours"
        );
    }
    assert_eq!(leader.discards(), [(DiscardReason::Expired, 2)]);
}

#[test]
fn the_messages_of_a_snapshot_get_the_time_to_live_again() {
    let mut leader = with_ttl(100);
    let snapshot = leader.progress.clone();
    leader.publish_keys(b"ab");
    assert_eq!(all(&mut leader), [0, 1]);
    leader.now_ms += HOUR_MS;
    leader.iteration(|engine| engine.seek_to_snapshot(&snapshot));
    // A later seek to an earlier time does not take that time away.
    leader.iteration(|engine| engine.seek_to_offset(&SeekCall::default()));
    leader.fail_over();
    assert_eq!(leader.receive(), Some((0, 1)));
    leader.now_ms += 100;
    assert_eq!(leader.receive(), None);
}

#[test]
fn a_seek_can_leave_finished_messages_finished() {
    let mut leader = Leader::new(QueueSettings::default());
    leader.publish_keys(b"abcde");
    leader.receive_up_to(4, 0, &[]);
    leader.iteration(|engine| engine.settle(2, Disposition::Accept));
    let call = SeekCall {
        offset: 1,
        keeps_finished: true,
        ..SeekCall::default()
    };
    leader.iteration(|engine| engine.seek_to_offset(&call));
    assert_eq!(all(&mut leader), [1, 3, 4]);
    assert_eq!(leader.discards(), [(DiscardReason::Skipped, 1)]);
}

#[test]
fn a_forwarder_that_keeps_the_order_gets_the_messages_of_a_key_together() {
    for (keeps_order, expected) in [(false, &[0, 2][..]), (true, &[0, 1, 3, 2])] {
        let mut leader = Leader::ordered();
        leader.publish_keys(b"aaba");
        let leased = leader.iteration(|engine| {
            engine.index_ahead();
            engine.lease_to_forwarder((9, 1 << 20), i64::MAX, keeps_order)
        });
        assert_eq!(
            Vec::from_iter(leased.iter().map(|record| record.offset)),
            expected
        );
    }
}
