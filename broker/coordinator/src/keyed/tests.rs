//! Tests the owners, the timers and the views of a shard of the keyed store.

use super::deletions::Deletions;
use super::shard::{KeyedShard, Listeners};
use crate::{Effects, NewRecord, Record, Shard as _, Token, Turn, Write};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::keyed::*;

/// A shard with one entry, and its log.
struct Store {
    shard: KeyedShard,
    log: Vec<NewRecord>,
    turn: Turn,
}

impl Store {
    fn new(listeners: Listeners) -> Store {
        let turn = Turn {
            now_ms: 1000,
            clock_ms: 0,
            leader_epoch: 1,
            image: Arc::default(),
            settings: Arc::default(),
        };
        Store {
            shard: KeyedShard::new(listeners, Deletions::default(), usize::MAX),
            log: Vec::new(),
            turn,
        }
    }

    fn call(&mut self, call: KeyedCall) -> KeyedReply {
        let mut effects = Effects::default();
        self.shard.handle(
            &self.turn,
            Token(0),
            ("table/a".to_owned(), call),
            &mut effects,
        );
        self.append(&mut effects);
        effects.take_responses().remove(0).1
    }

    fn append(&mut self, effects: &mut Effects<KeyedReply>) {
        for write in effects.take_writes() {
            let Write::Record(record) = write else {
                panic!("the store has no transactions")
            };
            self.log.push(record);
        }
    }

    fn claim(&mut self, number: u64, replaces: u64) -> KeyedReply {
        self.call(KeyedCall::Claim(ClaimCall {
            owner: owner(number),
            replaces: Some(owner(replaces)),
            user: Some("ann".to_owned()),
        }))
    }

    /// A new leader loads the log, of which the first half is compacted.
    fn reload(&mut self) {
        self.shard = KeyedShard::new(Listeners::default(), Deletions::default(), usize::MAX);
        for (index, NewRecord { key, value }) in self.log.iter().enumerate() {
            if index > self.log.len() / 2
                || self.log[index + 1..].iter().all(|later| later.key != *key)
            {
                let record = Record {
                    offset: 0,
                    timestamp_ms: 0,
                    key,
                    value: value.as_deref(),
                    transaction: None,
                };
                self.shard.replay(&record).expect("a valid record");
            }
        }
        self.shard.loaded(&self.turn, &mut Effects::default());
    }

    fn wait(&mut self, ms: i64) {
        self.turn.now_ms += ms;
        self.turn.clock_ms += ms;
        let mut effects = Effects::default();
        self.shard.tick(&self.turn, &mut effects);
        self.append(&mut effects);
    }
}

#[test]
fn the_pages_of_a_list_have_each_entry_of_one_table_and_user_once() {
    let mut store = Store::new(Listeners::default());
    let mut call = |key: String, call| {
        let mut effects = Effects::default();
        (store.shard).handle(&store.turn, Token(0), (key, call), &mut effects);
        effects.take_responses().remove(0).1
    };
    for table in ["a", "b", "bb"] {
        for number in 0..1200 {
            let claim = ClaimCall {
                owner: owner(1),
                replaces: None,
                user: Some(["ann", "bob"][number % 2].to_owned()),
            };
            call(format!("{table}/x/{number:04}"), KeyedCall::Claim(claim));
        }
    }
    let list = KeyedCall::List(ListCall {
        user: Some("ann".to_owned()),
        ..ListCall::default()
    });
    let (mut names, mut next) = (Vec::new(), Some(String::new()));
    while let Some(from) = next {
        let page = call(format!("b/{from}"), list.clone());
        assert!(page.entries.len() < 600);
        names.extend(page.entries.into_iter().map(|entry| entry.name));
        next = page.next;
    }
    let expected = (0..1200).step_by(2).map(|number| format!("x/{number:04}"));
    assert_eq!(names, Vec::from_iter(expected));
}

fn owner(number: u64) -> Owner {
    Owner {
        broker_session: 1,
        number,
    }
}

/// Every fourth change is a removal.
fn change(number: i64) -> Field {
    Field {
        name: (number % 3).to_string(),
        value: (number % 4 > 0).then(|| number.to_string().into()),
        ..Field::default()
    }
}

fn effect_of(changes: impl Iterator<Item = i64>) -> Vec<Field> {
    let latest: BTreeMap<_, _> = changes
        .map(change)
        .map(|field| (field.name.clone(), field))
        .collect();
    latest
        .into_values()
        .filter(|field| field.value.is_some())
        .collect()
}

#[test]
fn timers_remove_fields_and_keep_reporting_due_entries() {
    let (listeners, (sender, mut due)) = (Listeners::default(), tokio::sync::mpsc::channel(9));
    listeners.lock().insert("table", sender);
    let mut store = Store::new(listeners);
    store.claim(1, 0);
    let changes = vec![
        change(1),
        Field {
            expires_ms: Some(1500),
            ..change(2)
        },
    ];
    store.call(KeyedCall::Write(WriteCall {
        owner: owner(1),
        sequence: 1,
        changes,
        release_until_ms: Some(2000),
        deletes: false,
    }));
    for (ms, is_reported) in [(999, false), (1, true), (1, false), (3000, true)] {
        store.wait(ms);
        assert_eq!(due.try_recv().ok().as_deref(), is_reported.then_some("a"));
    }
    assert_eq!(store.claim(2, 0).fields, [change(1)]);
}

#[test]
fn a_field_from_a_fast_clock_lasts_only_its_time_to_live() {
    for has_new_leader in [false, true] {
        for (waited_ms, kept) in [(499, 1), (500, 0)] {
            let mut store = Store::new(Listeners::default());
            store.claim(1, 0);
            store.call(KeyedCall::Write(WriteCall {
                owner: owner(1),
                sequence: 1,
                changes: vec![Field {
                    expires_ms: Some(1 << 40),
                    ttl_ms: Some(500),
                    ..change(1)
                }],
                release_until_ms: Some(2000),
                deletes: false,
            }));
            if has_new_leader {
                store.reload();
            }
            store.wait(waited_ms);
            assert_eq!(store.claim(2, 0).fields.len(), kept);
        }
    }
}

#[test]
fn a_field_with_a_tombstone_gets_that_value_after_its_time_to_live() {
    for has_new_leader in [false, true] {
        for (waited_ms, expected) in [(499, change(1).value), (500, Some("gone".into()))] {
            let mut store = Store::new(Listeners::default());
            store.claim(1, 0);
            store.call(KeyedCall::Write(WriteCall {
                owner: owner(1),
                sequence: 1,
                changes: vec![Field {
                    ttl_ms: Some(500),
                    tombstone: Some(b"gone".to_vec()),
                    origin: Some(Origin::default()),
                    ..change(1)
                }],
                release_until_ms: Some(2000),
                deletes: false,
            }));
            if has_new_leader {
                store.reload();
            }
            store.wait(waited_ms);
            store.reload();
            assert_eq!(store.claim(2, 0).fields[0].value, expected);
        }
    }
}

#[test]
fn a_view_keeps_the_later_value_of_two_partitions_whichever_it_reads_first() {
    let (mut store, topic_id) = (Store::new(Listeners::default()), vec![7]);
    let mut ends = [0; 2];
    // The partition, the rank, the time, and which of these values the field has afterwards.
    let steps = [
        (1, 2, 10, 0),
        (0, 1, 99, 0),
        (0, 2, 9, 0),
        (0, 2, 11, 3),
        (0, 2, 5, 4),
    ];
    for (step, (partition, rank, time_ms, expected)) in steps.into_iter().enumerate() {
        let field = Field {
            name: "a".to_owned(),
            value: Some(step.to_string().into()),
            expires_ms: None,
            ttl_ms: None,
            tombstone: None,
            origin: Some(Origin {
                partition,
                rank,
                time_ms,
            }),
        };
        let from = ends[partition as usize];
        ends[partition as usize] += 1;
        store.call(KeyedCall::Update(UpdateCall {
            topic_id: topic_id.clone(),
            partition,
            from,
            until: from + 1,
            changes: vec![field],
        }));
        store.reload();
        let view = store.call(KeyedCall::Read(ReadCall {
            topic_id: topic_id.clone(),
            ..ReadCall::default()
        }));
        assert_eq!(view.fields[0].value, Some(format!("{expected}").into()));
    }
}

proptest! {
    #[test]
    fn only_the_owners_new_writes_apply(steps in vec((0..8, 0..3_u64, 0..5_u64, 0..99_i64), 0..60)) {
        let mut store = Store::new(Listeners::default());
        let (mut holder, mut last, mut applied) = (None, 0, Vec::new());
        for (step, number, other, value) in steps {
            if step == 0 {
                store.reload();
            } else if step < 3 {
                let reply = store.claim(number, other);
                prop_assert_eq!(reply.is_accepted, holder.is_none_or(|holder| holder == number || holder == other));
                if reply.is_accepted {
                    prop_assert_eq!(reply.fields, effect_of(applied.iter().copied()));
                    last = if holder.replace(number) == Some(number) { last } else { 0 };
                }
            } else {
                let call = WriteCall { owner: owner(number), sequence: other, changes: vec![change(value)], release_until_ms: (step == 3).then_some(9), deletes: step == 4 };
                let is_owner = holder == Some(number);
                prop_assert_eq!(store.call(KeyedCall::Write(call)).is_accepted, is_owner);
                if is_owner && step == 4 {
                    (holder, applied) = (None, Vec::new());
                } else if is_owner && other > last {
                    (holder, last) = (holder.filter(|_| step != 3), other);
                    applied.push(value);
                }
            }
        }
    }

    #[test]
    fn a_view_is_the_effect_of_a_prefix_of_its_log(updates in vec((0..8_i64, 0..6_i64, any::<bool>()), 0..30)) {
        let (mut store, mut end) = (Store::new(Listeners::default()), 0);
        for (from, length, reloads) in updates {
            let (topic_id, until) = (vec![7], from + length);
            let changes = (from..until).map(change).collect();
            store.call(KeyedCall::Update(UpdateCall { topic_id: topic_id.clone(), partition: 0, from, until, changes }));
            if reloads {
                store.reload();
            }
            end = if from <= end { until.max(end) } else { end };
            let view = store.call(KeyedCall::Read(ReadCall { topic_id, ..ReadCall::default() }));
            prop_assert_eq!((view.ends[&0], view.fields), (end, effect_of(0..end)));
        }
    }
}

#[test]
fn an_entry_that_was_released_in_the_future_is_due_at_once() {
    let mut store = Store::new(Listeners::default());
    store.claim(1, 0);
    store.call(KeyedCall::Write(WriteCall {
        owner: owner(1),
        sequence: 1,
        changes: Vec::new(),
        release_until_ms: Some(5000),
        deletes: false,
    }));
    for (now_ms, left_ms) in [(1000, 4000), (-3_600_000, 0)] {
        store.turn.now_ms = now_ms;
        store.reload();
        assert_eq!(store.shard.next_deadline(), Some(left_ms));
    }
}

#[test]
fn a_filtered_read_returns_the_matches_and_the_name_to_continue_after() {
    let mut store = Store::new(Listeners::default());
    let topic_id = vec![7];
    let field = |number: u32| Field {
        name: format!("site/{number:05}/d{}", number % 32_761),
        value: Some("value".into()),
        ..Field::default()
    };
    store.call(KeyedCall::Update(UpdateCall {
        topic_id: topic_id.clone(),
        partition: 0,
        from: 0,
        until: 1,
        changes: (0..32_800).map(field).collect(),
    }));
    for (from, expected, has_more) in [
        ("", vec!["site/00007/d7", "site/32767/d6"], true),
        ("site/32767/d6\0", vec!["site/32768/d7"], false),
    ] {
        let page = store.call(KeyedCall::Read(ReadCall {
            topic_id: topic_id.clone(),
            from: from.to_owned(),
            until: None,
            filter: Some("site/+/d7".to_owned()),
            bytes_max: None,
        }));
        let names: Vec<&str> = page.fields.iter().map(|it| it.name.as_str()).collect();
        assert_eq!((names, page.has_more), (expected, has_more));
    }
}
