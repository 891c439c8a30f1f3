//! Associates each request with the connection that it arrived on.

use axum::http::Extensions;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_messaging::{HttpConnection, Session};

/// Adds a new connection to the extensions that its requests get. The returned future resolves when
/// the connection must be closed.
pub fn attach(session: Arc<dyn Session>, extensions: &mut Extensions) -> BoxFuture<'static, ()> {
    let connection = Arc::new(HttpConnection::new(session, "SQS", "SIGNATURE"));
    extensions.insert(connection.clone());
    connection.closed()
}
