//! Tests the engine against a model that keeps one state for each message.

mod ack_history;
mod call_results;
mod clocks;
mod conservation;
mod consumers;
mod dead_letters;
mod groups;
mod redrive;
mod scheduling;
mod selectors;
mod sessions;
mod states;

use super::*;
use crate::outbox::{LaneId, Obstacle};
use crate::source::Record;
use proptest::prelude::*;
use proptest::sample::{Index as Choice, select};
use proptest::test_runner::RngSeed;
use tidelog_broker_cluster::rpc::{
    Attachment, ConsumerCall, Disposition, LeaseChangeRecord, QueueStatus, ReceiveCall,
};
use tidelog_messaging::catalog::{QueueDefinition, QueueId, Subscription};
use tidelog_messaging::filter::Filter;
use tidelog_messaging::{Message, record};

const LEASE_MS: u64 = 50;
const CONSUMER: &str = "broker-1/1/1";

#[derive(Clone, Default)]
struct MemoryLog(Vec<Record>, HiddenRecords);

/// The number of further records, which an open transaction hides.
type HiddenRecords = i64;

impl Source for MemoryLog {
    fn bounds(&self) -> (i64, i64) {
        (0, self.0.len() as i64)
    }

    fn unstable_end(&self) -> i64 {
        if self.1 > 0 {
            self.0.len() as i64 + self.1
        } else {
            0
        }
    }

    fn read(&mut self, from: i64) -> Result<(&[Record], i64), Unreadable> {
        let until = self.0.len().min(from as usize + 3);
        Ok((&self.0[from as usize..until], until as i64))
    }
}

/// An engine, and what its replicas have.
struct Leader {
    engine: Engine<MemoryLog>,
    progress: ShareProgress,
    now_ms: i64,
}

impl Leader {
    fn new(settings: QueueSettings) -> Leader {
        Leader::of(QueueDefinition::default(), settings)
    }

    fn of(definition: QueueDefinition, settings: QueueSettings) -> Leader {
        let queue = Arc::new(Queue {
            id: QueueId(1),
            original_id: None,
            definition,
            settings,
            policy: None,
            creator: None,
            resource: "jobs".to_owned(),
            topic_id: [1; 16],
            storage: Storage::Own,
        });
        let progress = ShareProgress::begin(1, 0);
        let engine = Engine::new(queue, MemoryLog::default(), progress.clone(), 1);
        Leader {
            engine,
            progress,
            now_ms: 1,
        }
    }

    fn record(&self, message: &Message) -> Record {
        let offset = self.engine.source.0.len() as i64;
        Record {
            offset,
            timestamp_ms: self.now_ms,
            fields: record::encode(message),
        }
    }

    fn publish(&mut self, message: &Message) {
        let record = self.record(message);
        self.engine.source.0.push(record);
    }

    fn iteration<T>(&mut self, work: impl FnOnce(&mut Engine<MemoryLog>) -> T) -> T {
        self.engine.begin_iteration(self.now_ms);
        let result = work(&mut self.engine);
        self.engine.end_iteration();
        self.progress.advance(&self.engine.take_step());
        result
    }

    fn fail_over(&mut self) {
        let (queue, log) = (self.engine.queue.clone(), self.engine.source.clone());
        let has_append_time = self.engine.has_append_time;
        self.engine = Engine::new(queue, log, self.progress.clone(), self.now_ms);
        self.engine.has_append_time = has_append_time;
        self.engine.restore_ids_from(0);
    }

    fn receive(&mut self) -> Option<(i64, u32)> {
        let request = Receive {
            holder: format!("{TIMED_HOLDER_PREFIX}worker").into(),
            messages: 1,
            bytes: 1,
            lease_ms: LEASE_MS,
        };
        let record = self.iteration(|engine| engine.receive(&request)).pop()?;
        Some((record.offset, record.deliveries))
    }

    /// The next batch of the outbox, which is empty if none is due.
    fn take_batch(&mut self) -> RepublishBatch {
        self.iteration(Engine::take_batch).unwrap_or_default()
    }

    fn report(&mut self, lane: &LaneId, outcomes: Vec<RepublishOutcome>) {
        let is_unavailable = false;
        let report = RepublishReport {
            outcomes,
            is_unavailable,
            ..RepublishReport::default()
        };
        self.iteration(|engine| engine.on_republished(lane, report));
    }

    fn discards(&mut self) -> Vec<(DiscardReason, u64)> {
        let counts = self.iteration(Engine::counts);
        Discards::from_counts(&counts.discarded).iter().collect()
    }

    fn ordered() -> Leader {
        Leader::new(QueueSettings {
            is_ordered: true,
            ..QueueSettings::default()
        })
    }

    fn publish_keys(&mut self, keys: &[u8]) {
        for key in keys {
            self.publish(&Message {
                key: Some(vec![*key].into()),
                ..Message::default()
            });
        }
    }

    /// The offsets of a timed receive, in a session unless that is 0.
    fn receive_up_to(&mut self, messages: u32, session: u64, deferred: &[i64]) -> Vec<i64> {
        let call = ReceiveCall {
            holder: session_holder_prefix(session),
            messages,
            bytes: 1 << 20,
            lease_ms: LEASE_MS,
            session,
            deferred: deferred.to_vec(),
            waits: false,
        };
        let records = self.iteration(|engine| engine.receive_timed(&call));
        records.iter().map(|record| record.offset).collect()
    }

    /// Attaches a consumer with credit, and returns the offsets that are pushed to it.
    fn attach(&mut self, session: u64, held: &[i64], message_credit: u64) -> Vec<i64> {
        let call = ConsumerCall {
            holder: CONSUMER.to_owned(),
            session,
            attach: Some(Attachment {
                is_subscribed: true,
                held: held.to_vec(),
                ..Attachment::default()
            }),
            message_credit,
            byte_credit: 1 << 20,
            ..ConsumerCall::default()
        };
        assert_eq!(
            self.iteration(|engine| engine.handle_consumer(&call))
                .status(),
            QueueStatus::Ok
        );
        let records = self
            .engine
            .take_pushes()
            .into_iter()
            .flat_map(|push| push.records);
        records.map(|record| record.offset).collect()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Publish {
        priority: u8,
        key: Option<u8>,
        delay_ms: i64,
    },
    Receive,
    Settle(Choice, Disposition),
    Wait(i64),
    FailOver,
    Snapshot,
    SeekToSnapshot,
}

fn any_step() -> impl Strategy<Value = Step> {
    use Disposition::{Accept, Fail, Reject, Release, Unsent};
    let publish = (0..3u8, proptest::option::of(0..2u8), select(vec![0, 0, 30]));
    let disposition = select(vec![Accept, Fail, Reject, Release, Unsent]);
    prop_oneof![
        3 => publish.prop_map(|(priority, key, delay_ms)| Step::Publish { priority, key, delay_ms }),
        4 => Just(Step::Receive),
        3 => (any::<Choice>(), disposition).prop_map(|(choice, how)| Step::Settle(choice, how)),
        1 => (1..40i64).prop_map(Step::Wait),
        1 => Just(Step::FailOver),
        1 => select(vec![Step::Snapshot, Step::Snapshot, Step::SeekToSnapshot]),
    ]
}

#[derive(Debug, Default)]
struct Modelled {
    priority: u8,
    key: Option<u8>,
    due_ms: i64,
    lease_end_ms: Option<i64>,
    deliveries: u32,
    failures: u16,
    is_finished: bool,
}

impl Modelled {
    fn settle(&mut self, disposition: Disposition) {
        self.lease_end_ms = None;
        self.failures += u16::from(disposition == Disposition::Fail);
        self.deliveries -= u32::from(disposition == Disposition::Unsent);
        self.is_finished =
            self.failures > 1 || matches!(disposition, Disposition::Accept | Disposition::Reject);
    }
}

fn expected_next(model: &[Modelled], now_ms: i64) -> Option<usize> {
    let is_ready = |m: &Modelled| !m.is_finished && m.lease_end_ms.is_none() && m.due_ms <= now_ms;
    let is_blocked = |at: usize| {
        let same_key = |(_, m): &(usize, &Modelled)| m.key.is_some() && m.key == model[at].key;
        let mut group = model.iter().enumerate().filter(same_key);
        group.any(|(other, m)| {
            m.lease_end_ms.is_some() || ((m.due_ms, other) < (model[at].due_ms, at) && is_ready(m))
        })
    };
    let candidates = (0..model.len()).filter(|at| is_ready(&model[*at]) && !is_blocked(*at));
    candidates.min_by_key(|at| {
        (
            std::cmp::Reverse(model[*at].priority),
            model[*at].due_ms,
            *at,
        )
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(54), ..ProptestConfig::default() })]

    #[test]
    fn deliveries_match_the_model(
        steps in proptest::collection::vec(any_step(), 1..80),
        max_priority in 0..3u8,
        is_ordered: bool,
    ) {
        let (max_priority, delivery_limit) = (Some(max_priority), Some(1));
        let mut leader = Leader::new(QueueSettings { max_priority, is_ordered, delivery_limit, ..QueueSettings::default() });
        let mut model: Vec<Modelled> = Vec::new();
        let mut snapshot = (leader.progress.clone(), Vec::new());
        for step in steps {
            let now_ms = leader.now_ms;
            for message in model.iter_mut().filter(|m| m.lease_end_ms.is_some_and(|ms| ms <= now_ms)) {
                message.settle(Disposition::Fail);
            }
            match step {
                Step::Publish { priority, key, delay_ms } => {
                    let due_ms = now_ms + delay_ms;
                    leader.publish(&Message {
                        priority: Some(priority),
                        key: key.map(|key| vec![key].into()),
                        due_ms: Some(due_ms),
                        ..Message::default()
                    });
                    let priority = priority.min(max_priority.unwrap_or(0));
                    model.push(Modelled { priority, key: key.filter(|_| is_ordered), due_ms, ..Modelled::default() });
                }
                Step::Receive => {
                    let expected = expected_next(&model, now_ms).map(|at| {
                        model[at].deliveries += 1;
                        model[at].lease_end_ms = Some(now_ms + LEASE_MS as i64);
                        (at as i64, model[at].deliveries)
                    });
                    prop_assert_eq!(leader.receive(), expected);
                }
                Step::Settle(choice, disposition) => {
                    let leased: Vec<_> = (0..model.len()).filter(|at| model[*at].lease_end_ms.is_some()).collect();
                    if !leased.is_empty() {
                        let at = *choice.get(&leased);
                        model[at].settle(disposition);
                        leader.iteration(|engine| engine.settle(at as i64, disposition));
                    }
                }
                Step::Wait(ms) => leader.now_ms += ms,
                Step::FailOver => leader.fail_over(),
                Step::Snapshot => {
                    leader.iteration(|_| ());
                    snapshot = (leader.progress.clone(), model.iter().map(|m| m.is_finished).collect());
                }
                Step::SeekToSnapshot => {
                    leader.iteration(|engine| engine.seek(&snapshot.0));
                    for (at, m) in model.iter_mut().enumerate() {
                        let is_finished = snapshot.1.get(at) == Some(&true);
                        *m = Modelled { priority: m.priority, key: m.key, due_ms: m.due_ms, is_finished, ..Modelled::default() };
                    }
                }
            }
        }
        leader.now_ms += 1000;
        model.iter_mut().filter(|m| m.lease_end_ms.is_some()).for_each(|m| m.settle(Disposition::Fail));
        let waiting = model.iter().filter(|m| !m.is_finished).count() as u64;
        prop_assert_eq!(leader.iteration(Engine::purge), waiting);
        prop_assert_eq!((leader.progress.start, leader.progress.len()), (model.len() as i64, 0));
    }
}

#[test]
fn waiting_messages_take_no_memory_until_one_has_a_priority() {
    for (max_priority, next) in [(None, 1), (Some(9), 5_000)] {
        let mut leader = Leader::new(QueueSettings {
            max_priority,
            ..QueueSettings::default()
        });
        (0..5_000).for_each(|_| leader.publish(&Message::default()));
        assert_eq!(leader.receive(), Some((0, 1)));
        assert!(leader.engine.index.size() <= 3);
        assert_eq!(leader.iteration(Engine::counts).ready, 4_999);
        leader.publish(&Message {
            priority: Some(1),
            ..Message::default()
        });
        assert_eq!(leader.receive(), Some((next, 1)));
    }
}

#[test]
fn only_a_lenient_token_accepts_after_its_lease_and_none_after_a_seek() {
    let mut leader = Leader::new(QueueSettings::default());
    (0..2).for_each(|_| leader.publish(&Message::default()));
    let accept = LeaseChangeRecord {
        deliveries: 1,
        disposition: Disposition::Accept.into(),
        ..LeaseChangeRecord::default()
    };
    let change = |leader: &mut Leader, record: &LeaseChangeRecord, is_lenient| {
        leader.iteration(|engine| engine.change_lease(record, is_lenient).is_ok())
    };
    assert!(!change(&mut leader, &accept, true), "never delivered");
    assert_eq!(leader.receive(), Some((0, 1)));
    let extend = LeaseChangeRecord {
        extend_ms: Some(2 * LEASE_MS),
        ..accept.clone()
    };
    assert!(change(&mut leader, &extend, false));
    leader.fail_over();
    leader.now_ms += LEASE_MS as i64;
    assert_eq!(leader.receive(), Some((1, 1)));
    leader.now_ms += LEASE_MS as i64;
    assert!(!change(&mut leader, &accept, false) && !change(&mut leader, &extend, true));
    assert!(change(&mut leader, &accept, true) && change(&mut leader, &accept, false));

    leader.iteration(|engine| engine.seek(&ShareProgress::begin(0, 0)));
    assert_eq!(leader.receive(), Some((0, 1)));
    leader.fail_over();
    assert!(!change(&mut leader, &accept, true));
    let retry = LeaseChangeRecord {
        generation: 1,
        disposition: Disposition::Fail.into(),
        delay_ms: Some(7),
        ..accept.clone()
    };
    assert!(change(&mut leader, &retry, false));
    leader.now_ms += 6;
    assert_eq!(leader.receive(), Some((1, 1)));
    leader.now_ms += 1;
    assert_eq!(leader.receive(), Some((0, 2)));
}

#[test]
fn a_filter_finishes_the_messages_that_do_not_match() {
    let subscription = Some(Subscription {
        topic: "orders".to_owned(),
        filter: Filter::parse("n = 5").ok(),
    });
    let definition = QueueDefinition {
        subscription,
        ..QueueDefinition::default()
    };
    let mut leader = Leader::of(definition, QueueSettings::default());
    for n in 0..9 {
        leader.publish(&Message {
            properties: vec![(
                "n".to_owned(),
                tidelog_messaging::Value::text(n.to_string()),
            )],
            ..Message::default()
        });
    }
    leader.iteration(|_| ());
    assert_eq!((leader.progress.start, leader.progress.len()), (5, 1));
    assert_eq!(leader.iteration(Engine::counts).ready, 1);
    leader.fail_over();
    assert_eq!((leader.receive(), leader.receive()), (Some((5, 1)), None));
}

#[test]
fn a_new_leader_abandons_an_auto_delete_queue_whose_consumer_does_not_return() {
    let definition = QueueDefinition {
        auto_delete: true,
        ..QueueDefinition::default()
    };
    let mut leader = Leader::of(definition, QueueSettings::default());
    leader.attach(1, &[], 1);
    leader.fail_over();
    for _ in 0..=super::consumers::SILENT_TICKS_MAX {
        assert!(!leader.engine.is_abandoned());
        leader.iteration(|engine| engine.tick());
    }
    assert!(leader.engine.is_abandoned());
}

#[test]
fn a_new_leader_returns_only_what_the_consumer_does_not_hold() {
    let mut leader = Leader::new(QueueSettings::default());
    (0..4).for_each(|_| leader.publish(&Message::default()));
    assert_eq!(leader.attach(1, &[], 3), [0, 1, 2]);
    leader.fail_over();
    assert_eq!(leader.attach(2, &[0, 2], 9), [1, 3]);
    assert_eq!(leader.engine.lease_of(CONSUMER, 1), Some(1));
}

#[test]
fn a_silent_consumer_loses_its_messages() {
    let mut leader = Leader::new(QueueSettings::default());
    leader.publish(&Message::default());
    leader.attach(1, &[], 1);
    leader.fail_over();
    for _ in 0..=super::consumers::SILENT_TICKS_MAX {
        assert_eq!(leader.receive(), None);
        leader.iteration(|engine| engine.tick());
    }
    assert_eq!(leader.receive(), Some((0, 2)));
}

#[test]
fn dead_letters_survive_a_leader_until_they_are_republished() {
    let mut leader = Leader::new(QueueSettings {
        max_length: Some(1),
        message_ttl_ms: Some(10),
        dead_letter_exchange: Some(String::new()),
        ..QueueSettings::default()
    });
    (0..2).for_each(|_| leader.publish(&Message::default()));
    leader.iteration(|_| ());
    leader.now_ms += 10;
    assert_eq!(leader.receive(), None);
    for _ in 0..2 {
        leader.fail_over();
        let taken = leader.take_batch().messages;
        let reasons: Vec<_> = taken.iter().filter_map(|dead| dead.reason).collect();
        assert_eq!(reasons, [DeadReason::Overflow, DeadReason::Expired]);
    }
    leader.report(&None, vec![RepublishOutcome::Committed; 2]);
    assert_eq!(leader.progress.start, 2);
}

#[test]
fn a_length_limit_counts_the_publishes_in_flight() {
    let (max_length, overflow) = (Some(3), Some(Overflow::Refuse));
    let mut leader = Leader::new(QueueSettings {
        max_length,
        overflow,
        ..QueueSettings::default()
    });
    let two = vec![leader.record(&Message::default()); 2];
    let mut results = || {
        leader
            .iteration(|engine| engine.admit(two.clone(), false))
            .expect("an admitted batch")
            .results
    };
    assert_eq!(
        results(),
        [AdmissionResult::Accepted(0), AdmissionResult::Accepted(1)]
    );
    assert_eq!(
        results(),
        [AdmissionResult::Accepted(0), AdmissionResult::Refused]
    );
    assert_eq!(results(), [AdmissionResult::Refused; 2]);
}

#[test]
fn a_new_leader_drops_duplicates_until_the_window_ends() {
    let mut leader = Leader::new(QueueSettings {
        dedup_window_ms: Some(100),
        ..QueueSettings::default()
    });
    let message = Message {
        dedup_id: Some("order-7".to_owned()),
        ..Message::default()
    };
    leader.publish(&message);
    leader.fail_over();
    for (wait_ms, expected) in [
        (100, AdmissionResult::Duplicate(0)),
        (1, AdmissionResult::Accepted(0)),
    ] {
        leader.now_ms += wait_ms;
        let twice = vec![leader.record(&message); 2];
        let admitted = leader
            .iteration(|engine| engine.admit(twice, false))
            .expect("an admitted batch");
        assert_eq!(admitted.results, [expected; 2]);
    }
}
