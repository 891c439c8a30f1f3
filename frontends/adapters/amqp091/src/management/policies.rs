//! The endpoints for policies and operator policies. A policy's attributes keep its definition and
//! `apply-to` as the client sent them.

use super::json::{self, check_short, of_table, to_table};
use super::listing::list;
use super::request::{Call, checked};
use super::response::{ApiError, Reply, declared, no_content, ok};
use crate::arguments::{find, queue_settings};
use crate::error::resource;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tidelog_amqp_base::ineffective;
use tidelog_messaging::catalog::{
    ALL_PROTOCOLS, AMQP_APPLY_TO as APPLY_TO, AMQP_CHECKS_KEYS, AMQP_CHECKS_ROLES,
    AMQP_DEFINITION as DEFINITION, AMQP_PATTERN, Kind, Policy, age_ms,
};
use tidelog_messaging::{Client, Messaging, Table, User, Value, pcre};

const ALTERNATE: &str = "alternate-exchange";
const MAX_AGE: &str = "max-age";

/// The keys of a policy that stand for the queue argument with the same name and the prefix `x-`.
const QUEUE_KEYS: [&str; 13] = [
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "overflow",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
    "delivery-limit",
    "consumer-timeout",
    "delayed-retry-type",
    "delayed-retry-min",
    "delayed-retry-max",
];
/// The keys that have no effect here. They, and the keys that begin with `ha-`, choose how RabbitMQ
/// stores or replicates a queue.
const KEYS_WITHOUT_EFFECT: [&str; 10] = [
    "max-in-memory-length",
    "max-in-memory-bytes",
    "stream-filter-size-bytes",
    "stream-max-segment-size-bytes",
    "queue-mode",
    "queue-version",
    "queue-leader-locator",
    "queue-master-locator",
    "initial-cluster-size",
    "target-group-size",
];

/// The only keys that an operator policy may have, as in RabbitMQ.
const OPERATOR_KEYS: [&str; 10] = [
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "overflow",
    "delivery-limit",
    "max-in-memory-length",
    "max-in-memory-bytes",
    "queue-version",
    "target-group-size",
];

pub async fn route(call: &Call, method: &str, path: &[&str], is_operator: bool) -> Reply {
    let core = call.core();
    let of_kind = |client: &Client| {
        let all = core.policies(client).into_iter();
        all.filter(|policy| policy.is_operator == is_operator)
    };
    let [vhost, name] = path else {
        if method != "GET" || path.len() > 1 {
            return Err(ApiError::unsupported(method));
        }
        let clients = call.enter_each(path.first().copied()).await?;
        let all: Vec<Policy> = clients.iter().flat_map(of_kind).collect();
        return list(call, all, |policy| &policy.name, describe);
    };
    let client = &call.enter(vhost).await?;
    let existing = of_kind(client).find(|policy| policy.name == *name);
    match (method, existing) {
        ("PUT", existing) => {
            let body: PolicyBody = call.json().await?;
            let policy = body.policy((vhost, name), is_operator)?;
            checked(client, core.set_policy(client, policy).await)?;
            declared(existing.is_none())
        }
        ("GET", Some(policy)) => ok(describe(&policy)),
        ("DELETE", Some(_)) => {
            checked(client, core.delete_policy(client, name, is_operator).await)?;
            no_content()
        }
        ("GET" | "DELETE", None) => Err(ApiError::not_found(format!("no policy '{name}'"))),
        _ => Err(ApiError::unsupported(method)),
    }
}

#[derive(Deserialize)]
pub struct PolicyBody {
    pattern: String,
    definition: Json,
    #[serde(default, deserialize_with = "json::integer")]
    priority: Option<i64>,
    #[serde(rename = "apply-to")]
    apply_to: Option<String>,
}

fn is_supported(key: &str, is_operator: bool) -> bool {
    if is_operator {
        return OPERATOR_KEYS.contains(&key);
    }
    [ALTERNATE, MAX_AGE].contains(&key)
        || QUEUE_KEYS.contains(&key)
        || KEYS_WITHOUT_EFFECT.contains(&key)
        || key.starts_with("ha-")
}

impl PolicyBody {
    /// Removes the keys that [`PolicyBody::policy`] would reject, and returns them.
    pub fn take_unsupported(&mut self, is_operator: bool) -> Vec<String> {
        let Json::Object(definition) = &mut self.definition else {
            return Vec::new();
        };
        let keys = definition
            .keys()
            .filter(|key| !is_supported(key, is_operator));
        let keys = keys.cloned().collect();
        definition.retain(|key, _| is_supported(key, is_operator));
        keys
    }

    pub fn policy(
        self,
        (vhost, name): (&str, &str),
        is_operator: bool,
    ) -> Result<Policy, ApiError> {
        check_short("a name", name)?;
        let definition = to_table(&self.definition)?;
        if let Some((key, _)) = definition
            .iter()
            .find(|(key, _)| !is_supported(key, is_operator))
        {
            let reason = format!("the policy key '{key}' is not supported");
            return Err(ApiError::invalid(reason));
        }
        let apply_to = self.apply_to.as_deref().unwrap_or("all");
        let (applies_to_queues, applies_to_streams, applies_to_exchanges) = match apply_to {
            "all" => (true, true, !is_operator),
            "queues" => (true, true, false),
            "classic_queues" | "quorum_queues" | ALL_PROTOCOLS => (true, false, false),
            "streams" => (false, true, false),
            "exchanges" => (false, false, !is_operator),
            other => {
                return Err(ApiError::invalid(format!(
                    "'apply-to' must be all, queues, classic_queues, quorum_queues, streams, \
                     exchanges or all_protocols, not '{other}'"
                )));
            }
        };
        let max_age = find(&definition, MAX_AGE);
        if max_age.is_some_and(|age| age.as_str().and_then(age_ms).is_none()) {
            return Err(ApiError::invalid(
                "'max-age' must be a number and Y, M, D, h, m or s",
            ));
        }
        let arguments = definition.iter();
        let arguments = arguments.map(|(key, value)| (format!("x-{key}"), value.clone()));
        let arguments: Table = arguments.collect();
        ineffective::report_arguments(&arguments);
        let alternate = find(&definition, ALTERNATE).map(|value| {
            let invalid = || ApiError::invalid("'alternate-exchange' must be a string");
            value.as_str().map(str::to_owned).ok_or_else(invalid)
        });
        let priority = i32::try_from(self.priority.unwrap_or(0));
        let alternate_exchange = alternate.transpose()?;
        let pattern = pcre::translate(&self.pattern).map_err(|cause| {
            ApiError::invalid(format!("the policy's pattern is invalid: {cause}"))
        })?;
        let mut attributes = vec![
            (DEFINITION.to_owned(), Value::Table(definition)),
            (APPLY_TO.to_owned(), Value::text(apply_to)),
            (AMQP_CHECKS_KEYS.to_owned(), Value::Bool(true)),
            (AMQP_CHECKS_ROLES.to_owned(), Value::Bool(true)),
        ];
        if pattern != self.pattern {
            attributes.push((AMQP_PATTERN.to_owned(), Value::text(self.pattern)));
        }
        Ok(Policy {
            namespace: vhost.to_owned(),
            name: name.to_owned(),
            priority: priority.map_err(|_| ApiError::invalid("'priority' must have 32 bits"))?,
            applies_to_queues,
            applies_to_exchanges,
            applies_to_streams,
            is_operator,
            settings: queue_settings(&arguments, &resource(Kind::Policy, name, vhost))?,
            alternate_exchange,
            attributes,
            pattern,
        })
    }
}

/// Describes the queues that these policies would let discard messages.
pub fn shortened_by(core: &dyn Messaging, user: &User, policies: Vec<Policy>) -> Vec<Json> {
    let described = core
        .shortened_by(user, policies)
        .into_iter()
        .map(|shortened| {
            let (queue, limits) = (&shortened.queue.definition, shortened.limits.join(", "));
            json!({"vhost": queue.namespace, "name": queue.name, "limits": limits})
        });
    described.collect()
}

pub fn describe(policy: &Policy) -> Json {
    let attributes = of_table(&policy.attributes);
    let pattern = attributes[AMQP_PATTERN].as_str().unwrap_or(&policy.pattern);
    json!({
        "vhost": policy.namespace, "name": policy.name, "pattern": pattern,
        "priority": policy.priority, "apply-to": attributes[APPLY_TO],
        "definition": attributes[DEFINITION],
    })
}
