//! Checks that a consumer group's committed offsets only advance, and that the group received every
//! record below them.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Anomaly;
use super::log::Log;
use crate::history::{History, Key, Kind, Op, ProcessId, Value};

/// The highest offset known to be committed, by group and key.
type Floors = BTreeMap<(String, Key), i64>;

fn raise(floors: &mut Floors, group: &str, offsets: &BTreeMap<Key, i64>) {
    for (key, offset) in offsets {
        let floor = floors
            .entry((group.to_owned(), key.clone()))
            .or_insert(*offset);
        *floor = (*floor).max(*offset);
    }
}

/// Finds coordinator responses below an offset that was committed, or observed as committed, before
/// the request.
///
/// Kafka's protocol does not sequence commits, so a retried commit whose first copy arrives after a
/// later commit may legally move the offset back. These clients wait for the response to one commit
/// before sending the next.
#[must_use]
pub fn committed_offset_went_back(history: &History) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let mut floors = Floors::new();
    let mut before: HashMap<ProcessId, Floors> = HashMap::new();
    for event in &history.events {
        match (&event.op, event.kind) {
            (Op::Commit { group, offsets }, Kind::Ok) => raise(&mut floors, group, offsets),
            (Op::Committed { .. }, Kind::Invoke) => {
                before.insert(event.process, floors.clone());
            }
            (Op::Committed { group, offsets }, Kind::Ok) => {
                let known = before.remove(&event.process).unwrap_or_default();
                for ((_, key), from) in known.iter().filter(|((of, _), _)| of == group) {
                    let to = offsets.get(key).copied();
                    if to.is_none_or(|to| to < *from) {
                        found.push(Anomaly::CommittedOffsetWentBack {
                            group: group.clone(),
                            key: key.clone(),
                            from: *from,
                            to,
                        });
                    }
                }
                raise(&mut floors, group, offsets);
            }
            _ => {}
        }
    }
    found
}

/// Finds acknowledged values below a group's committed offset that no member received.
#[must_use]
pub fn undelivered(history: &History, log: &Log) -> Vec<Anomaly> {
    let mut floors = Floors::new();
    let mut group_of: HashMap<ProcessId, &str> = HashMap::new();
    let mut delivered: HashMap<&str, HashSet<(&Key, Value)>> = HashMap::new();
    for event in history.events.iter().filter(|event| event.kind == Kind::Ok) {
        match &event.op {
            Op::Join { group } => {
                group_of.insert(event.process, group);
            }
            Op::Poll { records } => {
                let Some(group) = group_of.get(&event.process) else {
                    continue;
                };
                let delivered = delivered.entry(group).or_default();
                for (key, list) in records {
                    delivered.extend(list.iter().map(|(_, value)| (key, *value)));
                }
            }
            Op::Commit { group, offsets } | Op::Committed { group, offsets } => {
                raise(&mut floors, group, offsets);
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    for ((group, key), committed) in &floors {
        let Some(known) = log.keys.get(key) else {
            continue;
        };
        let empty = HashSet::new();
        let delivered = delivered.get(group.as_str()).unwrap_or(&empty);
        for value in known.acknowledged.keys() {
            let offsets = known.offsets_of.get(value);
            let passed = offsets
                .and_then(|all| all.first())
                .is_some_and(|o| o < committed);
            if passed && !delivered.contains(&(key, *value)) {
                found.push(Anomaly::Undelivered {
                    group: group.clone(),
                    key: key.clone(),
                    value: *value,
                    committed: *committed,
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check;

    fn offsets(offset: i64) -> BTreeMap<Key, i64> {
        BTreeMap::from([("t-0".to_owned(), offset)])
    }

    fn commit(history: &mut History, offset: i64) {
        let (group, offsets) = ("g".to_owned(), offsets(offset));
        history.push(1, Kind::Ok, Op::Commit { group, offsets });
    }

    fn committed(history: &mut History, kind: Kind, offset: Option<i64>) {
        let (group, offsets) = ("g".to_owned(), offset.map(offsets).unwrap_or_default());
        history.push(9, kind, Op::Committed { group, offsets });
    }

    fn history(build: impl FnOnce(&mut History)) -> History {
        let mut history = History::default();
        build(&mut history);
        history
    }

    #[test]
    fn an_offset_below_an_earlier_commit_went_back() {
        let back = history(|h| {
            commit(h, 7);
            committed(h, Kind::Invoke, None);
            committed(h, Kind::Ok, Some(5));
        });
        let expected = Anomaly::CommittedOffsetWentBack {
            group: "g".into(),
            key: "t-0".into(),
            from: 7,
            to: Some(5),
        };
        assert_eq!(committed_offset_went_back(&back), [expected]);
        let missing = history(|h| {
            commit(h, 7);
            committed(h, Kind::Invoke, None);
            committed(h, Kind::Ok, None);
        });
        assert_eq!(committed_offset_went_back(&missing).len(), 1);
    }

    #[test]
    fn an_offset_below_an_earlier_response_went_back() {
        let back = history(|h| {
            committed(h, Kind::Invoke, None);
            committed(h, Kind::Ok, Some(5));
            committed(h, Kind::Invoke, None);
            committed(h, Kind::Ok, Some(4));
        });
        assert_eq!(committed_offset_went_back(&back).len(), 1);
    }

    #[test]
    fn a_concurrent_commit_may_or_may_not_be_visible() {
        for seen in [5, 7] {
            let open = history(|h| {
                commit(h, 5);
                committed(h, Kind::Invoke, None);
                commit(h, 7);
                committed(h, Kind::Ok, Some(seen));
            });
            assert_eq!(committed_offset_went_back(&open), []);
        }
    }

    #[test]
    fn records_below_a_commit_must_have_been_delivered() {
        let sent = |h: &mut History| {
            h.join(1, "g");
            h.join(2, "g");
            for n in 0..4 {
                h.send_ok(0, "t-0", 10 + n, n as i64);
            }
            h.poll_ok(1, "t-0", vec![(0, 10), (1, 11)]);
            // A reader outside the group does not count.
            h.poll_ok(3, "t-0", vec![(0, 10), (1, 11), (2, 12), (3, 13)]);
        };
        let whole = history(|h| {
            sent(h);
            h.poll_ok(2, "t-0", vec![(2, 12)]);
            commit(h, 3);
        });
        let report = check::all(&whole);
        assert!(report.is_valid(), "{report}");
        let hole = history(|h| {
            sent(h);
            commit(h, 3);
        });
        let expected = Anomaly::Undelivered {
            group: "g".into(),
            key: "t-0".into(),
            value: 12,
            committed: 3,
        };
        assert_eq!(check::all(&hole).anomalies, [expected]);
    }
}
