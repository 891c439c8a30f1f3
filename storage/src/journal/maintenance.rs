//! The work of two threads. `journal-files` prepares the next file, and `checkpoint` checkpoints all
//! groups, recycles the older files and purges the journal.

use super::device::Aligned;
use super::purge::{self, PurgeTimer};
use super::schedule::{Demand, Due, Need};
use super::{Checkpointer, FILES_PER_CHECKPOINT, Journal, Shared};
use crate::volume::{Priority, StepSize};
use std::io;
use std::path::PathBuf;
use std::time::Instant;

/// The files of a pause between two checkpoints take at most this fraction of the journal's space.
const SPACE_FRACTION: u64 = 4;
/// The most zeros in one write.
const ZEROS_BYTES_MAX: u64 = 256 * 1024;
/// The pause between two writes of zeros, as a multiple of one write's duration. It applies until
/// the volume's bandwidth is known, and the volume paces the writes itself.
const ZERO_FILL_PAUSE_FACTOR: u32 = 4;

/// The pending requests for both threads.
#[derive(Default)]
pub struct Requests {
    /// A checkpoint may be due.
    checkpoint: Option<Need>,
    pub prepare: bool,
    has_preparation_failed: bool,
    /// The state files that no checkpoint references any more.
    pub obsolete: Vec<PathBuf>,
    /// The callers that wait for a purge.
    pub purges: Vec<purge::Waiter>,
    pub closed: bool,
}

impl Shared {
    pub(super) fn request(&self, change: impl FnOnce(&mut Requests)) {
        change(&mut self.requests.lock());
        self.requests_changed.notify_all();
    }

    pub(super) fn request_checkpoint(&self, need: Need) {
        self.request(|requests| requests.checkpoint = requests.checkpoint.max(Some(need)));
    }

    /// Waits for a request or for the `deadline`. Returns false once the journal is closed.
    fn wait_for(
        &self,
        is_requested: impl Fn(&Requests) -> bool,
        deadline: Option<Instant>,
    ) -> bool {
        let mut requests = self.requests.lock();
        let is_idle = |requests: &mut Requests| !requests.closed && !is_requested(requests);
        match deadline {
            Some(at) => {
                _ = self
                    .requests_changed
                    .wait_while_until(&mut requests, is_idle, at)
            }
            None => self.requests_changed.wait_while(&mut requests, is_idle),
        }
        !requests.closed
    }
}

pub fn run_file_thread(journal: &Journal) {
    let is_requested = |requests: &Requests| requests.prepare || !requests.obsolete.is_empty();
    while journal.shared.wait_for(is_requested, None) {
        maintain_files(journal);
    }
}

pub fn run_checkpoint_thread(journal: &Journal, checkpointer: &dyn Checkpointer) {
    let mut purges = PurgeTimer::new(journal.shared.config.retention);
    let mut deadline = purges.due;
    let is_requested = |it: &Requests| it.checkpoint.is_some() || !it.purges.is_empty();
    while journal.shared.wait_for(is_requested, Some(deadline)) {
        purge::serve_requests(journal, checkpointer);
        purges.purge_if_due(journal, checkpointer);
        let postponed = checkpoint_if_due(journal, checkpointer);
        deadline = postponed.map_or(purges.due, |at| at.min(purges.due));
    }
}

/// Does the requested work of both threads.
pub fn step(journal: &Journal, checkpointer: &dyn Checkpointer) {
    maintain_files(journal);
    purge::serve_requests(journal, checkpointer);
    if journal.shared.requests.lock().checkpoint.is_some() {
        checkpoint_if_due(journal, checkpointer);
    }
}

fn maintain_files(journal: &Journal) {
    let shared = &journal.shared;
    let obsolete = std::mem::take(&mut shared.requests.lock().obsolete);
    for path in obsolete {
        // The next start finds a file that is left.
        let _ = crate::deferred_delete::remove_file(&path);
    }
    let is_requested = std::mem::take(&mut shared.requests.lock().prepare);
    if is_requested && let Err(error) = prepare_next(journal) {
        // The writer creates the file itself when it needs one, and waits for disk space.
        tracing::warn!("cannot prepare a journal file: {error}");
        shared.requests.lock().has_preparation_failed = true;
        // Checkpoint now, while the active file has space. Once it is full and there is no other,
        // no checkpoint could complete.
        shared.request_checkpoint(Need::ShortOfSpace);
    }
}

/// Returns the time at which a postponed checkpoint is due.
fn checkpoint_if_due(journal: &Journal, checkpointer: &dyn Checkpointer) -> Option<Instant> {
    let (shared, files) = (&journal.shared, &journal.shared.files);
    let mut need = shared.requests.lock().checkpoint.take().unwrap_or_default();
    if files.is_short_of_space() {
        need = need.max(Need::ShortOfSpace);
    }
    let demand = Demand {
        need,
        full_files: files.full_count(),
        // Queued entries are not applied yet, so a checkpoint would include some of them, and rewrite
        // those already written.
        interval_bytes: checkpointer
            .checkpoint_interval_bytes()
            .max(4 * journal.queued_bytes()),
    };
    let bytes_max = shared
        .config
        .replay_bytes_max
        .min(files.usable_bytes() / SPACE_FRACTION);
    let files_max = (bytes_max / files.file_bytes()).max(FILES_PER_CHECKPOINT);
    shared.schedule.lock().files_max = files_max;
    let due = shared.schedule.lock().due(demand, Instant::now());
    match due {
        Due::Now => _ = checkpoint(journal, checkpointer, files_max),
        Due::At(end) => return Some(end),
        Due::AfterMoreWork => {}
    }
    None
}

/// Returns whether the files before the active one have been released.
pub fn checkpoint(journal: &Journal, checkpointer: &dyn Checkpointer, spares_max: u64) -> bool {
    let shared = &journal.shared;
    let _only = shared.checkpointing.lock();
    let (began, active) = (Instant::now(), shared.files.active());
    let unused = shared.files.unused_kept();
    shared.schedule.lock().begin();
    let has_all_groups = checkpointer.checkpoint(journal);
    // If the journal was closed in the meantime, checkpoints may be missing, so keep all files.
    let is_complete = journal.checkpoint_barrier() && has_all_groups;
    let release = || {
        shared.files.recycle(active, spares_max)?;
        shared.files.delete_kept(&unused)
    };
    let warn = |error: &io::Error| tracing::warn!("cannot recycle journal files: {error}");
    let is_released = is_complete && release().inspect_err(warn).is_ok();
    shared.schedule.lock().end(is_complete);
    // The simulation must not depend on the real clock.
    if journal.stepper.is_none() {
        shared.schedule.lock().pause(began, Instant::now());
    }
    if is_complete {
        shared.request(|requests| {
            // The released files may have ended a shortage, and otherwise it is reported again.
            requests.checkpoint = requests.checkpoint.min(Some(Need::Routine));
            requests.prepare |= std::mem::take(&mut requests.has_preparation_failed);
        });
    }
    is_released
}

/// Creates the next file, and writes zeros to its fresh blocks until the writer takes it.
fn prepare_next(journal: &Journal) -> io::Result<()> {
    let shared = &journal.shared;
    shared.files.prepare()?;
    let Some(file) = shared.files.open_prepared()? else {
        return Ok(());
    };
    let volume = shared.volumes.journal;
    let bytes = volume.step_bytes().min(ZEROS_BYTES_MAX);
    let zeros = Aligned::copy_of(&vec![0; bytes as usize]);
    while shared.wants_zeros() && !shared.requests.lock().closed {
        volume.wait_for_turn(Priority::Background, StepSize::of_one_file(bytes));
        let began = Instant::now();
        if !volume.measure(bytes, || shared.files.write_zeros(&file, &zeros))? {
            break;
        }
        volume.count_written(bytes);
        // Without threads there are no concurrent writes to yield to.
        if journal.stepper.is_none() && volume.bandwidth(began).is_none() {
            std::thread::sleep(began.elapsed() * ZERO_FILL_PAUSE_FACTOR);
        }
    }
    Ok(())
}
