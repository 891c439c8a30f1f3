//! Decides when a queue is deleted automatically: after its last consumer has left, or after a time
//! without use.

use super::Engine;
use crate::source::Source;
use tidelog_messaging::catalog::QueueKind;

/// The time that clients get to return if the last use was stored before `metadata.version` 9, as a
/// date, because an outage may have followed. An idle expiry that is shorter starts again instead.
const RETURN_MS: u64 = 3_600_000;
/// The replicated idle time may be short by the idle expiry divided by this number.
const PRECISION: u64 = 16;
/// The idle time is replicated at most this often.
const STEP_MIN_MS: u64 = 5_000;

impl<S: Source> Engine<S> {
    pub fn note_use(&mut self) {
        self.last_used_ms = self.now_ms;
    }

    /// Notes that a client has declared the queue. If the queue is only waiting to be deleted, the
    /// client takes it for a new queue that has had no consumer.
    pub fn note_declaration(&mut self) {
        self.note_use();
        if self.consumers.is_left() {
            self.consumers.forget_subscribers();
            self.info.has_had_consumer = false;
        }
    }

    /// Continues the idle time that the previous leader had counted. Time without a leader does not
    /// count.
    pub(super) fn restore_last_use(&mut self) {
        self.last_used_ms = self.now_ms - self.info.idle_ms;
        if let Some(idle_ms) = self.settings().idle_expiry_ms
            && self.info.unused_after_ms != 0
        {
            let earliest_ms =
                (self.now_ms).saturating_sub_unsigned(idle_ms.saturating_sub(RETURN_MS));
            self.last_used_ms = self.info.unused_after_ms.clamp(earliest_ms, self.now_ms);
        }
    }

    pub(super) fn record_last_use(&mut self) {
        let period_ms = self.settings().idle_expiry_ms.unwrap_or(0);
        let step_ms = (period_ms / PRECISION).max(STEP_MIN_MS) as i64;
        let idle_ms = (self.idle_expiry_ms()).map_or(0, |_| self.now_ms - self.last_used_ms);
        self.info.idle_ms = idle_ms.max(0) / step_ms * step_ms;
        self.info.unused_after_ms = 0;
    }

    /// Returns whether held messages keep the queue from expiring. A quorum queue of RabbitMQ
    /// counts a `basic.get` or a cancelled consumer as a consumer until it has settled its
    /// messages.
    pub(super) fn is_held(&self) -> bool {
        self.settings().idle_expiry_ms.is_some()
            && self.index.counts().leased > 0
            && self.queue.definition.is_quorum()
    }

    pub(super) fn idle_expiry_ms(&self) -> Option<i64> {
        let idle_ms = self.settings().idle_expiry_ms.filter(|_| self.may_expire)?;
        let expiry_ms = self.last_used_ms.saturating_add_unsigned(idle_ms);
        (self.consumers.count() == 0 && !self.is_held()).then_some(expiry_ms)
    }

    /// Returns whether the queue must be deleted, once its dead letters are forwarded.
    pub fn is_abandoned(&self) -> bool {
        let definition = &self.queue.definition;
        let has_ended = definition.kind == QueueKind::Retired
            || (definition.auto_delete && self.consumers.is_left() && !self.consumers.has_grace())
            || self.idle_expiry_ms().is_some_and(|ms| ms <= self.now_ms);
        // The iteration may not have reached all messages that have expired.
        let may_have_more = || self.is_behind() || !self.hidden().is_empty();
        has_ended && !(self.settings().dead_letter_exchange.is_some() && may_have_more())
    }
}
