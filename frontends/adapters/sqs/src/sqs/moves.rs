//! Message move tasks. A running task is a forwarder on a dead-letter queue, which the core removes
//! when the task is complete. The queue's entry also stores the history of its tasks.

use super::{address, redrive};
use crate::append::is_fifo;
use crate::context::{Call, find_for_owner};
use crate::error::{Error, Result};
use crate::message::{derived_id, id_of};
use crate::stored::Stored;
use crate::wire::object;
use futures_util::future::BoxFuture;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::{Forwarding, Queue, QueueSettings};
use tidelog_messaging::{
    Delivery, ForwardResult, Forwarder, Message, Messaging, Permission, REDRIVE_GROUP_EXTENSION,
    Table,
};
use tidelog_values::clock::now_ms;
use uuid::Uuid;

pub const HANDLER: &str = "sqs-move";
const HISTORY: &str = "MoveTasks";
const HISTORY_MAX: u32 = 10;
const PARALLELISM: u32 = 64;
/// The delay before a retry while the broker cannot read the catalog.
const UNAVAILABLE_DELAY: Duration = Duration::from_secs(1);
const MOVED: &str = "ApproximateNumberOfMessagesMoved";
const TO_MOVE: &str = "ApproximateNumberOfMessagesToMove";
/// The key in a queue's state that has its count of acknowledgements when its latest task began.
const BASE_COUNT: &str = "MoveBaseCount";

/// The forwarder of move tasks. Its parameters are the task's id, a colon, and the name of the
/// destination if there is one.
pub struct Mover(pub Arc<dyn Messaging>);

fn named_destination(forwarding: &Forwarding) -> Option<&str> {
    let (_, name) = forwarding.parameters.split_once(':')?;
    Some(name).filter(|name| !name.is_empty())
}

impl Forwarder for Mover {
    fn is_outgoing(&self) -> bool {
        false
    }

    fn forward(&self, queue: Arc<Queue>, delivery: Delivery) -> BoxFuture<'_, ForwardResult> {
        Box::pin(async move {
            match self.destination(&queue, &delivery).await {
                Ok(destination) => copy(&queue, delivery, destination),
                Err(error) if error.is_sender_fault() => ForwardResult::Pause {
                    reason: "CouldNotDetermineMessageSource".to_owned(),
                },
                Err(error) => ForwardResult::Retry {
                    after: UNAVAILABLE_DELAY,
                    reason: error.message,
                },
            }
        })
    }

    fn target(&self, forwarding: &Forwarding, _: &Table) -> Option<String> {
        named_destination(forwarding).map(str::to_owned)
    }
}

impl Mover {
    /// Returns the queue to which a message is moved. Any producer can write a history, so
    /// without a named destination, a message returns only if a broker has signed it, and only to a
    /// queue whose redrive policy names this dead-letter queue.
    async fn destination(&self, queue: &Queue, delivery: &Delivery) -> Result<String> {
        let forwarding = queue.settings.forwarding.as_deref();
        if let Some(name) = forwarding.and_then(named_destination) {
            return Ok(name.to_owned());
        }
        let death = delivery
            .message
            .deaths
            .first()
            .ok_or_else(Error::no_queue)?;
        let source = find_for_owner(&*self.0, queue, &death.queue).await?;
        match redrive::is_source(&source, queue) && !self.0.is_unsigned(&delivery.message) {
            true => Ok(death.queue.clone()),
            false => Err(Error::no_queue()),
        }
    }
}

fn copy(queue: &Queue, mut delivery: Delivery, destination: String) -> ForwardResult {
    delivery.message.clear_origin();
    // A standby must recognize the copy as a message that has moved.
    let mark = (
        REDRIVE_GROUP_EXTENSION.to_owned(),
        destination.clone().into(),
    );
    delivery.message.extensions.push(mark);
    let position = [
        &queue.topic_id[..],
        &delivery.id.partition.to_be_bytes(),
        &delivery.id.offset.to_be_bytes(),
    ];
    ForwardResult::Copy {
        queue: destination,
        message: Box::new(Message {
            id: Some(id_of(queue, &delivery)),
            // The copy gets a new deduplication id, so that it is not a duplicate of the original,
            // but a repeated copy is a duplicate of the first copy.
            dedup_id: is_fifo(queue).then(|| derived_id(&position)),
            // The history is cleared, because the message would otherwise look like part of a cycle
            // when it is dead-lettered again.
            deaths: Vec::new(),
            due_ms: None,
            exchange: None,
            routing_key: None,
            ..delivery.message
        }),
    }
}

/// Returns the tasks as `ListMessageMoveTasks` shows them, the latest first.
fn history(stored: &Stored, settings: &QueueSettings, acknowledged: u64) -> Vec<Json> {
    let all = stored
        .state
        .get(HISTORY)
        .and_then(|text| serde_json::from_str(text).ok());
    let mut all: Vec<Json> = all.unwrap_or_default();
    if let Some(task) = all.first_mut().filter(|task| task["Status"] == "RUNNING") {
        let base = stored
            .state
            .get(BASE_COUNT)
            .and_then(|count| count.parse().ok());
        task[MOVED] = acknowledged
            .saturating_sub(base.unwrap_or(0))
            .min(task[TO_MOVE].as_u64().unwrap_or(0))
            .into();
        match settings
            .forwarding
            .as_ref()
            .filter(|all| all.handler == HANDLER)
            .map(|all| &all.pause)
        {
            None => end(task, "COMPLETED"),
            Some(None) => {}
            Some(Some(reason)) => {
                task["FailureReason"] = json!(reason);
                end(task, "FAILED");
            }
        }
    }
    all
}

fn end(task: &mut Json, status: &str) {
    task["Status"] = status.into();
    task.as_object_mut().map(|task| task.remove("TaskHandle"));
}

fn not_found(message: &str) -> Error {
    Error::new("ResourceNotFoundException", message)
}

async fn queue_of(call: &Call<'_>, parameter: &str) -> Result<Arc<Queue>> {
    let found = address::by_arn(call, call.input.required(parameter)?).await;
    found.map_err(|error| {
        error.if_not_found(not_found(&format!(
            "The resource that you specified for the {parameter} parameter doesn't exist."
        )))
    })
}

/// Returns the name of the destination, or the empty text if each message returns to its source.
async fn destination(call: &Call<'_>, source: &Queue) -> Result<String> {
    if call.input.text("DestinationArn")?.is_none_or(str::is_empty) {
        return Ok(String::new());
    }
    let queue = queue_of(call, "DestinationArn").await?;
    call.require(Permission::Write, &queue.resource)?;
    match queue.id != source.id && is_fifo(&queue) == is_fifo(source) {
        true => Ok(queue.definition.name.clone()),
        false => Err(Error::invalid(
            "The destination must be another queue of the same type as the source.",
        )),
    }
}

pub async fn start(call: &Call<'_>) -> Result<Json> {
    let source = queue_of(call, "SourceArn").await?;
    call.require(Permission::Read, &source.resource)?;
    if !call
        .core
        .queues(&call.client)
        .iter()
        .any(|queue| address::is_served(queue) && redrive::is_source(queue, &source))
    {
        return Err(Error::invalid(
            "Source queue must be configured as a Dead Letter Queue.",
        ));
    }
    let (id, counts) = (Uuid::new_v4(), call.core.count(&source, false).await?);
    let forwarding = Forwarding {
        handler: HANDLER.to_owned(),
        parameters: format!("{id}:{}", destination(call, &source).await?),
        rate: call.input.number("MaxNumberOfMessagesPerSecond", 1..=500)?,
        parallelism: PARALLELISM,
        until_ms: Some(now_ms()),
        ..Forwarding::default()
    };
    let task = object([
        (
            "TaskHandle",
            format!("{id}:{}", source.definition.name).into(),
        ),
        ("Status", "RUNNING".into()),
        (
            "SourceArn",
            call.config.arn("sqs", &source.definition.name).into(),
        ),
        ("DestinationArn", call.input.text("DestinationArn")?.into()),
        ("MaxNumberOfMessagesPerSecond", forwarding.rate.into()),
        (TO_MOVE, counts.ready.into()),
        ("StartedTimestamp", forwarding.until_ms.into()),
    ]);
    call.update(source, &|stored, settings| {
        if settings.forwarding.as_ref().is_some_and(|other| other.handler != HANDLER || other.pause.is_none()) {
            return Err(Error::invalid("There is already a task running. Only one active task is allowed for a source queue arn at a given time."));
        }
        let mut all = history(stored, settings, counts.acknowledged);
        all.insert(0, task.clone());
        all.truncate(HISTORY_MAX as usize);
        stored.state.insert(HISTORY.to_owned(), Json::Array(all).to_string());
        stored.state.insert(BASE_COUNT.to_owned(), counts.acknowledged.to_string());
        settings.forwarding = Some(Box::new(forwarding.clone()));
        Ok(())
    }).await?;
    Ok(json!({ "TaskHandle": task["TaskHandle"] }))
}

pub async fn list(call: &Call<'_>) -> Result<Json> {
    let source = queue_of(call, "SourceArn").await?;
    let counts = call.core.count(&source, false).await?;
    let mut all = history(
        &Stored::of(&source),
        &source.definition.settings,
        counts.acknowledged,
    );
    all.truncate(
        call.input
            .number("MaxResults", 1..=HISTORY_MAX)?
            .unwrap_or(1) as usize,
    );
    Ok(json!({ "Results": all }))
}

pub async fn cancel(call: &Call<'_>) -> Result<Json> {
    let no_task = || not_found("The task does not exist, or has ended.");
    let handle = call.input.required("TaskHandle")?;
    let (_, name) = handle.split_once(':').ok_or_else(no_task)?;
    let source = address::by_name(call, name)
        .await
        .map_err(|error| error.if_not_found(no_task()))?;
    let acknowledged = call.core.count(&source, false).await?.acknowledged;
    let before = history(
        &Stored::of(&source),
        &source.definition.settings,
        acknowledged,
    );
    call.update(source, &|stored, settings| {
        let mut all = history(stored, settings, acknowledged);
        let task = all.first_mut().filter(|task| task["TaskHandle"] == handle);
        end(task.ok_or_else(no_task)?, "CANCELLED");
        stored
            .state
            .insert(HISTORY.to_owned(), Json::Array(all).to_string());
        settings.forwarding = None;
        Ok(())
    })
    .await?;
    Ok(json!({ MOVED: before.first().map(|task| &task[MOVED]) }))
}
