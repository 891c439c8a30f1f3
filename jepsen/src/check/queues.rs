//! Checks that a share group finished every record: each was processed or became a dead letter.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::Anomaly;
use super::log::Log;
use crate::history::{History, Key, Kind, Letter, Op, Settled};

/// The acknowledgements that members sent for a record.
#[derive(Clone, Copy, Default)]
struct Said {
    /// The number of accepts that may have taken effect.
    accepted: i32,
    rejected: i32,
    surely_accepted: bool,
    surely_rejected: bool,
}

/// The dead letters of each record. A broker writes a duplicate if it does not know whether an
/// append succeeded.
type Letters<'a> = BTreeMap<(&'a Key, i64), Vec<&'a Letter>>;

#[derive(Default)]
struct Queue<'a> {
    said: HashMap<(&'a Key, i64), Said>,
    drained: BTreeSet<&'a Key>,
    /// `None` until the dead letters have been read.
    letters: Option<Letters<'a>>,
    /// The delivery count limit.
    limit: i64,
}

impl<'a> Queue<'a> {
    fn settle(&mut self, kind: Kind, records: &'a BTreeMap<Key, Vec<(i64, Settled)>>) {
        let each = records.iter();
        let each = each.flat_map(|(key, list)| list.iter().map(move |record| (key, record)));
        for (key, (offset, what)) in each {
            let said = self.said.entry((key, *offset)).or_default();
            let (maybe, surely) = match what {
                Settled::Accept => (&mut said.accepted, &mut said.surely_accepted),
                Settled::Reject => (&mut said.rejected, &mut said.surely_rejected),
                Settled::Release | Settled::Renew => continue,
            };
            match kind {
                Kind::Invoke => *maybe += 1,
                Kind::Ok => *surely = true,
                Kind::Fail => *maybe -= 1,
                Kind::Info => {}
            }
        }
    }
}

fn queues(history: &History) -> BTreeMap<&str, Queue<'_>> {
    let mut queues: BTreeMap<&str, Queue<'_>> = BTreeMap::new();
    for event in &history.events {
        match &event.op {
            Op::Settle { group, records, .. } => {
                let queue = queues.entry(group).or_default();
                queue.settle(event.kind, records);
            }
            Op::Drained { group, key } => {
                queues.entry(group).or_default().drained.insert(key);
            }
            Op::Buried {
                group,
                limit,
                letters,
            } => {
                let queue = queues.entry(group).or_default();
                queue.limit = *limit;
                // Each event lists all dead letters, so it replaces the previous one.
                let mut by_record = Letters::new();
                for letter in letters {
                    let record = (&letter.key, letter.offset);
                    by_record.entry(record).or_default().push(letter);
                }
                queue.letters = Some(by_record);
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
        if let Some(letters) = &queue.letters {
            queue.judge_letters(group, letters, &mut found);
            queue.find_unhandled(group, letters, log, &mut found);
        }
    }
    found
}

impl Queue<'_> {
    fn judge_letters(&self, group: &str, letters: &Letters<'_>, found: &mut Vec<Anomaly>) {
        let place = |key: &Key, offset: i64| (group.to_owned(), key.clone(), offset);
        for ((key, offset), said) in &self.said {
            if said.surely_rejected && !letters.contains_key(&(*key, *offset)) {
                let (group, key, offset) = place(key, *offset);
                found.push(Anomaly::DeadLetterMissing { group, key, offset });
            }
        }
        for ((key, offset), copies) in letters {
            let said = self.said.get(&(*key, *offset)).copied();
            let said = said.unwrap_or_default();
            let (group, key, offset) = place(key, *offset);
            if said.surely_accepted {
                found.push(Anomaly::BuriedAlive { group, key, offset });
                continue;
            }
            let deliveries = copies.iter().filter_map(|letter| letter.deliveries).max();
            let too_few = deliveries.filter(|deliveries| *deliveries < self.limit);
            if let (Some(deliveries), 0) = (too_few, said.rejected) {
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
        letters: &Letters<'_>,
        log: &Log,
        found: &mut Vec<Anomaly>,
    ) {
        for key in &self.drained {
            let Some(known) = log.keys.get(*key) else {
                continue;
            };
            for value in known.acknowledged.keys() {
                let offset = known.offsets_of.get(value).and_then(|all| all.first());
                let is_over = offset.is_some_and(|offset| {
                    let said = self.said.get(&(*key, *offset)).copied();
                    let said = said.unwrap_or_default();
                    // A rejected record without a dead letter is reported as a missing dead letter
                    // instead.
                    let has_end = said.accepted > 0 || said.surely_rejected;
                    has_end || letters.contains_key(&(*key, *offset))
                });
                if !is_over {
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
pub fn repeated_letters(history: &History) -> usize {
    let queues = queues(history);
    let letters = queues.values().filter_map(|queue| queue.letters.as_ref());
    let copies = letters.flat_map(BTreeMap::values).map(Vec::len);
    copies.map(|copies| copies - 1).sum()
}

#[cfg(test)]
mod tests {
    use super::super::queue_story::{KEY, Story};
    use super::*;
    use crate::check;

    /// The anomalies in a scenario with one record.
    fn found(live: impl FnOnce(&mut Story)) -> Vec<String> {
        let mut story = Story::default();
        story.sent(7);
        // Another reader has seen the record.
        story.history.poll_ok(5, KEY, vec![(7, 107)]);
        live(&mut story);
        let report = check::all(&story.history);
        report.anomalies.iter().map(Anomaly::name).collect()
    }

    #[test]
    fn a_record_of_an_empty_queue_was_accepted_or_is_a_dead_letter() {
        let settled = |kind, what| {
            found(|story| {
                story.take(1, 100, 150, &[(7, 1)]);
                story.settle(1, kind, 7, what, 200, 250);
                story.end(&[]);
            })
        };
        assert_eq!(settled(Kind::Ok, Settled::Accept), Vec::<String>::new());
        assert_eq!(settled(Kind::Info, Settled::Accept), Vec::<String>::new());
        assert_eq!(settled(Kind::Fail, Settled::Accept), ["unhandled"]);
        assert_eq!(settled(Kind::Ok, Settled::Release), ["unhandled"]);
        assert_eq!(settled(Kind::Ok, Settled::Reject), ["dead-letter-missing"]);
        assert_eq!(found(|story| story.end(&[])), ["unhandled"]);
        assert_eq!(found(|story| story.end(&[(7, 5)])), Vec::<String>::new());
    }

    #[test]
    fn only_what_failed_is_a_dead_letter() {
        let buried = |kind, what, deliveries| {
            found(|story| {
                story.take(1, 100, 150, &[(7, 1)]);
                story.settle(1, kind, 7, what, 200, 250);
                story.end(&[(7, deliveries)]);
            })
        };
        assert_eq!(buried(Kind::Ok, Settled::Accept, 5), ["buried-alive"]);
        assert_eq!(buried(Kind::Ok, Settled::Release, 4), ["given-up-early"]);
        assert_eq!(buried(Kind::Fail, Settled::Reject, 4), ["given-up-early"]);
        for (kind, what, deliveries) in [
            (Kind::Ok, Settled::Release, 5),
            (Kind::Ok, Settled::Reject, 1),
            (Kind::Info, Settled::Reject, 1),
            (Kind::Info, Settled::Accept, 5),
        ] {
            let nothing = Vec::<String>::new();
            assert_eq!(buried(kind, what, deliveries), nothing, "{kind:?} {what:?}");
        }
    }

    #[test]
    fn letters_that_are_there_twice_are_counted() {
        let mut story = Story::default();
        story.end(&[(7, 5), (8, 5), (7, 5)]);
        assert_eq!(repeated_letters(&story.history), 1);
    }

    #[test]
    fn another_value_at_the_offset_of_a_record_is_found() {
        let found = found(|story| {
            story.sent(8);
            story.take(1, 100, 150, &[(8, 1)]);
            // Another reader finds a different value at that offset.
            story.history.poll_ok(6, KEY, vec![(7, 107), (8, 999)]);
            story.settle(1, Kind::Ok, 8, Settled::Accept, 200, 250);
        });
        assert!(
            found.contains(&"inconsistent-offsets".to_owned()),
            "{found:?}"
        );
    }
}
