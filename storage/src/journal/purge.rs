//! Removes old entries from all files of the journal, so that records which retention, compaction or a
//! deletion has removed from the segments do not outlive [`JournalConfig::retention`] there.
//!
//! A purge rolls to a wiped file, checkpoints all groups into it, and wipes the older files. Only
//! unapplied entries remain. A journal that has written no entry since then is not purged again.
//!
//! [`JournalConfig::retention`]: super::JournalConfig::retention

use super::{Checkpointer, FILES_PER_CHECKPOINT, Journal, maintenance};
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The retention has this many steps. A purge begins one step before its end. A failed one is repeated
/// after a step.
const STEPS: u32 = 10;

/// When the next purge is considered.
pub struct PurgeTimer {
    step: Duration,
    pub due: Instant,
}

impl PurgeTimer {
    /// The age of the entries of earlier runs is unknown, so the first purge follows after one step.
    pub fn new(retention: Duration) -> PurgeTimer {
        let step = retention / STEPS;
        let due = Instant::now() + step;
        PurgeTimer { step, due }
    }

    pub fn purge_if_due(&mut self, journal: &Journal, checkpointer: &dyn Checkpointer) {
        let began = Instant::now();
        if began < self.due {
            return;
        }
        self.due = match purge(journal, checkpointer) {
            Ok(()) => began + self.step * (STEPS - 1),
            Err(error) => {
                if !journal.shared.requests.lock().closed {
                    tracing::warn!(
                        "cannot purge the journal, so deleted records may stay in its files for \
                         longer than journal.retention.ms: {error}"
                    );
                }
                Instant::now() + self.step
            }
        };
    }
}

/// Gets the result of a purge, with the reason of a failure.
pub type Waiter = Box<dyn FnOnce(Result<(), String>) + Send>;

impl Journal {
    /// Removes the entries that are applied now from all files, and then calls `done`. A journal that
    /// is closed first never does.
    pub fn request_purge(&self, done: Waiter) {
        self.shared.request(|requests| requests.purges.push(done));
        if let Some(stepper) = &self.stepper {
            stepper.filled();
        }
    }
}

/// One purge serves all callers that have waited for it.
pub fn serve_requests(journal: &Journal, checkpointer: &dyn Checkpointer) {
    let waiters = std::mem::take(&mut journal.shared.requests.lock().purges);
    if waiters.is_empty() {
        return;
    }
    let files = &journal.shared.files;
    // Only a checkpoint releases such files.
    (journal.shared.has_entries).fetch_or(files.has_kept(), Ordering::Relaxed);
    let result = match purge(journal, checkpointer) {
        Ok(()) if files.has_kept() => {
            Err("the entries from before the start are still in use".to_owned())
        }
        result => result.map_err(|error| error.to_string()),
    };
    waiters.into_iter().for_each(|done| done(result.clone()));
}

/// Does nothing if the files hold no entry. Must not run beside another checkpoint.
pub fn purge(journal: &Journal, checkpointer: &dyn Checkpointer) -> io::Result<()> {
    let has_entries = &journal.shared.has_entries;
    if !has_entries.swap(false, Ordering::Relaxed) {
        return Ok(());
    }
    replace_files(journal, checkpointer).inspect_err(|_| has_entries.store(true, Ordering::Relaxed))
}

fn replace_files(journal: &Journal, checkpointer: &dyn Checkpointer) -> io::Result<()> {
    let files = &journal.shared.files;
    let first_clean = files.wipe_unused()?;
    files.prepare()?;
    // This wakes the writer, which then leaves the stale file.
    journal.checkpoint_barrier();
    let is_complete = files.active() >= first_clean
        && maintenance::checkpoint(journal, checkpointer, FILES_PER_CHECKPOINT);
    match is_complete {
        true => Ok(()),
        false => Err(io::Error::other("its older files could not be released")),
    }
}
