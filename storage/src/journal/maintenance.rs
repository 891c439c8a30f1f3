//! The work of the thread `journal-files`: it prepares the next file, checkpoints, and recycles.

use super::files::Aligned;
use super::{Checkpointer, FileRequests, Journal};
use crate::volume::{Priority, StepSize};
use std::io;
use std::time::Instant;

/// The most zeros in one write.
const ZEROS_BYTES_MAX: u64 = 256 * 1024;
/// The pause between two writes of zeros, as a multiple of one write's duration. It applies until
/// the volume's bandwidth is known, and the volume paces the writes itself.
const ZERO_FILL_PAUSE_FACTOR: u32 = 4;

/// The checkpoint thread: prepares files in advance, and checkpoints when enough are full.
pub fn run_checkpoint_thread(journal: &Journal, checkpointer: &dyn Checkpointer) {
    let shared = &journal.shared;
    loop {
        let requests = {
            let mut pending = shared.file_requests.lock();
            while !pending.checkpoint && !pending.prepare && !pending.closed {
                shared.file_requests_changed.wait(&mut pending);
            }
            if pending.closed {
                return;
            }
            std::mem::take(&mut *pending)
        };
        if !maintain_files(journal, checkpointer, &requests) {
            return;
        }
    }
}

/// Handles one round of requests: prepares a file and, if worthwhile, checkpoints and recycles the
/// older files. Returns false once the journal is closed.
pub fn maintain_files(
    journal: &Journal,
    checkpointer: &dyn Checkpointer,
    requests: &FileRequests,
) -> bool {
    let shared = &journal.shared;
    // Queued entries are not applied yet, so a checkpoint would include some of them, and rewrite
    // those already written.
    let interval_bytes = checkpointer
        .checkpoint_interval_bytes()
        .max(4 * journal.queued_bytes());
    let frees_space = shared.files.is_short_of_space() && shared.files.full_count() > 0;
    let mut due = requests.checkpoint
        && (frees_space || shared.files.is_checkpoint_worthwhile(interval_bytes));
    if requests.prepare
        && let Err(error) = prepare_next(journal)
    {
        // The writer creates the file itself when it needs one, and waits for disk space.
        tracing::warn!("cannot prepare a journal file: {error}");
        // Checkpoint now, while the active file has space. Once it is full and there is no other,
        // no checkpoint could complete.
        due |= shared.files.full_count() > 0;
    }
    if due {
        let active = shared.files.active();
        let complete = checkpointer.checkpoint(journal);
        // If the journal was closed in the meantime, checkpoints may be missing, so keep all files.
        if !journal.checkpoint_barrier() {
            return false;
        }
        if complete && let Err(error) = shared.files.recycle(active) {
            tracing::warn!("cannot recycle journal files: {error}");
        }
    }
    true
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
    while shared.wants_zeros() && !shared.file_requests.lock().closed {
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
