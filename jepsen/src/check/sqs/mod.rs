//! Checks the `sqs` workload: delays, visibility timeouts, deletions, and the order and the
//! deduplication of FIFO queues. Only what the times of the requests prove is an anomaly.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::Anomaly;
use crate::history::{History, Kind, Op, ProcessId, SqsCall, SqsMessage, SqsRequest, Value};

/// Clients and brokers round their clocks, and a leader reads its clock once for many requests.
const TOLERANCE_MS: u64 = 20;

struct Delivery<'a> {
    process: ProcessId,
    call: &'a SqsCall,
    receive_count: u64,
    /// The messages before this one in the response.
    earlier: &'a [SqsMessage],
    invisible_until_ms: u64,
}

/// What happened to one value in one queue.
#[derive(Default)]
struct Life<'a> {
    /// `None` if the value was never sent.
    due_ms: Option<u64>,
    is_acknowledged: bool,
    predecessor: Option<Value>,
    sequences: BTreeSet<u64>,
    deliveries: Vec<Delivery<'a>>,
    /// The start of the first deletion that was not refused.
    maybe_deleted_ms: Option<u64>,
    /// The end of the first successful deletion.
    deleted_ms: Option<u64>,
}

#[derive(Default)]
struct Queue<'a> {
    lives: BTreeMap<Value, Life<'a>>,
    last_of_group: BTreeMap<u64, Value>,
    is_drained: bool,
}

impl<'a> Queue<'a> {
    fn observe(&mut self, process: ProcessId, kind: Kind, call: &'a SqsCall) {
        match &call.request {
            SqsRequest::Send {
                value,
                group,
                delay_ms,
                sequence,
            } => {
                let life = self.lives.entry(*value).or_default();
                if life.due_ms.is_none() {
                    life.due_ms = Some(call.began_ms + delay_ms);
                    life.predecessor =
                        group.and_then(|group| self.last_of_group.insert(group, *value));
                }
                life.is_acknowledged |= kind == Kind::Ok;
                life.sequences.extend(sequence);
            }
            SqsRequest::Receive {
                visibility_ms,
                messages,
            } => {
                for (at, message) in messages.iter().enumerate() {
                    let life = self.lives.entry(message.value).or_default();
                    life.sequences.extend(message.sequence);
                    life.deliveries.push(Delivery {
                        process,
                        call,
                        receive_count: message.receive_count,
                        earlier: &messages[..at],
                        invisible_until_ms: call.began_ms + visibility_ms,
                    });
                }
            }
            SqsRequest::Change {
                message,
                visibility_ms,
            } => {
                let mut all = self
                    .lives
                    .entry(message.value)
                    .or_default()
                    .deliveries
                    .iter_mut();
                // A broker repeats a change after an election, so even a refused one may have applied.
                if let Some(delivery) = all.find(|each| each.receive_count == message.receive_count)
                    && (kind == Kind::Ok
                        || call.began_ms + visibility_ms < delivery.invisible_until_ms)
                {
                    delivery.invisible_until_ms = call.began_ms + visibility_ms;
                }
            }
            SqsRequest::Delete { .. } if kind == Kind::Fail => {}
            SqsRequest::Delete { value } => {
                let life = self.lives.entry(*value).or_default();
                life.maybe_deleted_ms =
                    Some(life.maybe_deleted_ms.unwrap_or(u64::MAX).min(call.began_ms));
                life.deleted_ms = life
                    .deleted_ms
                    .or((kind == Kind::Ok).then_some(call.ended_ms));
            }
            SqsRequest::Drained => self.is_drained = true,
        }
    }

    fn is_out_of_order(&self, life: &Life) -> bool {
        let Some((value, before)) = life
            .predecessor
            .and_then(|value| self.lives.get_key_value(&value))
        else {
            return false;
        };
        let overtakes = |delivery: &Delivery| {
            before
                .maybe_deleted_ms
                .is_none_or(|ms| ms > delivery.call.ended_ms)
                && !delivery.earlier.iter().any(|other| other.value == *value)
        };
        let sequences = before.sequences.first().zip(life.sequences.first());
        sequences.is_some_and(|(before, own)| before >= own)
            || life.deliveries.iter().any(overtakes)
    }

    fn judge(&self, name: &str, value: Value, life: &Life, found: &mut Vec<Anomaly>) {
        let queue = || name.to_owned();
        let Some(due_ms) = life.due_ms else {
            return found.push(Anomaly::LeakedMessage {
                queue: queue(),
                value,
            });
        };
        if self.is_drained
            && (life.is_acknowledged || !life.deliveries.is_empty())
            && life.maybe_deleted_ms.is_none()
        {
            found.push(Anomaly::LostMessage {
                queue: queue(),
                value,
            });
        }
        if life.sequences.len() > 1 {
            found.push(Anomaly::NotDeduplicated {
                queue: queue(),
                value,
            });
        }
        if self.is_out_of_order(life) {
            found.push(Anomaly::GroupOutOfOrder {
                queue: queue(),
                value,
            });
        }
        let mut deliveries: Vec<_> = life.deliveries.iter().collect();
        deliveries.sort_by_key(|delivery| delivery.receive_count);
        for pair in deliveries.windows(2) {
            if pair[0].receive_count == pair[1].receive_count {
                found.push(Anomaly::DuplicateMessage {
                    queue: queue(),
                    value,
                });
            } else if pair[1].call.ended_ms + TOLERANCE_MS < pair[0].invisible_until_ms {
                found.push(Anomaly::VisibleEarly {
                    queue: queue(),
                    value,
                });
            }
        }
        for &Delivery { process, call, .. } in deliveries {
            if call.ended_ms + TOLERANCE_MS < due_ms {
                found.push(Anomaly::EarlyMessage {
                    queue: queue(),
                    value,
                    early_ms: due_ms - call.ended_ms,
                });
            }
            if life.deleted_ms.is_some_and(|ms| ms < call.began_ms) {
                found.push(Anomaly::SettledMessageReturned {
                    queue: queue(),
                    value,
                    process,
                });
            }
        }
    }
}

/// The anomalies of all SQS queues.
#[must_use]
pub fn sqs(history: &History) -> Vec<Anomaly> {
    let mut queues = BTreeMap::<&str, Queue>::new();
    for event in &history.events {
        if let Op::Sqs(call) = &event.op {
            queues
                .entry(&call.queue)
                .or_default()
                .observe(event.process, event.kind, call);
        }
    }
    let mut found = Vec::new();
    for (name, queue) in &queues {
        for (value, life) in &queue.lives {
            queue.judge(name, *value, life, &mut found);
        }
    }
    found
}
