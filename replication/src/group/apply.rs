//! Applies the committed entries of a Raft group and returns the results to their proposers.
//!
//! One disk thread at a time works for a group. It also makes the speculative writes, so those never
//! overlap with the applying of their entries.

use super::events::Event;
use super::proposals::Applied;
use super::state_machine::{Machine, Manifest, wakes_readers};
use super::timers::{Delay, TimerEvent};
use super::workers::Work;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::raft::types::{Command, Payload, RaftEntry};
use parking_lot::MutexGuard;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::error::{Shortage, StorageError};
use tidelog_storage::ids::Offset;
use tidelog_storage::log::PartitionLog;

/// Maximum entries and bytes applied in one step.
const ENTRIES_MAX: u64 = 512;
const BYTES_MAX: usize = 8 << 20;
/// After this many steps, a group leaves its thread to the others.
const STEPS_MAX: usize = 4;
/// Delay before retrying a write that the disk has not taken.
const DISK_RETRY: Duration = Duration::from_millis(200);

/// Pending work for the state machine.
#[derive(Default)]
pub struct ApplyState {
    /// Exclusive end index of the entries to apply.
    until: u64,
    /// The entry for which the journal was last asked to give up space.
    yielded_at: Option<u64>,
    /// A snapshot to install first, and the leader that sent it.
    snapshot: Option<(BrokerId, Manifest)>,
    /// A task is applying entries, or is scheduled to.
    is_busy: bool,
    /// A [`Work::DeferredApply`] is queued.
    is_deferred: bool,
    /// Entries were staged since the last step began.
    has_staged: bool,
    /// Applying is blocked until the disk takes a write.
    is_blocked: bool,
    /// This follower has refused the latest entries of its leader.
    is_refusing: bool,
}

enum ApplyStep {
    Idle,
    Until(u64),
    Snapshot(BrokerId, Manifest),
}

impl RaftGroup {
    /// Schedules the entries before `end`, which are committed, to be applied.
    pub(crate) fn apply_to(self: &Arc<Self>, end: u64) {
        self.log.set_committed(end);
        let mut applying = self.applying.lock();
        applying.until = end;
        if self.is_leader() || self.machine.log().is_none_or(PartitionLog::has_readers) {
            self.schedule_apply(applying);
        } else if !applying.is_busy && !std::mem::replace(&mut applying.is_deferred, true) {
            drop(applying);
            let work = Work::DeferredApply(Arc::downgrade(self));
            self.context.workers.push(work);
        }
    }

    /// Schedules the speculative write of the entries that the log has staged.
    pub(super) fn schedule_staged(self: &Arc<Self>) {
        let mut applying = self.applying.lock();
        applying.has_staged = true;
        self.schedule_apply(applying);
    }

    fn schedule_apply(self: &Arc<Self>, mut applying: MutexGuard<'_, ApplyState>) {
        if !std::mem::replace(&mut applying.is_busy, true) {
            drop(applying);
            self.resume_apply();
        }
    }

    /// Passes the ownership of `is_busy` to a disk thread.
    fn resume_apply(self: &Arc<Self>) {
        self.context.workers.push(Work::Apply(Arc::downgrade(self)));
    }

    /// Schedules installation of the snapshot described by `manifest`, after the current apply
    /// step.
    pub(crate) fn schedule_snapshot(self: &Arc<Self>, from: BrokerId, manifest: Manifest) {
        let mut applying = self.applying.lock();
        applying.snapshot = Some((from, manifest));
        self.schedule_apply(applying);
    }

    pub(crate) fn is_applying(&self) -> bool {
        self.applying.lock().is_busy
    }

    pub(crate) fn is_apply_blocked(&self) -> bool {
        self.applying.lock().is_blocked
    }

    pub(crate) fn set_refusing(&self, is_refusing: bool) {
        self.applying.lock().is_refusing = is_refusing;
    }

    /// Whether this replica falls behind because of its disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        let is_leader = self.is_leader();
        let applying = self.applying.lock();
        applying.is_blocked || applying.is_refusing && !is_leader
    }

    pub(super) fn apply_deferred(self: &Arc<Self>) {
        let mut applying = self.applying.lock();
        applying.is_deferred = false;
        if !std::mem::replace(&mut applying.is_busy, true) {
            drop(applying);
            self.apply();
        }
    }

    /// Applies pending work, and blocks on the disk. Called by the thread that owns `is_busy`.
    pub(crate) fn apply(self: &Arc<Self>) {
        let applied = catch_unwind(AssertUnwindSafe(|| self.apply_all()));
        let reason = match applied {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "internal error (panic)".to_owned(),
        };
        self.fail(&reason);
        self.log.abandon_committed();
        self.applying.lock().is_busy = false;
    }

    fn next_to_apply(&self) -> ApplyStep {
        let mut applying = self.applying.lock();
        let is_running = !self.is_stopping() && !self.has_failed();
        if let Some((from, manifest)) = applying.snapshot.take_if(|_| is_running) {
            return ApplyStep::Snapshot(from, manifest);
        }
        let has_staged = std::mem::take(&mut applying.has_staged);
        if is_running && (has_staged || applying.until > self.machine.applied_end()) {
            return ApplyStep::Until(applying.until);
        }
        (applying.is_busy, applying.is_blocked) = (false, false);
        drop(applying);
        if !is_running {
            self.log.abandon_committed();
        }
        ApplyStep::Idle
    }

    fn apply_all(self: &Arc<Self>) -> io::Result<()> {
        for _ in 0..STEPS_MAX {
            match self.next_to_apply() {
                ApplyStep::Idle => return Ok(()),
                ApplyStep::Snapshot(from, manifest) => {
                    self.log.write_staged();
                    let group = self.clone();
                    let install = async move { group.install_snapshot(from, manifest).await };
                    self.context.workers.spawn(install);
                    return Ok(());
                }
                ApplyStep::Until(end) => {
                    let _pending = self.machine.log().map(PartitionLog::track_write);
                    // This follows the reading of `end`, so no entry is applied while it is staged.
                    match self.log.holds_staged(end) {
                        true => self.check_staged_later(end),
                        false => self.log.write_staged(),
                    }
                    if end > self.machine.applied_end() && !self.apply_step(end)? {
                        return Ok(());
                    }
                }
            }
        }
        self.resume_apply();
        Ok(())
    }

    /// Checks the staged entries again after the entries before `end` are applied, or else after a delay.
    fn check_staged_later(self: &Arc<Self>, end: u64) {
        if end > self.machine.applied_end() {
            self.applying.lock().has_staged = true;
        } else {
            self.context
                .timers
                .push(Arc::downgrade(self), Delay::Medium, TimerEvent::WriteStaged);
        }
    }

    /// Returns false if applying must wait for the disk; a spawned task then resumes it.
    fn apply_step(self: &Arc<Self>, end: u64) -> io::Result<bool> {
        let first = self.machine.applied_end();
        let read = self
            .log
            .try_read(first, end.min(first + ENTRIES_MAX), BYTES_MAX);
        // If the error lasts, the replica takes no more entries, and a snapshot replaces these.
        let Ok(read) = read.inspect_err(|error| self.wait_for_disk(error)) else {
            return Ok(false);
        };
        let Some(mut run) = read else {
            let missing =
                || io::Error::other(format!("entry {first} is missing from the Raft log"));
            return match self.log.is_closed() {
                true => Err(crate::group::state_machine::stopped()),
                false => Err(missing()),
            };
        };
        assert!(
            run.iter()
                .zip(first..)
                .all(|(entry, index)| entry.log_id.index == index),
            "each entry is applied once, and in order"
        );
        assert!(
            run.last().is_none_or(|last| last.log_id.index < end),
            "only committed entries are applied"
        );
        // The effect of a new log start offset is known only once all earlier entries are applied.
        let before_start = run.iter().skip(1).take_while(|e| log_start_of(e).is_none());
        run.truncate(1 + before_start.count());
        if let Some(offset) = run.first().and_then(log_start_of)
            && let Machine::Partition(log) = &self.machine.machine
            && log.start_waits_for_disk(offset)
        {
            let prepared = self.clone().prepare_start(log.clone(), offset);
            self.context.workers.spawn(prepared);
            return Ok(false);
        }
        let replies = match self.machine.apply_run(&run)? {
            Ok(replies) => replies,
            Err(error) => {
                self.delete_ahead(first..end);
                if let StorageError::DiskFull {
                    cause: Shortage::DiskSpace,
                    ..
                } = error
                    && self.is_leader()
                    && !self.is_ready_leader()
                {
                    // Until this leader is ready, it accepts no deletion.
                    let before = self.applying.lock().yielded_at.replace(first);
                    self.log.journal().yield_space(before != Some(first));
                }
                self.wait_for_disk(&error);
                return Ok(false);
            }
        };
        if std::mem::take(&mut self.applying.lock().is_blocked) {
            tracing::info!(group = self.id.0, "resumed writing committed records");
        }
        self.log.set_applied(self.machine.applied_index());
        let run = &run[..replies.len()];
        let has_readers = run.iter().any(wakes_readers) && self.machine.waiters.has_any();
        let results = self.proposers.on_applied(run, replies);
        if has_readers || !results.is_empty() {
            let machine = has_readers.then(|| self.machine.clone());
            self.context.workers.notify(Box::new(move || {
                machine.inspect(|machine| machine.waiters.wake());
                results.into_iter().for_each(Applied::send);
            }));
        }
        Ok(true)
    }

    /// Performs the deletions among the `committed` entries, which may free the space that earlier ones
    /// wait for. Blocks on the disk.
    fn delete_ahead(&self, committed: Range<u64>) {
        if let Some(log) = self.machine.log()
            && let Some(offset) = self.log.max_of(committed, log_start_of)
            && let Err(error) = log.delete_below(offset)
        {
            tracing::debug!(group = self.id.0, "cannot delete records yet: {error}");
        }
    }

    /// Retries after a delay. The entries remain committed in the meantime.
    fn wait_for_disk(self: &Arc<Self>, error: &StorageError) {
        self.log.journal().record_error(error);
        if !std::mem::replace(&mut self.applying.lock().is_blocked, true) {
            tracing::warn!(
                group = self.id.0,
                "committed records wait for the disk: {error}"
            );
        }
        let group = self.clone();
        self.context.workers.spawn(async move {
            let pause = async {
                tokio::time::sleep(DISK_RETRY).await;
                Ok(())
            };
            let _ = group.machine.unless_stopped(pause).await;
            group.resume_apply();
        });
    }

    /// Does the disk work for a new log start offset without blocking other groups, then resumes
    /// applying.
    async fn prepare_start(self: Arc<Self>, log: Arc<PartitionLog>, offset: Offset) {
        let host = &self.context.transport.host;
        let prepare = move || {
            let _pending = log.track_write();
            log.prepare_start(offset)
        };
        match host.spawn_blocking(prepare).await {
            Ok(Ok(())) => {}
            Ok(Err(error @ StorageError::DiskFull { .. })) => return self.wait_for_disk(&error),
            Ok(Err(error)) => self.fail(&error.to_string()),
            Err(error) => self.fail(&error.to_string()),
        }
        self.resume_apply();
    }

    async fn install_snapshot(self: Arc<Self>, from: BrokerId, manifest: Manifest) {
        if let Some(reason) = self.conflict_with(from, &manifest) {
            self.stop_for_conflict(&reason);
            return self.resume_apply();
        }
        match self.copy_and_install(from, &manifest).await {
            Ok(()) => self.post(Event::SnapshotInstalled(Box::new(manifest))),
            Err(error) => self.fail(&error.to_string()),
        }
        self.resume_apply();
    }
}

fn log_start_of(entry: &RaftEntry) -> Option<Offset> {
    match entry.payload {
        Payload::Normal(Command::LogStart(offset)) => Some(offset),
        _ => None,
    }
}
