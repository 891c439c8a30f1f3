//! Records the history to check and the timings to plot.

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use tokio::time::Instant;

use crate::history::{Event, History, Kind, Op, ProcessId};

/// One completed operation, for the timeline.
#[derive(Clone, Debug, Serialize)]
pub struct TimedOp {
    pub process: ProcessId,
    /// `send`, `txn` or `poll`.
    pub f: &'static str,
    pub kind: Kind,
    /// Set for a send to a single partition.
    pub partition: Option<i32>,
    pub began_ms: u64,
    pub ended_ms: u64,
    pub records: usize,
}

/// A fault and its duration.
#[derive(Clone, Debug, Serialize)]
pub struct Span {
    pub fault: String,
    pub began_ms: u64,
    pub ended_ms: u64,
}

/// How a broker answered a [probe](super::probes).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Answer {
    /// The broker does not listen.
    Refused,
    /// The broker did not respond in time, or closed the connection.
    Silent,
    /// The broker does not lead the partition.
    NoLeader,
    /// The broker leads the partition, and a majority has confirmed that.
    Leader,
}

/// A change in the answers of a broker about a partition.
#[derive(Clone, Debug, Serialize)]
pub struct Probe {
    pub at_ms: u64,
    pub broker: i32,
    pub partition: i32,
    pub answer: Answer,
}

/// A change of a partition's replicas.
#[derive(Clone, Debug, Serialize)]
pub struct Placement {
    pub at_ms: u64,
    pub partition: i32,
    pub replicas: Vec<i32>,
}

/// Everything observed during a run.
#[derive(Default)]
pub struct Observed {
    pub history: History,
    pub timed: Vec<TimedOp>,
    pub spans: Vec<Span>,
    /// In the order of their times.
    pub probes: Vec<Probe>,
    /// In the order of their times.
    pub placements: Vec<Placement>,
    /// Client errors, counted by message.
    pub errors: std::collections::BTreeMap<String, u64>,
}

/// Shared by all clients of a run.
pub struct Recorder {
    began: Instant,
    observed: Mutex<Observed>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            observed: Mutex::default(),
        }
    }
}

impl Recorder {
    /// Milliseconds since the run began.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// The observations so far.
    pub fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event to the history.
    pub fn event(&self, process: ProcessId, kind: Kind, op: Op) {
        let event = Event { process, kind, op };
        self.observed().history.events.push(event);
    }

    /// Adds an operation to the timeline.
    pub fn timed(&self, mut timed: TimedOp) {
        timed.ended_ms = self.now_ms();
        self.observed().timed.push(timed);
    }

    /// Records that a broker's answers about a partition have changed.
    pub fn probe(&self, broker: i32, partition: i32, answer: Answer) {
        let mut observed = self.observed();
        observed.probes.push(Probe {
            at_ms: self.now_ms(),
            broker,
            partition,
            answer,
        });
    }

    /// Records a partition's replicas, unless they are unchanged.
    pub fn place(&self, partition: i32, replicas: Vec<i32>) {
        let mut observed = self.observed();
        let last = observed
            .placements
            .iter()
            .rfind(|last| last.partition == partition);
        if last.is_none_or(|last| last.replicas != replicas) {
            observed.placements.push(Placement {
                at_ms: self.now_ms(),
                partition,
                replicas,
            });
        }
    }

    /// Counts a client error.
    pub fn error(&self, error: &dyn std::fmt::Display) {
        // Strip digits, so that errors that differ only in addresses, offsets or times are counted
        // together.
        let text: String = error.to_string().chars().take(120).collect();
        let text = text.replace(|c: char| c.is_ascii_digit(), "");
        *self.observed().errors.entry(text).or_default() += 1;
    }
}
