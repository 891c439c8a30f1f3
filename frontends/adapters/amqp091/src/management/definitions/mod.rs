//! Exports and imports RabbitMQ's definitions file.
//!
//! This module exports the file, with the users and permissions that `access` describes, and
//! `import` applies it. On request, `users` imports users and their permissions in full. Otherwise
//! `permissions` turns the permissions into ordinary ACLs, after `expression` has converted their
//! regular expressions. `restrictions` leaves out those that would allow more than in RabbitMQ.
//! `service_bus` imports the configuration file of Azure's emulator instead.

mod access;
mod expression;
mod hidden;
mod import;
mod omissions;
mod permissions;
mod report;
mod restrictions;
mod service_bus;
mod users;

pub use access::permissions_of_acls;

use super::json::of_table;
use super::request::Call;
use super::response::{ApiError, Reply, ok};
use super::users::Directory;
use super::{bindings, exchanges, policies, queues, vhosts};
use crate::RABBITMQ_VERSION;
use crate::arguments::{QueueDeclaration, QueueType};
use serde_json::{Value, json};
use std::collections::HashSet;
use tidelog_messaging::Client;
use tidelog_messaging::catalog::{Destination, Policy, Queue, is_built_in_exchange};

/// The component of the runtime parameters that are operator policies.
const OPERATOR_POLICY: &str = "operator_policy";

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    let vhost = path.first().copied();
    match (method, path) {
        ("GET", [] | [_]) => {
            let clients = call.enter_each(vhost).await?;
            let mut file = export(call, &clients);
            if call.flag("with_warnings")? {
                let mut warnings = omissions::warnings(call, &clients);
                warnings.extend(hidden::warning(call, &clients, vhost));
                file["warnings"] = warnings.into();
            }
            // The file of a single virtual host has no users or permissions, so that it can be
            // imported into any other virtual host, as in RabbitMQ.
            if vhost.is_none() {
                let directory = Directory::load(call);
                file["users"] = access::users(call, &directory).into();
                file["permissions"] = access::permissions(call, &directory).into();
            }
            ok(file)
        }
        ("POST", [] | [_]) => {
            let file: serde_json::Map<String, Value> =
                call.json_after(service_bus::to_plain_json).await?;
            match service_bus::is_config(&file) {
                true => ok(service_bus::import(call, &file, vhost).await?),
                false => ok(import::import(call, file, vhost).await?),
            }
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Builds the definitions file. It omits the entries that the broker creates itself, and the queues
/// that belong to a connection.
pub fn export(call: &Call, clients: &[Client]) -> Value {
    let core = call.core();
    let mut file = json!({
        "rabbit_version": RABBITMQ_VERSION, "rabbitmq_version": RABBITMQ_VERSION,
        "product_name": "Tidelog", "product_version": env!("CARGO_PKG_VERSION"),
        "users": [], "permissions": [],
    });
    let mut sections: [Vec<Value>; 5] = Default::default();
    let mut parameters = Vec::new();
    for client in clients {
        let [of_vhosts, of_policies, of_exchanges, of_queues, of_bindings] = &mut sections;
        of_vhosts.push(vhosts::describe(call, &client.namespace));
        for policy in core.policies(client) {
            match policy.is_operator {
                true => parameters.push(describe_parameter(&policy)),
                false => of_policies.push(policies::describe(&policy)),
            }
        }
        let mut declared = core.exchanges(client);
        declared.retain(|exchange| !is_built_in_exchange(&exchange.name));
        of_exchanges.extend(declared.iter().map(|e| exchanges::describe(e)));
        let mut lasting = queues::visible(call, std::slice::from_ref(client));
        lasting.retain(|queue| !queue.definition.is_temporary);
        let default_type = QueueType::default_in(core, client);
        of_queues.extend(lasting.iter().map(|q| describe_queue(q, default_type)));
        let names: HashSet<&String> = lasting.iter().map(|q| &q.definition.name).collect();
        let mut bound = core.bindings(client);
        bound.retain(|binding| match &binding.destination {
            Destination::Queue(name) => names.contains(name),
            Destination::Exchange(_) => true,
        });
        of_bindings.extend(bound.iter().map(bindings::describe_definition));
    }
    let names = ["vhosts", "policies", "exchanges", "queues", "bindings"];
    for (name, entries) in names.into_iter().zip(sections) {
        file[name] = entries.into();
    }
    if !parameters.is_empty() {
        file["parameters"] = parameters.into();
    }
    file
}

/// Describes an operator policy as a runtime parameter, which is how RabbitMQ exports it.
fn describe_parameter(policy: &Policy) -> Value {
    let mut value = policies::describe(policy);
    if let Value::Object(fields) = &mut value {
        fields.retain(|name, _| name != "vhost" && name != "name");
    }
    json!({"vhost": policy.namespace, "component": OPERATOR_POLICY, "name": policy.name, "value": value})
}

/// Describes a queue. A classic queue names its type if an import would otherwise give it the
/// default type of its virtual host.
fn describe_queue(queue: &Queue, default_type: QueueType) -> Value {
    let mut described = queues::describe_definition(queue);
    if default_type != QueueType::Classic {
        let typed =
            QueueDeclaration::of(&queue.definition).with_type(QueueType::of(&queue.definition));
        described["arguments"] = of_table(&typed.arguments);
    }
    described
}
