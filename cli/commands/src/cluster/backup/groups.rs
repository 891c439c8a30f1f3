//! The groups of a backup: which offsets and settings a restore writes, without overwriting any.

use super::batches::CONCURRENT_GROUPS;
use super::manifest::{GroupEntry, Manifest};
use super::omissions::Omissions;
use super::queues;
use super::resume::Resumed;
use super::translate::NewOffsets;
use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, HashSet};
use tidelog_client::{Admin, ConfigChange, ConfigResource, ConfigSource, TopicPartition};

/// The offsets and settings that a restore writes for one group.
pub struct GroupPlan<'a> {
    entry: &'a GroupEntry,
    with_offsets: bool,
    with_settings: bool,
}

/// Plans all groups except those in `skipped`. With `keep_settings`, an existing group keeps its
/// settings, because they also apply to topics that are not in the backup.
///
/// # Errors
/// Fails if a group has committed an offset for a partition of the backup, or has active members.
pub async fn plan<'a>(
    manifest: &'a Manifest,
    admin: &Admin,
    skipped: &[String],
    keep_settings: bool,
    resumed: &Resumed,
) -> Result<Vec<GroupPlan<'a>>> {
    let listed = admin.list_groups().await?;
    let mut plans = Vec::new();
    for entry in &manifest.groups {
        let name = &entry.group;
        if skipped.contains(name) {
            continue;
        }
        let exists = listed.iter().any(|group| group.group_id == *name);
        let is_restored = exists && has_restored_offsets(entry, resumed, admin).await?;
        if exists && !is_restored && entry.has_progress() {
            check_offsets_can_be_written(entry, admin).await?;
        }
        let mut with_settings = !entry.configs.is_empty();
        if with_settings && keep_settings && (exists || has_settings(name, admin).await?) {
            eprintln!("tidelog: group {name:?} exists and keeps its settings");
            with_settings = false;
        }
        if with_settings || entry.has_progress() {
            plans.push(GroupPlan {
                entry,
                with_offsets: !is_restored,
                with_settings,
            });
        }
    }
    Ok(plans)
}

/// Whether an interrupted restore has finished the group's topics, and committed its offsets.
async fn has_restored_offsets(
    entry: &GroupEntry,
    resumed: &Resumed,
    admin: &Admin,
) -> Result<bool> {
    let is_finished = |topic: &str| resumed.get(topic).is_some_and(|it| it.is_finished);
    if entry.offsets.is_empty() || !entry.offsets.iter().all(|it| is_finished(&it.topic)) {
        return Ok(false);
    }
    let committed = admin.group_offsets(&entry.group).await?;
    let mut offsets = entry.offsets.iter();
    Ok(offsets.all(|it| committed.contains_key(&TopicPartition::new(&*it.topic, it.partition))))
}

async fn check_offsets_can_be_written(entry: &GroupEntry, admin: &Admin) -> Result<()> {
    let name = &entry.group;
    let committed = admin.group_offsets(name).await?;
    for offset in &entry.offsets {
        let partition = TopicPartition::new(&*offset.topic, offset.partition);
        if committed.contains_key(&partition) {
            bail!(
                "group {name:?} has a committed offset for {partition} already; remove it with \
                 `tidelog group delete-offsets`, or keep it with --skip-group {name}"
            );
        }
    }
    // The coordinator would reject the commit, but only after all records have been restored.
    ensure!(
        admin.describe_group(name).await?.members.is_empty(),
        "group {name:?} has active members, so its offsets cannot be restored; stop its consumers, \
         or restore without its offsets with --skip-group {name}"
    );
    Ok(())
}

async fn has_settings(group: &str, admin: &Admin) -> Result<bool> {
    let resource = ConfigResource::Group(group.to_owned());
    let settings = admin.describe_configs(&resource).await?;
    Ok(settings.iter().any(|s| s.source == ConfigSource::Group))
}

/// Restores the progress of queues and the settings, and then commits the translated offsets. `queues`
/// has the declared queues.
///
/// The commits come last, because they create the groups, and a resumed restore beside other topics
/// leaves the settings of an existing group alone.
pub async fn restore(
    groups: &[GroupPlan<'_>],
    admin: &Admin,
    new_offsets: &NewOffsets,
    queues: &HashSet<String>,
    omissions: &mut Omissions,
) -> Result<()> {
    for group in groups {
        let restored = group.restore_queue_and_settings(admin, new_offsets, queues, omissions);
        restored
            .await
            .with_context(|| format!("group {:?}", group.entry.group))?;
    }
    let commits = stream::iter(groups).map(|group| async move {
        let committed = group.commit_offsets(admin, new_offsets).await;
        committed.with_context(|| format!("group {:?}", group.entry.group))
    });
    let commits = commits.buffer_unordered(CONCURRENT_GROUPS);
    commits.try_collect().await
}

impl GroupPlan<'_> {
    async fn commit_offsets(&self, admin: &Admin, new_offsets: &NewOffsets) -> Result<()> {
        let group = self.entry;
        let mut offsets = BTreeMap::new();
        for committed in &group.offsets {
            let new = new_offsets.get(&committed.topic, committed.partition, committed.offset)?;
            offsets.insert(
                TopicPartition::new(&*committed.topic, committed.partition),
                new,
            );
        }
        if self.with_offsets && !offsets.is_empty() {
            admin.alter_group_offsets(&group.group, &offsets).await?;
        }
        Ok(())
    }

    async fn restore_queue_and_settings(
        &self,
        admin: &Admin,
        new_offsets: &NewOffsets,
        queues: &HashSet<String>,
        omissions: &mut Omissions,
    ) -> Result<()> {
        let group = self.entry;
        if !group.queue.is_empty() {
            let is_declared = queues.contains(&group.group);
            queues::restore(admin, (group, is_declared), new_offsets, omissions).await?;
        }
        if self.with_settings {
            let set =
                |(name, value): (&String, &String)| ConfigChange::Set(name.clone(), value.clone());
            let changes: Vec<_> = group.configs.iter().map(set).collect();
            let resource = ConfigResource::Group(group.group.clone());
            admin.alter_configs(&resource, &changes, false).await?;
        }
        Ok(())
    }
}
