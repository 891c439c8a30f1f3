//! Reconstructs each key's log from a history.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::history::{History, Key, Kind, Op, ProcessId, Value};

/// One key's log as clients saw it.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyLog {
    /// The values read or acknowledged at each offset. More than one is an anomaly.
    pub values_at: BTreeMap<i64, BTreeSet<Value>>,
    /// The offsets at which each value was read or acknowledged.
    pub offsets_of: BTreeMap<Value, BTreeSet<i64>>,
    /// Acknowledged values, with their offset if it was reported.
    pub acknowledged: BTreeMap<Value, Option<i64>>,
    /// Offsets returned by polls.
    pub read: BTreeSet<i64>,
    /// Values returned by polls.
    pub read_values: BTreeSet<Value>,
    /// Each client's values in the order of their first send, for clients that record invocations.
    pub sent: BTreeMap<ProcessId, Vec<Value>>,
    /// How often such a client resent each value.
    pub resent: BTreeMap<Value, usize>,
}

/// The logs of all keys.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub(super) keys: BTreeMap<Key, KeyLog>,
}

impl Log {
    /// Collects every acknowledged send and every poll.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let mut log = Self::default();
        log.collect_sends(history);
        for event in history.events.iter().filter(|event| event.kind == Kind::Ok) {
            match &event.op {
                Op::Send {
                    key,
                    values,
                    offsets,
                } => {
                    for (n, value) in values.iter().enumerate() {
                        log.acknowledge(key, *value, offsets.get(n).copied().flatten());
                    }
                }
                Op::Txn {
                    keys,
                    values,
                    offsets,
                    ..
                } => {
                    for (n, (key, value)) in keys.iter().zip(values).enumerate() {
                        log.acknowledge(key, *value, offsets.get(n).copied().flatten());
                    }
                }
                Op::Poll { records } => {
                    for (key, (offset, value)) in records
                        .iter()
                        .flat_map(|(key, list)| list.iter().map(move |record| (key, *record)))
                    {
                        let known = log.key(key);
                        known.insert(offset, value);
                        known.read.insert(offset);
                        known.read_values.insert(value);
                    }
                }
                Op::Take { records, .. } => {
                    for (key, taken) in records {
                        let known = log.key(key);
                        for record in taken {
                            known.insert(record.offset, record.value);
                        }
                    }
                }
                _ => {}
            }
        }
        log
    }

    fn collect_sends(&mut self, history: &History) {
        let mut known: HashSet<(&Key, Value)> = HashSet::new();
        for event in &history.events {
            if let (Kind::Invoke, Op::Send { key, values, .. }) = (event.kind, &event.op) {
                let log = self.key(key);
                for value in values {
                    if known.insert((key, *value)) {
                        log.sent.entry(event.process).or_default().push(*value);
                    } else {
                        *log.resent.entry(*value).or_default() += 1;
                    }
                }
            }
        }
    }

    fn key(&mut self, key: &str) -> &mut KeyLog {
        self.keys.entry(key.to_owned()).or_default()
    }

    fn acknowledge(&mut self, key: &str, value: Value, offset: Option<i64>) {
        let known = self.key(key);
        known.acknowledged.insert(value, offset);
        if let Some(offset) = offset {
            known.insert(offset, value);
        }
    }

    pub(super) fn acknowledged_count(&self) -> usize {
        self.keys.values().map(|key| key.acknowledged.len()).sum()
    }

    pub(super) fn read_count(&self) -> usize {
        self.keys.values().map(|key| key.read.len()).sum()
    }
}

impl KeyLog {
    fn insert(&mut self, offset: i64, value: Value) {
        self.values_at.entry(offset).or_default().insert(value);
        self.offsets_of.entry(value).or_default().insert(offset);
    }
}
