//! The cluster's state, combined from the local metadata and each broker's own report.

use super::Collector;
use super::report::{self, MAX_LISTED};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_api::stats::{Broker, BrokerReport, Cluster, CopyReport, Series};
use tidelog_broker_cluster::rpc::{
    self, PeerCall, ReportQuery, StatsQuery, StatsRequest, StatsResponse,
};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::config::Address;
use tidelog_broker_metadata::metadata::BrokerMeta;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_proto_kafka::TopicPartition;
use tidelog_replication::{BrokerId, METADATA_GROUP};

/// A broker that takes longer to respond is shown without its report.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the local metadata and requests a report from every broker.
pub async fn collect(collector: &Collector, report: ReportQuery) -> Cluster {
    let mut state = blocking(|| local_view(collector));
    let request = state.brokers.iter().map(|other| async {
        if other.error.is_some() {
            return None;
        }
        query(collector, BrokerId(other.id), StatsQuery::Broker(report)).await
    });
    let report = join_all(request).await;
    for (other, report) in state.brokers.iter_mut().zip(report) {
        other.report = report.map(BrokerReport::from);
    }
    state
}

/// Requests statistics from this broker or another one.
pub(super) async fn query(
    collector: &Collector,
    target: BrokerId,
    request: StatsQuery,
) -> Option<StatsResponse> {
    let request = StatsRequest {
        query: Some(request),
    };
    if target == collector.cluster.id {
        return Some(report::handle(collector, request));
    }
    let call = PeerCall::Stats(request);
    let reply = rpc::send(&collector.cluster, target, call, RPC_TIMEOUT).await;
    reply.ok()?.stats
}

/// Requests statistics from all live brokers.
pub async fn query_all(
    collector: &Collector,
    request: &StatsQuery,
) -> Vec<(BrokerId, StatsResponse)> {
    let alive = collector.cluster.node.alive_brokers().into_iter();
    let request =
        alive.map(|id| async move { Some((id, query(collector, id, request.clone()).await?)) });
    join_all(request).await.into_iter().flatten().collect()
}

/// The progress of the copies to each broker that reports it.
pub async fn copies(collector: &Collector) -> BTreeMap<i32, CopyReport> {
    let reports = query_all(collector, &StatsQuery::Copies(()))
        .await
        .into_iter();
    reports
        .filter_map(|(id, report)| Some((id.0, report.copies?)))
        .collect()
}

/// The series of one topic or group, each summed over the brokers that recorded it.
pub async fn series(collector: &Collector, request: &StatsQuery) -> Vec<Series> {
    let mut by_kind: BTreeMap<i32, Vec<Series>> = BTreeMap::new();
    let reports = query_all(collector, request).await;
    // A broker keeps its history in memory.
    let complete_from_ms = match reports.len() < collector.cluster.metadata.load().brokers.len() {
        true => i64::MAX,
        false => reports
            .iter()
            .map(|(_, it)| it.started_ms)
            .max()
            .unwrap_or(0),
    };
    for (_, report) in reports {
        for series in report.series {
            by_kind.entry(series.stat).or_default().push(series.into());
        }
    }
    let sum = |parts: &Vec<Series>| Series {
        complete_from_ms,
        ..Series::sum(&Vec::from_iter(parts))
    };
    by_kind.values().map(sum).collect()
}

/// The address of the broker's first listener.
fn client_address(broker: &BrokerMeta) -> String {
    let only = || Address {
        host: broker.host.clone(),
        port: broker.port,
    };
    let first = broker.endpoints.first();
    first
        .map_or_else(only, |endpoint| endpoint.address.clone())
        .to_string()
}

fn local_view(collector: &Collector) -> Cluster {
    let cluster = &collector.cluster;
    let (node, image) = (&cluster.node, cluster.metadata.load());
    let (in_maintenance, leaving) = (image.in_maintenance(), image.decommissioning());
    let brokers = image.brokers.values().map(|meta| Broker {
        id: meta.id.0,
        address: client_address(meta),
        rack: meta.rack.clone(),
        error: node.peer_error(meta.id),
        in_maintenance: in_maintenance.contains(&meta.id),
        is_decommissioning: leaving.contains(&meta.id),
        leader_count: 0,
        replicas: 0,
        report: None,
    });
    let mut state = Cluster {
        id: image.cluster_id.clone(),
        controller: node.metadata_leader().map(|id| id.0),
        topics: image
            .topics
            .keys()
            .filter(|name| !is_internal(name))
            .count(),
        brokers: brokers.collect(),
        network: super::checks::network::check(node),
        ..Cluster::default()
    };
    let index_of = |id: &BrokerId| image.brokers.keys().position(|known| known == id);
    let unreachable = state.brokers.iter().filter(|broker| broker.error.is_some());
    let unreachable: Vec<BrokerId> = unreachable.map(|broker| BrokerId(broker.id)).collect();
    let is_reachable = |id: &&BrokerId| !unreachable.contains(*id);
    let voters = node.members(METADATA_GROUP).map_or(vec![], |m| m.configs);
    state.has_lost_majority = (voters.iter().filter(|set| !set.is_empty()))
        .any(|set| set.iter().filter(is_reachable).count() * 2 <= set.len());
    for topic in image.topics.values() {
        state.partitions += topic.partitions.len();
        for (index, partition) in topic.partitions.iter().enumerate() {
            state.reassigning += usize::from(partition.reassignment.is_some());
            let reachable = partition.replicas.iter().filter(is_reachable).count();
            state.without_majority += usize::from(reachable < cluster.majority_of(partition));
            for at in partition.replicas.iter().filter_map(index_of) {
                state.brokers[at].replicas += 1;
            }
            if let Some(info) = node.leader_of(partition.group) {
                if let Some(at) = index_of(&info.leader) {
                    state.brokers[at].leader_count += 1;
                }
                continue;
            }
            state.leaderless.0 += 1;
            if state.leaderless.1.len() < MAX_LISTED {
                state
                    .leaderless
                    .1
                    .push(TopicPartition::new(&*topic.name, index as i32));
            }
        }
    }
    state
}
