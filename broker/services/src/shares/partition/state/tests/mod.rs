//! Checks the share partition state machine, and a replica that applies its steps, against a model
//! with one state per offset.

mod cases;
mod release;

use super::acquire::Acquisition;
use super::*;
use crate::shares::partition::config::DEFAULT;
use crate::shares::partition::{AcquiredRange, FetchLimits};
use std::sync::Arc;
use tidelog_storage::batch::{BatchBuilder, BatchHeader};
use tidelog_storage::log::ShareChange;

const MEMBERS: [&str; 3] = ["ann", "ben", "cleo"];

fn limits(records: usize, is_strict: bool) -> FetchLimits {
    FetchLimits {
        records,
        is_strict,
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
    Available {
        deliveries: u16,
        not_before: i64,
    },
    Acquired {
        deliveries: u16,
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
struct Fixture {
    config: SharePartitionConfig,
    now: Moment,
    /// The ranges that a read finds, in offset order.
    log: Vec<FoundRange>,
    log_start: i64,
    state: State,
    model: Model,
    replica: ShareProgress,
    replica_model: Model,
    in_flight: Vec<(ShareStep, Model)>,
    steps: usize,
}

impl Fixture {
    fn new(config: SharePartitionConfig) -> Fixture {
        let now = Moment {
            monotonic_ms: 0,
            wall_ms: 1_000_000,
        };
        let progress = ShareProgress::begin(7, 0);
        Fixture {
            config,
            now,
            log: Vec::new(),
            log_start: 0,
            state: State::new(progress.clone(), &config, now),
            model: Model::default(),
            replica: progress,
            replica_model: Model::default(),
            in_flight: Vec::new(),
            steps: 0,
        }
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |part| part.last + 1)
    }

    /// Appends a batch, or an undeliverable range.
    fn append(&mut self, count: usize, is_batch: bool) {
        let first = self.end();
        self.log.push(FoundRange {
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
        let in_flight = self.in_flight.iter_mut().map(|(_, model)| model);
        in_flight.chain([&mut self.model, &mut self.replica_model])
    }

    fn apply(&mut self, step: ShareStep) {
        if step.is_empty() {
            return;
        }
        self.steps += 1;
        // Merge every third step into the previous change.
        if self.steps.is_multiple_of(3)
            && let Some((last, model)) = self.in_flight.last_mut()
        {
            self.state.amend(&step, &self.config, self.now);
            last.join(step);
            *model = self.model.clone();
            return;
        }
        self.state.advance(&step, &self.config, self.now);
        self.in_flight.push((step, self.model.clone()));
    }

    /// Applies the first `count` in-flight changes to the replica.
    fn replicate(&mut self, count: usize) {
        let count = count.min(self.in_flight.len());
        for (step, model) in self.in_flight.drain(..count) {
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
        self.in_flight.clear();
        self.model = self.replica_model.clone();
        let lock_end = self.now.monotonic_ms + self.config.lock_ms;
        for record in &mut self.model.records {
            if let Record::Acquired { until, .. } = record {
                *until = lock_end;
            }
        }
        self.state = State::new(self.replica.clone(), &self.config, self.now);
        self.sync_log_start();
    }

    fn acquire(&mut self, member: &'static str, limits: FetchLimits) -> Vec<AcquiredRange> {
        self.state.expire_backoffs(self.now);
        let offset_ranges = self.state.offset_ranges(limits.records, 0, &self.config);
        let is_requested = |part: &&FoundRange| {
            let overlaps = |(first, last): &(i64, i64)| part.first <= *last && *first <= part.last;
            offset_ranges.iter().any(overlaps)
        };
        let found: Vec<FoundRange> = self.log.iter().filter(is_requested).copied().collect();
        let request = AcquireRequest {
            member: &Arc::from(member),
            limits,
            delay_ms: 0,
            log_end: self.end(),
        };
        let out = self.state.acquire(&found, request, &self.config, self.now);
        self.check_acquisition(member, limits, &found, &out);
        self.apply(out.step);
        out.ranges
    }

    fn check_acquisition(
        &mut self,
        member: &'static str,
        limits: FetchLimits,
        found: &[FoundRange],
        out: &Acquisition,
    ) {
        let (now, config) = (self.now, self.config);
        for state_batch in out
            .step
            .state_batches
            .iter()
            .filter(|state_batch| state_batch.state == ShareState::Done)
        {
            for offset in state_batch.first..=state_batch.last {
                let part = self.log.iter().find(|part| part.last >= offset);
                assert!(
                    part.is_some_and(|part| part.batch.is_none()),
                    "{offset} is skipped"
                );
                let record = &mut self.model.records[offset as usize];
                self.model.lost += u64::from(matches!(
                    record,
                    Record::Available {
                        deliveries: 1..,
                        ..
                    }
                ));
                *record = Record::Done;
            }
        }
        let mut taken = 0;
        for range in &out.ranges {
            for offset in range.first..=range.last {
                let batch = out.batches.iter().map(|index| &found[*index]);
                let mut batch = batch.filter(|part| (part.first..=part.last).contains(&offset));
                assert!(
                    batch.next().is_some_and(|part| part.batch.is_some()),
                    "{offset}"
                );
                let record = &mut self.model.records[offset as usize];
                let deliveries = match record {
                    Record::New => 1,
                    Record::Available {
                        deliveries,
                        not_before,
                    } if *not_before <= now.wall_ms => *deliveries + 1,
                    other => panic!("{offset} was acquired in state {other:?}"),
                };
                assert_eq!(range.deliveries, deliveries);
                assert!(config.delivery_limit.is_none_or(|max| deliveries <= max));
                *record = Record::Acquired {
                    deliveries,
                    member,
                    until: now.monotonic_ms + config.lock_ms,
                };
                taken += 1;
            }
            let is_last = range.deliveries > 1 && config.is_exhausted(range.deliveries);
            assert!(
                !is_last || (taken == 1 && out.ranges.len() == 1),
                "the final delivery is not isolated: {out:?}"
            );
        }
        assert!(!limits.is_strict || taken <= limits.records);
    }

    /// Models the release of a record.
    fn model_release(&mut self, offset: i64, deliveries: u16) {
        let record = if self.config.is_exhausted(deliveries) {
            self.model.exhausted += 1;
            self.archived_state()
        } else {
            let not_before = self.config.retry_at(deliveries, self.now.wall_ms);
            Record::Available {
                deliveries,
                not_before,
            }
        };
        self.model.records[offset as usize] = record;
    }

    fn archived_state(&self) -> Record {
        match self.config.dead_letters {
            true => Record::Dead,
            false => Record::Done,
        }
    }

    /// The offsets that `member` has acquired, with their delivery counts.
    fn acquired_by(&self, member: &str) -> Vec<(i64, u16)> {
        let records = self.model.records.iter().enumerate();
        let acquired = records.filter_map(|(offset, record)| match record {
            Record::Acquired {
                deliveries,
                member: holder,
                ..
            } if *holder == member => Some((offset as i64, *deliveries)),
            _ => None,
        });
        acquired.collect()
    }

    fn acknowledge(
        &mut self,
        member: &'static str,
        offsets: &[(i64, u16)],
        kinds: &[AcknowledgeType],
    ) {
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
        let (now, config) = (self.now, self.config);
        let result = self
            .state
            .acknowledge(member, &all, &config, now)
            .expect("its own records");
        self.state
            .renew(&result.renewed, now.monotonic_ms + config.lock_ms);
        for ((offset, deliveries), kind) in offsets.iter().zip(kinds.iter().cycle()) {
            match kind {
                AcknowledgeType::Accept => self.model.accepted += 1,
                AcknowledgeType::Reject => self.model.rejected += 1,
                AcknowledgeType::Release => {
                    self.model_release(*offset, *deliveries);
                    continue;
                }
                AcknowledgeType::Renew => {
                    self.model.records[*offset as usize] = Record::Acquired {
                        deliveries: *deliveries,
                        member,
                        until: now.monotonic_ms + config.lock_ms,
                    };
                    continue;
                }
                AcknowledgeType::Gap => {}
            }
            let is_rejected = *kind == AcknowledgeType::Reject;
            let record = if is_rejected {
                self.archived_state()
            } else {
                Record::Done
            };
            self.model.records[*offset as usize] = record;
        }
        self.apply(result.step);
    }

    fn advance_time(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.wall_ms += ms as i64;
        let step = self.state.expire_locks(&self.config, self.now);
        for offset in 0..self.model.records.len() {
            if let Record::Acquired {
                deliveries, until, ..
            } = self.model.records[offset]
                && until <= self.now.monotonic_ms
            {
                self.model_release(offset as i64, deliveries);
            }
        }
        self.apply(step);
    }

    fn release(&mut self, member: &'static str) {
        for (offset, deliveries) in self.acquired_by(member) {
            self.model_release(offset, deliveries);
        }
        let step = self.state.release(member, &self.config, self.now);
        self.apply(step);
    }

    /// Deletes the log below `start`.
    fn delete_below(&mut self, start: i64) {
        self.log_start = self.log_start.max(start.min(self.end()));
        self.sync_log_start();
    }

    fn sync_log_start(&mut self) {
        for record in &mut self.model.records[..self.log_start as usize] {
            if !matches!(record, Record::Done | Record::Dead) {
                self.model.lost += 1;
                *record = Record::Done;
            }
        }
        let step = self.state.advance_log_start(self.log_start);
        self.apply(step);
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
                    ShareState::Available {
                        delivery_count: deliveries,
                        not_before_ms,
                    },
                    Record::Available {
                        deliveries: tries,
                        not_before,
                    },
                ) => deliveries == tries && not_before_ms == not_before,
                (
                    ShareState::Acquired {
                        delivery_count: deliveries,
                        member: holder,
                    },
                    Record::Acquired {
                        deliveries: tries,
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
        let (totals, model) = (progress.totals, &self.model);
        let actual = (
            totals.acknowledged,
            totals.rejected,
            totals.exhausted,
            totals.lost,
        );
        assert_eq!(
            actual,
            (model.accepted, model.rejected, model.exhausted, model.lost)
        );
        assert!(progress.counts().in_flight() <= self.config.max_in_flight);
    }
}
