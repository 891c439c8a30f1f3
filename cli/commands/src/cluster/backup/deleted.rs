//! The entries that Redis's `XDEL` has removed. Their records are still in the log, so a restore
//! writes them, and marks them as deleted again.

use super::manifest::{DeletedEntry, Manifest};
use super::omissions::Omissions;
use super::translate::NewOffsets;
use anyhow::Result;
use std::sync::Arc;
use tidelog_client::{Admin, TopicInfo};
use tidelog_ops::deleted_entries::{self, DeletedEntries};

pub async fn read(admin: &Admin, topics: &[Arc<TopicInfo>]) -> Result<Vec<DeletedEntry>> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let found = deleted_entries::read(admin, &names).await?.into_iter();
    Ok(Vec::from_iter(found.map(|it| DeletedEntry {
        topic: it.topic,
        partition: it.partition,
        bounds: it.bounds,
        last_timestamp_ms: it.last_timestamp_ms,
    })))
}

/// If the cluster cannot delete single entries, they are among the `omissions`.
pub async fn restore(
    manifest: &Manifest,
    admin: &Admin,
    new_offsets: &NewOffsets,
    omissions: &mut Omissions,
) -> Result<()> {
    for entry in &manifest.deleted_entries {
        let mut bounds = Vec::new();
        for range in entry.bounds.as_chunks::<2>().0 {
            let translate = |offset| new_offsets.get(&entry.topic, entry.partition, offset);
            let (start, end) = (translate(range[0])?, translate(range[1])?);
            if start < end {
                bounds.extend([start, end]);
            }
        }
        let entries = DeletedEntries {
            topic: entry.topic.clone(),
            partition: entry.partition,
            bounds,
            last_timestamp_ms: entry.last_timestamp_ms,
        };
        let added = deleted_entries::add(admin, &entries).await;
        if omissions
            .tolerate("deletions of stream entries", added)?
            .is_none()
        {
            break;
        }
    }
    Ok(())
}
