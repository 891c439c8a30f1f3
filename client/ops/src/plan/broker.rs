//! Has a broker say what changes would bring about.

use super::{Effect, topic_deletion};
use crate::acl::visibility::{all_topics, hidden};
use crate::boxed;
use crate::validation::{Problem, Step, StepKind, problems};
use prost::Message as _;
use std::time::Duration;
use tidelog_client::{
    AclBindingFilter, Admin, Destination, Error, ErrorCode, Operation, ResourceType, Result,
};
use tidelog_proto_inspection::plans::{
    PlanRequest, PlanResponse, PlannedEffect, QUEUE_DELETED, TAG,
};
use tokio::time::timeout;

pub const INCOMPLETE: &str = "plan-incomplete";
pub const EFFECTS_UNKNOWN: &str = "effects-unknown";
/// A check that precedes a change delays it for at most this long.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

fn refusal(what: &str, problem: Problem) -> Error {
    Error::Broker {
        what: what.to_owned(),
        code: ErrorCode(problem.error_code as i16),
        message: Some(problem.error_message),
    }
}

pub(super) fn step(kind: StepKind, name: &str) -> Step {
    Step {
        kind: kind.into(),
        name: name.to_owned(),
        ..Step::default()
    }
}

pub(super) fn permission(kind: StepKind, operation: Operation, name: &str) -> Step {
    Step {
        operation: format!("{operation:?}"),
        ..step(kind, name)
    }
}

/// Fails with the first refusal of the steps. Apache Kafka reports none, and neither does a broker
/// without current metadata, so that only the change itself can be refused there.
pub(super) async fn check(admin: &Admin, what: &str, steps: &[Step]) -> Result<()> {
    let found = timeout(CHECK_TIMEOUT, problems(admin, steps)).await;
    match found.into_iter().flatten().flatten().next() {
        Some(problem) => Err(refusal(what, problem)),
        None => Ok(()),
    }
}

pub(super) fn request_of(steps: &[Step]) -> PlanRequest {
    PlanRequest {
        steps: steps
            .iter()
            .flat_map(Step::encode_length_delimited_to_vec)
            .collect(),
        queue_request: None,
    }
}

/// Returns the effects on queues, without the slower look-up of a topic's readers. A request that the
/// broker refuses has none.
pub(super) async fn effects_on_queues(admin: &Admin, request: &PlanRequest) -> Vec<Effect> {
    let response = timeout(CHECK_TIMEOUT, send_once(admin, "", request)).await;
    let response = response
        .into_iter()
        .flatten()
        .flatten()
        .next()
        .unwrap_or_default();
    response.effects.into_iter().map(effect).collect()
}

fn effect(planned: PlannedEffect) -> Effect {
    let effect = match planned.is_harm {
        true => Effect::harm(planned.code, planned.text),
        false => Effect::note(planned.code, planned.text),
    };
    effect.on(&planned.resource).of(planned.scope)
}

/// Returns the effects of the steps. `what` names the change in an error.
///
/// # Errors
/// Fails with the first refusal, and if the broker does not respond.
#[boxed]
pub async fn effects_of(admin: &Admin, what: &str, steps: &[Step]) -> Result<Vec<Effect>> {
    let response = match send(admin, what, &request_of(steps)).await? {
        Some(response) => response,
        None => {
            let deletions = steps.iter().filter(|it| it.kind() == StepKind::DeleteTopic);
            PlanResponse {
                deleted_topics: deletions.map(|it| it.name.clone()).collect(),
                effects: Vec::from_iter(admin.list_queues().await.is_ok().then(unknown)),
                ..PlanResponse::default()
            }
        }
    };
    completed(admin, response).await
}

/// Stands for the effects on queues if a broker of the previous release has responded.
pub(super) fn unknown() -> PlannedEffect {
    PlannedEffect {
        code: EFFECTS_UNKNOWN.to_owned(),
        is_harm: true,
        text: "the effects on queues are unknown until all brokers are upgraded".to_owned(),
        ..PlannedEffect::default()
    }
}

/// Returns `None` if the broker does not know the request.
pub(super) async fn send(
    admin: &Admin,
    what: &str,
    request: &PlanRequest,
) -> Result<Option<PlanResponse>> {
    // The broker waits for a new metadata leader, and a second attempt outlasts the death of a broker.
    match send_once(admin, what, request).await {
        Err(error) if error.is_transient() => send_once(admin, what, request).await,
        sent => sent,
    }
}

async fn send_once(
    admin: &Admin,
    what: &str,
    request: &PlanRequest,
) -> Result<Option<PlanResponse>> {
    let sent = admin.send_tagged(Destination::Any, true, TAG, request.encode_to_vec().into());
    let Some(field) = sent.await? else {
        return Ok(None);
    };
    let mut response = PlanResponse::decode(field).map_err(|error| Error::Malformed {
        address: "the broker".into(),
        reason: format!("the plan: {error}"),
    })?;
    let whole = (response.error_code != 0).then(|| Problem {
        step: 0,
        error_code: response.error_code,
        error_message: response.error_message.clone(),
    });
    match whole.or(std::mem::take(&mut response.problems).into_iter().next()) {
        Some(problem) => Err(refusal(what, problem)),
        None => Ok(Some(response)),
    }
}

/// Returns the broker's effects, with those that the deletion of topics has on their readers.
pub(super) async fn completed(admin: &Admin, response: PlanResponse) -> Result<Vec<Effect>> {
    let mut effects = Vec::from_iter(response.effects.into_iter().map(effect));
    let deletes_queues = effects.iter().any(|it| it.code == QUEUE_DELETED);
    if !response.deleted_topics.is_empty() {
        let more = topic_deletion::effects(admin, &response.deleted_topics, &effects).await?;
        effects.extend(more);
    }
    if deletes_queues || !response.deleted_topics.is_empty() {
        effects.extend(unseen(admin).await);
    }
    Ok(effects)
}

/// Marks the plan of a user from whom ACLs can hide something, whether or not they do.
pub(super) async fn unseen(admin: &Admin) -> Option<Effect> {
    let sees_all = sees_all(admin).await.unwrap_or(false);
    let text =
        "the plan omits the queues and groups that you may not see, which can be affected too";
    (!sees_all).then(|| Effect::note(INCOMPLETE, text))
}

async fn sees_all(admin: &Admin) -> Result<bool> {
    let describe = |kind, name: &str| permission(kind, Operation::Describe, name);
    // Unlike a request for the ACLs, these steps leave no denial in the audit log. No usual ACL names
    // `~`, so only a permission for all groups covers it.
    let steps = [
        describe(StepKind::ClusterPermission, ""),
        describe(StepKind::GroupPermission, "~"),
    ];
    if !problems(admin, &steps).await?.is_empty() || hidden(admin, &all_topics()).await?.is_some() {
        return Ok(false);
    }
    let acls = admin
        .describe_acls(&AclBindingFilter::default())
        .await
        .unwrap_or_default();
    let denials = acls
        .iter()
        .filter(|acl| acl.denies && acl.kind == ResourceType::Group);
    let steps =
        Vec::from_iter(denials.map(|acl| describe(StepKind::GroupPermission, acl.names.name())));
    Ok(steps.is_empty() || problems(admin, &steps).await?.is_empty())
}
