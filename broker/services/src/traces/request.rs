//! The trace data that is collected while a request is handled.

use super::sampler::Sampler;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tidelog_broker_metadata::metadata::Topic;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::Slice;
use uuid::Uuid;

/// A client request that writes or reads records.
#[derive(Debug)]
pub struct RequestTrace {
    pub client_id: String,
    pub sampler: Sampler,
    pub began: Instant,
    steps: Mutex<Vec<Step>>,
}

/// Batches of one partition that a request has written or read.
#[derive(Debug)]
pub struct Step {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    /// One or more complete batches.
    pub batches: Bytes,
    pub kind: StepKind,
}

#[derive(Debug)]
pub enum StepKind {
    Write {
        proposed: Instant,
        append_result: AppendResult,
    },
    Read {
        /// When records became available.
        found: Instant,
        /// If set, only the offsets in these inclusive ranges were delivered to the client.
        only: Option<Vec<(i64, i64)>>,
    },
}

/// The result of an append and the time it became known. Empty until then.
#[derive(Debug, Clone, Default)]
pub struct AppendResult(Arc<OnceLock<(Instant, Result<i64, Failure>)>>);

/// Why a batch was not written: an error class and a human-readable reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub class: &'static str,
    pub reason: String,
}

impl RequestTrace {
    pub fn new(client_id: String, sampler: Sampler, began: Instant) -> RequestTrace {
        RequestTrace {
            client_id,
            sampler,
            began,
            steps: Mutex::default(),
        }
    }

    /// Records a proposed batch if it may belong to a trace. The caller must report the result as
    /// soon as it is known.
    pub fn record_write(
        &self,
        topic: &Topic,
        partition: i32,
        batch: Bytes,
    ) -> Option<AppendResult> {
        let header = BatchHeader::parse(&batch).ok()?;
        if !self.sampler.may_be_traced(&header, &batch) {
            return None;
        }
        let append_result = AppendResult::default();
        let kind = StepKind::Write {
            proposed: Instant::now(),
            append_result: append_result.clone(),
        };
        self.push_step(topic, partition, batch, kind);
        Some(append_result)
    }

    /// Records the batches fetched from a partition. `waited` is the time spent waiting for
    /// records.
    pub fn record_read(&self, topic: &Topic, partition: i32, records: &[Slice], waited: Duration) {
        self.record_partial_read((topic, partition), records, None, waited);
    }

    /// Like [`record_read`](Self::record_read), but only the inclusive offset ranges in `only` were
    /// delivered.
    pub fn record_partial_read(
        &self,
        (topic, partition): (&Topic, i32),
        records: &[Slice],
        only: Option<&[(i64, i64)]>,
        waited: Duration,
    ) {
        for slice in records {
            let kind = StepKind::Read {
                found: self.began + waited,
                only: only.map(<[_]>::to_vec),
            };
            self.push_step(topic, partition, slice.bytes().clone(), kind);
        }
    }

    fn push_step(&self, topic: &Topic, partition: i32, batches: Bytes, kind: StepKind) {
        self.steps.lock().push(Step {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            batches,
            kind,
        });
    }

    /// Takes the recorded steps.
    pub fn steps(&self) -> Vec<Step> {
        std::mem::take(&mut self.steps.lock())
    }
}

impl StepKind {
    /// Whether the step covers the record at `offset`.
    pub fn has(&self, offset: i64) -> bool {
        match self {
            StepKind::Read {
                only: Some(only), ..
            } => only
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&offset)),
            _ => true,
        }
    }
}

impl AppendResult {
    pub fn set(&self, outcome: Result<i64, Failure>) {
        let _ = self.0.set((Instant::now(), outcome));
    }

    pub fn get(&self) -> Option<&(Instant, Result<i64, Failure>)> {
        self.0.get()
    }
}
