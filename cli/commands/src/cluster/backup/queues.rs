//! The progress of queues (share groups) in a backup.
//!
//! A restored queue delivers exactly the records that were unfinished, with new delivery counts. If
//! a broker does not list those records, the queue starts at the first of them, so later records
//! may be redelivered but none is lost.

use super::manifest::{GroupEntry, QueueEntry};
use super::translate::NewOffsets;
use anyhow::Result;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Admin, QueueStatus, TopicInfo, TopicPartition};

/// A broker lists at most this many ranges of one kind.
const RANGES_MAX: usize = 100;
/// Bounds the manifest, which names each unfinished record.
const JOBS_MAX: i64 = 100_000;

/// The progress of a share group in `topics`.
pub async fn read(
    admin: &Admin,
    group: &str,
    topics: &[Arc<TopicInfo>],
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
        let (next, unfinished) = listed.unwrap_or((start, Vec::new()));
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

/// Sets the progress of the group's queue in the restored topics.
pub async fn restore(admin: &Admin, group: &GroupEntry, new_offsets: &NewOffsets) -> Result<()> {
    let mut first_unfinished = BTreeMap::new();
    let mut first_undelivered = BTreeMap::new();
    let mut unfinished = BTreeMap::new();
    for entry in &group.queue {
        let translate = |offset: i64| new_offsets.get(&entry.topic, entry.partition, offset);
        let next = translate(entry.next)?;
        let mut jobs = Vec::new();
        for offset in &entry.unfinished {
            // The range is empty for a marker, or for another offset without a restored record.
            jobs.extend(translate(*offset)?..translate(offset + 1)?.min(next));
        }
        let partition = TopicPartition::new(&*entry.topic, entry.partition);
        first_unfinished.insert(partition.clone(), jobs.first().copied().unwrap_or(next));
        if !jobs.is_empty() {
            first_undelivered.insert(partition.clone(), next);
            unfinished.insert(partition, jobs);
        }
    }
    let name = &group.group;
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
