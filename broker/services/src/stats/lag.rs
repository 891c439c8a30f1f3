//! Computes the lag of the groups that this broker coordinates.

use super::Collector;
use super::{assignments, top_k};
use futures_util::future::join_all;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{self, PeerCall, ReplicasQuery, StatsQuery, StatsRequest};
use tidelog_broker_coordinator::group::lag::{Assignment, LagRequest, Lags, LogRanges};
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::topic_name::CONSUMER_OFFSETS;
use tidelog_replication::{BrokerId, GroupId};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The most partitions whose offsets are requested from another broker at once.
const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// What the groups of one partition of `__consumer_offsets` read.
struct ShardUsage {
    shard: i32,
    /// The topics that are assigned or have committed offsets.
    topics: BTreeSet<String>,
    assignments: HashMap<String, Assignment>,
}

/// The total lag with the groups of each shard that are furthest behind, and whether it may lack some
/// groups or partitions.
pub async fn group_lags(collector: &Collector) -> (Lags, bool) {
    let (shards, is_loading) = collector.groups.active_partitions();
    let mut missing_shards = shards.len();
    let each = shards
        .into_iter()
        .map(|shard| shard_usage(collector, shard));
    let mut usages: Vec<ShardUsage> = join_all(each).await.into_iter().flatten().collect();
    let mut topics = BTreeSet::new();
    for usage in &mut usages {
        topics.append(&mut usage.topics);
    }
    // A replica without a leader may lack records, and a shard without one is counted nowhere.
    let image = collector.cluster.metadata.load_full();
    let lacks_leader = (topics.iter().map(String::as_str))
        .chain([CONSUMER_OFFSETS])
        .filter_map(|name| image.topic(name))
        .flat_map(|topic| &topic.partitions)
        .any(|it| collector.cluster.node.leader_of(it.group).is_none());
    let ranges = Arc::new(log_ranges(collector, topics).await);
    let mut calls = Vec::new();
    for usage in usages {
        let request = Request::Lags(LagRequest {
            ranges: ranges.clone(),
            assignments: usage.assignments,
            count: top_k::CAPACITY,
        });
        calls.push(collector.groups.call_partition(usage.shard, request));
    }
    let mut all = Lags::default();
    for response in join_all(calls).await {
        if let Ok(GroupResponse::Lags(lags)) = response {
            all.total = all.total.saturating_add(lags.total);
            all.groups.extend(lags.groups);
            missing_shards -= 1;
        }
    }
    let lacks_range = ranges.values().flatten().any(Option::is_none);
    let is_partial = is_loading || missing_shards > 0 || lacks_leader || lacks_range;
    (all, is_partial)
}

async fn shard_usage(collector: &Collector, shard: i32) -> Option<ShardUsage> {
    let usage = collector.groups.call_partition(shard, Request::Usage).await;
    let Ok(GroupResponse::Usage { mut topics, groups }) = usage else {
        return None;
    };
    let assignments = assignments::for_shard(collector, shard, groups).await;
    topics.extend(
        assignments
            .values()
            .flatten()
            .map(|(topic, _)| topic.clone()),
    );
    Some(ShardUsage {
        shard,
        topics,
        assignments,
    })
}

/// Returns the offset ranges of those of the topics that still exist.
async fn log_ranges(collector: &Collector, names: BTreeSet<String>) -> LogRanges {
    let image = collector.cluster.metadata.load_full();
    let topics: Vec<_> = names.iter().filter_map(|name| image.topic(name)).collect();
    let mut partitions = HashSet::new();
    for topic in &topics {
        partitions.extend(topic.partitions.iter().map(|it| it.group));
    }
    let known = ranges(collector, partitions).await;
    let mut all = LogRanges::new();
    for topic in topics {
        let each = topic
            .partitions
            .iter()
            .map(|it| known.get(&it.group).cloned());
        all.insert(topic.name.clone(), each.collect());
    }
    all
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
