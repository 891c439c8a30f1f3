//! Serves RabbitMQ's node `/management`. A request's subject is an HTTP method, and its `to` is a
//! path.

use super::address::decoded;
use crate::codec::Item;
use crate::error::*;
use crate::message::{SUBJECT, Sections, TO, from_table, to_table};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;
use tidelog_amqp_base::arguments::{ExchangeDeclaration, QueueDeclaration, QueueType};
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::Session;
use tidelog_messaging::catalog::{Binding, Destination, Queue};
use tidelog_messaging::record::{decode_table, encode_table};

type Response = Result<(u16, Item)>;
const NO_CONTENT: Response = Ok((204, Item::Null));

/// Executes a request, and returns its response. It only fails, which ends the connection, if the
/// client presents a token that is invalid or is another user's.
pub async fn respond(
    caller: &Caller,
    session: &dyn Session,
    request: &Sections,
) -> Result<Sections> {
    let text = |field| request.properties.at(field).text().unwrap_or_default();
    let response = match (text(SUBJECT), text(TO), request.value()) {
        (.., Err(fault)) => Err(fault),
        ("PUT", "/auth/tokens", Ok(token)) => {
            let token = token.text().unwrap_or_default();
            if !session.renew(&caller.client.user, token).await {
                return Err(fault(
                    UNAUTHORIZED,
                    "the token is invalid, or is another user's",
                ));
            }
            NO_CONTENT
        }
        (method, path, Ok(body)) => route(caller, method, path, &body).await,
    };
    let (status, body) = response.unwrap_or_else(|fault| {
        let status = match fault.condition {
            UNAUTHORIZED => 403,
            NOT_FOUND => 404,
            PRECONDITION_FAILED => 409,
            INTERNAL_ERROR => 503,
            _ => 400,
        };
        (status, fault.description.into())
    });
    let mut response = Sections::with_value(body);
    response.properties.set(SUBJECT, status.to_string().into());
    Ok(response)
}

async fn route(caller: &Caller, method: &str, path: &str, body: &Item) -> Response {
    let Caller { core, client } = caller;
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let segments: Vec<&str> = path.splitn(5, '/').skip(1).collect();
    let name = decoded(segments.get(1).copied().unwrap_or_default());
    let count = |count| Ok((200, Item::map(vec![("message_count", Item::U64(count))])));
    if name.starts_with("amq.") && (method == "PUT" || segments[0] == "exchanges") {
        return Err(fault(
            UNAUTHORIZED,
            "names that begin with 'amq.' are reserved",
        ));
    }
    match (method, &segments[..]) {
        ("GET", ["queues", _]) => {
            return Ok((
                200,
                describe(caller, &core.queue(client, &name).await?).await?,
            ));
        }
        ("PUT", ["queues", _]) => return declare_queue(caller, name, body).await,
        ("DELETE", ["queues", _]) => return count(caller.delete_queue(&name, false).await?),
        ("DELETE", ["queues", _, "messages"]) => return count(core.purge(client, &name).await?),
        ("PUT", ["exchanges", _]) => declare_exchange(caller, name, body).await?,
        ("DELETE", ["exchanges", _]) => core.delete_exchange(client, &name, false).await?,
        ("POST", ["bindings"]) => core.bind(client, binding(body)?).await?,
        ("DELETE", ["bindings", address]) => core.unbind(client, binding_at(address)?).await?,
        ("GET", ["bindings"]) => {
            return Ok((
                200,
                list_bindings(caller, &binding_at(&query.replace('+', " "))?),
            ));
        }
        _ => {
            return Err(fault(
                NOT_IMPLEMENTED,
                format!("{method} {path} is not supported"),
            ));
        }
    }
    NO_CONTENT
}

async fn describe(caller: &Caller, queue: &Arc<Queue>) -> Result<Item> {
    let (counts, declared) = (
        caller.core.count(queue, true).await?,
        QueueDeclaration::of(&queue.definition),
    );
    Ok(Item::map(vec![
        ("name", declared.name.into()),
        ("vhost", queue.definition.namespace.as_str().into()),
        ("durable", declared.durable.into()),
        ("auto_delete", declared.auto_delete.into()),
        ("exclusive", declared.exclusive.into()),
        ("type", QueueType::of(&queue.definition).name().into()),
        ("arguments", from_table(&declared.arguments)),
        // Any broker serves any queue, so clients see the cluster as one node.
        ("leader", "tidelog".into()),
        ("replicas", Item::Array(vec!["tidelog".into()])),
        ("message_count", Item::U64(counts.ready)),
        ("consumer_count", Item::U32(counts.consumers as u32)),
    ]))
}

async fn declare_queue(caller: &Caller, name: String, body: &Item) -> Response {
    let declaration = QueueDeclaration {
        name,
        durable: body.find("durable").is_none_or(Item::is_true),
        exclusive: body.get("exclusive").is_true(),
        auto_delete: body.get("auto_delete").is_true(),
        arguments: to_table(body.get("arguments")),
    };
    let default_type = QueueType::default_in(&*caller.core, &caller.client);
    let definition = declaration
        .with_default(default_type)
        .definition(&caller.client)?;
    let declared = caller
        .core
        .declare_queue(&caller.client, definition)
        .await?;
    declaration.check_redeclaration(&declared.entry.definition, default_type)?;
    Ok((
        200 + u16::from(declared.is_new),
        describe(caller, &declared.entry).await?,
    ))
}

async fn declare_exchange(caller: &Caller, name: String, body: &Item) -> Result {
    let declaration = ExchangeDeclaration {
        name,
        kind: body.get("type").text().unwrap_or("direct").to_owned(),
        durable: body.find("durable").is_none_or(Item::is_true),
        auto_delete: body.get("auto_delete").is_true(),
        internal: body.get("internal").is_true(),
        arguments: to_table(body.get("arguments")),
    };
    let exchange = declaration.definition(&caller.client.namespace)?;
    let declared = caller
        .core
        .declare_exchange(&caller.client, exchange)
        .await?;
    Ok(declaration.check_equivalent(&declared.entry)?)
}

/// Builds a binding from a source, a key, and either a queue or an exchange as its destination.
fn binding_of([source, key, queue, exchange]: [Option<String>; 4]) -> Result<Binding> {
    let destination = queue
        .map(Destination::Queue)
        .or(exchange.map(Destination::Exchange));
    let (source, destination) = source
        .zip(destination)
        .ok_or_else(|| fault(INVALID_FIELD, "a binding needs a source and a destination"))?;
    Ok(Binding {
        namespace: String::new(),
        source,
        destination,
        key: key.unwrap_or_default(),
        arguments: Vec::new(),
    })
}

fn binding(body: &Item) -> Result<Binding> {
    let names = [
        "source",
        "binding_key",
        "destination_queue",
        "destination_exchange",
    ];
    Ok(Binding {
        arguments: to_table(body.get("arguments")),
        ..binding_of(names.map(|name| body.get(name).text().map(str::to_owned)))?
    })
}

/// Parses the address of a binding, which has the form `src=X;dstq=Q;key=K;args=A`.
fn binding_at(address: &str) -> Result<Binding> {
    let part = |name| {
        address
            .split([';', '&'])
            .find_map(|part| part.strip_prefix(name))
            .map(decoded)
    };
    let arguments = URL_SAFE_NO_PAD.decode(part("args=").unwrap_or_default());
    let arguments =
        arguments.map_err(|_| fault(INVALID_FIELD, "the binding's address is malformed"))?;
    Ok(Binding {
        arguments: decode_table(arguments.into()),
        ..binding_of(["src=", "key=", "dstq=", "dste="].map(part))?
    })
}

fn list_bindings(caller: &Caller, like: &Binding) -> Item {
    let (kind, destination) = match &like.destination {
        Destination::Queue(name) => ("dstq", name),
        Destination::Exchange(name) => ("dste", name),
    };
    let [source, destination, key] = [&like.source, destination, &like.key]
        .map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let mut all = caller.core.bindings(&caller.client);
    all.retain(|b| {
        (&b.source, &b.destination, &b.key) == (&like.source, &like.destination, &like.key)
    });
    let describe = |binding: Binding| {
        let arguments = URL_SAFE_NO_PAD.encode(encode_table(&binding.arguments));
        let location =
            format!("/bindings/src={source};{kind}={destination};key={key};args={arguments}");
        Item::map(vec![
            ("source", binding.source.into()),
            ("binding_key", binding.key.into()),
            ("arguments", from_table(&binding.arguments)),
            ("location", location.into()),
        ])
    };
    Item::List(all.into_iter().map(describe).collect())
}
