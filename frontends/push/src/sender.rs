//! Makes one attempt: checks the target, connects and sends.

use crate::error::PushError;
use crate::message::{Request, Response};
use crate::pool::{Connection, Pool};
use crate::targets::Targets;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tidelog_http_client::{Stream, TlsClient, TrustRoots, Url, retry_after, with_cause};
use tokio::time::{Instant, timeout_at};

const URL_BYTES_MAX: usize = 2048;
const BODY_BYTES_MAX: usize = 64 << 10;

/// Calls allowed receivers. Clones share their connections.
#[derive(Clone)]
pub struct Sender {
    shared: Arc<Shared>,
    is_held: Arc<dyn Fn() -> bool + Send + Sync>,
}

struct Shared {
    targets: Targets,
    tls: TlsClient,
    pool: Pool,
}

impl Sender {
    /// Creates a sender that verifies `https:` receivers against `trust_roots`.
    pub fn new(targets: Targets, trust_roots: TrustRoots) -> Sender {
        let shared = Arc::new(Shared {
            targets,
            tls: TlsClient::new(trust_roots),
            pool: Pool::default(),
        });
        Sender {
            shared,
            is_held: Arc::new(|| false),
        }
    }

    /// Makes every attempt fail with [`PushError::Held`] while `is_held` returns true.
    #[must_use]
    pub fn with_hold(self, is_held: impl Fn() -> bool + Send + Sync + 'static) -> Sender {
        Sender {
            is_held: Arc::new(is_held),
            ..self
        }
    }

    /// Checks a URL without resolving its host.
    ///
    /// # Errors
    /// Fails if the URL is invalid, or its host and port are not listed.
    pub fn check(&self, url: &str) -> Result<(), PushError> {
        self.listed(url).map(drop)
    }

    fn listed(&self, url: &str) -> Result<Url, PushError> {
        if url.len() > URL_BYTES_MAX {
            return Err(PushError::Invalid(format!(
                "the URL exceeds {URL_BYTES_MAX} bytes"
            )));
        }
        let url = Url::parse(url).map_err(|error| PushError::Invalid(error.to_string()))?;
        if self.shared.targets.allows_host(url.host(), url.port()) {
            return Ok(url);
        }
        let host = url.uri().host().unwrap_or_default();
        Err(PushError::NotListed(format!("{host}:{}", url.port())))
    }

    /// Sends the request. If a reused connection breaks, the receiver may get the request twice.
    ///
    /// # Errors
    /// Fails if the cluster is held, the target is not allowed, or no status arrives in time.
    pub async fn send(&self, request: Request) -> Result<Response, PushError> {
        if (self.is_held)() {
            return Err(PushError::Held);
        }
        let url = self.listed(&request.url)?;
        let lookup = tidelog_resolver::resolve_host(url.host(), url.port());
        Box::pin(self.send_after(lookup, &url, &request)).await
    }

    /// The receiver's time begins after the lookup, which has a limit of its own.
    pub(crate) async fn send_after(
        &self,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        url: &Url,
        request: &Request,
    ) -> Result<Response, PushError> {
        let addresses = lookup.await.map_err(|error| connection_error(url, error))?;
        if !self.shared.targets.allows_addresses(&addresses) {
            return Err(PushError::ForbiddenAddress(url.host().to_owned()));
        }
        let began = Instant::now();
        let deadline = began + request.timeout;
        let processing = request.processing.clone().unwrap_or_default();
        let interim = || Response {
            status: 102,
            retry_after: None,
            elapsed: began.elapsed(),
            headers: Default::default(),
            body: Default::default(),
        };
        let sent = tokio::select! {
            biased;
            () = processing.notified() => return Ok(interim()),
            sent = timeout_at(deadline, self.exchange(request, url, &addresses)) => sent,
        };
        let (connection, response) = sent.map_err(|_| PushError::Timeout(request.timeout))??;
        let (elapsed, (head, body)) = (began.elapsed(), response.into_parts());
        let body = timeout_at(deadline, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok);
        if body.is_some() {
            self.shared.pool.put(connection);
        }
        let status = head.status.as_u16();
        Ok(Response {
            status,
            retry_after: retry_after(&head.headers).filter(|_| matches!(status, 429 | 503)),
            elapsed,
            headers: head.headers,
            body: body.unwrap_or_default().to_bytes(),
        })
    }

    async fn exchange(
        &self,
        request: &Request,
        url: &Url,
        addresses: &[SocketAddr],
    ) -> Result<(Connection, hyper::Response<Incoming>), PushError> {
        let request = request.to_http(url)?;
        // The receiver may be closing an idle connection just now, which is not a failure.
        if let Some(mut connection) = self.shared.pool.take(url, addresses)
            && connection.requests.ready().await.is_ok()
            && let Ok(response) = connection.requests.send_request(request.clone()).await
        {
            return Ok((connection, response));
        }
        let connection = self.connect(url, addresses).await;
        let mut connection = connection.map_err(|error| connection_error(url, error))?;
        let response = connection.requests.send_request(request).await;
        Ok((
            connection,
            response.map_err(|e| connection_error(url, with_cause(&e)))?,
        ))
    }

    async fn connect(&self, url: &Url, checked: &[SocketAddr]) -> io::Result<Connection> {
        let stream = tidelog_resolver::connect(checked).await?;
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        let stream: Box<dyn Stream> = match url.is_encrypted() {
            true => self.shared.tls.connect(url.host(), stream).await?,
            false => Box::new(stream),
        };
        Connection::new(stream, url, address)
            .await
            .map_err(io::Error::other)
    }
}

fn connection_error(url: &Url, reason: impl std::fmt::Display) -> PushError {
    PushError::Connection(format!("{}: {reason}", url.authority()))
}
