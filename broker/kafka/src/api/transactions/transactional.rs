//! Code shared by the transaction APIs.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use tidelog_broker_metadata::metadata::MetadataImage;

/// Replaces PRODUCER_FENCED for clients that predate KIP-588.
pub fn fenced(error: ResponseError, known: bool) -> ResponseError {
    if error == ResponseError::ProducerFenced && !known {
        ResponseError::InvalidProducerEpoch
    } else {
        error
    }
}

/// Every partition of a request, in order.
pub fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<(TopicName, i32)> {
    let each = topics.iter().flat_map(|t| {
        let name = &t.name;
        t.partitions.iter().map(move |p| (name.clone(), *p))
    });
    each.collect()
}

/// Whether the partition exists.
pub fn exists(image: &MetadataImage, topic: &str, partition: i32) -> bool {
    let count = image.topic(topic).map_or(0, |t| t.partitions.len());
    usize::try_from(partition).is_ok_and(|p| p < count)
}
