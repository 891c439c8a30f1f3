//! Appends published batches to a queue's own or borrowed partition.

use super::{Actor, Event, Responder};
use crate::engine::{AdmissionResult, AdmittedBatch, OutboxMessage};
use crate::source::{Record, cut};
use crate::{RepublishBatch, RepublishJob, RepublishReport, needs_admission};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{QueueReply, QueueStatus};
use tidelog_broker_coordinator::transaction::verify::propose_trusted;
use tidelog_messaging::catalog::Overflow;
use tidelog_messaging::record::scheduling;
use tidelog_replication::{Appended, Proposal, ProposeError};
use tidelog_storage::batch::{BatchBuilder, BatchHeader, set_log_append_time};
use tidelog_storage::log::{DeadReason, ProducerRejection};
use tidelog_values::clock::now_ms;
use tokio::sync::oneshot;

/// How long a publisher waits for the dead letters of its refused messages. The queue does not
/// store such messages, so they are dropped after this time.
const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(5);

impl Actor {
    /// Appends a published batch, which must be valid and uncompressed.
    pub(super) fn append(&mut self, batch: Bytes, responder: Responder) {
        let records = || {
            let mut records = Vec::new();
            cut(&batch, &mut records);
            records
        };
        let is_delayed = |record: &Record| {
            let due_ms = scheduling(&record.fields).due_ms;
            due_ms.map_or(self.queue.settings.delay_ms.is_some(), |ms| ms > now_ms())
        };
        let header = BatchHeader::parse(&batch).ok();
        if self.engine.has_too_many_delayed() && records().iter().any(is_delayed) {
            let reason = "the queue has too many delayed messages";
            let _ = responder.send(QueueReply::of(QueueStatus::Invalid, reason));
        } else if header.is_some_and(|header| header.is_transactional())
            && needs_admission(&self.queue)
        {
            let records = records();
            self.admit_and_append_transaction(batch, records, responder);
        } else if header.is_some_and(|header| header.is_idempotent()) {
            let outcome = self.propose_batch(batch).map(|result| {
                let _ = responder.send(proposal_reply(result));
                Event::None
            });
            self.events.push(outcome.boxed());
        } else {
            let is_for_one_group = header.is_some_and(|header| header.is_for_one_group());
            self.admit_and_append(&records(), is_for_one_group, responder);
        }
    }

    fn propose_batch(&mut self, batch: Bytes) -> Proposal {
        let mut batch = BytesMut::from(batch);
        set_log_append_time(&mut batch, now_ms());
        let header =
            BatchHeader::parse(&batch).expect("the broker has validated or built the batch");
        self.partition
            .in_time_order(&header, batch.freeze(), |header, batch| {
                match header.is_transactional() {
                    true => propose_trusted(&self.partition, header, batch),
                    false => self.partition.propose(batch),
                }
            })
    }

    /// Admits and appends the batch of a transaction. The batch keeps its producer and sequence,
    /// because it is accepted or refused as a whole.
    fn admit_and_append_transaction(
        &mut self,
        batch: Bytes,
        records: Vec<Record>,
        responder: Responder,
    ) {
        let offsets = vec![-1; records.len()];
        match self.engine.admit(records, true) {
            None => drop(responder.send(QueueReply::still_reading())),
            Some(admitted) if admitted.accepted.is_empty() => {
                drop(responder.send(QueueReply {
                    offsets,
                    ..QueueReply::ok()
                }));
            }
            Some(_) => {
                let outcome = self.propose_batch(batch).map(|result| {
                    let is_lost = result.is_err();
                    let _ = responder.send(proposal_reply(result));
                    if is_lost {
                        Event::AppendLost
                    } else {
                        Event::None
                    }
                });
                self.events.push(outcome.boxed());
            }
        }
    }

    fn admit_and_append(
        &mut self,
        records: &[Record],
        is_for_one_group: bool,
        responder: Responder,
    ) {
        let Some(admitted) = self.engine.admit(records.to_vec(), false) else {
            let reason =
                "the leader is still reading the queue, or cannot check for duplicates yet";
            let _ = responder.send(QueueReply::of(QueueStatus::Retry, reason));
            return;
        };
        let proposal = if admitted.accepted.is_empty() {
            // This proposal only confirms that this broker is still the leader.
            self.partition.propose_log_start(0)
        } else {
            let mut batch = BatchBuilder::new(0, -1, 0, None);
            for record in &admitted.accepted {
                batch.push_fields(&record.fields, 0);
            }
            self.propose_batch(crate::redriven::finish(batch, is_for_one_group))
        };
        let AdmittedBatch { results, ids, .. } = admitted;
        let refused = records
            .iter()
            .zip(&results)
            .filter(|(_, result)| **result == AdmissionResult::Refused);
        let dead_letters = self.dead_letter(refused.map(|(record, _)| record));
        self.events.push(Box::pin(async move {
            let reply = proposal_reply(proposal.await);
            if reply.status() != QueueStatus::Ok {
                let _ = responder.send(reply);
                return Event::AppendLost;
            }
            if let Some(done) = dead_letters {
                let _ = tokio::time::timeout(DEAD_LETTER_TIMEOUT, done).await;
            }
            let base_offset = reply.next_offset;
            let offset = |result: AdmissionResult| match result {
                AdmissionResult::Accepted(index) => base_offset + index as i64,
                AdmissionResult::Duplicate(offset) => offset,
                AdmissionResult::Refused => -1,
            };
            let offsets = results.into_iter().map(offset).collect();
            let _ = responder.send(QueueReply { offsets, ..reply });
            Event::Appended(ids, base_offset)
        }));
    }

    fn dead_letter<'a>(
        &self,
        refused: impl Iterator<Item = &'a Record>,
    ) -> Option<oneshot::Receiver<RepublishReport>> {
        let settings = &self.queue.settings;
        settings
            .overflow
            .filter(|overflow| *overflow == Overflow::RefuseAndDeadLetter)?;
        settings.dead_letter_exchange.as_ref()?;
        let messages = refused.map(|record| OutboxMessage {
            record: record.clone(),
            reason: Some(DeadReason::Overflow),
        });
        let messages = Some(Vec::from_iter(messages)).filter(|all| !all.is_empty())?;
        let (done, is_done) = oneshot::channel();
        let job = RepublishJob {
            partition: None,
            queue: self.queue.clone(),
            batch: RepublishBatch {
                messages,
                ..RepublishBatch::default()
            },
            done,
        };
        self.queues.republish_jobs.send(job).ok().map(|()| is_done)
    }
}

/// Converts the result of a proposal into the reply for the publisher of the batch.
pub fn proposal_reply(result: Result<Appended, ProposeError>) -> QueueReply {
    let error = match result {
        Ok(appended) => {
            return QueueReply {
                next_offset: appended.base_offset,
                append_time_ms: appended.append_time_ms.unwrap_or(-1),
                ..QueueReply::ok()
            };
        }
        Err(error) => error,
    };
    let status = match &error {
        ProposeError::NotLeader { .. } | ProposeError::Storage(_) => QueueStatus::Retry,
        ProposeError::Rejected(
            ProducerRejection::OutOfOrderSequence { .. } | ProducerRejection::StaleEpoch { .. },
        ) => QueueStatus::OutOfSequence,
        ProposeError::Rejected(_) => QueueStatus::Invalid,
        ProposeError::OutcomeUnknown | ProposeError::Timeout | ProposeError::Stopped => {
            QueueStatus::Unknown
        }
    };
    QueueReply::of(status, error)
}
