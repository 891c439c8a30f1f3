//! Finds the consumer groups that keep a queue's records on disk. With `cleanup.policy=consumed`, a
//! finished record stays until every group with a committed offset has passed it.

use crate::dead_letters::CHECKPOINT_GROUP;
use crate::lag::reads_topics;
use crate::{CONCURRENT_GROUPS_MAX, boxed, existing_offsets};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, ConfigResource, ErrorCode, Result, StartPosition, TopicPartition};

/// The consumer group that is furthest behind in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub topic_partition: TopicPartition,
    pub group: String,
    /// The group's committed offset, from which all records stay.
    pub offset: i64,
}

/// The holder of each partition that has one, among those of `topics` that delete consumed records.
/// Groups that the user may not describe are left out.
///
/// # Errors
/// Fails if a request to the cluster fails.
#[boxed]
pub async fn find(admin: &Admin, topics: &BTreeSet<String>) -> Result<Vec<Holder>> {
    let mut consumed = BTreeSet::new();
    for topic in topics {
        if deletes_consumed(admin, topic).await? {
            consumed.insert(topic.as_str());
        }
    }
    if consumed.is_empty() {
        return Ok(Vec::new());
    }
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| reads_topics(group) && group.group_id != CHECKPOINT_GROUP);
    let mut lowest: BTreeMap<TopicPartition, (i64, String)> = BTreeMap::new();
    for chunk in groups.chunks(CONCURRENT_GROUPS_MAX) {
        let mut requests = Vec::new();
        for group in chunk {
            requests.push(admin.current_group_offsets(&group.group_id));
        }
        for (group, committed) in chunk.iter().zip(join_all(requests).await) {
            let committed = match committed {
                Err(error) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => {
                    continue;
                }
                committed => committed?,
            };
            for (topic_partition, committed) in committed {
                let known = lowest.get(&topic_partition);
                let is_lower = known.is_none_or(|(offset, _)| committed.offset < *offset);
                if is_lower && consumed.contains(&*topic_partition.topic) {
                    lowest.insert(topic_partition, (committed.offset, group.group_id.clone()));
                }
            }
        }
    }
    let partitions: BTreeSet<TopicPartition> = lowest.keys().cloned().collect();
    if partitions.is_empty() {
        return Ok(Vec::new());
    }
    let ends = existing_offsets(admin, partitions, StartPosition::Latest).await?;
    lowest.retain(|partition, (offset, _)| ends.get(partition).is_some_and(|end| *offset < *end));
    let holders = lowest
        .into_iter()
        .map(|(topic_partition, (offset, group))| Holder {
            topic_partition,
            group,
            offset,
        });
    Ok(holders.collect())
}

/// # Errors
/// Fails if the topic's settings cannot be read.
pub async fn deletes_consumed(admin: &Admin, topic: &str) -> Result<bool> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let settings = admin.describe_configs(&resource).await?;
    let policy = settings.into_iter().find(|s| s.name == "cleanup.policy");
    let policy = policy.and_then(|policy| policy.value);
    Ok(policy.is_some_and(|policy| policy.contains("consumed")))
}
