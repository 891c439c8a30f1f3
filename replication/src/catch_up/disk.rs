//! Runs the disk work of a copy off the async workers.

use crate::host::Host;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Runs `work`, and retries while the disk takes no write and `keep_waiting` returns true. Passing the
/// error on would stop the Raft core permanently.
pub(crate) async fn retry_while_disk_full<T: Send + 'static>(
    host: &Host,
    group: GroupId,
    keep_waiting: impl Fn(&StorageError) -> bool,
    work: impl Fn() -> Result<T, StorageError> + Send + Sync + 'static,
) -> io::Result<Result<T, StorageError>> {
    let work = Arc::new(work);
    let mut waiting = false;
    loop {
        let attempt = work.clone();
        match host
            .spawn_blocking(move || attempt())
            .await
            .map_err(io::Error::other)?
        {
            Err(error @ StorageError::DiskFull { .. }) if keep_waiting(&error) => {
                if !std::mem::replace(&mut waiting, true) {
                    tracing::warn!(group = group.0, "the copy waits for the disk: {error}");
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            result => return Ok(result),
        }
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    host: &Host,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> io::Result<T> {
    host.spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Work that fails three times with a full disk, then succeeds.
    fn disk_full_three_times(
        attempts: &Arc<AtomicUsize>,
    ) -> impl Fn() -> Result<usize, StorageError> + use<> {
        let attempts = attempts.clone();
        move || match attempts.fetch_add(1, Ordering::AcqRel) {
            before @ 0..3 => Err(StorageError::DiskFull {
                path: PathBuf::from(before.to_string()),
                cause: tidelog_storage::error::Shortage::DiskSpace,
            }),
            before => Ok(before),
        }
    }

    #[tokio::test]
    async fn work_is_retried_until_the_disk_has_space() {
        let attempts = Arc::default();
        let work = disk_full_three_times(&attempts);
        let result = retry_while_disk_full(&Host::System, GroupId(1), |_| true, work).await;
        assert_eq!(
            result
                .expect("the disk task completes")
                .expect("the work succeeds"),
            3
        );
    }

    #[tokio::test]
    async fn work_is_not_retried_during_shutdown() {
        let attempts = Arc::default();
        let work = disk_full_three_times(&attempts);
        let result = retry_while_disk_full(&Host::System, GroupId(1), |_| false, work).await;
        let full = matches!(
            result.expect("the disk task completes"),
            Err(StorageError::DiskFull { .. })
        );
        assert!(full && attempts.load(Ordering::Acquire) == 1);
    }
}
