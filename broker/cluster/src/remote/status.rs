//! The counters and recent failures of remote storage, for metrics, health notes and the log.

use super::bucket::RemoteError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_values::escape::printable;
use tokio::time::Instant;

/// Each activity logs at most one failure in this time, however many partitions it affects.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A failure is reported for this long. It exceeds the longest backoff, so a lasting fault is
/// reported without interruption.
const REPORT_TIME: Duration = Duration::from_secs(60);

/// What the broker was doing when a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// The periodic check of the store and its owner.
    Probe,
    Upload,
    Read,
    /// Deletions, recovery, and the checks before local segments are dropped.
    Maintenance,
}

impl Activity {
    fn failure(self) -> &'static str {
        match self {
            Activity::Probe => "cannot use remote storage",
            Activity::Upload => "cannot upload to remote storage",
            Activity::Read => "cannot read from remote storage",
            Activity::Maintenance => "cannot maintain remote storage",
        }
    }
}

struct Failure {
    message: String,
    at: Instant,
    logged: Instant,
}

#[derive(Default)]
pub struct Status {
    pub uploads: AtomicU64,
    pub uploaded_bytes: AtomicU64,
    pub upload_errors: AtomicU64,
    /// Downloaded chunks.
    pub downloads: AtomicU64,
    pub downloaded_bytes: AtomicU64,
    pub read_errors: AtomicU64,
    pub deleted_objects: AtomicU64,
    pub maintenance_errors: AtomicU64,
    /// How often a listed object was found missing or corrupt.
    pub lost_object_errors: AtomicU64,
    /// Totals of the tiered partitions that this broker leads, as of the last scan.
    pub remote_bytes: AtomicU64,
    pub local_bytes: AtomicU64,
    pub upload_lag_bytes: AtomicU64,
    failures: Mutex<BTreeMap<Activity, Failure>>,
}

impl Status {
    pub fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    /// Counts and logs a failure.
    pub fn record_failure(&self, activity: Activity, error: &RemoteError) {
        match activity {
            Activity::Probe => {}
            Activity::Upload => Status::add(&self.upload_errors, 1),
            Activity::Read => Status::add(&self.read_errors, 1),
            Activity::Maintenance => Status::add(&self.maintenance_errors, 1),
        }
        Status::add(&self.lost_object_errors, error.is_loss().into());
        let message = printable(&format!("{}: {error}", activity.failure()));
        let now = Instant::now();
        let mut failures = self.failures.lock();
        let logged = failures.get(&activity).map(|last| last.logged);
        let logged = logged.filter(|logged| now - *logged < LOG_INTERVAL);
        match logged {
            Some(_) => tracing::debug!("{message}"),
            None if error.is_loss() => tracing::error!("{message}"),
            None => tracing::warn!("{message}"),
        }
        let failure = Failure {
            message,
            at: now,
            logged: logged.unwrap_or(now),
        };
        failures.insert(activity, failure);
    }

    /// Records that the store responds and belongs to this cluster.
    pub fn record_successful_probe(&self) {
        if self.failures.lock().remove(&Activity::Probe).is_some() {
            tracing::info!("remote storage is available again");
        }
    }

    /// Whether the last probe failed.
    pub fn is_unavailable(&self) -> bool {
        self.failures.lock().contains_key(&Activity::Probe)
    }

    /// The last failure of each activity that has failed recently. Without `has_details`, they
    /// name no object.
    pub fn notes(&self, has_details: bool) -> Vec<String> {
        let failures = self.failures.lock();
        let recent = failures.iter().filter(|(activity, failure)| {
            **activity == Activity::Probe || failure.at.elapsed() < REPORT_TIME
        });
        let note = |(activity, failure): (&Activity, &Failure)| match has_details {
            true => failure.message.clone(),
            false => format!("{}; see the broker log", activity.failure()),
        };
        recent.map(note).collect()
    }
}
