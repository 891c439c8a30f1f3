//! Computes consumer group lag from committed offsets and partition end offsets.

use crate::{DEAD, GROUPS_AT_ONCE, Offsets, SHARE, boxed, offsets};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{
    Admin, CommittedOffset, Error, GroupDescription, GroupListing, Result, StartPosition,
    TopicPartition,
};

/// A group's description and committed offsets.
pub struct Known {
    pub description: GroupDescription,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// The member assigned to each partition.
    members: BTreeMap<TopicPartition, String>,
}

/// A group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub place: TopicPartition,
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
pub async fn known(admin: &Admin, groups: &[&str]) -> Vec<Result<Known>> {
    let mut all = Vec::with_capacity(groups.len());
    for some in groups.chunks(GROUPS_AT_ONCE) {
        all.extend(join_all(some.iter().map(|group| Known::find(admin, group))).await);
    }
    all
}

impl Known {
    /// # Errors
    /// Fails if the group's coordinator cannot be reached.
    #[boxed]
    pub async fn find(admin: &Admin, group: &str) -> Result<Known, Error> {
        let description = admin.describe_group(group).await?;
        // Share groups commit no offsets; `queue` reports their progress.
        let committed = if description.kind == SHARE {
            BTreeMap::new()
        } else {
            admin.group_offsets(group).await?
        };
        Ok(Known::of(description, committed))
    }

    /// Combines a group's description with its committed offsets.
    #[must_use]
    pub fn of(
        description: GroupDescription,
        committed: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Known {
        let mut members = BTreeMap::new();
        for member in &description.members {
            let name = member.instance_id.as_ref().unwrap_or(&member.member_id);
            members.extend(member.partitions.iter().map(|p| (p.clone(), name.clone())));
        }
        Known {
            description,
            committed,
            members,
        }
    }

    #[must_use]
    pub fn exists(&self) -> bool {
        self.description.state != DEAD || !self.committed.is_empty()
    }

    fn places(&self) -> BTreeSet<TopicPartition> {
        let places = self.committed.keys().chain(self.members.keys());
        places.cloned().collect()
    }

    /// Whether the partition is assigned but has no committed offset.
    fn has_to_begin(&self, place: &TopicPartition) -> bool {
        self.members.contains_key(place) && !self.committed.contains_key(place)
    }

    /// Returns the progress in each partition that is assigned or has a committed offset, sorted.
    #[must_use]
    pub fn progress(&self, bounds: &Bounds) -> Vec<Progress> {
        let each = self.places().into_iter().map(|place| {
            let committed = self.committed.get(&place).map(|c| c.offset);
            let start = bounds.start.get(&place).copied();
            let end = bounds.end.get(&place).copied();
            Progress {
                committed,
                end,
                lag: lag(committed, start, end),
                member: self.members.get(&place).cloned(),
                place,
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
    let lags = progress.iter().filter_map(|one| one.lag);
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
    pub async fn find(admin: &Admin, groups: &[Known]) -> Result<Bounds> {
        let all = groups.iter().flat_map(Known::places);
        let all: BTreeSet<TopicPartition> = all.collect();
        let topics: BTreeSet<&str> = all.iter().map(|place| &*place.topic).collect();
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        let topics = admin.existing_topics(&topics).await?.into_iter();
        let topics: BTreeMap<String, _> = topics.map(|t| (t.name.clone(), t)).collect();
        let has_leader = |place: &TopicPartition| {
            let partition = topics.get(&*place.topic)?.partition(place.partition)?;
            Some(partition.leader.is_some())
        };
        let (mut fresh, mut led, mut leaderless) = (BTreeSet::new(), BTreeSet::new(), 0);
        for place in all {
            match has_leader(&place) {
                Some(true) => {
                    let mut groups = groups.iter();
                    if groups.any(|group| group.has_to_begin(&place)) {
                        fresh.insert(place.clone());
                    }
                    led.insert(place);
                }
                Some(false) => leaderless += 1,
                None => {}
            }
        }
        let start = if fresh.is_empty() {
            Offsets::new()
        } else {
            offsets(admin, fresh, StartPosition::Earliest).await?
        };
        let end = offsets(admin, led, StartPosition::Latest).await?;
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
    fn what_was_never_committed_waits_as_a_whole() {
        assert_eq!(lag(Some(7), None, Some(10)), Some(3));
        assert_eq!(lag(None, Some(4), Some(10)), Some(6));
        assert_eq!(lag(Some(12), None, Some(10)), Some(0));
        assert_eq!(lag(Some(7), None, None), None);
        assert_eq!(total(&[]), None);
    }
}
