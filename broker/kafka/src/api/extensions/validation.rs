//! The tagged field that validates a series of changes ([`tidelog_proto_inspection::validation`]).
//! Each step needs the permissions of its change.

use super::catalog_queues::{client_in, core_of, invalid, rejection, settings};
use crate::api::context::RequestContext;
use crate::api::records::delete_records::check_record_deletion;
use crate::api::topics::delete_topics::{check_deletable, check_deletion_enabled};
use crate::wire::text::text;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::time::Duration;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::amqp_steps::AmqpSteps;
use tidelog_messaging::catalog::{QueueDefinition, QueueKind, QueueSettings, Subscription};
use tidelog_messaging::{DryRun, Filter, TopicOptions};
use tidelog_proto_inspection::validation::{
    PROBLEMS_MAX, Problem, STEP_BYTES_MAX, Step, StepKind, ValidationResponse,
};
use tidelog_proto_kafka::catalog_queues::QueueSetting;
use tokio::time::Instant;

/// The requests of other users wait for this one.
const TIME_MAX: Duration = Duration::from_secs(20);

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<ValidationResponse, ApiError> {
    let core = core_of(context)?;
    let mut run = core.dry_run().await.map_err(rejection)?;
    blocking(|| validate_all(context, &mut *run, field))
}

pub(super) fn next_step(field: &mut Bytes) -> Option<Step> {
    let length = prost::decode_length_delimiter(&mut *field).ok()?;
    let encoded = (length <= field.len().min(STEP_BYTES_MAX)).then(|| field.split_to(length))?;
    Step::decode(encoded).ok()
}

pub(super) fn validate_all(
    context: &RequestContext,
    run: &mut dyn DryRun,
    mut field: Bytes,
) -> Result<ValidationResponse, ApiError> {
    let (mut response, mut index, began) = (ValidationResponse::default(), 0, Instant::now());
    while !field.is_empty() && response.problems.len() < PROBLEMS_MAX {
        if began.elapsed() > TIME_MAX {
            return Err(invalid(
                "the validation takes too long; apply fewer changes at once",
            ));
        }
        let step =
            next_step(&mut field).ok_or_else(|| invalid("a change is malformed or too large"))?;
        // A newer client may send further kinds.
        if let Ok(kind) = StepKind::try_from(step.kind)
            && let Err(refusal) =
                authorize(context, kind, &step).and_then(|()| validate(context, run, kind, &step))
        {
            response.problems.push(Problem {
                step: index,
                error_code: refusal.error.code().into(),
                error_message: refusal.message,
            });
        }
        index += 1;
    }
    Ok(response)
}

/// Checks the permissions that [`DryRun`] leaves to its caller.
fn authorize(context: &RequestContext, kind: StepKind, step: &Step) -> Result<(), ApiError> {
    let on_cluster =
        |operation| context.predict_authorization(operation, ResourceType::Cluster, CLUSTER);
    let on_topic =
        |operation| context.predict_authorization(operation, ResourceType::Topic, &step.name);
    let named = |resource: ResourceType| {
        let found = resource
            .operations()
            .iter()
            .find(|it| format!("{it:?}") == step.operation);
        found
            .copied()
            .ok_or_else(|| invalid("the operation is unknown"))
    };
    match kind {
        StepKind::ClusterPermission => on_cluster(named(ResourceType::Cluster)?),
        StepKind::SchemaPermission
            if !context.broker.cluster.config.fixed.schema_registry_enable =>
        {
            Ok(())
        }
        StepKind::TopicPermission | StepKind::SchemaPermission => {
            on_topic(named(ResourceType::Topic)?)
        }
        StepKind::GroupPermission => context.predict_authorization(
            named(ResourceType::Group)?,
            ResourceType::Group,
            &step.name,
        ),
        StepKind::CreateTopic => {
            on_cluster(Operation::Create).or_else(|_| on_topic(Operation::Create))
        }
        StepKind::AddPartitions => on_topic(Operation::Alter),
        StepKind::DeleteTopic => {
            on_cluster(Operation::Delete).or_else(|_| on_topic(Operation::Delete))
        }
        StepKind::DeleteRecords => on_topic(Operation::Delete),
        StepKind::CreateNamespace => on_cluster(Operation::Create),
        StepKind::AlterNamespace => on_cluster(Operation::Alter),
        StepKind::SetPolicy | StepKind::DeletePolicy if step.entry_type == "operator" => {
            on_cluster(Operation::Alter)
        }
        StepKind::SetPolicy | StepKind::DeletePolicy => on_cluster(Operation::AlterConfigs),
        StepKind::CreateQueue
        | StepKind::AlterQueue
        | StepKind::DeleteQueue
        | StepKind::CreateExchange
        | StepKind::DeleteExchange
        | StepKind::Bind
        | StepKind::Unbind => Ok(()),
    }
}

fn validate(
    context: &RequestContext,
    run: &mut dyn DryRun,
    kind: StepKind,
    step: &Step,
) -> Result<(), ApiError> {
    let (client, name) = (&client_in(context, step.namespace.clone()), &*step.name);
    let result = match kind {
        StepKind::DeleteTopic => {
            check_deletion_enabled(context, i16::MAX).and_then(|()| check_deletable(name))?;
            run.delete_topic(name)
        }
        StepKind::ClusterPermission
        | StepKind::TopicPermission
        | StepKind::SchemaPermission
        | StepKind::GroupPermission => Ok(()),
        StepKind::DeleteRecords => return check_record_deletion(context, name),
        StepKind::CreateTopic => {
            let options = TopicOptions {
                partitions: step.partitions,
                replication_factor: step
                    .replication_factor
                    .map(|it| it.try_into().unwrap_or(i16::MAX)),
                settings: step.topic_settings.clone(),
            };
            run.create_topic(name, options)
        }
        StepKind::AddPartitions => run.add_partitions(name, step.partitions()),
        StepKind::CreateQueue if !step.is_amqp() => {
            run.create_queue(client, &queue(step)?, step.topic_settings.clone())
        }
        StepKind::AlterQueue => {
            let current = run.alterable_settings(client, name).map_err(rejection)?;
            run.alter_queue(client, name, &changed(current, step)?)
        }
        StepKind::DeleteQueue => run.delete_queue(client, name, Default::default()),
        _ => amqp_steps(context)?.validate(&*core_of(context)?, run, client, step),
    };
    result.map_err(rejection)
}

pub(super) fn amqp_steps(context: &RequestContext) -> Result<&'static dyn AmqpSteps, ApiError> {
    let absent = || {
        ApiError::new(
            ResponseError::UnsupportedVersion,
            "the broker is starting, or was built without AMQP",
        )
    };
    context.broker.amqp_steps.get().copied().ok_or_else(absent)
}

pub(super) fn setting_changes(step: &Step) -> Vec<QueueSetting> {
    let changes = step.queue_settings.iter().map(|it| QueueSetting {
        name: text(it.name.clone()),
        value: it.value.clone().map(text),
    });
    changes.collect()
}

fn changed(current: QueueSettings, step: &Step) -> Result<QueueSettings, ApiError> {
    settings::changed(current, &setting_changes(step))
}

fn queue(step: &Step) -> Result<QueueDefinition, ApiError> {
    let filter = step
        .pattern
        .as_deref()
        .map(Filter::parse)
        .transpose()
        .map_err(rejection)?;
    Ok(QueueDefinition {
        namespace: step.namespace.clone(),
        name: step.name.clone(),
        kind: match &*step.entry_type {
            "stream" => QueueKind::Stream {
                max_age_ms: None,
                max_bytes: None,
            },
            _ => QueueKind::Queue,
        },
        subscription: step
            .source
            .clone()
            .map(|topic| Subscription { topic, filter }),
        partitions: step.partitions().max(1) as u32,
        settings: changed(QueueSettings::default(), step)?,
        ..QueueDefinition::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_or_oversized_step_is_refused() {
        let step = |bytes| Step {
            name: "a".repeat(bytes),
            ..Step::default()
        };
        let encoded = |bytes| Bytes::from(step(bytes).encode_length_delimited_to_vec());
        assert_eq!(next_step(&mut encoded(9)), Some(step(9)));
        assert_eq!(next_step(&mut encoded(9).slice(..5)), None);
        assert_eq!(next_step(&mut encoded(STEP_BYTES_MAX)), None);
    }
}
