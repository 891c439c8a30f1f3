//! Computes consumer group lag from committed offsets and partition end offsets.

use crate::{CONCURRENT_GROUPS_MAX, DEAD, Offsets, SHARE, boxed, offsets};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{
    Admin, CommittedOffset, Error, GroupDescription, GroupListing, Result, StartPosition,
    TopicPartition,
};

/// A group's description and committed offsets.
pub struct GroupStatus {
    pub description: GroupDescription,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// The member assigned to each partition.
    members: BTreeMap<TopicPartition, String>,
}

/// A group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub topic_partition: TopicPartition,
    pub committed: Option<i64>,
    /// The end offset; `None` if the partition was deleted or has no leader.
    pub end: Option<i64>,
    pub lag: Option<i64>,
    /// The assigned member.
    pub member: Option<String>,
}

/// Whether the group consumes topics. Other groups, such as Kafka Connect workers, use the protocol
/// without committing offsets.
#[must_use]
pub fn reads_topics(group: &GroupListing) -> bool {
    match &*group.kind {
        "" | "classic" | "consumer" => matches!(&*group.protocol_type, "" | "consumer"),
        kind => kind == crate::STREAMS,
    }
}

/// Loads several groups concurrently. The results are in the order of `groups`.
pub async fn load_groups(admin: &Admin, groups: &[&str]) -> Vec<Result<GroupStatus>> {
    let mut all = Vec::with_capacity(groups.len());
    for chunk in groups.chunks(CONCURRENT_GROUPS_MAX) {
        all.extend(join_all(chunk.iter().map(|group| GroupStatus::find(admin, group))).await);
    }
    all
}

impl GroupStatus {
    /// # Errors
    /// Fails if the group's coordinator cannot be reached.
    #[boxed]
    pub async fn find(admin: &Admin, group: &str) -> Result<GroupStatus, Error> {
        let description = admin.describe_group(group).await?;
        // Share groups commit no offsets; `queue` reports their progress.
        let committed = if description.kind == SHARE {
            BTreeMap::new()
        } else {
            admin.current_group_offsets(group).await?
        };
        Ok(GroupStatus::of(description, committed))
    }

    /// Combines a group's description with its committed offsets.
    #[must_use]
    pub fn of(
        description: GroupDescription,
        committed: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> GroupStatus {
        let mut members = BTreeMap::new();
        for member in &description.members {
            let name = member.instance_id.as_ref().unwrap_or(&member.member_id);
            members.extend(member.partitions.iter().map(|p| (p.clone(), name.clone())));
        }
        GroupStatus {
            description,
            committed,
            members,
        }
    }

    #[must_use]
    pub fn exists(&self) -> bool {
        self.description.state != DEAD || !self.committed.is_empty()
    }

    fn topic_partitions(&self) -> BTreeSet<TopicPartition> {
        let topic_partitions = self.committed.keys().chain(self.members.keys());
        topic_partitions.cloned().collect()
    }

    /// Whether the partition is assigned but has no committed offset.
    fn is_uncommitted(&self, topic_partition: &TopicPartition) -> bool {
        self.members.contains_key(topic_partition) && !self.committed.contains_key(topic_partition)
    }

    /// Returns the progress in each partition that is assigned or has a committed offset, sorted.
    #[must_use]
    pub fn progress(&self, bounds: &Bounds) -> Vec<Progress> {
        let each = self.topic_partitions().into_iter().map(|topic_partition| {
            let committed = self.committed.get(&topic_partition).map(|c| c.offset);
            let start = bounds.start.get(&topic_partition).copied();
            let end = bounds.end.get(&topic_partition).copied();
            Progress {
                committed,
                end,
                lag: lag(committed, start, end),
                member: self.members.get(&topic_partition).cloned(),
                topic_partition,
            }
        });
        each.collect()
    }
}

/// The lag in one partition. Without a committed offset, all retained records count. Brokers use
/// the same definition for `tidelog_consumer_group_lag`.
#[must_use]
pub fn lag(committed: Option<i64>, start: Option<i64>, end: Option<i64>) -> Option<i64> {
    Some((end? - committed.or(start)?).max(0))
}

/// The sum of the known lags, or `None` if no lag is known.
#[must_use]
pub fn total(progress: &[Progress]) -> Option<i64> {
    let lags = progress.iter().filter_map(|partition| partition.lag);
    lags.reduce(|sum, more| sum + more)
}

/// The start and end offsets of the partitions that groups consume.
#[derive(Debug, Default)]
pub struct Bounds {
    /// Only for partitions in which a group has no committed offset.
    start: Offsets,
    end: Offsets,
    /// The number of partitions without a leader, whose offsets are unavailable.
    pub leaderless: usize,
}

impl Bounds {
    /// A warning if lags computed from these bounds are too low.
    #[must_use]
    pub fn gap(&self) -> Option<String> {
        let count = self.leaderless;
        (count > 0)
            .then(|| format!("the lag of {count} partitions without a leader is not counted"))
    }

    /// # Errors
    /// Fails if a request to the cluster fails.
    #[boxed]
    pub async fn find(admin: &Admin, groups: &[GroupStatus]) -> Result<Bounds> {
        let all = groups.iter().flat_map(GroupStatus::topic_partitions);
        let all: BTreeSet<TopicPartition> = all.collect();
        let topics: BTreeSet<&str> = all
            .iter()
            .map(|topic_partition| &*topic_partition.topic)
            .collect();
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        let topics = admin.existing_topics(&topics).await?.into_iter();
        let topics: BTreeMap<String, _> = topics.map(|t| (t.name.clone(), t)).collect();
        let has_leader = |topic_partition: &TopicPartition| {
            let partition = topics
                .get(&*topic_partition.topic)?
                .partition(topic_partition.partition)?;
            Some(partition.leader.is_some())
        };
        let (mut uncommitted, mut with_leader, mut leaderless) =
            (BTreeSet::new(), BTreeSet::new(), 0);
        for topic_partition in all {
            match has_leader(&topic_partition) {
                Some(true) => {
                    let mut groups = groups.iter();
                    if groups.any(|group| group.is_uncommitted(&topic_partition)) {
                        uncommitted.insert(topic_partition.clone());
                    }
                    with_leader.insert(topic_partition);
                }
                Some(false) => leaderless += 1,
                None => {}
            }
        }
        let start = if uncommitted.is_empty() {
            Offsets::new()
        } else {
            offsets(admin, uncommitted, StartPosition::Earliest).await?
        };
        let end = offsets(admin, with_leader, StartPosition::Latest).await?;
        Ok(Bounds {
            start,
            end,
            leaderless,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_commit_all_retained_records_count_as_lag() {
        assert_eq!(lag(Some(7), None, Some(10)), Some(3));
        assert_eq!(lag(None, Some(4), Some(10)), Some(6));
        assert_eq!(lag(Some(12), None, Some(10)), Some(0));
        assert_eq!(lag(Some(7), None, None), None);
        assert_eq!(total(&[]), None);
    }
}
