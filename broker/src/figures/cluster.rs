//! The cluster's state, combined from the local metadata and each broker's own report.

use super::told::{self, NAMED_MAX};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::coordinator::topic::is_internal;
use crate::metadata::BrokerMeta;
use crate::peer_calls::{
    self, AskFigures, FiguresAsked, PeerCall, ToldFigures, ToldSeries, TopicIndex,
};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_replication::BrokerId;

/// A broker that takes longer to respond is shown without its report.
const CALL_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct ClusterState {
    pub id: String,
    /// Leader of the metadata group.
    pub controller: Option<BrokerId>,
    /// Excludes internal topics.
    pub topics: usize,
    pub partitions: usize,
    pub leaderless: usize,
    pub first_leaderless: Vec<TopicIndex>,
    pub moving: usize,
    /// All registered brokers, ordered by id.
    pub brokers: Vec<BrokerState>,
}

#[derive(Debug)]
pub struct BrokerState {
    pub meta: BrokerMeta,
    /// Why the broker is unreachable.
    pub trouble: Option<String>,
    pub in_maintenance: bool,
    /// Whether the broker is being decommissioned.
    pub is_leaving: bool,
    pub leads: usize,
    pub replicas: usize,
    /// `None` if the broker does not respond, or its build does not support the request.
    pub told: Option<ToldFigures>,
}

/// Reads the local metadata and requests a report from every broker.
pub async fn look(broker: &Broker) -> ClusterState {
    let mut state = blocking(|| known_here(broker));
    let asked = state.brokers.iter().map(|other| async {
        if other.trouble.is_some() {
            return None;
        }
        ask(broker, other.meta.id, FiguresAsked::Broker(())).await
    });
    let told = join_all(asked).await;
    for (other, told) in state.brokers.iter_mut().zip(told) {
        other.told = told;
    }
    state
}

/// Requests statistics from this broker or another one.
async fn ask(broker: &Broker, of: BrokerId, asked: FiguresAsked) -> Option<ToldFigures> {
    let asked = AskFigures { asked: Some(asked) };
    if of == broker.cluster.id {
        return Some(told::answer(broker, asked));
    }
    let call = PeerCall::AskFigures(asked);
    let reply = peer_calls::ask(&broker.cluster, of, call, CALL_LIMIT).await;
    reply.ok()?.figures
}

/// Requests statistics from all live brokers.
pub async fn ask_all(broker: &Broker, asked: &FiguresAsked) -> Vec<(BrokerId, ToldFigures)> {
    let alive = broker.cluster.node.alive_brokers().into_iter();
    let asked = alive.map(|id| async move { Some((id, ask(broker, id, asked.clone()).await?)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Collects the series of one topic or group from all brokers, keyed by series id.
pub async fn series(broker: &Broker, asked: &FiguresAsked) -> BTreeMap<i32, Vec<ToldSeries>> {
    let mut all: BTreeMap<i32, Vec<ToldSeries>> = BTreeMap::new();
    for (_, told) in ask_all(broker, asked).await {
        for series in told.series {
            all.entry(series.figure).or_default().push(series);
        }
    }
    all
}

fn known_here(broker: &Broker) -> ClusterState {
    let cluster = &broker.cluster;
    let (node, image) = (&cluster.node, cluster.metadata.load());
    let (in_maintenance, leaving) = (image.in_maintenance(), image.leaving());
    let brokers = image.brokers.values().map(|meta| BrokerState {
        meta: meta.clone(),
        trouble: node.trouble_with(meta.id),
        in_maintenance: in_maintenance.contains(&meta.id),
        is_leaving: leaving.contains(&meta.id),
        leads: 0,
        replicas: 0,
        told: None,
    });
    let mut state = ClusterState {
        id: image.cluster_id.clone(),
        controller: node.metadata_leader(),
        topics: image
            .topics
            .keys()
            .filter(|name| !is_internal(name))
            .count(),
        brokers: brokers.collect(),
        ..ClusterState::default()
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
            state.leaderless += 1;
            if state.first_leaderless.len() < NAMED_MAX {
                state.first_leaderless.push(TopicIndex {
                    topic: topic.name.clone(),
                    partition: index as i32,
                });
            }
        }
    }
    state
}
