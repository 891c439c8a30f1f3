//! Resolves where partitions begin: at the group's committed offset, or at a position that the leader
//! looks up.

use super::{Event, Fetcher};
use crate::TopicPartition;
use crate::boxed;
use crate::consumer::OffsetReset;
use crate::consumer::partition::{Position, Start};
use crate::error::{Error, Result};
use crate::group::Group;
use crate::group::commit::Commit;
use crate::offsets::{self, PartitionMap, StartPosition};
use std::collections::{BTreeSet, HashMap};
use uuid::Uuid;

/// Each partition's committed position, if it has one, and the ID that its topic had before that.
pub(super) type CommittedStarts = HashMap<TopicPartition, (Option<Position>, Uuid)>;

#[boxed]
async fn find_committed(group: Group, partitions: Vec<TopicPartition>) -> Result<CommittedStarts> {
    let cluster = &group.coordinator.cluster;
    let topics: BTreeSet<&str> = partitions
        .iter()
        .map(|partition| &*partition.topic)
        .collect();
    let unknown = topics
        .into_iter()
        .filter(|topic| cluster.cached_topic(topic).is_none());
    let unknown: Vec<String> = unknown.map(str::to_owned).collect();
    if !unknown.is_empty() {
        // This also includes the topics in later refreshes.
        cluster.existing_topics(&unknown).await?;
    }
    let metadata = cluster.metadata();
    let committed = group.committed_with_epochs(Some(&partitions)).await?;
    let starts = partitions.into_iter().map(|partition| {
        let position = committed
            .get(&partition)
            .map(|(committed, epoch)| Position {
                offset: committed.offset,
                epoch: *epoch,
            });
        let topic_id = metadata.topic(&partition.topic).map(|topic| topic.uuid());
        (partition, (position, topic_id.unwrap_or_default()))
    });
    Ok(starts.collect())
}

impl Fetcher {
    /// Moves all partitions to the group's committed offsets. If those are not looked up by
    /// [`Fetcher::finish_rewind`], they are before the next fetch.
    pub(in crate::consumer) fn begin_rewind(&mut self, group: &Group) {
        self.ready.clear();
        self.ready_bytes = 0;
        for partition in self.partitions.values_mut() {
            partition.discard_progress();
            partition.start_over(Start::Committed(group.clone()));
        }
    }

    pub(in crate::consumer) async fn finish_rewind(&mut self, group: Group) -> Result<()> {
        let partitions = self.partitions().map(|p| p.topic_partition.clone());
        let partitions: Vec<_> = partitions.collect();
        let starts = find_committed(group, partitions).await?;
        let ids: Vec<u64> = self.partitions.keys().copied().collect();
        let mut result = Ok(());
        for id in ids {
            result = result.and(self.start_at_committed(id, &starts));
        }
        result
    }

    /// Looks up the committed offsets of these partitions.
    pub(super) fn look_up_committed(&mut self, ids: Vec<u64>) {
        let start = ids.first().and_then(|id| self.partitions.get(id));
        let Some(Start::Committed(group)) = start.map(|partition| partition.start.clone()) else {
            return;
        };
        let number = self.new_id();
        let mut partitions = Vec::new();
        for id in &ids {
            if let Some(partition) = self.partitions.get_mut(id) {
                partition.lookup_id = Some(number);
                partitions.push(partition.topic_partition.clone());
            }
        }
        self.events.push(Box::pin(async move {
            Event::Committed(number, ids, find_committed(group, partitions).await)
        }));
    }

    pub(super) fn on_committed(
        &mut self,
        number: u64,
        ids: Vec<u64>,
        starts: Result<CommittedStarts>,
    ) -> Result<()> {
        let mut result = Ok(());
        for id in ids {
            if self.end_lookup(id, number) {
                result = result.and(match &starts {
                    Ok(starts) => self.start_at_committed(id, starts),
                    Err(error) => self.on_partition_error(id, error.clone()),
                });
            }
        }
        result
    }

    fn start_at_committed(&mut self, id: u64, starts: &CommittedStarts) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        let (Some(&(committed, topic_id)), Start::Committed(group)) = (
            starts.get(&partition.topic_partition),
            partition.start.clone(),
        ) else {
            return Ok(());
        };
        if partition.is_other_topic(topic_id) {
            partition.discard_topic();
        }
        partition.topic_id = topic_id;
        match (committed, self.config.offset_reset, partition.first_offset) {
            (Some(position), ..) => {
                partition.start_at(position);
                let start = Commit {
                    offset: position.offset,
                    leader_epoch: position.epoch,
                    topic_id,
                };
                self.history.record_start(&partition.topic_partition, start);
            }
            (None, OffsetReset::Earliest, _) => {
                partition.start = Start::At(StartPosition::Earliest)
            }
            (None, OffsetReset::Latest, Some(offset)) => partition.start_at(Position::at(offset)),
            (None, OffsetReset::Latest, None) => {
                partition.start = Start::At(StartPosition::Latest);
                partition.is_reset_to_latest = true;
            }
            (None, OffsetReset::Fail, _) => {
                let (group, partition) = (group.coordinator.name(), &partition.topic_partition);
                let error = Error::Config {
                    setting: "offset_reset",
                    reason: format!("group {group:?} has committed no offset for {partition}"),
                };
                return self.report_later_again(id, error);
            }
        }
        Ok(())
    }

    /// Looks up the start offsets of these partitions on their leader.
    pub(super) fn look_up_positions(&mut self, leader: i32, ids: Vec<u64>) {
        let number = self.new_id();
        let mut lookups = PartitionMap::new();
        let mut requested = Vec::new();
        for id in ids {
            if let Some(partition) = self.partitions.get_mut(&id)
                && let Start::At(mut start) = partition.start
            {
                partition.lookup_id = Some(number);
                let topic_partition = &partition.topic_partition;
                let key = (topic_partition.topic.to_string(), topic_partition.partition);
                let first_id = self.first_topic_ids.get(&key.0);
                if partition.is_reset_to_latest
                    && first_id.is_some_and(|id| id != partition.topic_id.as_bytes())
                {
                    start = StartPosition::Earliest;
                }
                lookups.insert(key.clone(), start);
                requested.push((id, key));
            }
        }
        let (cluster, isolation) = (self.cluster.clone(), self.config.isolation);
        self.events.push(Box::pin(async move {
            let mut found = offsets::find_at_leader(&cluster, leader, lookups, isolation).await;
            let found = requested.into_iter().filter_map(|(id, key)| {
                let offset = found.remove(&key)?;
                Some((id, number, offset))
            });
            Event::Found(found.collect())
        }));
    }

    pub(super) fn on_positions(&mut self, found: Vec<(u64, u64, Result<i64>)>) -> Result<()> {
        let mut result = Ok(());
        for (id, number, offset) in found {
            if !self.end_lookup(id, number) {
                continue;
            }
            match (offset, self.partitions.get_mut(&id)) {
                (Ok(offset), Some(partition)) => {
                    partition.limit_progress(offset);
                    partition.start_at(Position::at(offset));
                    if partition.is_reset_to_latest {
                        partition.first_offset = Some(offset);
                    }
                }
                (Ok(_), None) => {}
                (Err(error), _) => result = result.and(self.on_partition_error(id, error)),
            }
        }
        result
    }

    /// Returns whether the partition still waits for the lookup with this ID, and ends that wait.
    pub(super) fn end_lookup(&mut self, id: u64, number: u64) -> bool {
        let partition = self.partitions.get_mut(&id);
        let awaited = partition.and_then(|p| p.lookup_id.take_if(|awaited| *awaited == number));
        awaited.is_some()
    }
}
