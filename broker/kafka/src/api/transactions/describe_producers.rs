//! DescribeProducers (version 0, KIP-664): the producers of a partition, and their open
//! transactions.
//!
//! Any replica responds, because each has the producer state and `kafka-transactions find-hanging`
//! queries one broker for all its replicas.

use crate::api::context::RequestContext;
use crate::api::entries::ResponseSize;
use crate::wire::layout::{INT32S, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use kafka_protocol::protocol::Encodable;
use tidelog_broker_cluster::partitions::find::{find_partition, find_topic};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::check_topic_name;
use tidelog_storage::log::ProducerInfo;

impl Layout for DescribeProducersRequest {
    const LAYOUT: Shape = shape(0, &[structs(&[STRING, INT32S])]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: DescribeProducersRequest,
    version: i16,
) -> anyhow::Result<DescribeProducersResponse> {
    let mut size = ResponseSize::new(context);
    let topics = request.topics.into_iter().map(|topic| {
        let authorized = check_topic_name(&topic.name)
            .and_then(|()| context.authorize(Operation::Read, ResourceType::Topic, &topic.name));
        let partitions = topic.partition_indexes.iter().map(|index| {
            let partition = PartitionResponse::default().with_partition_index(*index);
            let found = authorized.clone().and_then(|()| {
                let found = producers(context, &topic.name, *index);
                found.map_err(|error| ApiError::new(error, error.to_string()))
            });
            let partition = match found {
                Ok(producers) => partition
                    .with_active_producers(producers.into_iter().map(producer_state).collect()),
                Err(rejection) => partition
                    .with_error_code(rejection.error.code())
                    .with_error_message(Some(text(rejection.message))),
            };
            size.add(partition.compute_size(version)?)?;
            Ok(partition)
        });
        let partitions = partitions.collect::<anyhow::Result<_>>()?;
        Ok(TopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions))
    });
    let topics = topics.collect::<anyhow::Result<_>>()?;
    Ok(DescribeProducersResponse::default().with_topics(topics))
}

fn producers(
    context: &RequestContext,
    topic: &str,
    index: i32,
) -> Result<Vec<ProducerInfo>, ResponseError> {
    let image = context.broker.cluster.metadata.load();
    let topic = find_topic(&image, topic, None)?;
    let found = find_partition(&context.broker.cluster, &topic, index, -1)?;
    Ok(found.partition.log().producers())
}

fn producer_state(producer: ProducerInfo) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch.unwrap_or(-1))
        .with_current_txn_start_offset(producer.txn_first_offset.unwrap_or(-1))
}
