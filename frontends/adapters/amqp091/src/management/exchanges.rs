//! The endpoints that list, declare and delete exchanges.

use super::json::{self, of_table, to_table};
use super::listing::{Listing, list};
use super::request::{Call, checked};
use super::response::{ApiError, Reply, declared, no_content, ok};
use super::{bindings, messages};
use crate::arguments::ExchangeDeclaration;
use crate::error::Code;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use tidelog_messaging::Client;
use tidelog_messaging::catalog::{Destination, Exchange, is_built_in_exchange};

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    let core = call.core();
    let [vhost, name, rest @ ..] = path else {
        if method != "GET" {
            return Err(ApiError::unsupported(method));
        }
        let clients = call.enter_each(path.first().copied()).await?;
        let all: Vec<Arc<Exchange>> = clients.iter().flat_map(|c| core.exchanges(c)).collect();
        return list(call, all, |e| &e.name, |e| describe(e));
    };
    let (client, name) = (&call.enter(vhost).await?, name_in_catalog(name));
    match (method, rest) {
        ("PUT", []) => {
            let declaration = call.json::<ExchangeBody>().await?.declaration(name)?;
            return declared(declare(call, client, &declaration).await?);
        }
        ("POST", ["publish"]) => return messages::publish(call, client, name).await,
        _ => {}
    }
    let exchange = checked(client, core.exchange(client, name).await)?;
    match (method, rest) {
        ("GET", []) => ok(Listing::of(call)?.project(describe(&exchange))),
        ("DELETE", []) => {
            check_not_reserved(name)?;
            let if_unused = call.flag("if-unused")?;
            checked(client, core.delete_exchange(client, name, if_unused).await)?;
            no_content()
        }
        ("GET", ["bindings", "source"]) => bindings::list_if(call, client, |b| b.source == name),
        ("GET", ["bindings", "destination"]) => {
            let destination = Destination::Exchange(name.to_owned());
            bindings::list_if(call, client, |b| b.destination == destination)
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Returns the catalog's name for an exchange in a path, where the default exchange is called
/// `amq.default`.
pub fn name_in_catalog(name: &str) -> &str {
    if name == "amq.default" { "" } else { name }
}

/// Fails for a name that only the broker may use.
pub fn check_not_reserved(name: &str) -> Result<(), ApiError> {
    json::check_short("a name", name)?;
    if name.is_empty() || name.starts_with("amq.") {
        let reason = format!("the name '{name}' is empty or has the reserved prefix 'amq.'");
        return Err(Code::PreconditionFailed.because(reason).into());
    }
    Ok(())
}

#[derive(Deserialize)]
pub struct ExchangeBody {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, deserialize_with = "json::flag")]
    durable: Option<bool>,
    #[serde(default, deserialize_with = "json::flag")]
    auto_delete: Option<bool>,
    #[serde(default, deserialize_with = "json::flag")]
    internal: Option<bool>,
    #[serde(default)]
    arguments: Value,
}

impl ExchangeBody {
    pub fn declaration(self, name: &str) -> Result<ExchangeDeclaration, ApiError> {
        if name.is_empty() || !is_built_in_exchange(name) {
            check_not_reserved(name)?;
        }
        Ok(ExchangeDeclaration {
            name: name.to_owned(),
            kind: self.kind,
            durable: self.durable.unwrap_or(true),
            auto_delete: self.auto_delete.unwrap_or(false),
            internal: self.internal.unwrap_or(false),
            arguments: to_table(&self.arguments)?,
        })
    }
}

/// Declares an exchange, and returns whether it is new. An existing exchange must be equivalent.
pub async fn declare(
    call: &Call,
    client: &Client,
    declaration: &ExchangeDeclaration,
) -> Result<bool, ApiError> {
    let exchange = declaration.definition(&client.namespace)?;
    let declared = checked(client, call.core().declare_exchange(client, exchange).await)?;
    if !declared.is_new {
        declaration.check_equivalent(&declared.entry)?;
    }
    Ok(declared.is_new)
}

pub fn describe(exchange: &Exchange) -> Value {
    let declaration = ExchangeDeclaration::of(exchange);
    json!({
        "name": declaration.name, "vhost": exchange.namespace, "type": declaration.kind,
        "durable": declaration.durable, "auto_delete": declaration.auto_delete,
        "internal": declaration.internal, "arguments": of_table(&declaration.arguments),
    })
}
