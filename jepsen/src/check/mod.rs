//! The checkers. Each takes a history and returns the anomalies in it.
//!
//! They share a [`Log`], which records for each key the values seen at each offset, from both
//! acknowledgements and polls.

mod acquisitions;
mod cycles;
mod groups;
pub mod life;
pub mod link;
pub mod liveness;
mod log;
mod messages;
mod order;
mod overtaken;
mod owners;
mod presence;
mod queues;
mod sqs;
pub mod storage;
mod topics;
mod transactions;
mod transfers;

#[cfg(test)]
mod model;
#[cfg(test)]
mod queue_scenario;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::history::{History, Key, Kind, Op, ProcessId, SqsCall, SqsRequest, Value};

pub use acquisitions::acquisitions;
pub use cycles::Cycles;
pub use groups::{committed_offset_went_back, undelivered};
pub use log::Log;
pub use messages::{forwarded_again, messages, missing_messages};
pub use order::{
    int_nonmonotonic_send, int_send_skip, nonmonotonic_poll, nonmonotonic_send, poll_skip,
    reassigned_steps,
};
pub use overtaken::overtaken;
pub use owners::two_owners;
pub use presence::{duplicate, inconsistent_offsets, lost_write, unseen};
pub use queues::{duplicate_dead_letters, unfinished};
pub use sqs::sqs;
pub use topics::topics;
pub use transactions::{aborted_read, fractured_read, precommitted_read};
pub use transfers::transfers;

/// A violated guarantee, and where it occurred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "anomaly")]
pub enum Anomaly {
    /// An acknowledged value is missing although later offsets of its key were read.
    LostWrite {
        key: Key,
        value: Value,
        offset: Option<i64>,
    },
    /// An acknowledged value beyond the last offset read, which no poll returned. It was lost, or
    /// the readers stopped too early. This must not occur if they reached the end.
    Unseen { key: Key, value: Value },
    /// One value at several offsets.
    Duplicate {
        key: Key,
        value: Value,
        offsets: Vec<i64>,
    },
    /// Several values at one offset.
    InconsistentOffsets {
        key: Key,
        offset: i64,
        values: Vec<Value>,
    },
    /// A consumer skipped existing records without a reassignment.
    PollSkip {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
        skipped: Vec<i64>,
    },
    /// A consumer received an offset at or below one that it had already received.
    NonmonotonicPoll {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
    },
    /// A single poll skipped existing records.
    IntPollSkip {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
        skipped: Vec<i64>,
    },
    /// A single poll returned an offset at or below an earlier one in the same poll.
    IntNonmonotonicPoll {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
    },
    /// Two values of one transaction are stored in a key in the opposite order from that in which
    /// they were sent.
    IntNonmonotonicSend {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
    },
    /// A cycle of transactions, each of which read from its predecessor or followed it in the same
    /// process. Lists one value of each transaction.
    G1c { values: Vec<Value> },
    /// A later send of one process got an offset at or below that of an earlier send.
    NonmonotonicSend {
        process: ProcessId,
        key: Key,
        from: i64,
        to: i64,
    },
    /// A value first appears in the log after one that the same client sent later.
    Overtaken {
        process: ProcessId,
        key: Key,
        value: Value,
        offset: i64,
        by: Value,
    },
    /// A value of an aborted transaction, or of a send that definitely failed, was read (G1a).
    AbortedRead {
        process: ProcessId,
        key: Key,
        value: Value,
    },
    /// A value was read before the commit of its transaction was requested.
    PrecommittedRead {
        process: ProcessId,
        key: Key,
        value: Value,
    },
    /// Only some values of a transaction with an unknown outcome are visible, although the readers
    /// reached the end.
    FracturedRead { seen: Value, missing: Value },
    /// A group's coordinator returned an offset below one that was committed before the request.
    CommittedOffsetWentBack {
        group: String,
        key: Key,
        from: i64,
        to: Option<i64>,
    },
    /// An acknowledged value below a group's committed offset was never delivered to any member.
    Undelivered {
        group: String,
        key: Key,
        value: Value,
        committed: i64,
    },
    /// Two members of a group owned a partition in the same generation.
    TwoOwners {
        group: String,
        generation: i32,
        key: Key,
        processes: [ProcessId; 2],
    },
    /// A transfer is visible in one account but not in the other.
    TornTransfer {
        process: ProcessId,
        bank: String,
        number: Value,
        missing: String,
    },
    /// A bank's balances do not add up to its opening total.
    WrongTotal {
        process: ProcessId,
        bank: String,
        total: i64,
        expected: i64,
    },
    /// A reader saw an earlier state of an account after a later one.
    AccountWentBack {
        process: ProcessId,
        account: String,
        from: Option<Value>,
        to: Value,
    },
    /// An acknowledged transfer is missing at the end.
    LostTransfer { bank: String, number: Value },
    /// Two members of a share group held the lock on a record at the same time.
    TwoHolders {
        group: String,
        key: Key,
        offset: i64,
        processes: [ProcessId; 2],
    },
    /// A record was delivered again after its acknowledgement was confirmed.
    HandedOutAgain {
        group: String,
        key: Key,
        offset: i64,
        process: ProcessId,
    },
    /// A record was redelivered without an increase in its delivery count.
    DeliveriesWentBack {
        group: String,
        key: Key,
        offset: i64,
        from: i64,
        to: i64,
    },
    /// The queue is empty, but no member processed this acknowledged value.
    Unhandled {
        group: String,
        key: Key,
        value: Value,
    },
    /// A record whose rejection was confirmed has no dead letter.
    DeadLetterMissing {
        group: String,
        key: Key,
        offset: i64,
    },
    /// A record that a member processed has a dead letter.
    BuriedAlive {
        group: String,
        key: Key,
        offset: i64,
    },
    /// A record that was never rejected became a dead letter before reaching the delivery limit.
    GivenUpEarly {
        group: String,
        key: Key,
        offset: i64,
        deliveries: i64,
    },
    /// A confirmed message has left its queue without a settlement.
    LostMessage { queue: String, value: Value },
    /// A message that was rejected, expired or overflowed did not reach the dead-letter queue.
    LostDeadLetter { queue: String, value: Value },
    /// A message became a dead letter without a cause, or although it was accepted.
    UnjustifiedDeadLetter { queue: String, value: Value },
    /// A message was delivered from a queue to which it was not published.
    LeakedMessage { queue: String, value: Value },
    /// A message was delivered before its delay or its time to live had passed.
    EarlyMessage {
        queue: String,
        value: Value,
        early_ms: u64,
    },
    /// A message was delivered twice without the flag `redelivered`, or with one receive count.
    DuplicateMessage { queue: String, value: Value },
    /// A message was delivered after its settlement was known to be committed.
    SettledMessageReturned {
        queue: String,
        value: Value,
        process: ProcessId,
    },
    /// The brokers vouched for two settlements of one message.
    SettledTwice {
        queue: String,
        value: Value,
        processes: [ProcessId; 2],
    },
    /// A message was received again before its visibility timeout had ended.
    VisibleEarly { queue: String, value: Value },
    /// A FIFO queue stored a message twice, although both sends had one deduplication id.
    NotDeduplicated { queue: String, value: Value },
    /// A FIFO queue numbered a message below its predecessor in the group, or delivered it while
    /// that one was neither deleted nor before it in the same response.
    GroupOutOfOrder { queue: String, value: Value },
    /// Two topics got the same id.
    TopicIdReused { topic: String, id: String },
    /// A topic whose deletion was acknowledged still exists at the end.
    DeletedTopicThere { topic: String, id: String },
    /// A topic that was created and never deleted is missing at the end.
    CreatedTopicMissing { topic: String, id: String },
}

impl Anomaly {
    /// The anomaly's Jepsen-style name, in lower case.
    #[must_use]
    pub fn name(&self) -> String {
        let named = serde_json::to_value(self).unwrap_or_default();
        named["anomaly"].as_str().unwrap_or_default().to_owned()
    }
}

/// All anomalies of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub anomalies: Vec<Anomaly>,
    /// The number of acknowledged sends, transfers and publishes that were checked. A history
    /// without any proves nothing.
    pub acknowledged_count: usize,
    /// The number of distinct (key, offset) pairs, account snapshots and deliveries that were read.
    pub read_count: usize,
    /// Counts of behaviours that are surprising but allowed by Kafka's protocol.
    pub allowed: BTreeMap<&'static str, usize>,
}

impl Report {
    /// Whether the history is non-trivial and has no anomalies.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.anomalies.is_empty() && self.acknowledged_count > 0 && self.read_count > 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (acknowledged, read) = (self.acknowledged_count, self.read_count);
        writeln!(
            out,
            "{} anomalies, {acknowledged} acknowledged, {read} read",
            self.anomalies.len()
        )?;
        for (what, count) in self.allowed.iter().filter(|(_, count)| **count > 0) {
            writeln!(out, "  allowed: {what}, {count} times")?;
        }
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for anomaly in &self.anomalies {
            *counts.entry(anomaly.name()).or_default() += 1;
        }
        for (name, count) in counts {
            writeln!(out, "  {count} {name}")?;
        }
        for anomaly in self.anomalies.iter().take(20) {
            writeln!(out, "  {anomaly:?}")?;
        }
        Ok(())
    }
}

fn count_ok(history: &History, of: impl Fn(&Op) -> bool) -> usize {
    let events = history.events.iter();
    events.filter(|e| e.kind == Kind::Ok && of(&e.op)).count()
}

/// Runs every checker.
#[must_use]
pub fn all(history: &History) -> Report {
    let log = Log::of(history);
    let mut anomalies = lost_write(&log);
    anomalies.extend(unseen(&log));
    anomalies.extend(duplicate(&log));
    anomalies.extend(inconsistent_offsets(&log));
    anomalies.extend(poll_skip(history, &log));
    anomalies.extend(nonmonotonic_poll(history));
    anomalies.extend(nonmonotonic_send(history));
    anomalies.extend(int_nonmonotonic_send(history));
    anomalies.extend(overtaken(&log, false));
    anomalies.extend(aborted_read(history));
    anomalies.extend(precommitted_read(history));
    anomalies.extend(fractured_read(history, &log));
    anomalies.extend(committed_offset_went_back(history));
    anomalies.extend(undelivered(history, &log));
    anomalies.extend(two_owners(history));
    anomalies.extend(transfers(history));
    anomalies.extend(acquisitions(history));
    anomalies.extend(unfinished(history, &log));
    anomalies.extend(messages(history));
    anomalies.extend(sqs(history));
    anomalies.extend(topics(history));
    let cycles = Cycles::of(history, &log);
    anomalies.extend(cycles.g1c.into_iter().map(|values| Anomaly::G1c { values }));
    let (skips, back) = reassigned_steps(history, &log);
    let allowed = BTreeMap::from([
        ("poll-skip across an assignment", skips),
        ("nonmonotonic-poll across an assignment", back),
        ("int-send-skip", int_send_skip(history, &log)),
        ("overtaken after a repetition", overtaken(&log, true).len()),
        (
            "dead letters written again",
            duplicate_dead_letters(history),
        ),
        ("messages forwarded again", forwarded_again(history)),
        ("G0", cycles.g0),
        ("G1c by write order", cycles.g1c_by_write_order),
    ]);
    Report {
        anomalies,
        acknowledged_count: log.acknowledged_count()
            + count_ok(history, |op| {
                matches!(
                    op,
                    Op::Transfer { .. }
                        | Op::Publish { .. }
                        | Op::Sqs(SqsCall {
                            request: SqsRequest::Send { .. },
                            ..
                        })
                )
            }),
        read_count: log.read_count()
            + count_ok(history, |op| {
                matches!(
                    op,
                    Op::Snapshot { .. }
                        | Op::Deliver { .. }
                        | Op::Sqs(SqsCall {
                            request: SqsRequest::Receive { .. },
                            ..
                        })
                )
            }),
        allowed,
    }
}
