//! Keeps the lengths of leases, locks, retry delays and idle times when the wall clock jumps.
//!
//! Times that belong to a message, such as its expiry or its scheduled delivery, are in `stamps`.

use super::Engine;
use crate::index::DeliveryState;
use crate::source::Source;
use tidelog_storage::log::{CLOCK_SKEW_MAX_MS, ShareStep};

impl<S: Source> Engine<S> {
    /// Notes that the clock has jumped by `jump_ms` since the last iteration.
    pub fn note_clock_jump(&mut self, jump_ms: i64) {
        self.last_used_ms += jump_ms;
        self.admission.shift_history(jump_ms);
        self.clock_jump_ms += jump_ms;
        self.invalidate_times();
    }

    /// Notices that the previous leader's clock was ahead of this one. A clock that was behind
    /// cannot be told from time that has passed.
    pub(super) fn compare_clocks(&mut self) {
        if self.info.clock_ms > self.now_ms + CLOCK_SKEW_MAX_MS {
            self.clock_jump_ms = self.now_ms - self.info.clock_ms;
        }
    }

    /// Moves the deadlines by the jump. The recovery must have restored them.
    pub(super) fn follow_clock_jump(&mut self) {
        let jump_ms = std::mem::take(&mut self.clock_jump_ms);
        if jump_ms == 0 {
            return;
        }
        let timed = self
            .index
            .entries()
            .filter(|(_, e)| match e.delivery_state {
                DeliveryState::Leased { deadline_ms, .. } => deadline_ms != 0,
                DeliveryState::Delayed { .. } => e.deliveries > 0,
                DeliveryState::Ready | DeliveryState::Deferred => false,
            });
        for offset in Vec::from_iter(timed.map(|(offset, _)| offset)) {
            self.index.change(offset, |entry| {
                if let DeliveryState::Leased {
                    deadline_ms: ms, ..
                }
                | DeliveryState::Delayed { until_ms: ms } = &mut entry.delivery_state
                {
                    *ms = ms.saturating_add(jump_ms);
                }
            });
        }
        self.shift_locks(jump_ms);
    }

    /// Replicates the clock together with a step that may set deadlines.
    pub(super) fn record_clock(&mut self, step: &ShareStep) {
        let has_changes = !step.state_batches.is_empty() || !step.sessions.is_empty();
        let is_stale = (self.now_ms - self.info.clock_ms).abs() > CLOCK_SKEW_MAX_MS;
        if has_changes && is_stale && !self.is_recovering() {
            self.info.clock_ms = self.now_ms;
        }
    }
}
