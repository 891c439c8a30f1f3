//! The progress of queues (share groups) in a backup.
//!
//! A restored queue delivers exactly the records that were unfinished, with new delivery counts. If
//! a broker does not list those records, the queue starts at the first of them, so later records
//! may be redelivered but none is lost.

use super::manifest::{GroupEntry, QueueEntry};
use super::omissions::Omissions;
use super::translate::NewOffsets;
use anyhow::Result;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{
    Admin, Destination, Error, ErrorCode, QueueStatus, TopicInfo, TopicPartition,
};
use tidelog_ops::link::deleted_entries;
use tidelog_ops::link::restored_progress::{Response, RestoredProgress, TAG};

/// A broker lists at most this many ranges of one kind.
const RANGES_MAX: usize = 100;
/// Bounds the manifest, which names each unfinished record.
const JOBS_MAX: i64 = 100_000;

/// Whether all brokers list the records that a declared queue has passed over. Those that do not also
/// lack the extension for deleted entries.
pub async fn lists_gaps(admin: &Admin) -> Result<bool> {
    for broker in &admin.describe_cluster().await?.brokers {
        let to = Destination::Broker(broker.id);
        let probe = admin.send_tagged(to, true, deleted_entries::TAG, Bytes::new());
        if matches!(probe.await, Ok(None)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The progress of a share group in `topics`. With `is_start_only`, all records from the first
/// unfinished one on count as unfinished.
pub async fn read(
    admin: &Admin,
    group: &str,
    topics: &[Arc<TopicInfo>],
    is_start_only: bool,
) -> Result<Vec<QueueEntry>> {
    let mut entries = Vec::new();
    for (partition, progress) in admin.share_group_progress(group).await? {
        if !topics.iter().any(|topic| *topic.name == *partition.topic) {
            continue;
        }
        let progress = progress?;
        let Some(start) = progress.start else {
            continue;
        };
        let listed = progress.queue.as_ref().and_then(unfinished_jobs);
        let (next, unfinished) = listed
            .filter(|_| !is_start_only)
            .unwrap_or((start, Vec::new()));
        entries.push(QueueEntry {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            next,
            unfinished,
        });
    }
    Ok(entries)
}

/// The first offset that was never delivered and the unfinished offsets before it, if all are
/// listed.
fn unfinished_jobs(status: &QueueStatus) -> Option<(i64, Vec<i64>)> {
    let (mut listed, mut delivered) = (0, 0);
    for range in &status.records {
        let count = range.last_offset - range.first_offset + 1;
        listed += count;
        // Priorities, schedules and filters leave records behind that were never delivered.
        delivered += if range.deliveries > 0 { count } else { 0 };
    }
    let is_complete = status.dead == 0
        && status.records.len() < RANGES_MAX
        && listed <= JOBS_MAX
        && [listed, delivered].contains(&i64::from(status.in_flight + status.tried));
    let next = status.next_offset.filter(|_| is_complete)?;
    let jobs = status
        .records
        .iter()
        .flat_map(|r| r.first_offset..=r.last_offset);
    Some((next, jobs.collect()))
}

fn translated(
    group: &str,
    entry: &QueueEntry,
    new_offsets: &NewOffsets,
) -> Result<RestoredProgress> {
    let translate = |offset: i64| new_offsets.get(&entry.topic, entry.partition, offset);
    let (next, mut unfinished) = (translate(entry.next)?, Vec::new());
    for offset in &entry.unfinished {
        // The range is empty for a marker, or for another offset without a restored record.
        unfinished.extend(translate(*offset)?..translate(offset + 1)?.min(next));
    }
    Ok(RestoredProgress {
        group: group.to_owned(),
        topic: entry.topic.clone(),
        partition: entry.partition,
        next,
        unfinished,
    })
}

/// Sets the progress of the group's queue in the restored topics. `is_declared` says that the restore
/// will add the queue to the catalog.
pub async fn restore(
    admin: &Admin,
    (group, is_declared): (&GroupEntry, bool),
    new_offsets: &NewOffsets,
    omissions: &mut Omissions,
) -> Result<()> {
    let name = &group.group;
    let all = group
        .queue
        .iter()
        .map(|entry| translated(name, entry, new_offsets));
    let all = all.collect::<Result<Vec<_>>>()?;
    // Only a share group can have progress in several topics.
    let is_queue = is_declared && all.iter().all(|it| it.topic == all[0].topic);
    if is_queue && restore_declared(admin, &all).await? {
        return Ok(());
    }
    if !group.offsets.is_empty() {
        let part = format!("the progress of queue {name:?}");
        omissions.add(&part, "a consumer group has its name");
        return Ok(());
    }
    restore_share_group(admin, name, all, is_queue).await
}

/// Returns false if the cluster or the user's permissions do not allow this.
async fn restore_declared(admin: &Admin, all: &[RestoredProgress]) -> Result<bool> {
    const OPERATION: &str = "restore the progress";
    let check = |field: &Bytes| {
        let response = Response::decode(&field[..]).map_err(|error| Error::Malformed {
            address: "the cluster".into(),
            reason: error.to_string(),
        })?;
        match response.error_code {
            0 => Ok(()),
            code => Err(Error::Broker {
                what: OPERATION.to_owned(),
                code: ErrorCode(code as i16),
                message: Some(response.error_message),
            }),
        }
    };
    for progress in all {
        let field = (TAG, progress.encode_to_vec().into());
        match admin.call_tagged(OPERATION, false, field, check).await {
            Ok(Some(_)) => {}
            Ok(None)
            | Err(Error::Broker {
                code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::UNSUPPORTED_VERSION,
                ..
            }) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}

/// With `is_start_only`, the group starts at its first unfinished record. The queue of an older broker
/// would ignore the schedules of redelivered records.
async fn restore_share_group(
    admin: &Admin,
    name: &str,
    all: Vec<RestoredProgress>,
    is_start_only: bool,
) -> Result<()> {
    let mut first_unfinished = BTreeMap::new();
    let mut first_undelivered = BTreeMap::new();
    let mut unfinished = BTreeMap::new();
    for progress in all {
        let (next, jobs) = (progress.next, progress.unfinished);
        let partition = TopicPartition::new(progress.topic, progress.partition);
        first_unfinished.insert(partition.clone(), jobs.first().copied().unwrap_or(next));
        if !jobs.is_empty() && !is_start_only {
            first_undelivered.insert(partition.clone(), next);
            unfinished.insert(partition, jobs);
        }
    }
    admin
        .alter_share_group_offsets(name, &first_unfinished)
        .await?;
    if unfinished.is_empty() {
        return Ok(());
    }
    // Only Tidelog brokers can redeliver individual records.
    let progress = admin.share_group_progress(name).await?;
    if progress.values().flatten().any(|p| p.queue.is_some()) {
        admin
            .alter_share_group_offsets(name, &first_undelivered)
            .await?;
        admin.redeliver(name, &unfinished).await?;
    }
    Ok(())
}
