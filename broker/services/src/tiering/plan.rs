//! Decides the next task of a replica, from its log, its settings and its earlier tasks.

use super::policy::{self, UploadBounds};
use super::replica::Replica;
use std::ops::Range;
use std::time::Duration;
use tidelog_broker_metadata::config::remote::Limits;
use tidelog_storage::log::RemoteRange;
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

/// A new leader sweeps after at most this long, in case leaders change more often than sweeps are
/// due.
const FIRST_SWEEP_DELAY_MAX: Duration = Duration::from_secs(3600);
/// A partition is not idle between two writes that are closer than this.
const IDLE_ROLL_MS_MIN: i64 = 1_000;

/// Work on one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    Adopt,
    /// Writes the markers that follow the adopted records.
    WriteMarkers,
    /// Searches the adopted objects for cut transactions that have no marker.
    EndCutTransactions,
    /// Moves the objects of the original cluster's later history aside, after a release.
    MatchObjects,
    Disable,
    /// Deletes the objects that end at or below this offset.
    DeleteExpired(i64),
    Sweep,
    /// Writes `topic.json`.
    Describe,
    Upload(Range<i64>),
    /// Closes the active segment if its last write was before this time.
    Roll(i64),
    /// Drops the local segments below this offset.
    DropLocal(i64),
}

/// What the leader's next task depends on besides the log.
#[derive(Default)]
pub struct LeaderState {
    epoch: Option<i32>,
    /// A log start offset that has expired objects, and when they may be deleted.
    expired: Option<(i64, Instant)>,
    next_sweep: Option<Instant>,
    /// A listed range whose object is lost.
    pub lost: Option<RemoteRange>,
}

/// The broker's settings for planning.
#[derive(Clone, Copy)]
pub struct Intervals {
    /// `remote.log.manager.task.interval.ms`
    pub join_ms: i64,
    /// `remote.storage.sweep.interval.ms`
    pub sweep: Duration,
}

impl LeaderState {
    /// The next task that only the leader does. `is_described` says whether `topic.json` is current.
    pub fn next_task(
        &mut self,
        replica: &Replica,
        intervals: Intervals,
        is_described: impl FnOnce() -> bool,
    ) -> Option<Task> {
        let now = Instant::now();
        if self.epoch != replica.leader_epoch {
            *self = LeaderState {
                epoch: replica.leader_epoch,
                next_sweep: Some(now + intervals.sweep.min(FIRST_SWEEP_DELAY_MAX)),
                ..LeaderState::default()
            };
        }
        replica.leader_epoch?;
        let (log, tiering) = (replica.log(), &replica.config.tiering);
        let summary = log.remote_summary();
        if replica.topic.is_recovered(replica.key().partition) && !summary.is_adopted {
            return Some(Task::Adopt);
        }
        if log.next_unended_cut().is_some() {
            return Some(Task::WriteMarkers);
        }
        if replica.cluster.is_held() {
            return None;
        }
        // Loaded after that check, so that it has the release.
        let group = replica.partition.spec().group;
        if replica.cluster.metadata.load().releases.is_unmatched(group) {
            return Some(Task::MatchObjects);
        }
        // Once begun, this is completed even if tiering is enabled again.
        if summary.is_disabled || tiering.is_deleting && summary.end > 0 {
            return Some(Task::Disable);
        }
        let start = log.log_start_offset();
        let has_expired = |start: i64| summary.first_end.is_some_and(|end| end <= start);
        self.expired = self.expired.filter(|(offset, _)| has_expired(*offset));
        if self.expired.is_none() && has_expired(start) {
            let delay = Duration::from_millis(tiering.delete_delay_ms.unsigned_abs());
            self.expired = now.checked_add(delay).map(|due| (start, due));
        }
        let owns_objects = replica.topic.owns_objects();
        let upload = self
            .replacement(replica)
            .or_else(|| next_upload(replica, intervals));
        let upload = upload.filter(|_| owns_objects);
        if owns_objects && (upload.is_some() || summary.count > 0) && !is_described() {
            return Some(Task::Describe);
        }
        // A mirror or a sealed log accepts no marker.
        let needs_search =
            summary.is_adopted && !summary.is_searched && log.mirror_status().rejection().is_none();
        match self.expired {
            Some((offset, due)) if due <= now => Some(Task::DeleteExpired(offset)),
            _ if owns_objects && self.next_sweep.is_some_and(|due| due <= now) => Some(Task::Sweep),
            _ => upload
                .map(Task::Upload)
                .or(needs_search.then_some(Task::EndCutTransactions)),
        }
    }

    /// Records that `task` starts. A failed deletion or sweep waits for its next turn, so that it
    /// does not hold up uploads.
    pub fn start(&mut self, task: &Task, intervals: Intervals) {
        match task {
            Task::Sweep => self.next_sweep = Instant::now().checked_add(intervals.sweep),
            Task::DeleteExpired(_) => self.expired = None,
            _ => {}
        }
    }

    /// The offsets of a lost object, if this replica still has them.
    fn replacement(&mut self, replica: &Replica) -> Option<Range<i64>> {
        let (lost, log) = (self.lost?, replica.log());
        let from = lost.base.max(log.log_start_offset());
        let is_listed = log.remote_range_of(lost.end - 1) == Some(lost);
        self.lost = self
            .lost
            .filter(|_| is_listed && from < lost.end && !log.is_remote(from));
        self.lost.map(|_| from..lost.end)
    }
}

fn next_upload(replica: &Replica, intervals: Intervals) -> Option<Range<i64>> {
    let (log, tiering) = (replica.log(), &replica.config.tiering);
    if !tiering.is_copying {
        return None;
    }
    let bounds = UploadBounds {
        pending: log.pending_upload_offset(),
        last_stable: log.last_stable_offset(),
    };
    let segments = log.local_segments();
    let end = policy::upload_end(&segments, bounds, tiering, intervals.join_ms, now_ms())?;
    Some(bounds.pending..end)
}

/// The next task that every replica does for its own disk.
pub fn next_local_task(replica: &Replica, is_disk_nearly_full: bool) -> Option<Task> {
    let (log, tiering) = (replica.log(), &replica.config.tiering);
    if !tiering.is_enabled {
        return None;
    }
    let (segments, now) = (log.local_segments(), now_ms());
    // As in Kafka, an idle partition's last segment is uploaded too, unless it expires anyway.
    let (local_ms, config) = (tiering.local_retention.ms, &replica.config);
    let outlives_local =
        !config.delete || config.retention_ms < 0 || config.retention_ms > local_ms;
    let before_ms = now.saturating_sub(local_ms.max(IDLE_ROLL_MS_MIN));
    let is_idle = segments
        .last()
        .is_some_and(|s| !s.is_closed && s.written_ms < before_ms);
    if tiering.is_copying && local_ms >= 0 && outlives_local && is_idle {
        return Some(Task::Roll(before_ms));
    }
    let retention = match (is_disk_nearly_full, tiering.is_copying) {
        (true, _) => Limits { ms: 0, bytes: 0 },
        // The original of a held cluster may delete the objects at any time.
        (false, true) if !replica.cluster.is_held() => tiering.local_retention,
        (false, _) => return None,
    };
    let summary = log.remote_summary();
    let uploaded_end = if summary.is_disabled { 0 } else { summary.end };
    let end = policy::drop_end(&segments, uploaded_end, retention, now)?;
    // A replica that is behind may not know that the objects are being deleted.
    let is_current = replica.leader_epoch.is_some() || replica.partition.is_caught_up_follower();
    is_current.then_some(Task::DropLocal(end))
}
