//! Sends one ShareFetch or ShareAcknowledge request to a leader and decodes the response.

use super::acks::{PendingAck, ranges};
use super::config::ShareConfig;
use super::in_flight::{AcksByPartition, PartitionKey};
use super::records::{self, AcquiredBatch};
use crate::TopicPartition;
use crate::cluster::{Cluster, Lane};
use crate::connection::Connection;
use crate::error::{Error, Result};
use kafka_protocol::protocol::{Request, StrBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_kafka::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, PartitionData,
};
use tidelog_proto_kafka::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use uuid::Uuid;

/// The first version that supports lock renewals and a strict record limit.
const FIRST_VERSION_WITH_RENEWALS: i16 = 2;
const RECORD_LIMIT: i8 = 1;
pub(super) const CLOSE: i32 = -1;

/// The sender of a request and its share session epoch.
#[derive(Debug, Clone)]
pub(super) struct RequestContext {
    pub group: StrBytes,
    pub member: StrBytes,
    pub leader: i32,
    pub epoch: i32,
}

#[derive(Debug)]
pub(super) enum RequestKind {
    Fetch(Fetch),
    Acknowledge,
    Renew,
    /// Closes the session.
    Close,
}

#[derive(Debug)]
pub(super) struct Fetch {
    /// The session's partitions after this request, with their topic names.
    pub partitions: BTreeMap<PartitionKey, Arc<str>>,
    pub added: BTreeSet<PartitionKey>,
    pub forgotten: BTreeSet<PartitionKey>,
    pub records: usize,
    pub strict: bool,
    pub wait: Duration,
}

#[derive(Debug, Default)]
pub(super) struct ShareResponse {
    /// The acquisition lock duration.
    pub lock: Duration,
    /// The errors of partitions whose acknowledgements were rejected.
    pub ack_errors: BTreeMap<PartitionKey, Error>,
    pub acquired: Vec<(PartitionKey, Result<AcquiredBatch>)>,
}

#[derive(Debug)]
pub(super) struct CompletedRequest {
    pub leader: i32,
    pub kind: RequestKind,
    pub acks: AcksByPartition,
    pub response: Result<ShareResponse>,
}

pub(super) async fn send_request(
    cluster: Cluster,
    config: Arc<ShareConfig>,
    context: RequestContext,
    kind: RequestKind,
    acks: AcksByPartition,
) -> CompletedRequest {
    let decoded = match cluster.broker(context.leader, Lane::Fetch).await {
        Ok(connection) => match &kind {
            RequestKind::Fetch(params) => {
                fetch(&cluster, &connection, &config, &context, params, &acks).await
            }
            RequestKind::Acknowledge | RequestKind::Close => {
                acknowledge(&cluster, &connection, &context, &acks, false).await
            }
            RequestKind::Renew => acknowledge(&cluster, &connection, &context, &acks, true).await,
        },
        Err(error) => Err(error),
    };
    CompletedRequest {
        leader: context.leader,
        kind,
        acks,
        response: decoded,
    }
}

/// # Errors
/// [`Error::Config`] if the broker is too old for `setting`.
fn check_version<R: Request>(
    connection: &Connection,
    is_required: bool,
    setting: &'static str,
) -> Result<i16> {
    let version = connection.version::<R>(i16::MAX)?;
    if is_required && version < FIRST_VERSION_WITH_RENEWALS {
        return Err(Error::Config {
            setting,
            reason: format!(
                "the broker at {} does not support this; it requires Apache Kafka 4.2 or later",
                connection.address()
            ),
        });
    }
    Ok(version)
}

async fn fetch(
    cluster: &Cluster,
    connection: &Connection,
    config: &ShareConfig,
    context: &RequestContext,
    params: &Fetch,
    acks: &AcksByPartition,
) -> Result<ShareResponse> {
    let version = check_version::<ShareFetchRequest>(connection, config.strict, "strict")?;
    let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
    let named: BTreeSet<&PartitionKey> = params.added.iter().chain(acks.keys()).collect();
    for key @ (topic, partition_index) in named {
        topics.entry(*topic).or_default().push(FetchPartition {
            partition_index: *partition_index,
            acknowledgement_batches: ack_batches(acks, key),
        });
    }
    let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in &params.forgotten {
        forgotten.entry(*topic).or_default().push(*partition);
    }
    let strict = params.strict && version >= FIRST_VERSION_WITH_RENEWALS;
    let request = ShareFetchRequest {
        group_id: Some(context.group.clone()),
        member_id: Some(context.member.clone()),
        share_session_epoch: context.epoch,
        max_wait_ms: params.wait.as_millis().try_into().unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: config.bytes_max.try_into().unwrap_or(i32::MAX),
        max_records: params.records.try_into().unwrap_or(i32::MAX),
        batch_size: params.records.try_into().unwrap_or(i32::MAX),
        share_acquire_mode: if strict { RECORD_LIMIT } else { 0 },
        topics: topics
            .into_iter()
            .map(|(topic_id, partitions)| FetchTopic {
                topic_id,
                partitions,
            })
            .collect(),
        forgotten_topics_data: forgotten
            .into_iter()
            .map(|(topic_id, partitions)| ForgottenTopic {
                topic_id,
                partitions,
            })
            .collect(),
        ..ShareFetchRequest::default()
    };
    let limit = params.wait + cluster.config().request_timeout;
    let response: ShareFetchResponse = connection.send(version, &request, limit).await?;
    let message = response.error_message.as_deref();
    Error::check("share fetch", response.error_code, message)?;
    let mut decoded = ShareResponse {
        lock: to_duration(response.acquisition_lock_timeout_ms),
        ..ShareResponse::default()
    };
    for topic in response.responses {
        for data in topic.partitions {
            let key = (topic.topic_id, data.partition_index);
            if let Some(name) = params.partitions.get(&key) {
                let named = TopicPartition::new(name.clone(), key.1);
                decoded.take(key, named, data, config).await;
            } else if let Err(error) = acknowledged(&key, &data) {
                decoded.ack_errors.insert(key, error);
            }
        }
    }
    Ok(decoded)
}

fn acknowledged(key: &PartitionKey, data: &PartitionData) -> Result<()> {
    let message = data.acknowledge_error_message.as_deref();
    Error::check(ack_operation(key), data.acknowledge_error_code, message)
}

fn ack_operation((topic, partition): &PartitionKey) -> String {
    format!("acknowledge records of partition {partition} of topic {topic}")
}

impl ShareResponse {
    async fn take(
        &mut self,
        key: PartitionKey,
        named: TopicPartition,
        data: PartitionData,
        config: &ShareConfig,
    ) {
        if let Err(error) = acknowledged(&key, &data) {
            self.ack_errors.insert(key, error);
        }
        let params = format!("share fetch {named}");
        let checked = match data.error_message.as_deref() {
            None | Some("") => Error::check_read(params, data.error_code),
            message => Error::check(params, data.error_code, message),
        };
        let acquired = match checked {
            Ok(()) => {
                let bytes = data.records.unwrap_or_default();
                let max = config.decompressed_batch_bytes_max;
                records::read(named, data.acquired_records, bytes, max).await
            }
            Err(error) => Err(error),
        };
        self.acquired.push((key, acquired));
    }
}

async fn acknowledge(
    cluster: &Cluster,
    connection: &Connection,
    context: &RequestContext,
    acks: &AcksByPartition,
    renews: bool,
) -> Result<ShareResponse> {
    let version = check_version::<ShareAcknowledgeRequest>(connection, renews, "extend")?;
    let mut topics: BTreeMap<Uuid, Vec<AcknowledgePartition>> = BTreeMap::new();
    for key in acks.keys() {
        topics.entry(key.0).or_default().push(AcknowledgePartition {
            partition_index: key.1,
            acknowledgement_batches: ack_batches(acks, key),
        });
    }
    let request = ShareAcknowledgeRequest {
        group_id: Some(context.group.clone()),
        member_id: Some(context.member.clone()),
        share_session_epoch: context.epoch,
        is_renew_ack: renews,
        // The engine releases every record that the application has seen before it closes a session.
        is_rest_unseen: context.epoch == CLOSE,
        topics: topics
            .into_iter()
            .map(|(topic_id, partitions)| AcknowledgeTopic {
                topic_id,
                partitions,
            })
            .collect(),
    };
    let limit = cluster.config().request_timeout;
    let response: ShareAcknowledgeResponse = connection.send(version, &request, limit).await?;
    let message = response.error_message.as_deref();
    Error::check("acknowledge records", response.error_code, message)?;
    let mut decoded = ShareResponse {
        lock: to_duration(response.acquisition_lock_timeout_ms),
        ..ShareResponse::default()
    };
    for topic in response.responses {
        for data in topic.partitions {
            let key = (topic.topic_id, data.partition_index);
            let message = data.error_message.as_deref();
            if let Err(error) = Error::check(ack_operation(&key), data.error_code, message) {
                decoded.ack_errors.insert(key, error);
            }
        }
    }
    Ok(decoded)
}

fn ack_batches(acks: &AcksByPartition, key: &PartitionKey) -> Vec<AcknowledgementBatch> {
    let pending: &[PendingAck] = acks.get(key).map_or(&[], Vec::as_slice);
    ranges(pending)
}

fn to_duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
