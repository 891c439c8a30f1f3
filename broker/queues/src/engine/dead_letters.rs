//! Finishes messages that no consumer has acknowledged. The engine discards them, or passes them
//! through the [outbox](crate::outbox) to other queues.

use super::Engine;
use super::annotations::annotated;
use crate::outbox::{Attempt, LaneId, Obstacle, Span};
use crate::outcomes::count_discards;
use crate::source::{Record, Source, Unreadable};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_messaging::DiscardReason;
use tidelog_messaging::catalog::{QueueId, QueueKind, QueueSettings};
use tidelog_storage::log::{DeadReason, QueuedPhase, QueuedState, ShareState};

/// The size limit of a forwarded batch. The last message of a batch may exceed it.
const BATCH_BYTES: usize = 4 << 20;
/// A flush gives up if no batch ends in time. Its batches are small, so that it does not take a busy
/// broker for an unavailable target.
const FLUSH_BATCH_MAX: usize = 128;

/// A message to republish. With a reason it is a dead letter, and without one it is a due message
/// of a logged exchange.
#[derive(Debug, Clone)]
pub struct OutboxMessage {
    pub record: Record,
    pub reason: Option<DeadReason>,
}

/// Messages that the broker must publish to other queues.
#[derive(Debug, Default)]
pub struct RepublishBatch {
    /// The lane of the batch. If its obstacle names targets, the messages go only to those targets.
    /// Otherwise they are routed.
    pub lane: LaneId,
    /// No copy may be sent to these targets, because earlier messages wait for them.
    pub blocked: BTreeSet<QueueId>,
    pub messages: Vec<OutboxMessage>,
}

/// The outcome for one message of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepublishOutcome {
    Committed,
    Discarded(DiscardReason),
    Waiting(Obstacle),
}

#[derive(Debug, Default)]
pub struct RepublishReport {
    /// The outcome of each message of the batch.
    pub outcomes: Vec<RepublishOutcome>,
    /// Whether a target was unavailable, rather than full.
    pub is_unavailable: bool,
    /// The explanations of the obstacles among the outcomes.
    pub reasons: BTreeMap<Obstacle, String>,
}

/// Returns the replicated state of messages in the outbox. The state has no counts, so that many
/// messages fit into one state batch.
fn state_of(span: &Span, targets: Option<&[QueueId]>) -> ShareState {
    ShareState::Queued(QueuedState {
        deliveries: 0,
        failures: 0,
        phase: (span.reason).map_or(
            QueuedPhase::Returned { not_before_ms: 0 },
            QueuedPhase::Dead,
        ),
        first_delivered_ms: 0,
        is_deferred: false,
        annotations: span.annotations.clone(),
        pending_targets: targets.map(|ids| Arc::new(ids.iter().map(|id| id.0).collect())),
    })
}

/// Returns whether a message that ends for this reason is passed on, instead of being discarded.
pub fn is_dead_lettered(settings: &QueueSettings, reason: DeadReason) -> bool {
    // A time to live or a length limit is a request to discard, unless a target is named.
    match reason {
        DeadReason::Rejected | DeadReason::Exhausted => settings.has_dead_letter_target(),
        DeadReason::Expired if settings.discards_expired => false,
        DeadReason::Expired | DeadReason::Overflow => settings.dead_letter_exchange.is_some(),
    }
}

impl<S: Source> Engine<S> {
    /// Dead-letters a message, or discards it if the queue has no dead-letter target.
    pub(super) fn dead_letter(&mut self, offset: i64, reason: DeadReason) {
        self.spend(1);
        let discard = match reason {
            DeadReason::Rejected => DiscardReason::Rejected,
            DeadReason::Exhausted => DiscardReason::DeliveryLimit,
            DeadReason::Expired => DiscardReason::Expired,
            DeadReason::Overflow => DiscardReason::LengthLimit,
        };
        self.dequeued += u64::from(self.index.get(offset).is_some_and(|e| e.deliveries == 0));
        self.index.totals().rejected += u64::from(reason == DeadReason::Rejected);
        self.index.totals().exhausted += u64::from(reason == DeadReason::Exhausted);
        if !is_dead_lettered(self.settings(), reason) {
            self.discard(offset, discard);
        } else if let Some(span) = self.take_span(offset, Some(reason)) {
            self.index.replicate(offset, offset, state_of(&span, None));
            self.outbox.push(span);
        }
    }

    /// Finishes a message of the index that no client will get any more.
    pub(super) fn discard(&mut self, offset: i64, reason: DiscardReason) {
        self.count_discards(reason, self.index.get(offset).is_some().into());
        self.index.finish(offset);
    }

    pub(super) fn count_discards(&mut self, reason: DiscardReason, count: u64) {
        count_discards(self.index.totals(), reason, count);
    }

    fn discard_span(&mut self, span: &Span, reason: DiscardReason) {
        self.count_discards(reason, span.messages());
        self.index.skip(span.first, span.last + 1);
    }

    fn take_span(&mut self, offset: i64, reason: Option<DeadReason>) -> Option<Span> {
        Some(Span {
            first: offset,
            last: offset,
            reason,
            annotations: self.index.take(offset)?.annotations,
        })
    }

    /// Puts messages back into the outbox if the previous leader had them there, and returns
    /// whether it had.
    pub(super) fn restore_to_outbox(
        &mut self,
        (first, last): (i64, i64),
        state: &ShareState,
    ) -> bool {
        let ShareState::Queued(state) = state else {
            return false;
        };
        let reason = match state.phase {
            QueuedPhase::Dead(reason) => Some(reason),
            _ => None,
        };
        let span = Span {
            first,
            last,
            reason,
            annotations: state.annotations.clone(),
        };
        match &state.pending_targets {
            Some(ids) => {
                let targets = ids.iter().copied().map(QueueId).collect();
                self.outbox.park(Obstacle::Blocked(targets), span);
            }
            None if reason.is_some() => self.outbox.push(span),
            None => return false,
        }
        true
    }

    /// Discards the messages that wait for a target, and returns their number.
    pub fn purge_outbox(&mut self) -> u64 {
        let spans = self.outbox.purge();
        for span in &spans {
            self.discard_span(span, DiscardReason::Purged);
        }
        spans.iter().map(Span::messages).sum()
    }

    /// Returns the number of dead letters that will reach their targets once those are available. A
    /// queue must not be deleted before these are forwarded.
    pub fn in_transit(&self) -> u64 {
        self.outbox.in_transit()
    }

    /// Returns the number of dead letters that a target refuses or that lack a permission. They keep
    /// the queue from being deleted, unlike those without any target.
    pub fn refused(&self) -> u64 {
        // No client can purge a retired queue, so it waits only for targets that are full.
        let is_retired = self.queue.definition.kind == QueueKind::Retired;
        self.outbox.stalled(|obstacle| match obstacle {
            Obstacle::Blocked(_) => true,
            Obstacle::Rejected(_) | Obstacle::Forbidden => !is_retired,
            Obstacle::Unrouted => false,
        })
    }

    /// Returns the number of dead letters that wait for a missing target.
    pub fn unrouted(&self) -> u64 {
        self.outbox
            .stalled(|obstacle| *obstacle == Obstacle::Unrouted)
    }

    /// Returns the reasons for which messages wait in the outbox.
    pub fn obstacles(&self) -> Vec<String> {
        self.outbox.reasons()
    }

    /// Counts all waiting dead letters as in transit, until their next attempt has failed.
    pub fn retry_dead_letters(&mut self) {
        self.outbox.retry_all();
    }

    pub fn is_forwarding(&self) -> bool {
        self.outbox.is_running()
    }

    pub fn next_retry_ms(&self) -> Option<i64> {
        self.outbox.next_retry_ms()
    }

    /// Advances the time for the outbox alone, instead of starting a full iteration.
    pub fn begin_republishing_iteration(&mut self, now_ms: i64) {
        (self.now_ms, self.is_unreadable) = (now_ms, false);
    }

    /// Takes a batch that is due. Its messages stay in the queue until [`Engine::on_republished`].
    pub fn take_batch(&mut self) -> Option<RepublishBatch> {
        if self.is_recovering() {
            return None;
        }
        while self.is_logged_exchange()
            && self.outbox.wants_more()
            && let Some(offset) = self.next_ready()
            && let Some(span) = self.take_span(offset, None)
        {
            self.outbox.push(span);
        }
        while !self.is_unreadable {
            let (lane, size) = self.outbox.due(self.now_ms)?;
            let messages = match self.is_flushing {
                true => self.read_batch(&lane, size.min(FLUSH_BATCH_MAX)),
                false => self.read_batch(&lane, size),
            };
            if !messages.is_empty() {
                let blocked = match lane {
                    None => self.outbox.blocked_targets(),
                    Some(_) => BTreeSet::new(),
                };
                return Some(RepublishBatch {
                    lane,
                    blocked,
                    messages,
                });
            }
        }
        None
    }

    fn read_batch(&mut self, lane: &LaneId, size: usize) -> Vec<OutboxMessage> {
        let log_start = self.source.bounds().0;
        let (mut spans, mut messages, mut bytes) = (Vec::new(), Vec::new(), 0);
        while messages.len() < size
            && bytes < BATCH_BYTES
            && let Some(span) = self.outbox.pop(lane, log_start)
        {
            self.spend(1);
            let is_stored = span.first >= log_start;
            match is_stored.then(|| self.source.record(span.first)) {
                Some(Ok(Some(record))) => {
                    let record = annotated(record, span.annotations.as_deref());
                    bytes += record.fields.len();
                    let reason = span.reason;
                    messages.push(OutboxMessage { record, reason });
                    spans.push(span);
                }
                None | Some(Ok(None)) => self.discard_span(&span, DiscardReason::Retention),
                Some(Err(Unreadable)) => {
                    self.is_unreadable = true;
                    self.outbox.put_back(lane, span);
                    break;
                }
            }
        }
        self.outbox.start(lane, spans);
        messages
    }

    /// Finishes the messages of the lane's batch, or makes them wait for another attempt.
    pub fn on_republished(&mut self, lane: &LaneId, report: RepublishReport) {
        let (spans, is_purged) = self.outbox.end(lane);
        let (count, mut failed) = (spans.len(), Vec::new());
        for (span, outcome) in spans.into_iter().zip(report.outcomes) {
            match outcome {
                RepublishOutcome::Committed => {
                    self.note_move();
                    match span.reason {
                        None => self.index.totals().acknowledged += 1,
                        Some(_) => self.index.totals().dead_letters += 1,
                    }
                    self.index.skip(span.first, span.last + 1);
                }
                RepublishOutcome::Discarded(reason) => self.discard_span(&span, reason),
                RepublishOutcome::Waiting(_) if is_purged => {
                    self.discard_span(&span, DiscardReason::Purged);
                }
                RepublishOutcome::Waiting(obstacle) if lane.as_ref() == Some(&obstacle) => {
                    failed.push(span);
                }
                RepublishOutcome::Waiting(obstacle) => {
                    // The remaining targets are replicated, so that the next leader repeats no
                    // copy that a target has committed.
                    let state = state_of(&span, obstacle.targets());
                    self.index.replicate(span.first, span.last, state);
                    self.outbox.park(obstacle, span);
                }
            }
        }
        for (obstacle, reason) in report.reasons {
            self.outbox.explain(&obstacle, reason);
        }
        let attempt = Attempt {
            has_progressed: failed.len() < count,
            is_unavailable: report.is_unavailable,
        };
        self.outbox.resume(lane, failed, attempt, self.now_ms);
    }
}
