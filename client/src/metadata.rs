//! Cluster metadata: brokers, topics and partition leaders.

use crate::error::ErrorCode;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataResponse};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::time::Instant;

/// A broker and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerInfo {
    /// The broker ID, 0 or greater.
    pub id: i32,
    /// The advertised host name or IP address (`advertised.listeners`).
    pub host: String,
    /// The advertised TCP port.
    pub port: u16,
    /// The broker's rack (`broker.rack`), if set.
    pub rack: Option<String>,
}

impl BrokerInfo {
    /// `None` if the port is invalid.
    pub(crate) fn decode(broker: &MetadataResponseBroker) -> Option<BrokerInfo> {
        Some(BrokerInfo {
            id: broker.node_id.0,
            host: broker.host.to_string(),
            port: u16::try_from(broker.port).ok()?,
            rack: broker.rack.as_ref().map(|rack| rack.to_string()),
        })
    }

    /// `host:port`, with an IPv6 host in brackets.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// One topic with its partitions, ordered by index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic's name.
    pub name: String,
    /// The topic ID; all zeros if the broker is too old to support topic IDs.
    pub id: [u8; 16],
    /// Whether the topic is internal, such as `__consumer_offsets`.
    pub internal: bool,
    /// All partitions, sorted by index. Never empty for an existing topic.
    pub partitions: Vec<PartitionInfo>,
}

/// A partition and its replicas, which are identified by broker ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The zero-based partition index.
    pub index: i32,
    /// The leader, or `None` if there is none, for example during an election.
    pub leader: Option<i32>,
    /// The leader epoch, which increases with every election; -1 if the broker is too old to report
    /// it.
    pub leader_epoch: i32,
    /// All replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// The in-sync replicas, which have every acknowledged record.
    pub in_sync: Vec<i32>,
    /// The replicas whose broker or disk is offline.
    pub offline: Vec<i32>,
}

impl TopicInfo {
    /// Returns the partition with this index, if it exists.
    pub fn partition(&self, index: i32) -> Option<&PartitionInfo> {
        let at = self.partitions.binary_search_by_key(&index, |p| p.index);
        at.ok().map(|at| &self.partitions[at])
    }

    pub(crate) fn uuid(&self) -> uuid::Uuid {
        uuid::Uuid::from_bytes(self.id)
    }

    /// Keeps cached partitions that have a higher leader epoch, since a broker that was offline may
    /// report stale leaders.
    fn keep_newer_leaders(&mut self, known: &TopicInfo) {
        if self.id != known.id {
            return;
        }
        for partition in &mut self.partitions {
            if let Some(known) = known.partition(partition.index)
                && known.leader_epoch > partition.leader_epoch
            {
                *partition = known.clone();
            }
        }
    }

    fn decode(topic: MetadataResponseTopic) -> TopicInfo {
        let mut partitions: Vec<_> = topic.partitions.into_iter().map(decode_partition).collect();
        partitions.sort_by_key(|p| p.index);
        TopicInfo {
            name: topic.name.map(|n| n.0.to_string()).unwrap_or_default(),
            id: topic.topic_id.into_bytes(),
            internal: topic.is_internal,
            partitions,
        }
    }
}

fn decode_partition(partition: MetadataResponsePartition) -> PartitionInfo {
    let ids = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
    PartitionInfo {
        index: partition.partition_index,
        leader: (partition.leader_id.0 >= 0).then_some(partition.leader_id.0),
        leader_epoch: partition.leader_epoch,
        replicas: ids(partition.replica_nodes),
        in_sync: ids(partition.isr_nodes),
        offline: ids(partition.offline_replicas),
    }
}

/// A topic in the cache. Each has its own age, because topics are looked up one at a time.
#[derive(Debug, Clone)]
pub(crate) struct CachedTopic {
    pub info: Arc<TopicInfo>,
    pub fetched_at: Instant,
}

/// An immutable snapshot of the cluster metadata.
#[derive(Debug, Clone)]
pub(crate) struct Metadata {
    pub brokers: BTreeMap<i32, BrokerInfo>,
    pub controller: Option<i32>,
    pub topics: HashMap<String, CachedTopic>,
}

impl Metadata {
    pub(crate) fn empty() -> Metadata {
        Metadata {
            brokers: BTreeMap::new(),
            controller: None,
            topics: HashMap::new(),
        }
    }

    /// Returns a cached topic of any age.
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicInfo>> {
        self.topics.get(name).map(|cached| &cached.info)
    }

    /// Returns a new snapshot with the response merged in, and the per-topic errors. Topics missing
    /// from the response are kept unless all topics were requested.
    pub(crate) fn merge(
        &self,
        response: MetadataResponse,
        all_topics: bool,
    ) -> (Metadata, HashMap<String, ErrorCode>) {
        let brokers = response.brokers.iter().filter_map(BrokerInfo::decode);
        let mut topics = if all_topics {
            HashMap::new()
        } else {
            self.topics.clone()
        };
        let mut errors = HashMap::new();
        let fetched_at = Instant::now();
        for topic in response.topics {
            let Some(name) = topic.name.as_ref().map(|n| n.0.to_string()) else {
                continue;
            };
            match ErrorCode::of(topic.error_code) {
                // A topic is still usable if only some of its partitions lack a leader.
                Some(code) if topic.partitions.is_empty() => {
                    if code.is_unknown_topic() {
                        topics.remove(&name);
                    } else if let Some(cached) = topics.get_mut(&name) {
                        // Otherwise every record would cause another request while the error lasts.
                        cached.fetched_at = fetched_at;
                    }
                    errors.insert(name, code);
                }
                _ => {
                    let mut topic = TopicInfo::decode(topic);
                    if let Some(known) = self.topic(&name) {
                        topic.keep_newer_leaders(known);
                    }
                    let info = Arc::new(topic);
                    topics.insert(name, CachedTopic { info, fetched_at });
                }
            }
        }
        let merged = Metadata {
            brokers: brokers.map(|broker| (broker.id, broker)).collect(),
            controller: (response.controller_id.0 >= 0).then_some(response.controller_id.0),
            topics,
        };
        (merged, errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::StrBytes;

    fn topic(name: &'static str, error: i16, partitions: &[(i32, i32)]) -> MetadataResponseTopic {
        let partitions = partitions.iter().map(|&(index, leader)| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(leader))
        });
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str(name))))
            .with_error_code(error)
            .with_partitions(partitions.collect())
    }

    #[test]
    fn an_older_leader_does_not_replace_a_newer_one_of_the_same_topic() {
        let led = |leader, epoch, id| {
            let mut topic = topic("a", 0, &[(0, leader)]).with_topic_id(uuid::Uuid::from_u128(id));
            topic.partitions[0].leader_epoch = epoch;
            MetadataResponse::default().with_topics(vec![topic])
        };
        let leader = |view: &Metadata| view.topics["a"].info.partitions[0].leader;
        let (view, _) = Metadata::empty().merge(led(1, 5, 9), false);
        let (view, _) = view.merge(led(2, 4, 9), false);
        assert_eq!(leader(&view), Some(1));
        let (view, _) = view.merge(led(2, 6, 9), true);
        assert_eq!(leader(&view), Some(2));
        // The epochs of a recreated topic start over.
        let (view, _) = view.merge(led(3, 0, 10), false);
        assert_eq!(leader(&view), Some(3));
    }

    #[test]
    fn a_partial_response_keeps_other_topics_and_removes_deleted_ones() {
        let first = MetadataResponse::default()
            .with_brokers(vec![
                MetadataResponseBroker::default()
                    .with_node_id(BrokerId(7))
                    .with_host(StrBytes::from_static_str("::1"))
                    .with_port(9092),
            ])
            .with_controller_id(BrokerId(7))
            .with_topics(vec![
                topic("a", 0, &[(1, 7), (0, -1)]),
                topic("b", 0, &[(0, 7)]),
            ]);
        let (view, errors) = Metadata::empty().merge(first, true);
        assert!(errors.is_empty());
        assert_eq!(view.controller, Some(7));
        assert_eq!(view.brokers[&7].address(), "[::1]:9092");
        let a = &view.topics["a"].info;
        assert_eq!(a.partition(0).unwrap().leader, None);
        assert_eq!(a.partition(1).unwrap().leader, Some(7));
        assert_eq!(a.partition(2), None);

        let second = MetadataResponse::default().with_topics(vec![topic("b", 3, &[])]);
        let (view, errors) = view.merge(second, false);
        assert_eq!(errors["b"], ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        assert!(view.topics.contains_key("a") && !view.topics.contains_key("b"));
        assert_eq!(view.controller, None);
    }
}
