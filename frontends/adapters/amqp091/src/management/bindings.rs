//! The endpoints that list, create and delete bindings.

use super::exchanges::name_in_catalog;
use super::json::{check_short, of_table, to_table};
use super::listing::list;
use super::queues;
use super::request::{Call, checked};
use super::response::{ApiError, Reply, no_content, ok};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hasher as _};
use tidelog_messaging::catalog::{Binding, Destination};
use tidelog_messaging::{Client, Table};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    let [vhost, "e", source, kind @ ("q" | "e"), name, rest @ ..] = path else {
        if method != "GET" || path.len() > 1 {
            return Err(ApiError::unsupported(method));
        }
        let clients = call.enter_each(path.first().copied()).await?;
        return respond(call, clients.iter().flat_map(|c| all(call, c)).collect());
    };
    let (client, source) = (&call.enter(vhost).await?, name_in_catalog(source));
    let destination = match *kind {
        "q" => Destination::Queue((*name).to_owned()),
        _ => Destination::Exchange(name_in_catalog(name).to_owned()),
    };
    let is_between = |b: &Binding| b.source == source && b.destination == destination;
    let find = |key: &str| {
        // Some clients pass the plain routing key instead of the binding's `properties_key`.
        let has_key =
            |b: &Binding| properties_key(b) == key || (b.key == key && b.arguments.is_empty());
        let mut bindings = all(call, client).into_iter();
        let found = bindings.find(|b| is_between(b) && has_key(b));
        found.ok_or_else(|| ApiError::not_found(format!("no binding '{key}'")))
    };
    match (method, rest) {
        ("GET", []) => list_if(call, client, is_between),
        ("GET", [key]) => ok(describe(&find(key)?)),
        ("DELETE", [key]) => {
            let binding = find(key)?;
            check_not_default(&binding)?;
            checked(client, call.core().unbind(client, binding).await)?;
            no_content()
        }
        ("POST", []) => {
            let body: BindingBody = call.json().await?;
            let binding = body.binding(vhost, source, destination.clone())?;
            let location = [*name, &properties_key(&binding)].map(escape).join("/");
            checked(client, call.core().bind(client, binding).await)?;
            Ok((StatusCode::CREATED, [(header::LOCATION, location)]).into_response())
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Returns the bindings of a virtual host, preceded by the implicit bindings of the default
/// exchange.
fn all(call: &Call, client: &Client) -> Vec<Binding> {
    let queues = queues::visible(call, std::slice::from_ref(client));
    let implicit = queues.iter().map(|queue| Binding {
        namespace: client.namespace.clone(),
        source: String::new(),
        destination: Destination::Queue(queue.definition.name.clone()),
        key: queue.definition.name.clone(),
        arguments: Table::new(),
    });
    implicit.chain(call.core().bindings(client)).collect()
}

pub fn list_if(call: &Call, client: &Client, is_listed: impl Fn(&Binding) -> bool) -> Reply {
    let mut bindings = all(call, client);
    bindings.retain(is_listed);
    respond(call, bindings)
}

fn respond(call: &Call, bindings: Vec<Binding>) -> Reply {
    list(call, bindings, |binding| &binding.source, describe)
}

fn check_not_default(binding: &Binding) -> Result<(), ApiError> {
    if binding.source.is_empty() || binding.destination == Destination::Exchange(String::new()) {
        let reason = "the bindings of the default exchange cannot be changed";
        return Err(ApiError::invalid(reason));
    }
    Ok(())
}

#[derive(Deserialize)]
pub struct BindingBody {
    #[serde(default)]
    routing_key: String,
    #[serde(default)]
    arguments: Value,
}

impl BindingBody {
    pub fn binding(
        self,
        vhost: &str,
        source: &str,
        destination: Destination,
    ) -> Result<Binding, ApiError> {
        check_short("a routing key", &self.routing_key)?;
        let binding = Binding {
            namespace: vhost.to_owned(),
            source: source.to_owned(),
            destination,
            key: self.routing_key,
            arguments: to_table(&self.arguments)?,
        };
        check_not_default(&binding).map(|()| binding)
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Returns the key that distinguishes the bindings between one source and one destination.
fn properties_key(binding: &Binding) -> String {
    let key = escape(&binding.key);
    if binding.arguments.is_empty() {
        return if key.is_empty() { "~".to_owned() } else { key };
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(of_table(&binding.arguments).to_string().as_bytes());
    format!("{key}~{:x}", hasher.finish())
}

/// Describes a binding with the fields that a definitions file has.
pub fn describe_definition(binding: &Binding) -> Value {
    let (kind, name) = match &binding.destination {
        Destination::Queue(name) => ("queue", name),
        Destination::Exchange(name) => ("exchange", name),
    };
    json!({
        "vhost": binding.namespace, "source": binding.source, "destination": name,
        "destination_type": kind, "routing_key": binding.key,
        "arguments": of_table(&binding.arguments),
    })
}

fn describe(binding: &Binding) -> Value {
    let mut described = describe_definition(binding);
    described["properties_key"] = properties_key(binding).into();
    described
}
