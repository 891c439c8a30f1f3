//! The pages of the schema registry.
//!
//! A subject's name is a query parameter, because browsers and proxies rewrite slashes and dots in a
//! path.

mod by_id;
mod check;
mod diff;
mod list;
mod subject;
mod view;

use crate::console::{Console, PageError, Result, encoded};
use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::schemas::{Deleted, Error, Registry, SubjectVersion, Version};

/// The longest that a user should wait for a page. The client would retry for longer.
pub const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(by_id::routes())
        .merge(check::routes())
        .merge(diff::routes())
        .merge(list::routes())
        .merge(subject::routes())
        .route_layer(from_fn(limit_time))
}

async fn limit_time(request: Request, next: Next) -> Result<Response> {
    let response = tokio::time::timeout(REGISTRY_TIMEOUT, next.run(request)).await;
    response.map_err(|_| PageError::Registry(timed_out()))
}

/// The error after [`REGISTRY_TIMEOUT`].
pub fn timed_out() -> Error {
    Error::unreachable(
        "it did not respond in time",
        tidelog_client::ErrorKind::NoResponse,
    )
}

/// The URL of a subject's latest version.
pub fn subject_url(subject: &str) -> String {
    format!("/ui/schemas/subject?name={}", encoded(subject))
}

/// Maps the registry's "not found" to the console's page for it.
fn or_not_found(what: String) -> impl FnOnce(Error) -> PageError {
    move |error| match error {
        Error::Config(_) => PageError::NotFound(what),
        // 422 is the answer to a name or a version that cannot exist.
        error if error.is_not_found() || error.status() == Some(422) => PageError::NotFound(what),
        error => error.into(),
    }
}

/// The latest version for `None`. A numbered one may be soft-deleted, because references and old
/// records still lead to it.
async fn find_version(
    registry: &Registry,
    subject: &str,
    number: Option<i32>,
) -> Result<SubjectVersion> {
    let (version, deleted, what) = match number {
        Some(number) => (
            Version::Number(number),
            Deleted::Include,
            format!("version {number} of subject {subject}"),
        ),
        None => (
            Version::Latest,
            Deleted::Exclude,
            format!("subject {subject}"),
        ),
    };
    let found = registry.version(subject, version, deleted).await;
    found.map_err(or_not_found(what))
}

/// Runs work that grows with the size of a schema or of the registry.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| PageError::Failed(error.to_string()))
}
