//! Checks that a share group finished every record: each was processed or became a dead letter.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::Anomaly;
use super::acquisitions::ROUNDING_MS;
use super::log::Log;
use crate::history::{AckType, AcquiredRecord, DeadLetter, History, Key, Kind, Op, ProcessId};

/// Whether a broker has confirmed an acknowledgement.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Confirmation {
    #[default]
    None,
    /// The lock may have expired before. As in Kafka, the acknowledgement of a record that is finished
    /// by then succeeds and changes nothing.
    Late,
    WhileLocked,
}

/// The acknowledgements that members sent for a record.
#[derive(Clone, Copy, Default)]
struct Acks {
    /// The number of accepts that may have taken effect.
    accepted: i32,
    rejected: i32,
    accept: Confirmation,
    reject: Confirmation,
}

impl Acks {
    fn needs_dead_letter(self) -> bool {
        match self.reject {
            Confirmation::None => false,
            Confirmation::Late => self.accepted == 0,
            Confirmation::WhileLocked => true,
        }
    }
}

/// The dead letters of each record. A broker writes a duplicate if it does not know whether an
/// append succeeded.
type DeadLettersByRecord<'a> = BTreeMap<(&'a Key, i64), Vec<&'a DeadLetter>>;

#[derive(Default)]
struct Queue<'a> {
    acks: HashMap<(&'a Key, i64), Acks>,
    /// The earliest possible expiry of each lock, by session and record.
    lock_ends_ms: HashMap<(u64, &'a Key, i64), u64>,
    drained: BTreeSet<&'a Key>,
    /// `None` until the dead letters have been read.
    dead_letters: Option<DeadLettersByRecord<'a>>,
    /// The delivery count limit.
    limit: i64,
}

impl<'a> Queue<'a> {
    fn record_acks(
        &mut self,
        kind: Kind,
        session: u64,
        at_ms: u64,
        records: &'a BTreeMap<Key, Vec<(i64, AckType)>>,
    ) {
        let each = records.iter();
        let each = each.flat_map(|(key, list)| list.iter().map(move |record| (key, record)));
        for (key, (offset, ack_type)) in each {
            let acks = self.acks.entry((key, *offset)).or_default();
            let (maybe, confirmed) = match ack_type {
                AckType::Accept => (&mut acks.accepted, &mut acks.accept),
                AckType::Reject => (&mut acks.rejected, &mut acks.reject),
                AckType::Release | AckType::Renew => continue,
            };
            let confirmation = match self.lock_ends_ms.get(&(session, key, *offset)) {
                Some(end_ms) if at_ms + ROUNDING_MS >= *end_ms => Confirmation::Late,
                _ => Confirmation::WhileLocked,
            };
            match kind {
                Kind::Invoke => *maybe += 1,
                Kind::Ok => *confirmed = confirmation.max(*confirmed),
                Kind::Fail => *maybe -= 1,
                Kind::Info => {}
            }
        }
    }
}

fn queues(history: &History) -> BTreeMap<&str, Queue<'_>> {
    let mut queues: BTreeMap<&str, Queue<'_>> = BTreeMap::new();
    let mut fetches_sent_ms: HashMap<ProcessId, u64> = HashMap::new();
    for event in &history.events {
        match &event.op {
            Op::Take { at_ms, .. } if event.kind == Kind::Invoke => {
                fetches_sent_ms.insert(event.process, *at_ms);
            }
            Op::Take {
                group,
                session,
                at_ms,
                lock_ms,
                records,
            } => {
                let end_ms = fetches_sent_ms.get(&event.process).unwrap_or(at_ms) + lock_ms;
                let lock_ends_ms = &mut queues.entry(group).or_default().lock_ends_ms;
                for (key, all) in records {
                    let lock = |record: &AcquiredRecord| ((*session, key, record.offset), end_ms);
                    lock_ends_ms.extend(all.iter().map(lock));
                }
            }
            Op::Settle {
                group,
                session,
                at_ms,
                records,
                ..
            } => {
                let queue = queues.entry(group).or_default();
                queue.record_acks(event.kind, *session, *at_ms, records);
            }
            Op::Drained { group, key } => {
                queues.entry(group).or_default().drained.insert(key);
            }
            Op::Buried {
                group,
                limit,
                letters: dead_letters,
            } => {
                let queue = queues.entry(group).or_default();
                queue.limit = *limit;
                // Each event lists all dead letters, so it replaces the previous one.
                let mut by_record = DeadLettersByRecord::new();
                for dead_letter in dead_letters {
                    let record = (&dead_letter.key, dead_letter.offset);
                    by_record.entry(record).or_default().push(dead_letter);
                }
                queue.dead_letters = Some(by_record);
            }
            _ => {}
        }
    }
    queues
}

/// Finds records of a drained queue that were neither accepted nor dead-lettered, and dead letters
/// that are missing or should not exist.
#[must_use]
pub fn unfinished(history: &History, log: &Log) -> Vec<Anomaly> {
    let mut found = Vec::new();
    for (group, queue) in queues(history) {
        if let Some(dead_letters) = &queue.dead_letters {
            queue.check_dead_letters(group, dead_letters, &mut found);
            queue.find_unhandled(group, dead_letters, log, &mut found);
        }
    }
    found
}

impl Queue<'_> {
    fn check_dead_letters(
        &self,
        group: &str,
        dead_letters: &DeadLettersByRecord<'_>,
        found: &mut Vec<Anomaly>,
    ) {
        let identify = |key: &Key, offset: i64| (group.to_owned(), key.clone(), offset);
        for ((key, offset), acks) in &self.acks {
            if acks.needs_dead_letter() && !dead_letters.contains_key(&(*key, *offset)) {
                let (group, key, offset) = identify(key, *offset);
                found.push(Anomaly::DeadLetterMissing { group, key, offset });
            }
        }
        for ((key, offset), copies) in dead_letters {
            let acks = self.acks.get(&(*key, *offset)).copied();
            let acks = acks.unwrap_or_default();
            let (group, key, offset) = identify(key, *offset);
            if acks.accept == Confirmation::WhileLocked {
                found.push(Anomaly::BuriedAlive { group, key, offset });
                continue;
            }
            let deliveries = copies
                .iter()
                .filter_map(|dead_letter| dead_letter.deliveries)
                .max();
            let too_few = deliveries.filter(|deliveries| *deliveries < self.limit);
            if let (Some(deliveries), 0) = (too_few, acks.rejected) {
                found.push(Anomaly::GivenUpEarly {
                    group,
                    key,
                    offset,
                    deliveries,
                });
            }
        }
    }

    fn find_unhandled(
        &self,
        group: &str,
        dead_letters: &DeadLettersByRecord<'_>,
        log: &Log,
        found: &mut Vec<Anomaly>,
    ) {
        for key in &self.drained {
            let Some(known) = log.keys.get(*key) else {
                continue;
            };
            for value in known.acknowledged.keys() {
                let offset = known.offsets_of.get(value).and_then(|all| all.first());
                let is_finished = offset.is_some_and(|offset| {
                    let acks = self.acks.get(&(*key, *offset)).copied();
                    let acks = acks.unwrap_or_default();
                    // A rejected record without a dead letter is reported as a missing dead letter
                    // instead.
                    let has_end = acks.accepted > 0 || acks.needs_dead_letter();
                    has_end || dead_letters.contains_key(&(*key, *offset))
                });
                if !is_finished {
                    found.push(Anomaly::Unhandled {
                        group: group.to_owned(),
                        key: (*key).clone(),
                        value: *value,
                    });
                }
            }
        }
    }
}

/// Counts duplicate dead letters.
#[must_use]
pub fn duplicate_dead_letters(history: &History) -> usize {
    let queues = queues(history);
    let dead_letters = queues
        .values()
        .filter_map(|queue| queue.dead_letters.as_ref());
    let copies = dead_letters.flat_map(BTreeMap::values).map(Vec::len);
    copies.map(|copies| copies - 1).sum()
}

#[cfg(test)]
mod tests {
    use super::super::queue_scenario::{KEY, LOCK_MS, Scenario};
    use super::*;
    use crate::check;

    /// The anomalies in a scenario with one record.
    fn found(build: impl FnOnce(&mut Scenario)) -> Vec<String> {
        let mut scenario = Scenario::default();
        scenario.sent(7);
        // Another reader has seen the record.
        scenario.history.poll_ok(5, KEY, vec![(7, 107)]);
        build(&mut scenario);
        let report = check::all(&scenario.history);
        report.anomalies.iter().map(Anomaly::name).collect()
    }

    #[test]
    fn a_record_of_an_empty_queue_was_accepted_or_is_a_dead_letter() {
        let settled = |kind, ack_type| {
            found(|scenario| {
                scenario.fetch(1, 100, 150, &[(7, 1)]);
                scenario.acknowledge(1, kind, 7, ack_type, 200, 250);
                scenario.end(&[]);
            })
        };
        assert_eq!(settled(Kind::Ok, AckType::Accept), Vec::<String>::new());
        assert_eq!(settled(Kind::Info, AckType::Accept), Vec::<String>::new());
        assert_eq!(settled(Kind::Fail, AckType::Accept), ["unhandled"]);
        assert_eq!(settled(Kind::Ok, AckType::Release), ["unhandled"]);
        assert_eq!(settled(Kind::Ok, AckType::Reject), ["dead-letter-missing"]);
        assert_eq!(found(|scenario| scenario.end(&[])), ["unhandled"]);
        assert_eq!(
            found(|scenario| scenario.end(&[(7, 5)])),
            Vec::<String>::new()
        );
    }

    #[test]
    fn an_acknowledgement_after_the_end_of_its_lock_may_change_nothing() {
        let accepted = |confirmed_ms, deliveries| {
            found(|scenario| {
                scenario.fetch(1, 100, 2_000, &[(7, deliveries)]);
                scenario.acknowledge(1, Kind::Ok, 7, AckType::Accept, 2_100, confirmed_ms);
                scenario.end(&[(7, deliveries)]);
            })
        };
        assert_eq!(accepted(LOCK_MS, 5), ["buried-alive"]);
        assert_eq!(accepted(LOCK_MS + 100, 5), Vec::<String>::new());
        assert_eq!(accepted(LOCK_MS + 100, 4), ["given-up-early"]);
        let rejected = |by_other_member| {
            found(|scenario| {
                scenario.fetch(1, 100, 150, &[(7, 1)]);
                scenario.fetch(2, 6_000, 6_050, &[(7, 2)]);
                scenario.acknowledge(2, Kind::Ok, 7, by_other_member, 6_100, 6_150);
                scenario.acknowledge(1, Kind::Ok, 7, AckType::Reject, 7_000, 7_050);
                scenario.end(&[]);
            })
        };
        assert_eq!(rejected(AckType::Accept), Vec::<String>::new());
        assert_eq!(rejected(AckType::Release), ["dead-letter-missing"]);
    }

    #[test]
    fn only_failed_records_become_dead_letters() {
        let dead_lettered = |kind, ack_type, deliveries| {
            found(|scenario| {
                scenario.fetch(1, 100, 150, &[(7, 1)]);
                scenario.acknowledge(1, kind, 7, ack_type, 200, 250);
                scenario.end(&[(7, deliveries)]);
            })
        };
        assert_eq!(
            dead_lettered(Kind::Ok, AckType::Accept, 5),
            ["buried-alive"]
        );
        assert_eq!(
            dead_lettered(Kind::Ok, AckType::Release, 4),
            ["given-up-early"]
        );
        assert_eq!(
            dead_lettered(Kind::Fail, AckType::Reject, 4),
            ["given-up-early"]
        );
        for (kind, ack_type, deliveries) in [
            (Kind::Ok, AckType::Release, 5),
            (Kind::Ok, AckType::Reject, 1),
            (Kind::Info, AckType::Reject, 1),
            (Kind::Info, AckType::Accept, 5),
        ] {
            let nothing = Vec::<String>::new();
            assert_eq!(
                dead_lettered(kind, ack_type, deliveries),
                nothing,
                "{kind:?} {ack_type:?}"
            );
        }
    }

    #[test]
    fn duplicate_dead_letters_are_counted() {
        let mut scenario = Scenario::default();
        scenario.end(&[(7, 5), (8, 5), (7, 5)]);
        assert_eq!(duplicate_dead_letters(&scenario.history), 1);
    }

    #[test]
    fn another_value_at_the_offset_of_a_record_is_found() {
        let found = found(|scenario| {
            scenario.sent(8);
            scenario.fetch(1, 100, 150, &[(8, 1)]);
            // Another reader finds a different value at that offset.
            scenario.history.poll_ok(6, KEY, vec![(7, 107), (8, 999)]);
            scenario.acknowledge(1, Kind::Ok, 8, AckType::Accept, 200, 250);
        });
        assert!(
            found.contains(&"inconsistent-offsets".to_owned()),
            "{found:?}"
        );
    }
}
