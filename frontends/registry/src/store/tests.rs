//! Three brokers change one topic, which loses responses and is compacted, against a model.

use super::*;
use crate::error::Code;
use crate::rules::parse::SchemaRequest;
use crate::rules::register::register;
use crate::rules::version::Selector;
use crate::rules::{delete, settings};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Reads return few appends, so that loading takes several.
const READ_APPENDS: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Fault {
    LostRequest,
    LostResponse,
}

#[derive(Default)]
struct Log {
    records: BTreeMap<i64, StateRecord>,
    end: i64,
    /// The offset after each append.
    append_ends: BTreeSet<i64>,
    next_fault: Option<Fault>,
}

#[derive(Default)]
struct MemoryTopic(parking_lot::Mutex<Log>);

fn at(offset: i64) -> LogPosition {
    LogPosition {
        topic_id: 1,
        offset,
    }
}

impl Log {
    fn read(&self, from: i64) -> StateRead {
        let mut ends = self.append_ends.range(from + 1..).copied();
        let next = ends.nth(READ_APPENDS - 1).unwrap_or(self.end);
        let found: Vec<_> = self.records.range(from..next).collect();
        StateRead {
            has_gaps: (found.len() as i64) < next - from,
            records: found.into_iter().map(|(_, r)| r.clone()).collect(),
            next: at(next),
            is_complete: next == self.end,
            loss_count: 0,
        }
    }

    fn append(&mut self, end: LogPosition, records: &[StateRecord]) -> StateResult<LogPosition> {
        let lost = StateError::Unavailable("lost".to_owned());
        if end != at(self.end) {
            return Err(StateError::Conflict);
        }
        let fault = self.next_fault.take();
        if !matches!(fault, Some(Fault::LostRequest)) {
            self.records.extend((self.end..).zip(records.to_vec()));
            self.end += records.len() as i64;
            self.append_ends.insert(self.end);
        }
        fault.map_or(Ok(at(self.end)), |_| Err(lost))
    }

    fn compact(&mut self) {
        let last = self.records.iter().map(|(o, r)| (r.key.clone(), *o));
        let last: HashMap<_, _> = last.collect();
        let is_kept = |o: &i64, r: &mut StateRecord| last[&r.key] == *o && r.value.is_some();
        self.records.retain(is_kept);
    }
}

impl StateTopic for MemoryTopic {
    fn read(&self, from: LogPosition) -> BoxFuture<'_, StateResult<StateRead>> {
        ready(Ok(self.0.lock().read(from.offset))).boxed()
    }

    fn append<'a>(
        &'a self,
        end: LogPosition,
        records: &'a [StateRecord],
    ) -> BoxFuture<'a, StateResult<LogPosition>> {
        ready(self.0.lock().append(end, records)).boxed()
    }

    fn yield_turn(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Register(u8),
    DeleteVersion(i32, bool),
    DeleteSubject(bool),
    Compact,
    Restart,
    Fail(Fault),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (0..4_u8).prop_map(Step::Register),
        4 => (1..4, any::<bool>()).prop_map(|(n, permanent)| Step::DeleteVersion(n, permanent)),
        3 => any::<bool>().prop_map(Step::DeleteSubject),
        1 => Just(Step::Compact),
        1 => Just(Step::Restart),
        1 => Just(Step::Fail(Fault::LostRequest)),
        1 => Just(Step::Fail(Fault::LostResponse)),
    ]
}

fn text(schema: u8) -> String {
    format!(r#"{{"type":"fixed","name":"F","size":{}}}"#, schema + 1)
}

/// The id, schema and deletion of each version.
#[derive(Default)]
struct Model {
    versions: BTreeMap<VersionKey, (i32, u8, bool)>,
    max_id: i32,
}

impl Model {
    fn register(&mut self, subject: &Arc<str>, schema: u8) -> (i32, i32) {
        let mut own = self.versions.iter().filter(|(key, _)| key.0 == *subject);
        let number = own.clone().next_back().map_or(0, |(key, _)| key.1) + 1;
        if let Some((key, (id, ..))) = own.find(|(_, v)| (v.1, v.2) == (schema, false)) {
            return (key.1, *id);
        }
        let known = self.versions.values().find(|v| v.1 == schema);
        let id = known.map_or(self.max_id + 1, |v| v.0);
        self.max_id = self.max_id.max(id);
        self.versions
            .retain(|key, v| key.0 != *subject || v.0 != id);
        let key = (subject.clone(), number);
        self.versions.insert(key, (id, schema, false));
        (number, id)
    }

    /// Returns whether the deletion is allowed.
    fn delete(&mut self, is_named: impl Fn(&VersionKey) -> bool, permanent: bool) -> bool {
        let named = self.versions.iter_mut().filter(|(key, _)| is_named(key));
        let mut deleted: Vec<&mut bool> = named.map(|(_, version)| &mut version.2).collect();
        if deleted.is_empty() || deleted.iter().all(|is| **is) != permanent {
            return false;
        }
        deleted.iter_mut().for_each(|is| **is = true);
        self.versions.retain(|key, _| !(permanent && is_named(key)));
        true
    }

    fn check(&self, state: &State) {
        let stored = state.subjects("").flat_map(|(subject, versions)| {
            versions.iter().map(|(number, v)| {
                let key = (subject.clone(), *number);
                (key, (v.id, v.definition.text.to_string(), v.is_deleted))
            })
        });
        let expected = self.versions.iter();
        let expected = expected.map(|(key, v)| (key.clone(), (v.0, text(v.1), v.2)));
        assert_eq!(stored.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        assert_eq!(state.max_id, self.max_id);
        for id in 1..=self.max_id {
            let schema = self.versions.values().find(|v| v.0 == id);
            let stored = state.definition(id).map(|d| d.text.to_string());
            assert_eq!(stored, schema.map(|v| text(v.1)));
        }
    }
}

async fn run(steps: Vec<(usize, bool, Step)>) {
    let topic = Arc::new(MemoryTopic::default());
    let mut stores = [(); 3].map(|()| Store::new(topic.clone()));
    let level = Fields::from_iter([("compatibility".to_owned(), "NONE".into())]);
    let set_level = || settings::set_config(&stores[0].state(), &None, &level);
    stores[0].write(set_level).await.expect("written");
    let mut model = Model::default();
    for (broker, is_first, step) in steps {
        let store = &stores[broker];
        let subject: &Arc<str> = &(if is_first { "a" } else { "b" }).into();
        match step {
            Step::Register(schema) => {
                let request = SchemaRequest {
                    schema: Some(text(schema)),
                    ..SchemaRequest::default()
                };
                let done = store.write(|| register(store, subject, &request, false));
                let done = done.await.expect("registered");
                let expected = model.register(subject, schema);
                assert_eq!((done.number, done.version.id), expected);
            }
            Step::DeleteVersion(number, permanent) => {
                let selector = Selector::Number(number);
                let decide = || delete::version(&store.state(), subject, selector, permanent);
                let is_named = |key: &VersionKey| *key == (subject.clone(), number);
                let is_done = store.write(decide).await.is_ok();
                assert_eq!(is_done, model.delete(is_named, permanent));
            }
            Step::DeleteSubject(permanent) => {
                let decide = || delete::subject(&store.state(), subject, permanent);
                let is_done = store.write(decide).await.is_ok();
                assert_eq!(is_done, model.delete(|key| key.0 == *subject, permanent));
            }
            Step::Compact => topic.0.lock().compact(),
            Step::Restart => stores[broker] = Store::new(topic.clone()),
            Step::Fail(fault) => topic.0.lock().next_fault = Some(fault),
        }
    }
    topic.0.lock().compact();
    for store in stores.iter().chain([&Store::new(topic.clone())]) {
        store.catch_up().await.expect("readable");
        model.check(&store.state());
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), ..Config::with_cases(300) })]

    #[test]
    fn brokers_agree_with_the_model(
        steps in prop::collection::vec((0..3_usize, any::<bool>(), step()), 1..60),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(run(steps));
    }
}

struct LeaderlessTopic;

impl StateTopic for LeaderlessTopic {
    fn read(&self, _: LogPosition) -> BoxFuture<'_, StateResult<StateRead>> {
        ready(Err(StateError::Unavailable("no leader".to_owned()))).boxed()
    }

    fn append<'a>(
        &'a self,
        end: LogPosition,
        _: &'a [StateRecord],
    ) -> BoxFuture<'a, StateResult<LogPosition>> {
        self.read(end).map(|read| read.map(|r| r.next)).boxed()
    }

    fn yield_turn(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_nothing_is_reported_missing() {
    let store = Store::new(Arc::new(LeaderlessTopic));
    let decide = || delete::subject(&store.state(), &"a".into(), false);
    let error = store.write(decide).await.expect_err("no leader");
    assert_eq!(error.code, Code::NoLeader);
    assert!(error.message.ends_with("no leader"), "{}", error.message);
}

#[tokio::test(start_paused = true)]
async fn produce_waits_briefly_from_a_failed_catch_up_until_any_success() {
    let store = Store::new(Arc::new(MemoryTopic::default()));
    let survives_stall = async |millis| {
        let reader = store.reader.lock().await;
        let stall = async move {
            tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            drop(reader);
        };
        let (outcome, ()) = futures_util::future::join(store.catch_up_for_produce(), stall).await;
        outcome.is_ok()
    };
    assert!(survives_stall(2_000).await);
    assert!(!survives_stall(4_000).await);
    assert!(!survives_stall(500).await);
    store.catch_up().await.expect("a catch-up");
    assert!(survives_stall(2_000).await);
}
