//! The one place that configures `reqwest`, the client of all outgoing HTTP but webhooks.
//!
//! A [`Fetcher`] requests small documents, such as the keys and tokens of an identity provider. It
//! limits time and response size, so that a hanging server or an endless response does no harm, and
//! verifies `https:` servers against its [`TrustRoots`]. It follows redirects of a GET on the same
//! host, and uses the proxy in `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY` unless `NO_PROXY` lists the
//! host. A [`Route`] configures a client for other uses.
//!
//! This crate may depend only on other crates in `proto`.

#![warn(missing_docs)]

mod proxy;
mod route;
mod tls;
mod url;

pub use http::Method;
pub use proxy::Proxy;
pub use route::{Route, causes};
pub use tls::{RELOAD_INTERVAL, Stream, TlsClient, TrustRoots};
pub use url::Url;

use bytes::Bytes;
use http::header::HeaderValue;
use http::{HeaderMap, StatusCode, header};
use hyper_util::client::proxy::matcher::Matcher;
use std::error::Error;
use std::time::{Duration, SystemTime};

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

/// Checks that `url` is an `http:` or `https:` URL that a [`Fetcher`] accepts.
///
/// # Errors
/// Fails with the reason why the URL is invalid.
pub fn check(url: &str) -> Result<(), FetchError> {
    parse_target(url).map(drop)
}

fn parse_target(url: &str) -> Result<Url, FetchError> {
    let url = Url::parse(url)?;
    // A request for the subject ".." of a schema registry must not reach another resource.
    if url.has_dot_segment() {
        return Err(FetchError::InvalidUrl {
            url: url.to_string(),
            reason: r#"a segment of the path cannot be "." or "..""#.to_owned(),
        });
    }
    Ok(url)
}

/// An HTTP client with a timeout and a response size limit.
#[derive(Debug, Clone)]
pub struct Fetcher {
    /// The CAs that server certificates are verified against.
    pub trust_roots: TrustRoots,
    /// Timeout for the whole request, not counting name resolution.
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
        self.request(Method::GET, url, &[], Bytes::new()).await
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
        let first = parse_target(url)?;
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
        response.unwrap_or_else(|_| Err(self.timed_out(&first)))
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
        let route = Route {
            url: url.clone(),
            proxy: Proxy::choose(proxies, url),
            trust_roots: self.trust_roots.clone(),
            connect_timeout: self.timeout,
        };
        // `reqwest` would count a slow lookup against the timeout.
        let peer = route.proxy.as_ref().map_or(url.clone(), Proxy::url);
        let addresses = tidelog_resolver::resolve_host(peer.host(), 0).await;
        let addresses = addresses.map_err(|error| FetchError::Connection {
            url: url.to_string(),
            reason: match route.proxy {
                Some(_) => format!("{error}, using proxy {peer}"),
                None => error.to_string(),
            },
            cause: error.into(),
        })?;
        let defaults = HeaderMap::from_iter([
            (header::ACCEPT, HeaderValue::from_static("application/json")),
            (header::CONNECTION, HeaderValue::from_static("close")),
        ]);
        let builder = route.builder().await?.default_headers(defaults);
        let client = builder.resolve_to_addrs(peer.host(), &addresses).build();
        let client = client.map_err(|error| route.error(error))?;
        let mut request = client.request(method.clone(), url.uri().to_string());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        match request.body(body).send().await {
            Ok(response) => self.read(response, &route).await,
            Err(error) if error.is_timeout() => Err(self.timed_out(url)),
            Err(error) => Err(route.error(error)),
        }
    }

    async fn read(
        &self,
        mut response: reqwest::Response,
        route: &Route,
    ) -> Result<HttpResponse, FetchError> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| route.error(error))? {
            if body.len() + chunk.len() > self.max_response_bytes {
                return Err(FetchError::TooLarge {
                    url: route.url.to_string(),
                    limit: self.max_response_bytes,
                });
            }
            body.extend_from_slice(&chunk);
        }
        let location = response.headers().get(header::LOCATION);
        Ok(HttpResponse {
            status: response.status().as_u16(),
            location: location.map(|at| String::from_utf8_lossy(at.as_bytes()).into_owned()),
            retry_after: retry_after(response.headers()),
            body: body.into(),
        })
    }

    fn timed_out(&self, url: &Url) -> FetchError {
        FetchError::Timeout {
            url: url.to_string(),
            limit: self.timeout,
        }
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
