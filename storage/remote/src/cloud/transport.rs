//! Sends the requests of `object_store` with `reqwest`. Redirects are not followed.

use super::error::{Failure, Rejection, Remedies};
use super::progress;
use crate::config::{Network, PROXY};
use async_trait::async_trait;
use http_body_util::{BodyExt as _, Limited};
use hyper::Method;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use reqwest::Client;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_http_client::{Proxy, RELOAD_INTERVAL, Route, TrustRoots, Url};
use uuid::Uuid;

/// Less than the 20 s after which Amazon S3 closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for a broker's concurrent downloads, uploads and deletions.
const IDLE_CONNECTIONS_MAX: usize = 48;
/// The limit for the body of an error, and for any response of an issuer of credentials.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// These retries hide a closed pooled connection or a sporadic 5xx. The broker retries everything
/// else, with its own backoff.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];
/// A failed part would restart its whole upload, so it is retried for up to a minute.
const PART_RETRIES: u32 = 10;
const BACKOFF_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Includes name resolution and the TLS handshake. A slower lookup continues, and a retry uses its
    /// result.
    pub connect: Duration,
    /// How long a request may neither send nor receive.
    pub stall: Duration,
    /// The first delay before a part of an upload is sent again.
    pub backoff: Duration,
}

impl Timeouts {
    /// These leave time for a retry within the default of `remote.storage.request.timeout.ms`.
    pub const DEFAULT: Timeouts = Timeouts {
        connect: Duration::from_secs(5),
        stall: Duration::from_secs(20),
        backoff: Duration::from_millis(100),
    };
}

/// The client of one server. It refuses requests to any other, so no default of `object_store` can
/// reach a metadata service.
#[derive(Debug, Clone)]
pub struct Transport {
    /// `SCHEME://HOST[:PORT]`
    origin: String,
    route: Arc<Route>,
    /// The pool of connections, and when its CAs were loaded.
    client: Arc<Mutex<Option<(Client, Instant)>>>,
    timeouts: Timeouts,
    remedies: Remedies,
    response_bytes_max: usize,
}

impl Transport {
    pub fn new(
        origin: &str,
        network: &Network,
        timeouts: Timeouts,
        remedies: Remedies,
    ) -> Result<Transport, String> {
        let url = Url::parse(origin).map_err(|error| error.to_string())?;
        let proxy = match &network.proxy {
            Some(proxy) => {
                Some(Proxy::parse(&proxy.0).ok_or(format!("{PROXY} is not a valid URL"))?)
            }
            None => Proxy::from_env(&url).filter(|_| url.is_encrypted()),
        };
        let ca_file = network.ca_file.clone();
        Ok(Transport {
            origin: origin.to_owned(),
            route: Arc::new(Route {
                url,
                proxy,
                trust_roots: ca_file.map_or(TrustRoots::System, TrustRoots::File),
                connect_timeout: timeouts.connect,
            }),
            client: Arc::default(),
            timeouts,
            remedies,
            response_bytes_max: usize::MAX,
        })
    }

    /// The transport for an issuer of credentials.
    pub fn to_issuer(
        origin: &str,
        network: &Network,
        remedies: Remedies,
    ) -> Result<Transport, String> {
        Ok(Transport {
            response_bytes_max: DOCUMENT_BYTES_MAX,
            ..Transport::new(origin, network, Timeouts::DEFAULT, remedies)?
        })
    }

    /// Sends a request, and retries transient failures. Every request of the store may be repeated.
    /// `object_store` could do that, but would log each retry while the store is down.
    pub async fn execute(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        // Messages omit the query string: it may hold a web identity token.
        let scheme = request.uri().scheme_str().unwrap_or_default();
        let authority = request.uri().authority().map_or("", |it| it.as_str());
        let origin = format!("{scheme}://{authority}");
        if origin != self.origin {
            return Err(Failure::ForbiddenServer { origin });
        }
        let name = format!("{} to {origin}", request.method());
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
            let half = (self.timeouts.backoff * (1 << retry)).min(BACKOFF_MAX) / 2;
            half + half * u32::from(random) / u32::from(u8::MAX)
        };
        let random = std::iter::repeat_with(|| Uuid::new_v4().as_bytes()[0]);
        (0..PART_RETRIES).zip(random).map(delay).collect()
    }

    /// Returns every status but 2xx as an error. `object_store` would copy the response into its
    /// message, and S3 echoes the access key and the session token there.
    async fn send(&self, request: HttpRequest, name: String) -> Result<HttpResponse, Failure> {
        let response = self.start(request).await;
        let response = response.map_err(|reason| Failure::connection(&name, reason))?;
        let (head, body) = hyper::Response::from(response).into_parts();
        let route = self.route.clone();
        let body = body.map_err(move |error| route.explain(&error));
        let body = progress::download(body, self.timeouts.stall);
        if head.status.is_success() {
            let body = Limited::new(body, self.response_bytes_max);
            let body =
                body.map_err(move |error| Failure::connection(&name, error.to_string()).into());
            return Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)));
        }
        let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Err(Failure::Rejected {
            request: name,
            rejection: Rejection::new(head.status, &head.headers, &body, self.remedies),
        })
    }

    /// Sends a request, and waits for the head of its response.
    async fn start(&self, request: HttpRequest) -> Result<reqwest::Response, String> {
        let client = self.client().await?;
        let response = progress::upload(&client, request, self.timeouts.stall).await?;
        response.map_err(|error| {
            let reason = self.route.explain(&error);
            if !error.is_connect() {
                return reason;
            }
            // The server may have a certificate of a new CA, which the next attempt then loads.
            self.client.lock().take();
            format!("cannot connect: {reason}")
        })
    }

    /// A client cannot change its CAs, so it is replaced from time to time.
    async fn client(&self) -> Result<Client, String> {
        if let Some((client, at)) = &*self.client.lock()
            && at.elapsed() < RELOAD_INTERVAL
        {
            return Ok(client.clone());
        }
        let builder = self.route.builder().await;
        let client = builder
            .map_err(|error| format!("cannot connect: {error}"))?
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build()
            .map_err(|error| self.route.explain(&error))?;
        *self.client.lock() = Some((client.clone(), Instant::now()));
        Ok(client)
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
