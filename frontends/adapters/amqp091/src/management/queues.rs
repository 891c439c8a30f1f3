//! The endpoints for queues and their message counts.

use super::cluster::node_name;
use super::exchanges::check_not_reserved;
use super::json::{self, extend, of_table, to_table};
use super::listing::Listing;
use super::rates::MessageStats;
use super::request::{Call, checked};
use super::response::{ApiError, Reply, declared, no_content, ok};
use super::{bindings, connections, messages};
use crate::arguments::{QueueDeclaration, QueueType};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::{Destination, Queue, QueueKind};
use tidelog_messaging::{Client, DeleteConditions, QueueCounts};
use tokio::time::{Instant, timeout_at};

/// The maximum number of queues whose counts a list requests at the same time.
const COUNTS_IN_FLIGHT_MAX: usize = 64;
/// The time after which a list omits the counts of a queue that has not responded.
const COUNT_TIME_MAX: Duration = Duration::from_secs(5);
/// The time after which a list omits the counts of all remaining queues.
const LIST_TIME_MAX: Duration = Duration::from_secs(30);

pub type Measured = (QueueCounts, MessageStats);

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    let core = call.core();
    let [vhost, name, rest @ ..] = path else {
        return match method {
            "GET" => list(call, path.first().copied()).await,
            _ => Err(ApiError::unsupported(method)),
        };
    };
    let client = &call.enter(vhost).await?;
    if method == "PUT" && rest.is_empty() {
        let declaration = call.json::<QueueBody>().await?.declaration(name)?;
        return declared(declare(call, client, &declaration).await?);
    }
    let queue = checked(client, core.queue(client, name).await)?;
    match (method, rest) {
        ("GET", []) => show(call, client, &queue).await,
        ("DELETE", []) => {
            let conditions = DeleteConditions {
                if_unused: call.flag("if-unused")?,
                if_empty: call.flag("if-empty")?,
            };
            checked(client, core.delete_queue(client, name, conditions).await)?;
            no_content()
        }
        ("DELETE", ["contents"]) => {
            checked(client, core.purge(client, name).await)?;
            no_content()
        }
        ("GET", ["bindings"]) => {
            let destination = Destination::Queue((*name).to_owned());
            bindings::list_if(call, client, |b| b.destination == destination)
        }
        ("POST", ["get"]) => messages::get(call, client, &queue).await,
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Returns the queues that the clients may describe.
pub fn visible(call: &Call, clients: &[Client]) -> Vec<Arc<Queue>> {
    let all = clients.iter().flat_map(|client| call.core().queues(client));
    all.filter(|queue| !matches!(queue.definition.kind, QueueKind::Forwarder { .. }))
        .collect()
}

async fn list(call: &Call, vhost: Option<&str>) -> Reply {
    let mut listing = Listing::of(call)?;
    let all = visible(call, &call.enter_each(vhost).await?);
    let selected = listing.select(all, |queue| &queue.definition.name);
    let measured = measure(call, &selected).await?;
    let described = selected.iter().zip(measured);
    let described = described.map(|(queue, measured)| describe(call, queue, measured));
    listing.respond(described.collect())
}

async fn show(call: &Call, client: &Client, queue: &Arc<Queue>) -> Reply {
    let counts = checked(client, call.core().count(queue, false).await)?;
    let stats = call.api.rates.observe(queue.id, &counts, Instant::now());
    let mut described = describe(call, queue, Some((counts, stats)));
    let mut consumers = Vec::new();
    if counts.consumers > 0 {
        let name = Some(queue.definition.name.as_str());
        for connection in call.core().connections(&call.user).await {
            if connection.info.namespace == client.namespace {
                consumers.extend(connections::consumers(&connection, name));
            }
        }
    }
    described["consumer_details"] = consumers.into();
    ok(Listing::of(call)?.project(described))
}

/// Returns the counts of each queue whose leader responds in time, unless the request disables the
/// counts.
pub async fn measure(
    call: &Call,
    queues: &[Arc<Queue>],
) -> Result<Vec<Option<Measured>>, ApiError> {
    if call.flag("disable_stats")? && !call.flag("enable_queue_totals")? {
        return Ok(vec![None; queues.len()]);
    }
    let deadline = Instant::now() + LIST_TIME_MAX;
    let count = |index: usize| measure_one(call, &queues[index], deadline).boxed();
    let counting = stream::iter(0..queues.len()).map(count);
    Ok(counting.buffered(COUNTS_IN_FLIGHT_MAX).collect().await)
}

async fn measure_one(call: &Call, queue: &Arc<Queue>, deadline: Instant) -> Option<Measured> {
    let deadline = deadline.min(Instant::now() + COUNT_TIME_MAX);
    let counted = timeout_at(deadline, call.core().count(queue, false)).await;
    let counts = counted.ok()?.ok()?;
    let stats = call.api.rates.observe(queue.id, &counts, Instant::now());
    Some((counts, stats))
}

#[derive(Deserialize)]
pub struct QueueBody {
    #[serde(default, deserialize_with = "json::flag")]
    durable: Option<bool>,
    #[serde(default, deserialize_with = "json::flag")]
    auto_delete: Option<bool>,
    #[serde(default)]
    arguments: Value,
}

impl QueueBody {
    pub fn declaration(self, name: &str) -> Result<QueueDeclaration, ApiError> {
        check_not_reserved(name)?;
        Ok(QueueDeclaration {
            name: name.to_owned(),
            durable: self.durable.unwrap_or(true),
            exclusive: false,
            auto_delete: self.auto_delete.unwrap_or(false),
            arguments: to_table(&self.arguments)?,
        })
    }
}

/// Declares a queue, and returns whether it is new. An existing queue must be equivalent.
pub async fn declare(
    call: &Call,
    client: &Client,
    declaration: &QueueDeclaration,
) -> Result<bool, ApiError> {
    let default_type = QueueType::default_in(call.core(), client);
    let definition = declaration.with_default(default_type).definition(client)?;
    let declared = checked(client, call.core().declare_queue(client, definition).await)?;
    if !declared.is_new {
        declaration.check_redeclaration(&declared.entry.definition, default_type)?;
    }
    Ok(declared.is_new)
}

/// Describes a queue with the fields that a definitions file has.
pub fn describe_definition(queue: &Queue) -> Value {
    let declaration = QueueDeclaration::of(&queue.definition);
    json!({
        "name": declaration.name, "vhost": queue.definition.namespace,
        "type": QueueType::of(&queue.definition).name(), "durable": declaration.durable,
        "auto_delete": declaration.auto_delete, "arguments": of_table(&declaration.arguments),
    })
}

pub fn describe_depth(counts: &QueueCounts) -> Value {
    json!({
        "messages": counts.ready + counts.leased + counts.delayed, "messages_ready": counts.ready,
        "messages_unacknowledged": counts.leased, "messages_delayed": counts.delayed,
        "messages_dlx": counts.waiting_dead_letters,
    })
}

fn describe(call: &Call, queue: &Queue, measured: Option<Measured>) -> Value {
    let mut described = describe_definition(queue);
    let leader = call.core().leader_of(queue);
    let is_running = measured.is_some() || leader.is_some();
    let state = json!({
        "exclusive": queue.definition.owner.is_some(), "policy": queue.policy,
        "operator_policy": call.core().operator_policy_of(queue),
        "node": leader.map(node_name), "state": if is_running { "running" } else { "down" },
    });
    extend(&mut described, state);
    if let Some((counts, stats)) = measured {
        extend(&mut described, describe_depth(&counts));
        described["consumers"] = counts.consumers.into();
        described["message_stats"] = stats.describe();
    }
    described
}
