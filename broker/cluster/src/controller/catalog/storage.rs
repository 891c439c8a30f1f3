//! Plans the derived name of a new queue, and where its messages are stored.

use super::error_of;
use crate::cluster::Cluster;
use crate::controller::changes::{METADATA_TOPIC, NewTopic, plan_topic};
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_broker_metadata::metadata::command::TopicRecord;
use tidelog_broker_metadata::metadata::placement::PlannedReplicas;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_messaging::catalog::{
    DEFAULT_NAMESPACE, QueueKind, namespace_prefix, resource_name, suffixed_resource_name,
};
use tidelog_messaging::{MESSAGE_BYTES_MAX, Result};

const SEGMENT_BYTES: usize = 64 << 20;
/// The size limit of a batch in a queue's topic: the largest body, with room for its properties.
const BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (2 << 20);

fn is_available(image: &MetadataImage, resource: &str) -> bool {
    !is_internal(resource)
        && resource != METADATA_TOPIC
        && image.catalog.queue_of_group(resource).is_none()
}

/// Returns the topic that has a new queue's name, and no queue yet.
pub fn adoptable<'a>(
    image: &'a MetadataImage,
    namespace: &str,
    name: &str,
) -> Option<&'a Arc<Topic>> {
    let topic = image.topic(&(namespace_prefix(namespace) + name));
    topic.filter(|topic| {
        is_available(image, &topic.name) && !image.catalog.is_orphan(topic.id.into_bytes())
    })
}

/// Returns the topic of this name, if a queue of the namespace may subscribe to it.
pub fn subscribable<'a>(
    image: &'a MetadataImage,
    namespace: &str,
    name: &str,
) -> Option<&'a Arc<Topic>> {
    let inside = image.catalog.namespace_of_prefix(name);
    let is_visible = inside.unwrap_or(DEFAULT_NAMESPACE) == namespace && !is_internal(name);
    let topic = image.topic(name).filter(|_| is_visible);
    topic.filter(|topic| !image.catalog.is_orphan(topic.id.into_bytes()))
}

/// Returns the first derived name that neither a queue nor a topic has, or collides with.
pub fn unused_resource(image: &MetadataImage, namespace: &str, name: &str) -> String {
    let mut resource = resource_name(namespace, name);
    let mut attempt = 0;
    while !is_available(image, &resource) || image.topics.colliding(&resource).is_some() {
        attempt += 1;
        resource = suffixed_resource_name(namespace, name, attempt);
    }
    resource
}

/// Returns the settings of a topic that is created for a queue of this kind.
pub fn topic_settings(kind: &QueueKind) -> BTreeMap<String, String> {
    let (policy, age_ms, bytes) = match *kind {
        QueueKind::Stream {
            max_age_ms,
            max_bytes,
        } => ("delete", max_age_ms, max_bytes),
        _ => ("consumed", None, None),
    };
    let limit = |limit: Option<u64>| limit.and_then(|n| i64::try_from(n).ok()).unwrap_or(-1);
    let settings = [
        ("cleanup.policy", policy.to_owned()),
        ("compression.type", "producer".to_owned()),
        ("max.message.bytes", BATCH_BYTES_MAX.to_string()),
        ("message.timestamp.type", "LogAppendTime".to_owned()),
        ("retention.bytes", limit(bytes).to_string()),
        ("retention.ms", limit(age_ms).to_string()),
        ("segment.bytes", SEGMENT_BYTES.to_string()),
    ];
    settings
        .map(|(name, value)| (name.to_owned(), value))
        .into()
}

/// Plans the topic of a new queue, with the default replication factor. Returns `None` if a topic
/// of the name has just been created.
///
/// # Errors
/// Returns `Invalid` if the cluster has too few brokers, or a limit on partitions is exceeded.
pub fn plan(
    cluster: &Cluster,
    resource: &str,
    kind: &QueueKind,
    partitions: u32,
) -> Result<Option<TopicRecord>> {
    let new = NewTopic {
        name: resource.to_owned(),
        partitions: Some(partitions.max(1).try_into().unwrap_or(i32::MAX)),
        configs: topic_settings(kind),
        ..NewTopic::default()
    };
    match plan_topic(cluster, &new, &PlannedReplicas::default()) {
        Ok(topic) => Ok(Some(topic)),
        Err(error) if error.error == ResponseError::TopicAlreadyExists => Ok(None),
        Err(error) => Err(error_of(error)),
    }
}
