//! What a new leader knows about the consumers, and when a queue ends by itself.

use super::*;
use tidelog_broker_cluster::rpc::ConsumerAction;

const DAY_MS: i64 = 86_400_000;

fn call(leader: &mut Leader, (number, session): (i64, u64), action: ConsumerAction) {
    let call = ConsumerCall {
        holder: format!("broker-1/{number}/{number}"),
        session,
        attach: (action == ConsumerAction::None).then_some(Attachment {
            is_subscribed: true,
            since_ms: number,
            ..Attachment::default()
        }),
        message_credit: 9,
        byte_credit: 1 << 20,
        action: action.into(),
        ..ConsumerCall::default()
    };
    let reply = leader.iteration(|engine| engine.handle_consumer(&call));
    assert_eq!(reply.status(), QueueStatus::Ok);
}

fn attach(leader: &mut Leader, consumer: (i64, u64)) {
    call(leader, consumer, ConsumerAction::None);
}

fn receivers(leader: &mut Leader) -> Vec<String> {
    let pushes = leader.engine.take_pushes().into_iter();
    pushes.map(|push| push.holder).collect()
}

fn auto_delete() -> Leader {
    let definition = QueueDefinition {
        auto_delete: true,
        ..QueueDefinition::default()
    };
    Leader::of(definition, QueueSettings::default())
}

#[test]
fn the_active_consumer_keeps_its_role_until_its_broker_session_ends() {
    for has_ended in [false, true] {
        let mut leader = Leader::new(QueueSettings {
            single_active_consumer: true,
            ..QueueSettings::default()
        });
        attach(&mut leader, (1, 1));
        attach(&mut leader, (2, 1));
        leader.fail_over();
        leader.publish_keys(b"a");
        attach(&mut leader, (2, 2));
        assert!(receivers(&mut leader).is_empty());
        match has_ended {
            true => leader
                .iteration(|engine| engine.remove_ended(|broker_session| broker_session.0 == 1)),
            false => attach(&mut leader, (1, 2)),
        }
        let expected = if has_ended {
            "broker-1/2/2"
        } else {
            "broker-1/1/1"
        };
        assert_eq!(receivers(&mut leader), [expected]);
    }
}

#[test]
fn a_new_leader_counts_idle_consumers_that_have_not_attached() {
    let mut leader = Leader::new(QueueSettings::default());
    attach(&mut leader, (1, 1));
    attach(&mut leader, (2, 1));
    call(&mut leader, (2, 1), ConsumerAction::Cancel);
    leader.fail_over();
    assert_eq!(leader.iteration(Engine::counts).consumers, 1);
    assert!(leader.engine.may_be_in_use());
}

#[test]
fn an_auto_delete_queue_ends_at_once_when_all_earlier_consumers_have_attached_and_left() {
    let mut leader = auto_delete();
    attach(&mut leader, (1, 1));
    leader.fail_over();
    attach(&mut leader, (1, 2));
    assert!(!leader.engine.is_abandoned());
    call(&mut leader, (1, 2), ConsumerAction::Cancel);
    assert!(leader.engine.is_abandoned());
}

#[test]
fn a_declaration_keeps_an_auto_delete_queue_whose_consumer_has_died() {
    let mut leader = auto_delete();
    attach(&mut leader, (1, 1));
    leader.iteration(|engine| engine.remove_ended(|_| true));
    assert!(!leader.engine.is_abandoned());
    leader.iteration(Engine::note_declaration);
    leader.fail_over();
    (0..99).for_each(|_| leader.iteration(Engine::tick));
    assert!(!leader.engine.is_abandoned());
}

#[test]
fn a_long_idle_expiry_survives_changes_of_the_leader_and_a_push_postpones_it() {
    let mut leader = Leader::new(QueueSettings {
        idle_expiry_ms: Some(32 * DAY_MS as u64),
        forwarding: Some(Box::default()),
        ..QueueSettings::default()
    });
    leader.now_ms += 20 * DAY_MS;
    leader.publish_keys(b"a");
    let accept = LeaseChangeRecord {
        deliveries: 1,
        disposition: Disposition::Accept.into(),
        ..LeaseChangeRecord::default()
    };
    leader.iteration(|engine| engine.lease_to_forwarder((1, 1), i64::MAX, false));
    assert_eq!(
        leader.iteration(|engine| engine.change_lease(&accept, true)),
        Ok(())
    );
    for (days, is_abandoned) in [(15, false), (16, false), (4, true)] {
        leader.fail_over();
        leader.now_ms += days * DAY_MS;
        leader.iteration(|_| ());
        assert_eq!(
            leader.engine.is_abandoned(),
            is_abandoned,
            "after {days} more days"
        );
    }
}

#[test]
fn a_last_use_that_was_stored_as_a_date_is_continued() {
    // In the last case, the clients of a cluster that was down get time to return.
    for (elected_day, day, is_abandoned) in [(35, 51, false), (51, 55, true), (55, 55, false)] {
        let mut leader = Leader::new(QueueSettings {
            idle_expiry_ms: Some(32 * DAY_MS as u64),
            ..QueueSettings::default()
        });
        leader.progress.queue = Some(QueueInfo {
            unused_after_ms: 22 * DAY_MS,
            ..QueueInfo::default()
        });
        leader.now_ms = elected_day * DAY_MS;
        leader.fail_over();
        leader.now_ms = day * DAY_MS;
        leader.iteration(|_| ());
        assert_eq!(
            leader.engine.is_abandoned(),
            is_abandoned,
            "elected on day {elected_day}"
        );
    }
}

#[test]
fn a_new_leader_does_not_take_the_holder_of_a_get_for_the_active_consumer() {
    let mut leader = Leader::new(QueueSettings {
        single_active_consumer: true,
        ..QueueSettings::default()
    });
    leader.publish_keys(b"ab");
    let get = ConsumerCall {
        holder: "broker-1/1/1".to_owned(),
        session: 1,
        attach: Some(Attachment::default()),
        action: ConsumerAction::Get.into(),
        ..ConsumerCall::default()
    };
    assert_eq!(
        leader
            .iteration(|engine| engine.handle_consumer(&get))
            .records
            .len(),
        1
    );
    leader.fail_over();
    attach(&mut leader, (2, 1));
    assert_eq!(receivers(&mut leader), ["broker-1/2/2"]);
}
