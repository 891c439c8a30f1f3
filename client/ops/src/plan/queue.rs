//! The plans for changing a declared queue. The broker gets the very request that makes the change.

use super::{Effect, Plan, broker};
use crate::queue_declaration::{Predecessor, predecessor};
use kafka_protocol::protocol::{Encodable as _, StrBytes};
use tidelog_client::{
    Admin, Error, ErrorCode, QueueDeletion, QueuePosition, QueueSettings, Result,
};
pub use tidelog_proto_inspection::plans::{MESSAGES_DISCARDED, TARGET_LOST};
use tidelog_proto_inspection::plans::{PlanRequest, PlanResponse};
use tidelog_proto_kafka::catalog_queues::{
    ALTER, CREATE, DELETE, EARLIEST, LATEST, PURGE, PURGE_WITH_DEAD_LETTERS, QueueRequest, SEEK,
};

#[derive(Debug, Clone, Copy)]
pub enum QueueChange<'a> {
    Create {
        partitions: i32,
        /// The topic of a subscription.
        topic: Option<&'a str>,
        filter: Option<&'a str>,
        settings: &'a QueueSettings,
    },
    Alter(&'a QueueSettings),
    Purge {
        includes_dead_letters: bool,
    },
    Seek(&'a QueuePosition),
    Delete(QueueDeletion),
}

impl QueueChange<'_> {
    /// Returns the change's verb and its request.
    fn request(self, name: &str) -> (&'static str, PlanRequest) {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let mut request = QueueRequest {
            name: text(name),
            ..QueueRequest::default()
        };
        let (verb, action) = match self {
            QueueChange::Create {
                partitions,
                topic,
                filter,
                settings,
            } => {
                request.partitions = if topic.is_some() { 0 } else { partitions };
                (request.topic, request.filter) = (topic.map(text), filter.map(text));
                request.settings = settings.encoded();
                ("create", CREATE)
            }
            QueueChange::Alter(settings) => {
                request.settings = settings.encoded();
                ("alter", ALTER)
            }
            QueueChange::Purge {
                includes_dead_letters: true,
            } => ("purge", PURGE_WITH_DEAD_LETTERS),
            QueueChange::Purge { .. } => ("purge", PURGE),
            QueueChange::Seek(position) => {
                match position {
                    QueuePosition::Earliest => request.seek_ms = EARLIEST,
                    QueuePosition::Timestamp(ms) => request.seek_ms = (*ms).max(0),
                    QueuePosition::Queue(other) => request.seek_queue = Some(text(other)),
                    _ => request.seek_ms = LATEST,
                }
                ("move", SEEK)
            }
            QueueChange::Delete(conditions) => {
                (request.if_empty, request.if_unused) = (conditions.if_empty, conditions.if_unused);
                ("delete", DELETE)
            }
        };
        let mut encoded = Vec::new();
        // Only a text of gigabytes cannot be encoded, and the broker refuses the truncated request.
        let _ = QueueRequest { action, ..request }.encode(&mut encoded, 0);
        let request = PlanRequest {
            queue_request: Some(encoded.into()),
            ..PlanRequest::default()
        };
        (verb, request)
    }
}

/// The part of a plan that concerns queues, for a command that makes the change at once.
pub async fn effects_on_queues(admin: &Admin, name: &str, change: QueueChange<'_>) -> Vec<Effect> {
    broker::effects_on_queues(admin, &change.request(name).1).await
}

/// # Errors
/// Fails with the broker's refusal, and if no broker responds.
pub async fn plan(admin: &Admin, name: &str, change: QueueChange<'_>) -> Result<Plan> {
    let (verb, request) = change.request(name);
    let what = format!("{verb} queue {name:?}");
    let refusal = |message| Error::Broker {
        what: what.clone(),
        code: ErrorCode::INVALID_REQUEST,
        message: Some(message),
    };
    let response = match broker::send(admin, &what, &request).await? {
        Some(response) => response,
        // Apache Kafka fails here.
        None => admin.describe_queue(name).await.map(|_| PlanResponse {
            effects: vec![broker::unknown()],
            ..PlanResponse::default()
        })?,
    };
    let (mut plan, exists) = (Plan::new(response.queue_id), response.queue_id != 0);
    plan.extend(broker::completed(admin, response).await?);
    match change {
        QueueChange::Create { .. } if exists => {
            let text =
                format!("the queue {name} exists already with these settings, and stays as it is");
            plan.push(Effect::note("queue-kept", text));
        }
        QueueChange::Create { topic, .. } => {
            match predecessor(admin, name, topic.unwrap_or(name)).await {
                Predecessor::Conflict(reason) => return Err(refusal(reason)),
                Predecessor::Continued => {
                    let text = format!(
                        "the share group {name} exists already, and the queue will continue from its progress"
                    );
                    plan.push(Effect::note("progress-kept", text));
                }
                Predecessor::None => {}
            }
        }
        _ => {}
    }
    Ok(plan)
}
