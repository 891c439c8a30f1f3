//! An HTTP/1.1 client for small documents, such as the keys and tokens of an identity provider.
//!
//! A [`Fetcher`] limits time and response size, so that a hanging server or an endless response
//! does no harm, and verifies `https:` servers against its [`TrustRoots`]. It follows redirects of
//! a GET on the same host, and uses the proxy in `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY` unless
//! `NO_PROXY` lists the host. [`connect`] opens a connection for other HTTP clients.
//!
//! This crate may depend only on other crates in `proto`.

#![warn(missing_docs)]

mod connection;
mod names;
mod proxy;
mod tls;
mod url;

pub use connection::{Stream, TlsClient, connect};
pub use hyper::Method;
pub use names::tcp_connector;
pub use tls::TrustRoots;
pub use url::Url;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request, Response, StatusCode, header};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use proxy::Route;
use std::error::Error;
use std::pin::pin;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};

/// The `User-Agent` header. Web application firewalls reject requests without one.
pub const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("tidelog/", env!("CARGO_PKG_VERSION")));
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];
const REDIRECTS_MAX: usize = 5;

/// An error of the operating system or of a library.
pub type Cause = Box<dyn Error + Send + Sync>;

/// Why a request got no response. URLs are shown without their query string.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The URL is invalid.
    #[error("invalid URL \"{url}\": {reason}")]
    InvalidUrl {
        /// The URL as it was given.
        url: String,
        /// Why the URL is invalid.
        reason: String,
    },
    /// The CA certificates cannot be loaded.
    #[error("{0}")]
    TrustRoots(String),
    /// The connection could not be established, or it broke.
    #[error("{url}: {reason}")]
    Connection {
        /// The requested URL.
        url: String,
        /// The error message of the operating system or the library.
        reason: String,
        /// The error that `reason` describes, for callers that classify it.
        cause: Cause,
    },
    /// The request timed out.
    #[error("{url} did not respond within {limit:?}")]
    Timeout {
        /// The requested URL.
        url: String,
        /// The timeout.
        limit: Duration,
    },
    /// The response body exceeds the size limit.
    #[error("the response from {url} exceeds {limit} bytes")]
    TooLarge {
        /// The requested URL.
        url: String,
        /// The size limit in bytes.
        limit: usize,
    },
}

impl FetchError {
    fn connection(url: &Url, cause: impl Into<Cause>) -> FetchError {
        let cause = cause.into();
        FetchError::Connection {
            url: url.to_string(),
            reason: with_cause(&*cause),
            cause,
        }
    }
}

/// An HTTP response.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code, such as 200.
    pub status: u16,
    /// The `Location` header of a redirect.
    pub location: Option<String>,
    /// How long the server asks the client to wait before it retries.
    pub retry_after: Option<Duration>,
    /// The response body.
    pub body: Bytes,
}

/// Omits the body, which may be a secret.
impl std::fmt::Debug for HttpResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} with {} bytes", self.status, self.body.len())
    }
}

impl HttpResponse {
    /// Returns the body if the status is 200 OK.
    ///
    /// # Errors
    /// Returns a message with the status, and the redirect target if there is one.
    pub fn document(self) -> Result<Bytes, String> {
        let status = match StatusCode::from_u16(self.status) {
            Ok(StatusCode::OK) => return Ok(self.body),
            Ok(status) => status.to_string(),
            Err(_) => self.status.to_string(),
        };
        Err(match self.location {
            Some(location) => format!("HTTP status {status}: use {location:?} instead"),
            None => format!("HTTP status {status}"),
        })
    }
}

/// Checks that `url` is a valid `http:` or `https:` URL.
///
/// # Errors
/// Fails with the reason why the URL is invalid.
pub fn check(url: &str) -> Result<(), FetchError> {
    Url::parse(url).map(drop)
}

/// An HTTP client with a timeout and a response size limit.
#[derive(Debug, Clone)]
pub struct Fetcher {
    /// The CAs that server certificates are verified against.
    pub trust_roots: TrustRoots,
    /// Timeout for the whole request, including name resolution.
    pub timeout: Duration,
    /// Maximum size of a response body.
    pub max_response_bytes: usize,
}

impl Fetcher {
    /// Sends a GET request to `url`, which begins with `http:` or `https:`.
    ///
    /// # Errors
    /// Fails if no response arrives within the limits. An error status is returned as an
    /// [`HttpResponse`].
    pub async fn get(&self, url: &str) -> Result<HttpResponse, FetchError> {
        self.request_with_redirects(&Matcher::from_env(), Method::GET, url, &[], Bytes::new())
            .await
    }

    /// Posts `body` to `url`, with `headers` as name-value pairs.
    ///
    /// # Errors
    /// See [`Fetcher::get`].
    pub async fn post(
        &self,
        url: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<HttpResponse, FetchError> {
        self.request(Method::POST, url, headers, body.into()).await
    }

    /// Sends a request with any method. Only a GET with no header but `Accept` follows redirects.
    ///
    /// # Errors
    /// See [`Fetcher::get`].
    // Boxed, so that the crates that await it do not compile HTTP and TLS again.
    #[async_recursion::async_recursion]
    pub async fn request(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpResponse, FetchError> {
        self.request_with_redirects(&Matcher::from_env(), method, url, headers, body)
            .await
    }

    /// Sends a request and follows redirects, within the time limit.
    async fn request_with_redirects(
        &self,
        proxies: &Matcher,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpResponse, FetchError> {
        let first = Url::parse(url)?;
        let has_only_accept = headers
            .iter()
            .all(|(name, _)| name.eq_ignore_ascii_case("accept"));
        let in_flight = async {
            let (mut url, mut redirects) = (first.clone(), 0);
            loop {
                let response = self.send(proxies, &method, &url, headers, body.clone());
                let response = response.await?;
                // Headers and bodies carry credentials, which must be sent only to the configured
                // URL.
                let follows = method == Method::GET
                    && has_only_accept
                    && REDIRECTS.contains(&response.status)
                    && redirects < REDIRECTS_MAX;
                let location = response.location.as_deref().filter(|_| follows);
                match location.and_then(|location| url.redirected(location)) {
                    Some(next) => (url, redirects) = (next, redirects + 1),
                    None => return Ok(response),
                }
            }
        };
        let response = tidelog_resolver::timeout(self.timeout, in_flight).await;
        response.unwrap_or_else(|_| {
            Err(FetchError::Timeout {
                url: first.to_string(),
                limit: self.timeout,
            })
        })
    }

    /// Sends one request on a new connection.
    async fn send(
        &self,
        proxies: &Matcher,
        method: &Method,
        url: &Url,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpResponse, FetchError> {
        let route = Route::to(url, proxies);
        let mut request = Request::builder()
            .method(method)
            .uri(route.request_target())
            .header(header::HOST, url.authority())
            .header(header::CONNECTION, "close");
        if let Some(credentials) = route.authorization() {
            request = request.header(header::PROXY_AUTHORIZATION, credentials);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body));
        let mut request = request.map_err(|error| FetchError::connection(url, error))?;
        let user_agent = request.headers_mut().entry(header::USER_AGENT);
        user_agent.or_insert(USER_AGENT);
        let accept = request.headers_mut().entry(header::ACCEPT);
        accept.or_insert(HeaderValue::from_static("application/json"));
        let stream = route.connect().await?;
        if !url.is_encrypted() {
            return self.exchange(stream, request, url).await;
        }
        let connector = self.trust_roots.connector().await;
        let connector = connector.map_err(FetchError::TrustRoots)?;
        let stream = tls::connect(&connector, url.host(), stream).await;
        let stream = stream.map_err(|error| FetchError::connection(url, error))?;
        self.exchange(stream, request, url).await
    }

    /// Sends one request on `stream` and reads the response.
    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        request: Request<Full<Bytes>>,
        url: &Url,
    ) -> Result<HttpResponse, FetchError> {
        let opened = http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) =
            opened.map_err(|error| FetchError::connection(url, error))?;
        let mut connection = pin!(connection);
        let mut in_flight = pin!(async {
            let response = sender.send_request(request).await;
            self.read(
                response.map_err(|error| FetchError::connection(url, error))?,
                url,
            )
            .await
        });
        tokio::select! {
            response = &mut in_flight => response,
            // Data that the connection has read is still to be consumed; a failure is reported
            // there too.
            _ = &mut connection => in_flight.await,
        }
    }

    async fn read(
        &self,
        response: Response<Incoming>,
        url: &Url,
    ) -> Result<HttpResponse, FetchError> {
        let status = response.status().as_u16();
        let location = response.headers().get(header::LOCATION);
        let location = location.map(|at| String::from_utf8_lossy(at.as_bytes()).into_owned());
        let retry_after = retry_after(response.headers());
        let body = Limited::new(response.into_body(), self.max_response_bytes);
        let body = body.collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() {
                return FetchError::TooLarge {
                    url: url.to_string(),
                    limit: self.max_response_bytes,
                };
            }
            FetchError::connection(url, error)
        })?;
        Ok(HttpResponse {
            status,
            location,
            retry_after,
            body: body.to_bytes(),
        })
    }
}

/// How long a response asks the client to wait before it retries.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    delay(headers.get(header::RETRY_AFTER)?, SystemTime::now())
}

/// Parses `Retry-After`, which is a number of seconds or a date (RFC 9110, section 10.2.3).
fn delay(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

/// An error's message with that of its source, where hyper reports the details.
pub fn with_cause(error: &dyn Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests;
