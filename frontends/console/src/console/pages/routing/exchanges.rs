//! The list of exchanges, and the page of one.

use super::picture::{Picture, Topology, kind_name, label};
use super::{core, headers};
use crate::console::format::is_found;
use crate::console::{Frame, PageError, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::catalog::{
    Binding, DEFAULT_NAMESPACE, Destination, Exchange, NAME_BYTES_MAX, Protocol,
};
use tidelog_messaging::{Client, Message, Messaging, RouteStep};

const HEADERS_BYTES_MAX: usize = 4096;

#[derive(Deserialize)]
pub struct PageQuery {
    vhost: Option<String>,
    #[serde(default)]
    name: String,
    #[serde(default)]
    find: String,
    /// The routing key to follow.
    key: Option<String>,
    /// The message's headers, as `NAME=VALUE,…`.
    #[serde(default)]
    headers: String,
    page: Option<usize>,
}

fn client(request: &PageRequest, namespace: &str) -> Client {
    Client {
        user: request.user.clone(),
        namespace: namespace.to_owned(),
        listener: String::new(),
        protocol: Protocol::Kafka,
        connection: None,
        account: Default::default(),
    }
}

fn address(namespace: &str, name: &str) -> String {
    let (namespace, name) = (encoded(namespace), encoded(name));
    format!("/ui/exchange?vhost={namespace}&name={name}")
}

struct Row {
    exchange: Arc<Exchange>,
    bindings: usize,
}

impl Row {
    fn address(&self) -> String {
        address(&self.exchange.namespace, &self.exchange.name)
    }

    fn name(&self) -> &str {
        label(&self.exchange.name)
    }

    fn kind(&self) -> String {
        kind_name(&self.exchange)
    }
}

#[derive(Template)]
#[template(path = "exchanges.html")]
struct ListPage {
    frame: Frame,
    find: String,
    rows: Vec<Row>,
    pagination: Pagination,
}

pub async fn list(request: PageRequest, Query(query): Query<PageQuery>) -> Result<Response> {
    let (core, mut rows) = (core(&request)?, Vec::new());
    for namespace in core.namespaces(&request.user) {
        let client = client(&request, &namespace);
        let mut counts: HashMap<String, usize> = HashMap::new();
        for binding in core.bindings(&client) {
            *counts.entry(binding.source).or_default() += 1;
        }
        let mut exchanges = core.exchanges(&client);
        exchanges.retain(|exchange| is_found(&exchange.name, &query.find));
        rows.extend(exchanges.into_iter().map(|exchange| Row {
            bindings: counts.get(&exchange.name).copied().unwrap_or(0),
            exchange,
        }));
    }
    let base = format!("/ui/exchanges?find={}&", encoded(&query.find));
    let pagination = Pagination::new(rows.len(), query.page, base);
    let page = ListPage {
        frame: request.frame(Section::Exchanges, "Exchanges"),
        find: query.find,
        rows: pagination.select(rows),
        pagination,
    };
    render(&request, &page)
}

struct BindingRow {
    key: String,
    arguments: String,
    kind: &'static str,
    destination: String,
    /// The destination's page, if it is an exchange.
    address: Option<String>,
}

impl BindingRow {
    fn of(binding: &Binding) -> BindingRow {
        let (kind, name, address) = match &binding.destination {
            Destination::Queue(name) => ("queue", name, None),
            Destination::Exchange(name) => {
                ("exchange", name, Some(address(&binding.namespace, name)))
            }
        };
        BindingRow {
            key: binding.key.clone(),
            arguments: headers::format(&binding.arguments),
            kind,
            destination: name.clone(),
            address,
        }
    }
}

#[derive(Template)]
#[template(path = "exchange.html")]
struct ExchangePage {
    frame: Frame,
    row: Row,
    key: String,
    headers: String,
    picture: Option<Picture>,
    /// Why the message cannot be followed.
    failure: Option<String>,
    bindings: Vec<BindingRow>,
    pagination: Pagination,
}

/// # Errors
/// Returns a sentence for the user.
async fn follow(
    core: &dyn Messaging,
    client: &Client,
    query: &PageQuery,
) -> Result<Vec<RouteStep>, String> {
    let message = Message {
        exchange: Some(query.name.clone()),
        routing_key: query.key.clone(),
        properties: headers::parse(&query.headers)?,
        ..Message::default()
    };
    let route = core.explain_route(client, &message).await;
    route.map_err(|error| format!("The broker would refuse the message: {error}."))
}

pub async fn show(request: PageRequest, Query(query): Query<PageQuery>) -> Result<Response> {
    let key = query.key.as_deref();
    if key.is_some_and(|key| key.len() > NAME_BYTES_MAX) || query.headers.len() > HEADERS_BYTES_MAX
    {
        return Err(PageError::Rejected(format!(
            "A routing key may have at most {NAME_BYTES_MAX} bytes, and the headers \
             {HEADERS_BYTES_MAX}."
        )));
    }
    let namespace = query.vhost.as_deref().unwrap_or(DEFAULT_NAMESPACE);
    let (core, client) = (core(&request)?, client(&request, namespace));
    let (exchanges, all) = (core.exchanges(&client), core.bindings(&client));
    let exchange = exchanges.iter().find(|other| other.name == query.name);
    let exchange = exchange.filter(|_| core.namespaces(&request.user).contains(&client.namespace));
    let exchange =
        exchange.ok_or_else(|| PageError::NotFound(format!("exchange {}", query.name)))?;
    let (mut picture, mut failure) = (None, None);
    if key.is_some() {
        match follow(core, &client, &query).await {
            Ok(route) => picture = Some(Topology::new(&exchanges, &all).draw(exchange, &route)),
            Err(reason) => failure = Some(reason),
        }
    }
    let own: Vec<&Binding> = all.iter().filter(|b| b.source == query.name).collect();
    let base = address(namespace, &query.name) + "&";
    let pagination = Pagination::new(own.len(), query.page, base);
    let page = ExchangePage {
        frame: request.frame(Section::Exchanges, label(&query.name)),
        row: Row {
            exchange: exchange.clone(),
            bindings: own.len(),
        },
        key: key.unwrap_or_default().to_owned(),
        headers: query.headers.clone(),
        picture,
        failure,
        bindings: pagination
            .select(own)
            .into_iter()
            .map(BindingRow::of)
            .collect(),
        pagination,
    };
    render(&request, &page)
}
