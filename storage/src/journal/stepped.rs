//! A journal without threads, whose owner decides when it writes and checkpoints. The simulation
//! uses it, so that a seed determines what is on disk at a power loss.

use super::writer::Writer;
use super::{Checkpointer, Journal, Shared, Submission, maintenance};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// Drives one journal step by step; clones share it. For use from a single thread: a completion
/// runs inside the step that completes it.
#[derive(Clone)]
pub struct JournalStepper(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    state: Mutex<State>,
    filled: Box<dyn Fn() + Send + Sync>,
}

struct State {
    writer: Writer,
    /// The submissions of the write in flight.
    in_flight: Vec<Submission>,
    /// Weak, because the checkpointer holds the journal, which holds this stepper.
    checkpointer: Option<Weak<dyn Checkpointer>>,
}

impl JournalStepper {
    pub(super) fn new(
        shared: Arc<Shared>,
        writer: Writer,
        filled: Box<dyn Fn() + Send + Sync>,
    ) -> JournalStepper {
        let state = Mutex::new(State {
            writer,
            in_flight: Vec::new(),
            checkpointer: None,
        });
        JournalStepper(Arc::new(Inner {
            shared,
            state,
            filled,
        }))
    }

    /// Starts writing the queued submissions, unless a write is in flight. Returns whether one is
    /// in flight now.
    pub fn begin(&self) -> bool {
        let mut state = self.0.state.lock();
        if state.in_flight.is_empty() {
            std::mem::swap(
                &mut self.0.shared.queue.lock().waiting,
                &mut state.in_flight,
            );
        }
        !state.in_flight.is_empty()
    }

    /// Runs the completions of the in-flight write before it is on disk, like a disk that ignores
    /// syncs.
    pub fn complete_early(&self) {
        let mut state = self.0.state.lock();
        for completion in state.in_flight.iter_mut().filter_map(|s| s.done.take()) {
            completion();
        }
    }

    /// Completes the in-flight write.
    pub fn finish(&self) {
        let mut state = self.0.state.lock();
        let mut in_flight = std::mem::take(&mut state.in_flight);
        state.writer.write_all(&mut in_flight);
    }

    /// Simulates power loss during the in-flight write: only its first `kept` bytes reach the disk.
    /// No further step may follow.
    ///
    /// # Errors
    /// Fails if the bytes cannot be written.
    pub fn tear(&self, kept: usize) -> std::io::Result<()> {
        let mut state = self.0.state.lock();
        let in_flight = std::mem::take(&mut state.in_flight);
        state.writer.tear(&in_flight, kept)
    }

    /// Prepares a file, checkpoints and recycles files, as far as each is due.
    pub fn maintain_files(&self, journal: &Journal) {
        let checkpointer = self.0.state.lock().checkpointer.clone();
        if let Some(checkpointer) = checkpointer.and_then(|c| c.upgrade()) {
            maintenance::step(journal, &*checkpointer);
        }
    }

    pub(super) fn set_checkpointer(&self, checkpointer: &Arc<dyn Checkpointer>) {
        self.0.state.lock().checkpointer = Some(Arc::downgrade(checkpointer));
    }

    pub(super) fn filled(&self) {
        (self.0.filled)();
    }

    /// Writes the in-flight and all queued submissions.
    pub(super) fn write_all(&self) {
        while self.begin() {
            self.finish();
        }
    }
}
