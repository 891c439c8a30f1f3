//! Checks the share partition state machine, and a replica that applies its steps, against a model
//! with one state per offset.

mod cases;
mod release;

use super::hand_out::HandOut;
use super::*;
use crate::shares::queue::rules::DEFAULT;
use crate::shares::queue::{AcquiredRange, Appetite};
use std::sync::Arc;
use tidelog_storage::batch::{BatchBuilder, BatchHeader};
use tidelog_storage::log::ShareChange;

const MEMBERS: [&str; 3] = ["ann", "ben", "cleo"];

fn appetite(records: usize, strictly: bool) -> Appetite {
    Appetite {
        records,
        strictly,
        bytes: usize::MAX,
        at_least_one: true,
    }
}

fn header(first: i64, count: usize) -> BatchHeader {
    let mut batch = BatchBuilder::new(first, 0, 1, None);
    (0..count).for_each(|_| batch.push(b"", Some(b"job")));
    BatchHeader::parse(&batch.finish()).expect("a batch")
}

#[derive(Debug, Clone, PartialEq)]
enum Record {
    New,
    Tried {
        tries: u16,
        not_before: i64,
    },
    Held {
        tries: u16,
        member: &'static str,
        until: u64,
    },
    Dead,
    Done,
}

/// The expected state of each record, and the expected count of each outcome.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    records: Vec<Record>,
    accepted: u64,
    rejected: u64,
    exhausted: u64,
    lost: u64,
}

/// A log, a share partition, and a replica that lags by the `in_flight` changes.
struct World {
    rules: Rules,
    now: Moment,
    /// The ranges that a read finds, in offset order.
    log: Vec<Found>,
    log_start: i64,
    state: State,
    model: Model,
    replica: ShareProgress,
    replica_model: Model,
    under_way: Vec<(ShareStep, Model)>,
    decisions: usize,
}

impl World {
    fn new(rules: Rules) -> World {
        let now = Moment {
            run_ms: 0,
            wall_ms: 1_000_000,
        };
        let progress = ShareProgress::begin(7, 0);
        World {
            rules,
            now,
            log: Vec::new(),
            log_start: 0,
            state: State::new(progress.clone(), &rules, now),
            model: Model::default(),
            replica: progress,
            replica_model: Model::default(),
            under_way: Vec::new(),
            decisions: 0,
        }
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |part| part.last + 1)
    }

    /// Appends a batch, or an undeliverable range.
    fn append(&mut self, count: usize, is_batch: bool) {
        let first = self.end();
        self.log.push(Found {
            first,
            last: first + count as i64 - 1,
            batch: is_batch.then(|| header(first, count)),
        });
        let new = vec![Record::New; count];
        // Model snapshots taken when the log was shorter get the new records too.
        for model in self.models() {
            model.records.extend(new.iter().cloned());
        }
    }

    fn models(&mut self) -> impl Iterator<Item = &mut Model> {
        let under_way = self.under_way.iter_mut().map(|(_, model)| model);
        under_way.chain([&mut self.model, &mut self.replica_model])
    }

    fn decide(&mut self, step: ShareStep) {
        if step.is_empty() {
            return;
        }
        self.decisions += 1;
        // Merge every third step into the previous change.
        if self.decisions.is_multiple_of(3)
            && let Some((last, model)) = self.under_way.last_mut()
        {
            self.state.amend(&step, &self.rules, self.now);
            last.join(step);
            *model = self.model.clone();
            return;
        }
        self.state.advance(&step, &self.rules, self.now);
        self.under_way.push((step, self.model.clone()));
    }

    /// Applies the first `count` in-flight changes to the replica.
    fn replicate(&mut self, count: usize) {
        let count = count.min(self.under_way.len());
        for (step, model) in self.under_way.drain(..count) {
            let change = ShareChange::Advance {
                group: "g".to_owned(),
                follows: self.replica.version,
                step,
            };
            let Ok(ShareChange::Advance { step, .. }) = ShareChange::from_bytes(&change.to_bytes())
            else {
                panic!("{change:?} does not round-trip");
            };
            self.replica.advance(&step);
            self.replica_model = model;
        }
    }

    /// Simulates a new leader that resumes from the replica's state.
    fn fail_over(&mut self) {
        self.under_way.clear();
        self.model = self.replica_model.clone();
        let lock_end = self.now.run_ms + self.rules.lock_ms;
        for record in &mut self.model.records {
            if let Record::Held { until, .. } = record {
                *until = lock_end;
            }
        }
        self.state = State::new(self.replica.clone(), &self.rules, self.now);
        self.follow_log();
    }

    fn take(&mut self, member: &'static str, appetite: Appetite) -> Vec<AcquiredRange> {
        self.state.end_pauses(self.now);
        let places = self.state.places(appetite.records, 0, &self.rules);
        let is_wanted = |part: &&Found| {
            let meets = |(first, last): &(i64, i64)| part.first <= *last && *first <= part.last;
            places.iter().any(meets)
        };
        let found: Vec<Found> = self.log.iter().filter(is_wanted).copied().collect();
        let wants = Wants {
            member: &Arc::from(member),
            appetite,
            delay_ms: 0,
            log_end: self.end(),
        };
        let out = self.state.hand_out(&found, wants, &self.rules, self.now);
        self.note_hand_out(member, appetite, &found, &out);
        self.decide(out.step);
        out.ranges
    }

    fn note_hand_out(
        &mut self,
        member: &'static str,
        appetite: Appetite,
        found: &[Found],
        out: &HandOut,
    ) {
        let (now, rules) = (self.now, self.rules);
        for run in out
            .step
            .runs
            .iter()
            .filter(|run| run.state == ShareState::Done)
        {
            for offset in run.first..=run.last {
                let part = self.log.iter().find(|part| part.last >= offset);
                assert!(
                    part.is_some_and(|part| part.batch.is_none()),
                    "{offset} is skipped"
                );
                let record = &mut self.model.records[offset as usize];
                self.model.lost += u64::from(matches!(record, Record::Tried { tries: 1.., .. }));
                *record = Record::Done;
            }
        }
        let mut taken = 0;
        for range in &out.ranges {
            for offset in range.first..=range.last {
                let batch = out.batches.iter().map(|place| &found[*place]);
                let mut batch = batch.filter(|part| (part.first..=part.last).contains(&offset));
                assert!(
                    batch.next().is_some_and(|part| part.batch.is_some()),
                    "{offset}"
                );
                let record = &mut self.model.records[offset as usize];
                let tries = match record {
                    Record::New => 1,
                    Record::Tried { tries, not_before } if *not_before <= now.wall_ms => *tries + 1,
                    other => panic!("{offset} was acquired in state {other:?}"),
                };
                assert_eq!(range.deliveries, tries);
                assert!(rules.deliveries_max.is_none_or(|max| tries <= max));
                *record = Record::Held {
                    tries,
                    member,
                    until: now.run_ms + rules.lock_ms,
                };
                taken += 1;
            }
            let is_last = range.deliveries > 1 && rules.is_last(range.deliveries);
            assert!(
                !is_last || (taken == 1 && out.ranges.len() == 1),
                "the final delivery is not isolated: {out:?}"
            );
        }
        assert!(!appetite.strictly || taken <= appetite.records);
    }

    /// Models the release of a record.
    fn back(&mut self, offset: i64, tries: u16) {
        let record = if self.rules.is_last(tries) {
            self.model.exhausted += 1;
            self.given_up()
        } else {
            let not_before = self.rules.retry_at(tries, self.now.wall_ms);
            Record::Tried { tries, not_before }
        };
        self.model.records[offset as usize] = record;
    }

    fn given_up(&self) -> Record {
        match self.rules.dead_letters {
            true => Record::Dead,
            false => Record::Done,
        }
    }

    /// The offsets that `member` has acquired, with their delivery counts.
    fn held_by(&self, member: &str) -> Vec<(i64, u16)> {
        let records = self.model.records.iter().enumerate();
        let held = records.filter_map(|(offset, record)| match record {
            Record::Held {
                tries,
                member: holder,
                ..
            } if *holder == member => Some((offset as i64, *tries)),
            _ => None,
        });
        held.collect()
    }

    fn answer(&mut self, member: &'static str, offsets: &[(i64, u16)], kinds: &[AcknowledgeType]) {
        // Group consecutive offsets, with one type per offset.
        let mut all: Vec<Acknowledgement> = Vec::new();
        for ((offset, _), kind) in offsets.iter().zip(kinds.iter().cycle()) {
            match all.last_mut() {
                Some(last) if last.last + 1 == *offset => {
                    last.last = *offset;
                    last.types.push(*kind);
                }
                _ => all.push(Acknowledgement {
                    first: *offset,
                    last: *offset,
                    types: vec![*kind],
                }),
            }
        }
        let (now, rules) = (self.now, self.rules);
        let answer = self
            .state
            .acknowledge(member, &all, &rules, now)
            .expect("its own records");
        self.state
            .renew(&answer.renewed, now.run_ms + rules.lock_ms);
        for ((offset, tries), kind) in offsets.iter().zip(kinds.iter().cycle()) {
            match kind {
                AcknowledgeType::Accept => self.model.accepted += 1,
                AcknowledgeType::Reject => self.model.rejected += 1,
                AcknowledgeType::Release => {
                    self.back(*offset, *tries);
                    continue;
                }
                AcknowledgeType::Renew => {
                    self.model.records[*offset as usize] = Record::Held {
                        tries: *tries,
                        member,
                        until: now.run_ms + rules.lock_ms,
                    };
                    continue;
                }
                AcknowledgeType::Gap => {}
            }
            let is_rejected = *kind == AcknowledgeType::Reject;
            let record = if is_rejected {
                self.given_up()
            } else {
                Record::Done
            };
            self.model.records[*offset as usize] = record;
        }
        self.decide(answer.step);
    }

    fn pass(&mut self, ms: u64) {
        self.now.run_ms += ms;
        self.now.wall_ms += ms as i64;
        let step = self.state.end_locks(&self.rules, self.now);
        for offset in 0..self.model.records.len() {
            if let Record::Held { tries, until, .. } = self.model.records[offset]
                && until <= self.now.run_ms
            {
                self.back(offset as i64, tries);
            }
        }
        self.decide(step);
    }

    fn release(&mut self, member: &'static str) {
        for (offset, tries) in self.held_by(member) {
            self.back(offset, tries);
        }
        let step = self.state.release(member, &self.rules, self.now);
        self.decide(step);
    }

    /// Deletes the log below `start`.
    fn lose_below(&mut self, start: i64) {
        self.log_start = self.log_start.max(start.min(self.end()));
        self.follow_log();
    }

    fn follow_log(&mut self) {
        for record in &mut self.model.records[..self.log_start as usize] {
            if !matches!(record, Record::Done | Record::Dead) {
                self.model.lost += 1;
                *record = Record::Done;
            }
        }
        let step = self.state.begin_log_at(self.log_start);
        self.decide(step);
    }

    /// Asserts that the state machine matches the model.
    fn check(&self) {
        let progress = self.state.progress();
        for (offset, record) in self.model.records.iter().enumerate() {
            let state = progress.state_of(offset as i64);
            let is_same = match (&state, record) {
                (ShareState::New, Record::New)
                | (ShareState::Done, Record::Done)
                | (ShareState::Dead { .. }, Record::Dead) => true,
                (
                    ShareState::Tried {
                        deliveries,
                        not_before_ms,
                    },
                    Record::Tried { tries, not_before },
                ) => deliveries == tries && not_before_ms == not_before,
                (
                    ShareState::Held {
                        deliveries,
                        member: holder,
                    },
                    Record::Held {
                        tries,
                        member,
                        until,
                    },
                ) => {
                    let end = self.state.lock_end(offset as i64);
                    deliveries == tries && **holder == **member && end == Some(*until)
                }
                _ => false,
            };
            assert!(is_same, "{offset} is {state:?}, expected {record:?}");
        }
        let (tally, model) = (progress.tally, &self.model);
        let known = (
            tally.acknowledged,
            tally.rejected,
            tally.exhausted,
            tally.lost,
        );
        assert_eq!(
            known,
            (model.accepted, model.rejected, model.exhausted, model.lost)
        );
        assert!(progress.counts().under_way() <= self.rules.under_way_max);
    }
}
