//! Records when the broker finishes a message because it has dead-lettered, forwarded or redriven it.
//!
//! A standby that lacks some of the source's records may copy a queue's progress only as long as no
//! message has left that queue in such a way.

use super::Engine;
use super::forwarding::FORWARDER;
use crate::source::Source;
use tidelog_messaging::catalog::Role;
use tidelog_storage::log::ShareStep;

impl<S: Source> Engine<S> {
    /// Must be called in the iteration that finishes the message.
    pub fn note_move(&mut self) {
        self.has_moved = true;
    }

    /// Must be called before an accepted message loses its lease. A webhook's messages leave the cluster.
    pub(super) fn note_acceptance(&mut self) {
        self.has_moved |=
            self.queue.definition.role != Role::Webhook && self.index.is_holder(FORWARDER);
    }

    pub(super) fn record_moves(&mut self, step: &ShareStep) {
        let (has_moved, last) = (std::mem::take(&mut self.has_moved), self.info.last_move);
        // Unlike a count, a time differs between two clusters that have continued from the same progress.
        let next = self.now_ms.max(last.unwrap_or(0) + 1);
        self.info.last_move = match last {
            _ if has_moved => Some(next),
            Some(_) => last,
            // An idle queue writes no step for this.
            None if step.state_batches.is_empty() && step.start.is_none() => None,
            None if self.totals.acknowledged + self.totals.dead_letters == 0 => Some(0),
            None => Some(next),
        };
    }
}
