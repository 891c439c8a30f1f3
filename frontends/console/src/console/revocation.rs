//! Ends streamed responses, such as live pages and searches, together with their login.
//!
//! A request is authenticated once, but its response may stream for days. The login is therefore
//! checked again before each chunk, and periodically while the stream is idle.

use super::Console;
use super::request::logged_in;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// An idle stream ends at most this long after its login.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Middleware for all pages.
pub async fn watch(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let login = logged_in(&console, request.headers());
    let response = next.run(request).await;
    let is_streamed = response.body().size_hint().exact().is_none();
    let Some((secret, _)) = login.filter(|_| is_streamed) else {
        return response;
    };
    let is_valid = move || {
        let credentials = |name: &str| console.broker.credentials(name);
        console.sessions.is_valid(&secret, credentials)
    };
    response.map(|body| while_valid(body, is_valid))
}

fn while_valid(body: Body, is_valid: impl Fn() -> bool + Send + 'static) -> Body {
    let state = (body.into_data_stream(), is_valid);
    Body::from_stream(stream::unfold(state, |(mut chunks, is_valid)| async move {
        loop {
            let next = timeout(CHECK_INTERVAL, chunks.next()).await;
            if !is_valid() {
                return None;
            }
            if let Ok(chunk) = next {
                return Some((chunk?, (chunks, is_valid)));
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test]
    async fn no_chunk_follows_the_end_of_the_login() {
        let valid = Arc::new(AtomicBool::new(true));
        let flag = valid.clone();
        let body = Body::from_stream(stream::repeat(Ok::<_, Infallible>("record")));
        let mut chunks = while_valid(body, move || flag.load(Ordering::Relaxed)).into_data_stream();
        assert!(chunks.next().await.is_some());
        valid.store(false, Ordering::Relaxed);
        assert!(chunks.next().await.is_none());
    }

    #[tokio::test]
    async fn an_idle_stream_ends_too() {
        let body = Body::from_stream(stream::pending::<Result<&str, Infallible>>());
        let mut chunks = while_valid(body, || false).into_data_stream();
        assert!(chunks.next().await.is_none());
    }
}
