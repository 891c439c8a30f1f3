//! Takes over a queue's share group at the partition's leader, and returns borrowed partitions.
//!
//! The group of a temporary queue is named after the queue's id. A new borrower deletes the groups
//! of earlier ones, and starts at the end of the log. Only an actor appends to a partition of the
//! pool, and only while it has the partition's lock, so a late message never reaches the next
//! borrower.

use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_messaging::Cursor;
use tidelog_messaging::catalog::{Queue, QueueId, Storage};
use tidelog_replication::{Partition, ProposeError};
use tidelog_storage::log::{ShareChange, ShareProgress, ShareVersion};

const POOLED_PREFIX: &str = "queue-";
/// The most attempts to take a group over. A change of the previous writer may be applied first,
/// after which a retry succeeds.
const ATTEMPTS_MAX: usize = 6;

pub fn group_of(queue: &Queue) -> String {
    match queue.storage {
        Storage::Pooled { .. } => format!("{POOLED_PREFIX}{}", queue.id.0),
        _ => queue.resource.clone(),
    }
}

/// Takes over the queue's share group, and returns its progress. Returns `None` if leadership has
/// moved, or if a later queue has the partition or the group.
pub async fn take_over(partition: &Partition, queue: &Queue) -> Option<ShareProgress> {
    let (log, group) = (partition.log(), group_of(queue));
    let is_pooled = matches!(queue.storage, Storage::Pooled { .. });
    if is_pooled {
        for other in log
            .share_groups()
            .into_iter()
            .filter(|other| *other != group)
        {
            let id = other
                .strip_prefix(POOLED_PREFIX)
                .and_then(|id| id.parse().ok());
            if id.is_some_and(|id: u64| id > queue.id.0) {
                return None;
            }
            delete(partition, &other).await?;
        }
    }
    for _ in 0..ATTEMPTS_MAX {
        let (group, existing) = (group.clone(), log.share_progress(&group));
        let start = first_offset(partition, queue);
        let follows = existing.as_ref().map(|p| p.version).unwrap_or_default();
        let subscription = existing
            .as_ref()
            .and_then(|p| p.queue)
            .map_or(0, |q| q.subscription);
        if subscription > queue.id.0 {
            return None;
        }
        // A deleted queue of this name may have left its progress behind.
        let existing = existing.filter(|_| subscription == 0 || subscription == queue.id.0);
        let change = match existing {
            Some(_) => ShareChange::TakeOver { group, follows },
            None => ShareChange::Begin {
                group,
                follows,
                start,
            },
        };
        if let Some(since) = propose(partition, &change).await? {
            let mut progress = existing.unwrap_or_else(|| ShareProgress::begin(since, start));
            progress.version = ShareVersion { since, changes: 0 };
            return Some(progress);
        }
    }
    None
}

/// Returns the offset at which a queue starts in a partition that has no progress for it.
fn first_offset(partition: &Partition, queue: &Queue) -> i64 {
    let (log, index) = (partition.log(), partition.spec().partition as u32);
    if queue.definition.subscription.is_some()
        && let Some(cursor) = Cursor::of_attributes(&queue.definition.attributes)
    {
        let end = log.watermarks().last_stable_offset;
        return cursor.offset.min(end).max(log.log_start_offset());
    }
    match queue.storage {
        Storage::Pooled { .. } => log.log_end_offset(),
        Storage::Subscribed {
            first_partitions, ..
        } if index < first_partitions => log.watermarks().last_stable_offset,
        _ => log.log_start_offset(),
    }
}

/// Deletes the progress of a deleted queue, which would keep its topic's records, unless a
/// new queue has taken the group over since `follows`.
pub async fn delete_progress(partition: &Partition, queue: &Queue, follows: ShareVersion) {
    let group = group_of(queue);
    propose(partition, &ShareChange::Delete { group, follows }).await;
}

/// Returns whether the progress is that of a queue which has been deleted.
pub fn is_leftover(progress: &ShareProgress, catalog: &Catalog) -> bool {
    (progress.queue).is_some_and(|info| catalog.was_deleted(QueueId(info.subscription)))
}

/// Like [`delete_progress`], but for the queues that were deleted while they were not open here.
pub fn remove_leftovers(partition: &Partition, catalog: &Catalog, topic_id: [u8; 16]) {
    let log = partition.log();
    for group in log.share_groups() {
        let queue = catalog.queue_of_group(&group);
        if queue.is_none_or(|queue| queue.topic_id != topic_id)
            && let Some(progress) = log.share_progress(&group)
            && is_leftover(&progress, catalog)
        {
            let follows = progress.version;
            drop(partition.propose_share(&ShareChange::Delete { group, follows }));
        }
    }
}

/// Empties the partition of a deleted temporary queue. If that fails, the next borrower does it.
pub async fn vacate(partition: &Partition, queue: &Queue) {
    let log = partition.log();
    if log.log_start_offset() < log.log_end_offset() {
        drop(partition.propose_log_start(log.log_end_offset()));
    }
    delete(partition, &group_of(queue)).await;
}

async fn delete(partition: &Partition, group: &str) -> Option<()> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(follows) = partition.log().share_version(group) else {
            return Some(());
        };
        let group = group.to_owned();
        propose(partition, &ShareChange::Delete { group, follows }).await?;
    }
    None
}

/// Proposes a change of a share group. The inner result is `None` if the change was based on an
/// outdated version.
async fn propose(partition: &Partition, change: &ShareChange) -> Option<Option<u64>> {
    match partition.propose_share(change).await {
        Ok(since) => Some(Some(since)),
        Err(ProposeError::NotLeader { leader: None }) => Some(None),
        Err(_) => None,
    }
}
