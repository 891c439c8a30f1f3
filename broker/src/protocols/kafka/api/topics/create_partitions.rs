//! CreatePartitions (versions 0 to 3).

use super::create_topics::AT_ONCE;
use super::mutation_quota::charge_new;
use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::controller::changes::{create_partitions, leader_wait_limit};
use crate::metadata::placement::Ahead;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::repeated::take_repeated;
use crate::protocols::kafka::wire::layout::{
    BOOL, INT32, INT32S, Layout, STRING, Shape, shape, structs,
};
use crate::protocols::kafka::wire::text::text;
use crate::topic_name::is_internal;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use std::time::Duration;
use tidelog_replication::BrokerId;

/// First version whose clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599).
const FIRST_WITH_QUOTA_ERROR: i16 = 3;

impl Layout for CreatePartitionsRequest {
    const LAYOUT: Shape = shape(
        2,
        &[structs(&[STRING, INT32, structs(&[INT32S])]), INT32, BOOL],
    );
}

pub async fn handle(
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
    version: i16,
) -> CreatePartitionsResponse {
    let repeated = take_repeated(&mut request.topics, |t| t.name.clone());
    let refuses = version >= FIRST_WITH_QUOTA_ERROR;
    let how = (request.validate_only, leader_wait_limit(request.timeout_ms));
    let mut results = Vec::with_capacity(request.topics.len() + repeated.len());
    for some in request.topics.chunks(AT_ONCE) {
        let ahead = Ahead::default();
        // Run concurrently, because each waits for the leaders of its new partitions.
        let each = some
            .iter()
            .map(|asked| grow(context, asked, refuses, how, &ahead));
        for (asked, result) in some.iter().zip(join_all(each).await) {
            let answer = CreatePartitionsTopicResult::default().with_name(asked.name.clone());
            results.push(match result {
                Ok(()) => answer.with_error_message(None),
                Err(refused) => answer
                    .with_error_code(refused.error.code())
                    .with_error_message(Some(text(refused.message))),
            });
        }
    }
    results.extend(repeated.into_iter().map(|asked| {
        CreatePartitionsTopicResult::default()
            .with_name(asked.name)
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(text("Duplicate topic name.")))
    }));
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow(
    context: &RequestContext,
    asked: &CreatePartitionsTopic,
    refuses: bool,
    (validate_only, limit): (bool, Duration),
    ahead: &Ahead,
) -> Result<(), Refused> {
    context.demand(Operation::Alter, ResourceType::Topic, &asked.name)?;
    charge_new(context, (&asked.name, asked.count), refuses)?;
    if is_internal(&asked.name) {
        return Err(Refused::new(
            ResponseError::InvalidTopicException,
            "Partitions cannot be added to an internal topic, because its partition count \
             determines the coordinator of each key.",
        ));
    }
    let assignments = asked.assignments.as_ref().map(|all| {
        let each = all.iter();
        each.map(|a| a.broker_ids.iter().map(|b| BrokerId(b.0)).collect())
            .collect()
    });
    let cluster = &context.broker.cluster;
    let (name, count) = (&asked.name, asked.count);
    create_partitions(
        cluster,
        name,
        count,
        assignments,
        validate_only,
        limit,
        ahead,
    )
    .await
}
