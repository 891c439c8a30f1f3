//! Message groups stay with one consumer.

use super::*;
use crate::engine::groups::IDLE_GROUPS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_cluster::rpc::{ConsumerAction, Settlement};

/// The consumers of a queue, with the offsets and delivery counts of the messages that each holds.
struct Workers {
    leader: Leader,
    held: BTreeMap<u8, BTreeMap<i64, u32>>,
    session: u64,
}

fn holder(worker: u8) -> String {
    format!("broker-1/1/{worker}")
}

impl Workers {
    fn new() -> Workers {
        Workers {
            leader: Leader::new(QueueSettings::default()),
            held: BTreeMap::new(),
            session: 1,
        }
    }

    /// Returns the deliveries that follow, as pairs of a worker and an offset.
    fn call(&mut self, worker: u8, call: ConsumerCall) -> Vec<(u8, i64)> {
        let call = ConsumerCall {
            holder: holder(worker),
            session: self.session,
            byte_credit: 1 << 30,
            ..call
        };
        let reply = self
            .leader
            .iteration(|engine| engine.handle_consumer(&call));
        assert_eq!(reply.status(), QueueStatus::Ok);
        self.deliveries()
    }

    fn deliveries(&mut self) -> Vec<(u8, i64)> {
        self.leader.iteration(|_| ());
        let mut all = Vec::new();
        for push in self.leader.engine.take_pushes() {
            let worker = Holder::parse(&push.holder).unwrap().number as u8;
            for record in push.records {
                self.held
                    .get_mut(&worker)
                    .unwrap()
                    .insert(record.offset, record.deliveries);
                all.push((worker, record.offset));
            }
        }
        all
    }

    fn attach(&mut self, worker: u8, message_credit: u64, owns_groups: bool) -> Vec<(u8, i64)> {
        self.attach_with(
            worker,
            message_credit,
            Attachment {
                owns_groups,
                ..Attachment::default()
            },
        )
    }

    fn attach_with(
        &mut self,
        worker: u8,
        message_credit: u64,
        options: Attachment,
    ) -> Vec<(u8, i64)> {
        let attach = Some(Attachment {
            is_subscribed: true,
            held: self
                .held
                .entry(worker)
                .or_default()
                .keys()
                .copied()
                .collect(),
            ..options
        });
        self.call(
            worker,
            ConsumerCall {
                attach,
                message_credit,
                ..ConsumerCall::default()
            },
        )
    }

    /// Acknowledges all that the worker holds, and grants credit.
    fn acknowledge(&mut self, worker: u8, message_credit: u64) -> Vec<(u8, i64)> {
        let held = std::mem::take(self.held.get_mut(&worker).unwrap());
        let settlements = held.into_iter().map(|(offset, deliveries)| Settlement {
            offset,
            deliveries,
            disposition: Disposition::Accept.into(),
        });
        let settlements = settlements.collect();
        self.call(
            worker,
            ConsumerCall {
                settlements,
                message_credit,
                ..ConsumerCall::default()
            },
        )
    }

    fn close(&mut self, worker: u8) -> Vec<(u8, i64)> {
        self.held.remove(&worker);
        let action = ConsumerAction::Close.into();
        self.call(
            worker,
            ConsumerCall {
                action,
                ..ConsumerCall::default()
            },
        )
    }
}

#[test]
fn a_group_stays_with_its_consumer_until_that_is_closed() {
    let mut workers = Workers::new();
    workers.attach(1, 9, true);
    workers.attach(2, 9, true);
    workers.leader.publish_keys(&[7, 7, 8, 7, 8]);
    assert_eq!(
        workers.deliveries(),
        [(1, 0), (1, 1), (1, 3), (2, 2), (2, 4)]
    );
    workers.acknowledge(1, 0);
    workers.leader.publish_keys(&[7, 7]);
    assert_eq!(workers.deliveries(), [(1, 5), (1, 6)]);
    assert_eq!(workers.close(1), [(2, 5), (2, 6)]);
}

#[test]
fn other_consumers_share_the_messages_of_a_key() {
    let mut workers = Workers::new();
    workers.attach(1, 9, false);
    workers.attach(2, 9, false);
    workers.leader.publish_keys(&[7, 7]);
    assert_eq!(workers.deliveries(), [(1, 0), (2, 1)]);
}

#[test]
fn consumers_with_different_selectors_do_not_compete_for_a_group() {
    let mut workers = Workers::new();
    for worker in [1, 2] {
        let selector = Some(format!("n = {worker}"));
        workers.attach_with(
            worker,
            9,
            Attachment {
                owns_groups: true,
                selector,
                ..Attachment::default()
            },
        );
    }
    for number in [1, 2] {
        workers.leader.publish(&Message {
            key: Some("same".into()),
            properties: vec![("n".to_owned(), tidelog_messaging::Value::I64(number))],
            ..Message::default()
        });
    }
    assert_eq!(workers.deliveries(), [(1, 0), (2, 1)]);
}

#[test]
fn a_consumer_that_becomes_the_single_active_one_gets_every_group() {
    let mut workers = Workers::new();
    workers.leader = Leader::new(QueueSettings {
        single_active_consumer: true,
        ..QueueSettings::default()
    });
    workers.leader.publish_keys(&[7]);
    assert_eq!(workers.attach(1, 9, true), [(1, 0)]);
    workers.acknowledge(1, 0);
    workers.attach_with(
        2,
        9,
        Attachment {
            owns_groups: true,
            priority: 10,
            ..Attachment::default()
        },
    );
    workers.leader.publish_keys(&[7]);
    assert_eq!(workers.deliveries(), [(2, 1)]);
}

#[test]
fn idle_groups_are_forgotten() {
    let mut workers = Workers::new();
    workers.attach(1, u64::MAX, true);
    for round in 0..50u32 {
        for number in 100 * round..100 * (round + 1) {
            workers.leader.publish(&Message {
                key: Some(number.to_string().into()),
                ..Message::default()
            });
        }
        assert_eq!(workers.deliveries().len(), 100);
        workers.acknowledge(1, 0);
        assert!(workers.leader.engine.groups.size() <= 2 * IDLE_GROUPS_MAX + 101);
    }
}

proptest! {
    #[test]
    fn a_group_is_processed_in_order_by_one_consumer_at_a_time(
        steps in proptest::collection::vec((0..9u8, 0..3u8), 1..80),
    ) {
        let (mut workers, mut keys, mut finished) = (Workers::new(), Vec::new(), BTreeSet::new());
        for (step, choice) in steps {
            let is_attached = workers.held.contains_key(&choice);
            match step {
                0..4 => {
                    keys.push(choice);
                    workers.leader.publish_keys(&[choice]);
                    workers.deliveries();
                }
                4..8 if !is_attached => drop(workers.attach(choice, 2, true)),
                4..7 => {
                    finished.extend(workers.held[&choice].keys().copied());
                    workers.acknowledge(choice, 1);
                }
                7 => drop(workers.close(choice)),
                _ => {
                    workers.leader.fail_over();
                    workers.session += 1;
                    for worker in Vec::from_iter(workers.held.keys().copied()) {
                        workers.attach(worker, 2, true);
                    }
                }
            }
            for (worker, held) in &workers.held {
                for offset in held.keys() {
                    let is_earlier_in_group = |at: &i64| keys[*at as usize] == keys[*offset as usize];
                    for earlier in (0..*offset).filter(is_earlier_in_group) {
                        let is_done_or_own = finished.contains(&earlier) || held.contains_key(&earlier);
                        prop_assert!(is_done_or_own, "worker {worker} has {offset} before {earlier}");
                    }
                }
            }
        }
        for worker in Vec::from_iter(workers.held.keys().copied()) {
            workers.close(worker);
        }
        workers.attach(9, u64::MAX, true);
        prop_assert_eq!(workers.held[&9].len() + finished.len(), keys.len());
    }
}
