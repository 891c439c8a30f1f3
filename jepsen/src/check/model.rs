//! A correct model log. The histories that it generates must be clean, and every corruption of them
//! must be detected.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::check;
use crate::history::{History, Kind, Op, Value};

/// A client action.
#[derive(Clone, Debug)]
enum Action {
    /// Appends to a key. The response is lost unless `acknowledged`.
    Send { key: usize, acknowledged: bool },
    /// Writes one value to each of two keys, with this outcome.
    Txn { kind: Kind },
    /// A reader polls up to `max_records` records of a key.
    Poll {
        reader: usize,
        key: usize,
        max_records: usize,
    },
    /// A reader seeks to the beginning.
    Rewind { reader: usize },
}

const KEYS: usize = 2;
const READERS: usize = 3;

fn act() -> impl Strategy<Value = Action> {
    let kind = prop::sample::select(vec![Kind::Ok, Kind::Fail, Kind::Info]);
    prop_oneof![
        4 => (0..KEYS, any::<bool>()).prop_map(|(key, acknowledged)| Action::Send { key, acknowledged }),
        2 => kind.prop_map(|kind| Action::Txn { kind }),
        6 => (0..READERS, 0..KEYS, 1_usize..4)
            .prop_map(|(reader, key, max_records)| Action::Poll { reader, key, max_records }),
        1 => (0..READERS).prop_map(|reader| Action::Rewind { reader }),
    ]
}

fn name(key: usize) -> String {
    format!("t-{key}")
}

#[derive(Default)]
struct Model {
    history: History,
    /// Committed values and their offsets. Aborted values leave gaps.
    logs: [Vec<(i64, Value)>; KEYS],
    ends: [i64; KEYS],
    positions: BTreeMap<(usize, usize), usize>,
    next: Value,
}

impl Model {
    fn append(&mut self, key: usize, kept: bool) -> (Value, i64) {
        self.next += 1;
        let at = self.ends[key];
        self.ends[key] += 1;
        if kept {
            self.logs[key].push((at, self.next));
        }
        (self.next, at)
    }

    fn poll(&mut self, reader: usize, key: usize, max_records: usize) {
        let position = self.positions.entry((reader, key)).or_default();
        let records = self.logs[key].iter().skip(*position).take(max_records);
        let records: Vec<(i64, Value)> = records.copied().collect();
        *position += records.len();
        if !records.is_empty() {
            self.history
                .poll_ok(10 + reader as u32, &name(key), records);
        }
    }

    fn rewind(&mut self, reader: usize) {
        self.positions.retain(|(of, _), _| *of != reader);
        let keys: Vec<String> = (0..KEYS).map(name).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        self.history.assign(10 + reader as u32, &keys);
    }

    fn act(&mut self, act: &Action) {
        match *act {
            Action::Send { key, acknowledged } => {
                let (value, at) = self.append(key, true);
                match acknowledged {
                    true => self.history.send_ok(0, &name(key), value, at),
                    false => self.history.send_ended(0, Kind::Info, &name(key), value),
                }
            }
            Action::Txn { kind } => {
                let kept = kind != Kind::Fail;
                let positions: Vec<(Value, i64)> =
                    (0..KEYS).map(|k| self.append(k, kept)).collect();
                let txn = |offsets| Op::Txn {
                    keys: (0..KEYS).map(name).collect(),
                    values: positions.iter().map(|(value, _)| *value).collect(),
                    offsets,
                    reads: BTreeMap::new(),
                };
                self.history.push(1, Kind::Invoke, txn(Vec::new()));
                let offsets = positions.iter().map(|(_, at)| Some(*at)).collect();
                self.history.push(1, kind, txn(offsets));
            }
            Action::Poll {
                reader,
                key,
                max_records,
            } => self.poll(reader, key, max_records),
            Action::Rewind { reader } => self.rewind(reader),
        }
    }
}

/// A clean history that ends with a reader reading both keys completely.
fn clean(acts: &[Action]) -> History {
    let mut model = Model::default();
    for act in acts {
        model.act(act);
    }
    // Ensure that there are records to corrupt.
    for key in 0..KEYS {
        for _ in 0..3 {
            model.act(&Action::Send {
                key,
                acknowledged: true,
            });
        }
    }
    let last = READERS;
    model.rewind(last);
    for key in 0..KEYS {
        model.poll(last, key, usize::MAX);
    }
    model.history
}

/// Removes one record from all polls.
fn lose(history: &mut History, key: &str, value: Value) {
    for event in &mut history.events {
        if let Op::Poll { records } = &mut event.op {
            for (of, list) in records {
                list.retain(|(_, v)| of != key || *v != value);
            }
        }
    }
}

fn last_poll<'a>(history: &'a mut History, key: &str) -> &'a mut Vec<(i64, Value)> {
    let polls = history.events.iter_mut().rev();
    polls
        .filter_map(|event| match &mut event.op {
            Op::Poll { records } => records.get_mut(key),
            _ => None,
        })
        .next()
        .expect("the last reader has read every key")
}

proptest! {
    #[test]
    fn a_correct_log_has_no_anomalies(acts in prop::collection::vec(act(), 0..60)) {
        let report = check::all(&clean(&acts));
        prop_assert!(report.is_valid(), "{report}");
    }

    #[test]
    fn every_corruption_is_detected(
        acts in prop::collection::vec(act(), 0..60),
        key in 0..KEYS,
        which in any::<prop::sample::Index>(),
        how in 0..6,
    ) {
        let mut history = clean(&acts);
        let key = name(key);
        let polled = last_poll(&mut history, &key);
        let at = which.index(polled.len() - 1);
        let (offset, value) = polled[at];
        let expected = match how {
            0 => {
                // Only an acknowledged value is required to be seen.
                let last = polled[polled.len() - 1].1;
                lose(&mut history, &key, last);
                "unseen"
            }
            1 => {
                polled.remove(at);
                // Acknowledge the skipped record, so that its offset is known to hold one.
                history.send_ok(99, &key, value, offset);
                if at == 0 { return Ok(()); }
                "int-poll-skip"
            }
            2 => { polled.swap(at, at + 1); "int-nonmonotonic-poll" }
            3 => { polled.push((10_000, value)); "duplicate" }
            4 => { polled[at].1 = 20_000; "inconsistent-offsets" }
            _ => {
                let (key, aborted) = (key.clone(), 30_000);
                history.send_ended(5, Kind::Fail, &key, aborted);
                history.poll_ok(55, &key, vec![(40_000, aborted)]);
                "aborted-read"
            }
        };
        let found = check::all(&history).anomalies;
        // Changing an unacknowledged value that was seen only once contradicts nothing.
        let contradicted = how != 4 || {
            let log = check::Log::of(&history);
            log.keys[&key].values_at[&offset].len() > 1
        };
        prop_assert!(
            !contradicted || found.iter().any(|anomaly| anomaly.name() == expected),
            "{expected} is not among {found:?}"
        );
    }
}
