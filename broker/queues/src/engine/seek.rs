//! Moves a queue to another position in its log.

use super::Engine;
use crate::index::Index;
use crate::source::Source;
use std::ops::Range;
use tidelog_broker_cluster::rpc::SeekCall;
use tidelog_messaging::DiscardReason;
use tidelog_storage::log::{ShareProgress, ShareState, ShareStep, StateBatch};

/// Returns the number of the given offsets that `progress` has not finished.
pub(super) fn unfinished_within(progress: &ShareProgress, offsets: Range<i64>) -> u64 {
    let offsets = offsets.start.max(progress.start)..offsets.end;
    if offsets.is_empty() {
        return 0;
    }
    let spans = progress.within(offsets.start, offsets.end - 1);
    let finished = spans.filter(|(.., state)| **state == ShareState::Done);
    let finished: i64 = finished.map(|(first, last, _)| last - first + 1).sum();
    (offsets.end - offsets.start - finished) as u64
}

impl<S: Source> Engine<S> {
    /// Returns whether dead letters wait to be forwarded. A seek would lose them.
    pub fn has_dead_letters(&self) -> bool {
        self.outbox.messages() > 0
    }

    /// Moves the queue to the offset of the call.
    pub fn seek_to_offset(&mut self, call: &SeekCall) {
        let first = i64::from(call.stays_in_subscription) * self.info.first_offset;
        let mut target = ShareProgress::begin(0, call.offset.max(first));
        if call.keeps_finished {
            let unfinished = self.index.entries().map(|(offset, _)| offset);
            let (mut step, mut next) = (ShareStep::default(), target.start);
            for offset in unfinished
                .chain([self.scan])
                .filter(|at| *at >= target.start)
            {
                step.state_batches
                    .extend((next < offset).then_some(StateBatch {
                        first: next,
                        last: offset - 1,
                        state: ShareState::Done,
                    }));
                next = offset + 1;
            }
            target.amend(&step);
        }
        self.seek(&target);
    }

    /// Moves the queue to the state of another queue. The messages of that state stay for this
    /// queue's time to live, counted from now.
    pub fn seek_to_snapshot(&mut self, snapshot: &ShareProgress) {
        (self.info.restored_ms, self.info.restored_below) = (self.now_ms, self.end);
        self.seek(snapshot);
    }

    /// Finishes exactly the messages that `target` has finished, in one change. All others are as
    /// if they had never been delivered, and earlier tokens are stale. Consumers stay attached.
    pub(super) fn seek(&mut self, target: &ShareProgress) {
        let indexed = self.index.entries().map(|(offset, _)| offset);
        let indexed = indexed.filter(|offset| target.state_of(*offset) == ShareState::Done);
        let unread = self.scan..self.end.max(self.scan);
        let skipped = indexed.count() as u64 + (unread.end - unread.start) as u64
            - unfinished_within(target, unread);
        self.count_discards(DiscardReason::Skipped, skipped);
        self.note_use();
        self.restart_at(target);
        if let Some(pending_entries) = &mut self.named {
            pending_entries.finish_all();
            pending_entries.move_to(self.scan);
        }
    }

    pub(super) fn restart_at(&mut self, target: &ShareProgress) {
        let (log_start, log_end) = self.source.bounds();
        let start = target.start.min(log_end).max(log_start);
        let forgotten = StateBatch {
            first: start,
            last: log_end.max(self.scan).max(start),
            state: ShareState::New,
        };
        let finished = target
            .state_batches()
            .filter(|state_batch| state_batch.state == ShareState::Done);
        self.info.generation += 1;
        // A seek resets the delivery counts, which invalidates the acknowledgement history.
        self.ack_history.expire(i64::MAX);
        let pending = self.index.take_step();
        let step = ShareStep {
            start: Some(start),
            state_batches: [forgotten].into_iter().chain(finished).collect(),
            totals: pending.totals,
            sessions: pending.sessions,
            ..ShareStep::default()
        };
        let mut progress = ShareProgress::begin(0, start);
        progress.amend(&step);
        (self.index, self.scan) = (Index::after(step), progress.start);
        (self.end, self.inspected, self.newest_ms) = (log_end, 0, i64::MIN);
        self.admission.forget_positions();
        self.selectors.restart();
        self.lock_session_keys();
        self.inherited = (!progress.is_empty()).then_some(progress);
    }
}
