//! Computes the lag of the groups that this broker coordinates.

use super::Collector;
use super::assignments;
use futures_util::future::join_all;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{self, PeerCall, ReplicasQuery, StatsQuery, StatsRequest};
use tidelog_broker_coordinator::group::{GroupProgress, GroupResponse, Request};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, GroupId};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The most partitions whose offsets are requested from another broker at once.
const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// A group's committed offset in each of its partitions; `None` where it only has the assignment.
type Positions = HashMap<GroupId, Option<i64>>;

/// The lag of each group, as `tidelog group describe` counts it: the records after the committed
/// offset, and all records of an assigned partition without one.
pub async fn group_lags(collector: &Collector) -> HashMap<String, i64> {
    let (shards, _) = collector.groups.active_partitions();
    let image = collector.cluster.metadata.load_full();
    let each = shards
        .into_iter()
        .map(|shard| shard_positions(collector, &image, shard));
    let groups: Vec<_> = join_all(each).await.into_iter().flatten().collect();
    let partitions = groups.iter().flat_map(|(_, positions)| positions.keys());
    let ranges = ranges(collector, partitions.copied().collect()).await;
    let lags = groups.into_iter();
    lags.map(|(group, positions)| (group, lag(&positions, &ranges)))
        .collect()
}

async fn shard_positions(
    collector: &Collector,
    image: &MetadataImage,
    shard: i32,
) -> HashMap<String, Positions> {
    let mut groups: HashMap<String, Positions> = HashMap::new();
    let progress = collector
        .groups
        .call_partition(shard, Request::Progress)
        .await;
    let Ok(GroupResponse::Progress(progress)) = progress else {
        return groups;
    };
    for (group, assignment) in assignments::for_shard(collector, shard).await {
        let positions = groups.entry(group).or_default();
        for (topic, indexes) in assignment {
            let partitions = indexes.into_iter().filter_map(|i| find(image, &topic, i));
            positions.extend(partitions.map(|partition| (partition, None)));
        }
    }
    for GroupProgress { group, topics } in progress {
        let positions = groups.entry(group).or_default();
        for (topic, offsets) in topics {
            let offsets = offsets.into_iter().filter(|(_, offset)| *offset >= 0);
            positions.extend(
                offsets.filter_map(|(i, offset)| Some((find(image, &topic, i)?, Some(offset)))),
            );
        }
    }
    groups
}

/// The Raft group of a partition, if it still exists.
fn find(image: &MetadataImage, topic: &str, index: i32) -> Option<GroupId> {
    let partitions = &image.topic(topic)?.partitions;
    Some(partitions.get(usize::try_from(index).ok()?)?.group)
}

fn lag(positions: &Positions, ranges: &HashMap<GroupId, Range<i64>>) -> i64 {
    let each = positions.iter().filter_map(|(partition, committed)| {
        let range = ranges.get(partition)?;
        Some((range.end - committed.unwrap_or(range.start)).max(0))
    });
    each.sum()
}

/// Returns the offset ranges of partitions, from local replicas or else from their leaders.
async fn ranges(
    collector: &Collector,
    partitions: HashSet<GroupId>,
) -> HashMap<GroupId, Range<i64>> {
    let node = &collector.cluster.node;
    let mut ranges = HashMap::new();
    let mut remote: HashMap<BrokerId, Vec<GroupId>> = HashMap::new();
    for group in partitions {
        if let Some(replica) = node.partition(group) {
            let log = replica.log();
            ranges.insert(group, log.log_start_offset()..log.log_end_offset());
        } else if let Some(info) = node.leader_of(group) {
            remote.entry(info.leader).or_default().push(group);
        }
    }
    let request = remote.into_iter().map(|(leader, groups)| async move {
        let groups = groups
            .into_iter()
            .take(MAX_PARTITIONS_PER_REQUEST)
            .map(|group| group.0);
        let request = StatsQuery::Replicas(ReplicasQuery {
            groups: groups.collect(),
        });
        let call = PeerCall::Stats(StatsRequest {
            query: Some(request),
        });
        let reply = rpc::send(&collector.cluster, leader, call, RPC_TIMEOUT).await;
        reply.ok().and_then(|reply| reply.stats)
    });
    for report in join_all(request).await.into_iter().flatten() {
        let replicas = report.replicas.into_iter();
        ranges.extend(replicas.map(|replica| (GroupId(replica.group), replica.start..replica.end)));
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_a_commit_counts_from_its_start() {
        let positions = [(7, Some(5)), (8, Some(100)), (9, Some(0)), (10, None)];
        let positions = positions.map(|(group, offset)| (GroupId(group), offset));
        // The local replica of 8 is behind the consumer, and the range of 9 is unknown.
        let ranges = [(7, 0..12), (8, 0..99), (10, 20..50)];
        let ranges = ranges.map(|(group, range)| (GroupId(group), range));
        assert_eq!(lag(&positions.into(), &ranges.into()), 7 + 30);
    }
}
