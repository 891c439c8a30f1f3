//! The cluster from the memory of its brokers: what this one knows of all, and what each says of
//! itself.

use super::Collector;
use super::told::{self, NAMED_MAX};
use crate::blocking::blocking;
use crate::metadata::BrokerMeta;
use crate::peer_calls::{
    self, AskFigures, FiguresAsked, PeerCall, ToldFigures, ToldSeries, TopicIndex,
};
use crate::topic_name::is_internal;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_replication::BrokerId;

/// A broker that takes longer is shown without what it would have said.
const CALL_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct ClusterState {
    pub id: String,
    /// Leader of the metadata group.
    pub controller: Option<BrokerId>,
    /// Without those that the cluster has made for itself.
    pub topics: usize,
    pub partitions: usize,
    pub leaderless: usize,
    pub first_leaderless: Vec<TopicIndex>,
    pub moving: usize,
    /// All that are registered, by id.
    pub brokers: Vec<BrokerState>,
}

#[derive(Debug)]
pub struct BrokerState {
    pub meta: BrokerMeta,
    /// Why it cannot be spoken to.
    pub trouble: Option<String>,
    pub in_maintenance: bool,
    /// It is decommissioned.
    pub is_leaving: bool,
    pub leads: usize,
    pub replicas: usize,
    /// `None` when it does not answer, or is of a build that does not know the question.
    pub told: Option<ToldFigures>,
}

/// Looks here, and asks all brokers.
pub async fn look(collector: &Collector) -> ClusterState {
    let mut state = blocking(|| known_here(collector));
    let asked = state.brokers.iter().map(|other| async {
        if other.trouble.is_some() {
            return None;
        }
        ask(collector, other.meta.id, FiguresAsked::Broker(())).await
    });
    let told = join_all(asked).await;
    for (other, told) in state.brokers.iter_mut().zip(told) {
        other.told = told;
    }
    state
}

/// Asks this broker or another one.
async fn ask(collector: &Collector, of: BrokerId, asked: FiguresAsked) -> Option<ToldFigures> {
    let asked = AskFigures { asked: Some(asked) };
    if of == collector.cluster.id {
        return Some(told::answer(collector, asked));
    }
    let call = PeerCall::AskFigures(asked);
    let reply = peer_calls::ask(&collector.cluster, of, call, CALL_LIMIT).await;
    reply.ok()?.figures
}

/// What all living brokers answer.
pub async fn ask_all(collector: &Collector, asked: &FiguresAsked) -> Vec<(BrokerId, ToldFigures)> {
    let alive = collector.cluster.node.alive_brokers().into_iter();
    let asked = alive.map(|id| async move { Some((id, ask(collector, id, asked.clone()).await?)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The series that brokers have of one topic or group, by what they show.
pub async fn series(collector: &Collector, asked: &FiguresAsked) -> BTreeMap<i32, Vec<ToldSeries>> {
    let mut all: BTreeMap<i32, Vec<ToldSeries>> = BTreeMap::new();
    for (_, told) in ask_all(collector, asked).await {
        for series in told.series {
            all.entry(series.figure).or_default().push(series);
        }
    }
    all
}

fn known_here(collector: &Collector) -> ClusterState {
    let cluster = &collector.cluster;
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
