//! Fails requests and ends event streams while the broker sheds its clients, so that they fail over.

use crate::error::Code;
use crate::http::{JSON, Reply};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;

type WaitForShedding = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// `wait` waits until the broker sheds its clients, and returns the reason.
pub fn reject_while_shedding(routes: Router, wait: WaitForShedding) -> Router {
    routes.route_layer(from_fn_with_state(wait, serve))
}

async fn serve(State(wait): State<WaitForShedding>, request: Request, next: Next) -> Response {
    let mut shedding = wait();
    let response = tokio::select! {
        biased;
        reason = &mut shedding => return unavailable(&reason),
        response = next.run(request) => response,
    };
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream")) {
        return response;
    }
    response.map(|events| Body::from_stream(events.into_data_stream().take_until(shedding)))
}

fn unavailable(reason: &str) -> Response {
    let error = Code::Unavailable.error(format!("{reason}; use another broker"));
    let mut response = Reply::from(error).into_response(JSON);
    // A load balancer chooses another broker only for a new connection.
    (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
