//! The entries of a CreateTopics request that recover a topic from remote storage
//! ([`tidelog_proto_kafka::topic_recovery`]).

use super::mutation_quota::charge;
use crate::api::context::RequestContext;
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::protocol::Encodable as _;
use tidelog_broker_cluster::controller::changes::NewTopic;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::tiering::adopt::Contents;
use tidelog_broker_services::tiering::recover::{Access, Recovery, Request, recover};
use tidelog_proto_kafka::topic_recovery::{
    CutTransaction, FORCE, MissingRange, READ_ONLY, REPORT_TAG, RecoveredPartition, RecoveryReport,
    SOURCE, TAKE_OVER,
};
use uuid::Uuid;

/// The first version with tagged fields.
const FIRST_WITH_REPORT: i16 = 5;

/// Whether the entry asks for a recovery.
pub fn is_requested(new: &NewTopic) -> bool {
    new.configs.contains_key(SOURCE)
}

/// Recovers the topic. The result lacks the topic's name.
pub async fn handle(
    context: &RequestContext,
    mut new: NewTopic,
    (validate_only, version): (bool, i16),
) -> Result<CreatableTopicResult, ApiError> {
    // The store has the records of topics that the client may not read.
    context.authorize(Operation::Alter, ResourceType::Cluster, CLUSTER)?;
    if version < FIRST_WITH_REPORT {
        let message = format!("{SOURCE} needs CreateTopics version {FIRST_WITH_REPORT}.");
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    }
    let source = new.configs.remove(SOURCE).unwrap_or_default();
    let mut is_set = |name: &str| new.configs.remove(name).is_some_and(|v| v == "true");
    let access = match (is_set(READ_ONLY), is_set(TAKE_OVER), is_set(FORCE)) {
        (false, false, false) => Access::OwnStoreOnly,
        (true, false, false) => Access::ReadOnly,
        (false, true, false) => Access::TakeOver,
        (false, true, true) => Access::ForcedTakeOver,
        _ => {
            let message = "A read-only recovery cannot take the store over, and only a take-over can be forced.";
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
    };
    let request = Request {
        source: &source,
        new: &new,
        access,
        validate_only,
    };
    let report = report(recover(&context.broker.cluster, request).await?);
    charge(context, report.partitions.len(), false)?;
    let mut encoded = Vec::new();
    let failed = |e: anyhow::Error| ApiError::new(ResponseError::UnknownServerError, e.to_string());
    report.encode(&mut encoded, 0).map_err(failed)?;
    Ok(CreatableTopicResult::default()
        .with_error_message(None)
        .with_topic_id(report.topic_id)
        .with_num_partitions(report.partitions.len() as i32)
        .with_replication_factor(report.replication_factor)
        .with_configs(Some(Vec::new()))
        .with_unknown_tagged_field(REPORT_TAG, encoded.into()))
}

fn report(recovery: Recovery) -> RecoveryReport {
    let partition = |contents: &Contents| {
        let missing = contents.gaps().into_iter().map(|gap| MissingRange {
            first_offset: gap.start,
            last_offset: gap.end - 1,
        });
        let cut = contents.cut.transactions.iter().map(|cut| CutTransaction {
            producer_id: cut.producer_id,
            first_offset: cut.first_offset,
            was_committed: cut.was_committed,
            is_committed: cut.is_committed,
        });
        RecoveredPartition {
            start_offset: contents.start_offset,
            end_offset: contents.end_offset(),
            uploaded_start_offset: contents.uploaded_start,
            bytes: contents.ranges.iter().map(|range| range.bytes as i64).sum(),
            objects: contents.ranges.len() as i32,
            missing: missing.collect(),
            cut: cut.collect(),
            is_search_partial: contents.cut.is_partial,
        }
    };
    let first = recovery.topic.partitions.first();
    RecoveryReport {
        topic_id: Uuid::from_slice(&recovery.topic.id).unwrap_or_default(),
        replication_factor: first.map_or(0, |replicas| replicas.brokers.len() as i16),
        former_owner: recovery.former_owner.map(text),
        ignored_settings: recovery.ignored_settings.into_iter().map(text).collect(),
        partitions: recovery.partitions.iter().map(partition).collect(),
    }
}
