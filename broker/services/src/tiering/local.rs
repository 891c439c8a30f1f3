//! Drops a replica's local segments after checking that their objects are in the store.
//!
//! The list of ranges proves that an object was uploaded, but not that this broker can read it: its
//! `remote.storage.url` may name another store, or the store may have lost the object.

use super::replica::{Replica, TaskError};
use tidelog_storage::log::RemoteRange;

/// A failed attempt to drop segments.
pub struct NotDropped {
    pub error: TaskError,
    /// The range whose object is missing or corrupt.
    pub lost: Option<RemoteRange>,
}

/// Drops the segments below `offset`, up to the first object that cannot be verified. If the disk
/// is nearly full, only an object that is known to be lost stops it.
pub async fn drop_segments(
    replica: &Replica,
    offset: i64,
    is_disk_nearly_full: bool,
) -> Result<(), Box<NotDropped>> {
    let log = replica.log();
    let (mut end, mut failure) = (offset, None);
    for range in log.remote_ranges(log.local_start_offset(), offset) {
        if let Err(error) = replica.bucket.footer(replica.key(), &range).await {
            if error.is_loss() || !is_disk_nearly_full {
                end = range.base;
            }
            failure = Some((error, range));
            break;
        }
    }
    let dropped = replica
        .blocking(move |partition| partition.drop_local(end))
        .await;
    let not_dropped = |error: TaskError| NotDropped { error, lost: None };
    let dropped = dropped.map_err(|error| not_dropped(error.into()))?;
    dropped.map_err(|error| not_dropped(error.into()))?;
    let Some((error, range)) = failure else {
        return Ok(());
    };
    // Retention may have deleted the object meanwhile.
    if log.remote_range_of(range.end - 1) != Some(range) || range.end <= log.log_start_offset() {
        return Ok(());
    }
    let lost = error.is_loss().then_some(range);
    if lost.is_some() && replica.leader_epoch.is_none() {
        tracing::warn!(
            "{}: this replica keeps its segments because {error}; it drops them when \
             the records have been uploaded again",
            replica.name()
        );
    }
    let error = error.into();
    Err(Box::new(NotDropped { error, lost }))
}
