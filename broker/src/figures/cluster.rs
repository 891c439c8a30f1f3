//! The cluster's state, combined from the local metadata and each broker's own report.

use super::Collector;
use super::told::{self, NAMED_MAX};
use crate::blocking::blocking;
use crate::config::Address;
use crate::metadata::BrokerMeta;
use crate::peer_calls::{self, AskFigures, FiguresAsked, PeerCall, ToldFigures};
use crate::topic_name::is_internal;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_api::figures::{Broker, Cluster, Series, Told};
use tidelog_proto_kafka::TopicPartition;
use tidelog_replication::BrokerId;

/// A broker that takes longer to respond is shown without its report.
const CALL_LIMIT: Duration = Duration::from_secs(1);

/// Reads the local metadata and requests a report from every broker.
pub async fn look(collector: &Collector) -> Cluster {
    let mut state = blocking(|| known_here(collector));
    let asked = state.brokers.iter().map(|other| async {
        if other.trouble.is_some() {
            return None;
        }
        ask(collector, BrokerId(other.id), FiguresAsked::Broker(())).await
    });
    let told = join_all(asked).await;
    for (other, told) in state.brokers.iter_mut().zip(told) {
        other.told = told.map(Told::from);
    }
    state
}

/// Requests statistics from this broker or another one.
async fn ask(collector: &Collector, of: BrokerId, asked: FiguresAsked) -> Option<ToldFigures> {
    let asked = AskFigures { asked: Some(asked) };
    if of == collector.cluster.id {
        return Some(told::answer(collector, asked));
    }
    let call = PeerCall::AskFigures(asked);
    let reply = peer_calls::ask(&collector.cluster, of, call, CALL_LIMIT).await;
    reply.ok()?.figures
}

/// Requests statistics from all live brokers.
pub async fn ask_all(collector: &Collector, asked: &FiguresAsked) -> Vec<(BrokerId, ToldFigures)> {
    let alive = collector.cluster.node.alive_brokers().into_iter();
    let asked = alive.map(|id| async move { Some((id, ask(collector, id, asked.clone()).await?)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The series of one topic or group, each summed over the brokers that recorded it.
pub async fn series(collector: &Collector, request: &FiguresAsked) -> Vec<Series> {
    let mut by_kind: BTreeMap<i32, Vec<Series>> = BTreeMap::new();
    for (_, report) in ask_all(collector, request).await {
        for series in report.series {
            by_kind
                .entry(series.figure)
                .or_default()
                .push(series.into());
        }
    }
    let sum = |parts: &Vec<Series>| Series::sum(&parts.iter().collect::<Vec<_>>());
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

fn known_here(collector: &Collector) -> Cluster {
    let cluster = &collector.cluster;
    let (node, image) = (&cluster.node, cluster.metadata.load());
    let (in_maintenance, leaving) = (image.in_maintenance(), image.leaving());
    let brokers = image.brokers.values().map(|meta| Broker {
        id: meta.id.0,
        address: client_address(meta),
        rack: meta.rack.clone(),
        trouble: node.trouble_with(meta.id),
        in_maintenance: in_maintenance.contains(&meta.id),
        is_leaving: leaving.contains(&meta.id),
        leads: 0,
        replicas: 0,
        told: None,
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
        ..Cluster::default()
    };
    let place = |id: &BrokerId| image.brokers.keys().position(|known| known == id);
    for topic in image.topics.values() {
        if !is_internal(&topic.name) {
            state.partitions += topic.partitions.len();
        }
        for (index, partition) in topic.partitions.iter().enumerate() {
            state.moving += usize::from(partition.reassignment.is_some());
            for at in partition.replicas.iter().filter_map(place) {
                state.brokers[at].replicas += 1;
            }
            if let Some(info) = node.leader_of(partition.group) {
                if let Some(at) = place(&info.leader) {
                    state.brokers[at].leads += 1;
                }
                continue;
            }
            state.leaderless.0 += 1;
            if state.leaderless.1.len() < NAMED_MAX {
                state
                    .leaderless
                    .1
                    .push(TopicPartition::new(&*topic.name, index as i32));
            }
        }
    }
    state
}
