//! Consumers with selectors, drains and exclusive use.

use super::*;
use std::collections::BTreeSet;
use tidelog_broker_cluster::rpc::{ConsumerAction, QueueReply};
use tidelog_messaging::Value;

fn numbered(n: i64) -> Message {
    Message {
        properties: vec![("n".to_owned(), Value::I64(n))],
        ..Message::default()
    }
}

fn call(
    leader: &mut Leader,
    number: i64,
    attach: Option<Attachment>,
    (action, message_credit): (ConsumerAction, u64),
) -> QueueReply {
    let call = ConsumerCall {
        holder: format!("broker-1/1/{number}"),
        session: 1,
        attach,
        message_credit,
        byte_credit: 1 << 20,
        action: action.into(),
        ..ConsumerCall::default()
    };
    leader.iteration(|engine| engine.handle_consumer(&call))
}

fn subscribe(leader: &mut Leader, number: i64, selector: Option<String>, credit: u64) {
    let attachment = Attachment {
        is_subscribed: true,
        selector,
        ..Attachment::default()
    };
    call(
        leader,
        number,
        Some(attachment),
        (ConsumerAction::None, credit),
    );
}

fn pushed(leader: &mut Leader) -> Vec<i64> {
    let records = leader
        .engine
        .take_pushes()
        .into_iter()
        .flat_map(|push| push.records);
    records.map(|record| record.offset).collect()
}

proptest! {
    #[test]
    fn a_drain_gets_the_first_ready_matches(
        steps in proptest::collection::vec((0..4u8, 0..3i64), 1..80),
    ) {
        let mut leader = Leader::new(QueueSettings::default());
        (0..3).for_each(|n| subscribe(&mut leader, n, Some(format!("n <> {n}")), 0));
        let (mut ready, mut leased) = (BTreeSet::new(), Vec::new());
        for (step, n) in steps {
            if step < 2 {
                ready.insert((leader.engine.source.0.len() as i64, n));
                leader.publish(&numbered(n));
            } else if step == 2 {
                call(&mut leader, n, None, (ConsumerAction::Drain, 2));
                let taken: Vec<_> = ready.extract_if(.., |m| m.1 != n).take(2).collect();
                prop_assert_eq!(pushed(&mut leader), Vec::from_iter(taken.iter().map(|m| m.0)));
                leased.extend(taken);
            } else if !leased.is_empty() {
                let message = leased.remove(n as usize % leased.len());
                leader.iteration(|engine| engine.settle(message.0, Disposition::Release));
                ready.insert(message);
            }
        }
    }
}

#[test]
fn a_selector_that_searches_a_backlog_delays_no_other_consumer() {
    let mut leader = Leader::new(QueueSettings::default());
    (0..5000).for_each(|n| leader.publish(&numbered(n)));
    subscribe(&mut leader, 1, Some("n = 4999".to_owned()), 1);
    subscribe(&mut leader, 2, None, 1);
    assert_eq!(pushed(&mut leader), [0]);
    while leader.engine.next_iteration_ms() < i64::MAX {
        leader.iteration(|_| ());
    }
    assert_eq!(pushed(&mut leader), [4999]);
}

#[test]
fn a_new_leader_keeps_the_queue_for_its_exclusive_consumer() {
    let mut leader = Leader::new(QueueSettings::default());
    let attach = |leader: &mut Leader, number| {
        let attachment = Attachment {
            is_subscribed: true,
            is_exclusive: number == 1,
            ..Attachment::default()
        };
        call(leader, number, Some(attachment), (ConsumerAction::None, 0)).status()
    };
    for _ in 0..2 {
        assert_eq!(attach(&mut leader, 1), QueueStatus::Ok);
        leader.fail_over();
        assert_eq!(attach(&mut leader, 2), QueueStatus::ExclusiveUse);
    }
    leader.iteration(|engine| engine.remove_ended(|_| true));
    assert_eq!(attach(&mut leader, 2), QueueStatus::Ok);
}
