//! DescribeQuorum (versions 0 to 2): describes the metadata group under the name of Kafka's
//! metadata topic.
//!
//! Log indexes are reported as offsets. Any broker can respond, because it queries the leader, just
//! as Kafka's brokers forward the request to the controller.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{
    BrokerId, DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::METADATA_TOPIC;
use tidelog_broker_cluster::controller::quorum;
use tidelog_broker_cluster::health;
use tidelog_broker_cluster::rpc::{QuorumRecord, ReplicaRecord};
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::config::Address;
use tidelog_broker_metadata::metadata::MetadataImage;
use uuid::Uuid;

/// The name reported for the peer listener, where Kafka reports its controller listener.
const LISTENER: &str = "PEER";
/// The first version with directory ids, voter addresses and error messages (KIP-853).
const FIRST_WITH_NODES: i16 = 2;
/// Kafka's value for an unknown offset or time.
const UNKNOWN: i64 = -1;

impl Layout for DescribeQuorumRequest {
    const LAYOUT: Shape = shape(0, &[structs(&[STRING, structs(&[INT32])])]);
}

pub async fn handle(
    context: &RequestContext,
    request: DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    if let Err(rejection) = context.authorize_cluster(Operation::Describe) {
        let message = (version >= FIRST_WITH_NODES).then(|| text(rejection.message));
        return DescribeQuorumResponse::default()
            .with_error_code(rejection.error.code())
            .with_error_message(message);
    }
    if !is_for_metadata_partition(&request) {
        return error_response(&request, ResponseError::UnknownTopicOrPartition);
    }
    let quorum = match quorum::describe(&context.broker.cluster).await {
        Ok(quorum) => quorum,
        Err(error) => {
            let response = error_response(&request, error);
            return explain(response, &context.broker.cluster, version);
        }
    };
    let image = context.broker.cluster.metadata.load();
    let partition = PartitionData::default()
        .with_leader_id(BrokerId(quorum.leader))
        .with_leader_epoch(quorum.epoch)
        .with_high_watermark(quorum.high_watermark as i64)
        .with_current_voters(states(&image, &quorum.voters, version))
        .with_observers(states(&image, &quorum.observers, version));
    let topic = TopicData::default()
        .with_topic_name(TopicName(text(METADATA_TOPIC)))
        .with_partitions(vec![partition]);
    let response = DescribeQuorumResponse::default().with_topics(vec![topic]);
    if version < FIRST_WITH_NODES {
        return response;
    }
    response.with_nodes(nodes(&image, &quorum))
}

/// Kafka accepts only a request for its single metadata partition
/// (`KafkaRaftClient.hasValidTopicPartition`).
fn is_for_metadata_partition(request: &DescribeQuorumRequest) -> bool {
    matches!(&request.topics[..], [topic] if topic.topic_name.as_str() == METADATA_TOPIC
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0))
}

fn error_response(request: &DescribeQuorumRequest, error: ResponseError) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code())
        });
        TopicData::default()
            .with_topic_name(topic.topic_name.clone())
            .with_partitions(partitions.collect())
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

/// Adds which brokers the metadata group is waiting for, which the client has no other way to
/// learn.
fn explain(
    mut response: DescribeQuorumResponse,
    cluster: &Cluster,
    version: i16,
) -> DescribeQuorumResponse {
    let reasons = health::metadata_problems(cluster);
    if version < FIRST_WITH_NODES || reasons.is_empty() {
        return response;
    }
    let message = text(Vec::from_iter(reasons.into_iter().map(|it| it.text)).join("; "));
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            partition.error_message = Some(message.clone());
        }
    }
    response
}

fn states(image: &MetadataImage, replicas: &[ReplicaRecord], version: i16) -> Vec<ReplicaState> {
    let state = |replica: &ReplicaRecord| {
        let state = ReplicaState::default()
            .with_replica_id(BrokerId(replica.broker))
            .with_log_end_offset(replica.log_end.map_or(UNKNOWN, |end| end as i64))
            .with_last_fetch_timestamp(replica.heard_ms.unwrap_or(UNKNOWN))
            .with_last_caught_up_timestamp(replica.caught_up_ms.unwrap_or(UNKNOWN));
        if version < FIRST_WITH_NODES {
            return state;
        }
        let known = image
            .brokers
            .get(&tidelog_replication::BrokerId(replica.broker));
        state.with_replica_directory_id(known.map_or(Uuid::nil(), |b| b.incarnation))
    };
    replicas.iter().map(state).collect()
}

fn nodes(image: &MetadataImage, quorum: &QuorumRecord) -> Vec<Node> {
    let voters = quorum.voters.iter();
    let known = voters.filter_map(|v| image.brokers.get(&tidelog_replication::BrokerId(v.broker)));
    let node = |broker: &tidelog_broker_metadata::metadata::image::BrokerMeta| {
        let Address { host, port } = broker.peer_address.parse().ok()?;
        let listener = Listener::default()
            .with_name(text(LISTENER))
            .with_host(text(host))
            .with_port(port);
        let node = Node::default().with_node_id(BrokerId(broker.id.0));
        Some(node.with_listeners(vec![listener]))
    };
    known.filter_map(node).collect()
}
