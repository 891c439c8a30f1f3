//! Moves a queue to another position in its log.

use super::Engine;
use crate::queues::index::Index;
use crate::queues::source::Source;
use tidelog_storage::log::{Run, ShareProgress, ShareState, ShareStep};

impl<S: Source> Engine<S> {
    /// Whether dead letters wait to be forwarded. A seek would lose them.
    pub fn has_dead_letters(&self) -> bool {
        self.index.first_dead().is_some()
    }

    /// Finishes exactly the messages that `target` has finished, in one change. All others are as if
    /// they had never been delivered, and earlier tokens are stale. Consumers stay attached.
    pub fn seek(&mut self, target: &ShareProgress) {
        self.restart_at(target);
        if let Some(ledger) = &mut self.named {
            ledger.finish_all();
            ledger.move_to(self.scan);
        }
    }

    pub(super) fn restart_at(&mut self, target: &ShareProgress) {
        let (log_start, log_end) = self.source.bounds();
        let start = target.start.min(log_end).max(log_start);
        let forgotten = Run {
            first: start,
            last: log_end.max(self.scan).max(start),
            state: ShareState::New,
        };
        let finished = target.runs().filter(|run| run.state == ShareState::Done);
        self.info.generation += 1;
        // A seek resets the delivery counts, which invalidates the receipts.
        self.receipts.expire(i64::MAX);
        let pending = self.index.take_step();
        let step = ShareStep {
            start: Some(start),
            runs: [forgotten].into_iter().chain(finished).collect(),
            tally: pending.tally,
            sessions: pending.sessions,
            ..ShareStep::default()
        };
        let mut progress = ShareProgress::begin(0, start);
        progress.amend(&step);
        (self.index, self.scan) = (Index::after(step), progress.start);
        (self.end, self.inspected) = (log_end, 0);
        self.admission.forget_positions();
        self.selectors.restart();
        self.lock_session_keys();
        self.inherited = (!progress.is_empty()).then_some(progress);
    }
}
