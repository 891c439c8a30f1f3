//! RabbitMQ's management HTTP API. A request uses Basic authentication, and runs with the
//! permissions of its user.
//!
//! `request` authenticates and parses a request, and this module selects its handler. `response`,
//! `listing` and `json` shape the responses. `steps` serves `tidelog apply`. Each other module serves one kind of resource.

mod bindings;
mod cluster;
mod connections;
mod definitions;
mod exchanges;
mod json;
mod listing;
mod messages;
mod permissions;
mod policies;
mod queues;
mod rates;
mod request;
mod response;
mod steps;
mod users;
mod vhosts;

pub use steps::Steps;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use request::{Api, Call};
use response::{ApiError, Reply};
use std::sync::Arc;
use tidelog_messaging::Messaging;

/// Returns the routes under `/api/`. Each request needs the extension `Arc<dyn Session>`.
pub fn routes(core: Arc<dyn Messaging>) -> Router {
    let rates = rates::Rates::default();
    let api = Arc::new(Api { core, rates });
    Router::new().fallback(serve).with_state(api)
}

async fn serve(State(api): State<Arc<Api>>, request: Request) -> Response {
    let reply = respond(api, request).await;
    reply.unwrap_or_else(|error| error.into_response())
}

async fn respond(api: Arc<Api>, request: Request) -> Reply {
    let call = Call::accept(api, request).await?;
    let path: Vec<&str> = call.path.iter().map(String::as_str).collect();
    let (call, method) = (&call, call.method.as_str());
    match path.as_slice() {
        ["vhosts", rest @ ..] => Box::pin(vhosts::route(call, method, rest)).await,
        ["exchanges", rest @ ..] => Box::pin(exchanges::route(call, method, rest)).await,
        ["queues", rest @ ..] => Box::pin(queues::route(call, method, rest)).await,
        ["bindings", rest @ ..] => Box::pin(bindings::route(call, method, rest)).await,
        ["policies", rest @ ..] => Box::pin(policies::route(call, method, rest, false)).await,
        ["operator-policies", rest @ ..] => {
            Box::pin(policies::route(call, method, rest, true)).await
        }
        ["definitions", rest @ ..] => Box::pin(definitions::route(call, method, rest)).await,
        ["connections" | "channels" | "consumers", ..] => {
            Box::pin(connections::route(call, method, &path)).await
        }
        ["whoami" | "users", ..] => Box::pin(users::route(call, method, &path)).await,
        ["permissions", rest @ ..] => Box::pin(permissions::route(call, method, rest)).await,
        _ if method == "GET" => Box::pin(cluster::route(call, &path)).await,
        _ => Err(ApiError::unsupported(method)),
    }
}
