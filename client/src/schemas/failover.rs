//! Sends a request to the addresses of a registry until one responds.

use super::error::{Error, Result, is_transient_status};
use super::transport::{Request, Response, Transport};
use crate::RetryPolicy;
use crate::error_kind::{ErrorKind, Failure};
use bytes::Bytes;
use serde::Deserialize;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::{Instant, sleep};

pub(super) struct Failover {
    /// Never empty.
    transports: Vec<Box<dyn Transport>>,
    /// The index of the transport that responded last.
    preferred: AtomicUsize,
    retry: RetryPolicy,
}

impl Failover {
    pub(super) fn new(transports: Vec<Box<dyn Transport>>, retry: RetryPolicy) -> Failover {
        Failover {
            transports,
            preferred: AtomicUsize::new(0),
            retry,
        }
    }

    /// Returns the body of a successful response.
    #[crate::boxed]
    pub(super) async fn send(&self, request: Request) -> Result<Bytes> {
        let started = Instant::now();
        let mut pauses = self.retry.pauses();
        loop {
            let error = match self.try_each(&request).await {
                Err(error) if error.is_transient() => error,
                done => return done,
            };
            let limit = self.retry.time();
            match pauses.next() {
                Some(pause) if limit.is_none_or(|limit| started.elapsed() + pause <= limit) => {
                    tracing::debug!("{}: retrying after error: {error}", request.path);
                    sleep(pause).await;
                }
                _ => return Err(error),
            }
        }
    }

    async fn try_each(&self, request: &Request) -> Result<Bytes> {
        let (first, count) = (
            self.preferred.load(Ordering::Relaxed),
            self.transports.len(),
        );
        let mut failures = Vec::new();
        let mut rejection = None;
        for index in (first..count).chain(0..first) {
            let response = self.transports[index].send(request.clone()).await;
            match response.and_then(body) {
                Err(Error::Unreachable { reason, kind }) => failures.push(Failure { reason, kind }),
                Err(error) if error.is_transient() => rejection = Some(error),
                done => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return done;
                }
            }
        }
        // A registry's own explanation says more than the failure of another address.
        Err(rejection.unwrap_or_else(|| {
            let reasons = Vec::from_iter(failures.iter().map(|failure| &*failure.reason));
            Error::unreachable(reasons.join("; "), ErrorKind::most_informative(&failures))
        }))
    }
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: Option<String>,
}

/// Other bodies than a registry's error come from a proxy or another service, and are not shown.
fn body(response: Response) -> Result<Bytes> {
    let Response { status, body } = response;
    if (200..300).contains(&status) {
        return Ok(body);
    }
    let rejected = |code, message: &str| Error::Rejected {
        status,
        code,
        message: message.to_owned(),
    };
    Err(match (serde_json::from_slice::<ErrorBody>(&body), status) {
        (Ok(error), _) => rejected(
            error.error_code,
            error.message.as_deref().unwrap_or("no reason given"),
        ),
        (_, 401) => rejected(401, "Unauthorized"),
        (_, 403) => rejected(403, "Forbidden"),
        (_, 413) => rejected(413, "The request is too large"),
        _ if is_transient_status(status) => {
            Error::unreachable(format!("HTTP status {status}"), None)
        }
        _ => Error::InvalidResponse(format!("HTTP status {status} without an error code")),
    })
}
