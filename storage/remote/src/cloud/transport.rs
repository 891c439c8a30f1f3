//! Sends the requests of `object_store` over a pool of HTTP/1.1 connections. Redirects are not
//! followed.

use super::connection::{Connector, Timeouts};
use super::error::{Failure, Rejection, Remedies};
use super::proxy::{Proxy, origin_of};
use crate::config::Network;
use async_trait::async_trait;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Method, header};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::{TrustRoots, USER_AGENT};
use uuid::Uuid;

/// Less than the 20 s after which Amazon S3 closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for a broker's concurrent downloads, uploads and deletions.
const IDLE_CONNECTIONS_MAX: usize = 48;
const ERROR_BODY_BYTES_MAX: usize = 64 << 10;
/// These retries hide a closed pooled connection or a sporadic 5xx. The broker retries everything
/// else, with its own backoff.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];
/// A failed part would restart its whole upload, so it is retried for up to a minute.
const PART_RETRIES: u32 = 10;
const BACKOFF_MAX: Duration = Duration::from_secs(20);

/// The only servers that a store may contact. An origin is `SCHEME://HOST[:PORT]`.
#[derive(Debug, PartialEq, Eq)]
pub struct Origins {
    /// The servers to which `remote.storage.proxy` applies.
    pub remote: Vec<String>,
    /// An issuer of credentials that serves only this machine, so that a proxy cannot reach it.
    pub local: Option<String>,
}

impl Origins {
    pub fn of(store: String) -> Origins {
        Origins {
            remote: vec![store],
            local: None,
        }
    }

    pub fn all(&self) -> Vec<String> {
        self.remote.iter().chain(&self.local).cloned().collect()
    }
}

#[derive(Debug, Clone)]
pub struct Transport {
    client: Client<Connector, HttpRequestBody>,
    origins: Vec<String>,
    proxy: Option<Arc<Proxy>>,
    backoff: Duration,
    remedies: Remedies,
}

impl Transport {
    /// The transport refuses requests to other servers than `origins`, so no default of
    /// `object_store` can reach a metadata service.
    pub fn new(
        origins: Origins,
        network: &Network,
        timeouts: Timeouts,
        remedies: Remedies,
    ) -> Result<Transport, String> {
        let trust_roots = network
            .ca_file
            .clone()
            .map_or(TrustRoots::System, TrustRoots::File);
        let proxy = network.proxy.as_ref();
        let proxy = proxy.map(|url| Proxy::new(url, origins.remote.clone(), trust_roots.clone()));
        let proxy = proxy.transpose()?.map(Arc::new);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(Connector {
                trust_roots,
                timeouts,
                proxy: proxy.clone(),
            });
        Ok(Transport {
            client,
            origins: origins.all(),
            proxy,
            backoff: timeouts.backoff,
            remedies,
        })
    }

    /// Sends a request, and retries transient failures. Every request of the store may be repeated.
    /// `object_store` could do that, but would log each retry while the store is down.
    pub async fn execute(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        // Messages omit the query string: it may hold a web identity token.
        let origin = origin_of(request.uri());
        if !self.origins.contains(&origin) {
            return Err(Failure::ForbiddenServer { origin });
        }
        let name = format!("{} to {origin}", request.method());
        request.headers_mut().insert(header::USER_AGENT, USER_AGENT);
        if let Some(proxy) = self.proxy.as_ref().filter(|p| p.forwards_to(request.uri())) {
            proxy.authorize(request.headers_mut());
        }
        for delay in self.retry_delays(&request) {
            match self.send(request.clone(), name.clone()).await {
                Err(failure) if failure.is_transient() => tokio::time::sleep(delay).await,
                result => return result,
            }
        }
        self.send(request, name).await
    }

    /// The delays for a part, and for the completion of an upload, grow exponentially. They are
    /// random, so that uploads that were throttled together do not return together.
    fn retry_delays(&self, request: &HttpRequest) -> Vec<Duration> {
        let query = request.uri().query().unwrap_or_default();
        let is_of_upload = query.split('&').any(|pair| {
            pair.starts_with("uploadId=") || matches!(pair, "comp=block" | "comp=blocklist")
        });
        if !is_of_upload || request.method() == Method::DELETE {
            return RETRY_DELAYS.to_vec();
        }
        let delay = |(retry, random): (u32, u8)| {
            let half = (self.backoff * (1 << retry)).min(BACKOFF_MAX) / 2;
            half + half * u32::from(random) / u32::from(u8::MAX)
        };
        let random = std::iter::repeat_with(|| Uuid::new_v4().as_bytes()[0]);
        (0..PART_RETRIES).zip(random).map(delay).collect()
    }

    /// Returns every status but 2xx as an error. `object_store` would copy the response into its
    /// message, and S3 echoes the access key and the session token there.
    async fn send(&self, request: HttpRequest, name: String) -> Result<HttpResponse, Failure> {
        let response = self.client.request(request).await;
        let response = response.map_err(|error| Failure::connection(&name, &error))?;
        let (head, body) = response.into_parts();
        if head.status.is_success() {
            let body = body.map_err(move |error| Failure::connection(&name, &error).into());
            return Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)));
        }
        let body = Limited::new(body, ERROR_BODY_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Err(Failure::Rejected {
            request: name,
            rejection: Rejection::new(head.status, &head.headers, &body, self.remedies),
        })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        Ok(self.execute(request).await?)
    }
}
