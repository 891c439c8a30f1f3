//! Has a broker say what changes would bring about.

use super::{Effect, topic_deletion};
use crate::acl::visibility::{all_topics, hidden};
use crate::boxed;
use crate::validation::{Problem, Step, StepKind, problems};
use prost::Message as _;
use tidelog_client::{Admin, Destination, Error, ErrorCode, Operation, Result};
use tidelog_proto_inspection::plans::{
    PlanRequest, PlanResponse, PlannedEffect, QUEUE_DELETED, TAG,
};

pub(super) fn refusal(what: &str, problem: Problem) -> Error {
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

/// Fails with the first refusal of the steps. Apache Kafka reports none.
pub(super) async fn check(admin: &Admin, what: &str, steps: &[Step]) -> Result<()> {
    let first = problems(admin, steps).await?.into_iter().next();
    first.map_or(Ok(()), |problem| Err(refusal(what, problem)))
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
    let response = send(admin, "", request)
        .await
        .ok()
        .flatten()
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
        code: "effects-unknown".to_owned(),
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
    // No usual ACL names this group, so only a permission for all groups covers it.
    let any_group = [permission(
        StepKind::GroupPermission,
        Operation::Describe,
        "~",
    )];
    let sees_all = matches!(hidden(admin, &all_topics()).await, Ok(None))
        && check(admin, "", &any_group).await.is_ok();
    let text =
        "the plan omits the queues and groups that you may not see, which can be affected too";
    (!sees_all).then(|| Effect::note("plan-incomplete", text))
}
