//! Fails requests and ends event streams while the broker sheds its clients, so that they fail over.
//! Reads that find data still succeed, because the broker may be the only survivor.

use crate::error::Code;
use crate::http::{JSON, Reply};
use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time for a read at a broker that sheds clients.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const EMPTY_LIST_BYTES: u64 = 2;

type WaitForShedding = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// `wait` waits until the broker sheds its clients, and returns the reason.
pub fn reject_while_shedding(routes: Router, wait: WaitForShedding) -> Router {
    routes.route_layer(from_fn_with_state(wait, serve))
}

async fn serve(State(wait): State<WaitForShedding>, request: Request, next: Next) -> Response {
    let mut shedding = wait();
    if let Some(reason) = (&mut shedding).now_or_never() {
        let response = read(request, next).await;
        return response.map_or_else(|| unavailable(&reason), closing);
    }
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

/// Serves a request that changes nothing, if it finds data. Another broker may have the topic or the
/// records that this one lacks, and an event stream would stay empty.
async fn read(request: Request, next: Next) -> Option<Response> {
    // A poll moves the position of its consumer instance.
    if request.method() != Method::GET || request.uri().path().starts_with("/consumers") {
        return None;
    }
    let response = timeout(READ_TIMEOUT, next.run(request)).await.ok()?;
    let has_data = response.body().size_hint().lower() > EMPTY_LIST_BYTES;
    (response.status().is_success() && has_data).then_some(response)
}

fn unavailable(reason: &str) -> Response {
    let error = Code::Unavailable.error(format!("{reason}; use another broker"));
    closing(Reply::from(error).into_response(JSON))
}

/// A load balancer chooses another broker only for a new connection.
fn closing(mut response: Response) -> Response {
    (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
