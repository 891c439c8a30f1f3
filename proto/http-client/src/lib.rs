//! Gets and posts small documents by HTTP/1.1, such as the keys and tokens of an identity provider.
//!
//! A [`Fetcher`] has limits of time and size, so that a server that hangs or never ends does no
//! harm, and knows by which [`Authorities`] servers with `https:` are trusted. It follows
//! redirects of a GET on the same host, and uses the proxy in `HTTPS_PROXY`, `HTTP_PROXY` or
//! `ALL_PROXY` unless `NO_PROXY` lists the host.

#![warn(missing_docs)]

mod proxy;
mod tls;
mod url;

pub use tls::Authorities;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use proxy::Route;
use std::error::Error;
use std::pin::pin;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use url::Url;

/// Web application firewalls reject requests without one.
const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("tidelog/", env!("CARGO_PKG_VERSION")));
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];
const REDIRECTS_MAX: usize = 5;

/// Why there is no answer. Addresses are shown without what follows a `?`.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No address of anything that can be got.
    #[error("\"{url}\" is no address: {reason}")]
    Address {
        /// As it was given.
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The authorities cannot be read.
    #[error("{0}")]
    Authorities(String),
    /// There was no connection, or it broke.
    #[error("{url}: {reason}")]
    Connection {
        /// What was asked for.
        url: String,
        /// As the system or the library says it.
        reason: String,
    },
    /// The time was over.
    #[error("{url} did not answer within {limit:?}")]
    Time {
        /// What was asked for.
        url: String,
        /// Of time.
        limit: Duration,
    },
    /// The answer is longer than allowed.
    #[error("{url} answers with more than {limit} bytes")]
    Size {
        /// What was asked for.
        url: String,
        /// In bytes.
        limit: usize,
    },
}

/// What a server said.
#[derive(Clone, PartialEq, Eq)]
pub struct Answer {
    /// Such as 200.
    pub status: u16,
    /// Where it says that the document is, if not there.
    pub location: Option<String>,
    /// How long the server asks the client to wait before it retries.
    pub retry_after: Option<Duration>,
    /// The document.
    pub body: Bytes,
}

/// Without the document, which may be a secret.
impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} with {} bytes", self.status, self.body.len())
    }
}

impl Answer {
    /// The document of an answer that is none but a success.
    ///
    /// # Errors
    /// What the server said instead.
    pub fn document(self) -> Result<Bytes, String> {
        let status = match StatusCode::from_u16(self.status) {
            Ok(StatusCode::OK) => return Ok(self.body),
            Ok(status) => status.to_string(),
            Err(_) => self.status.to_string(),
        };
        Err(match self.location {
            Some(location) => format!("the answer is {status}: ask {location:?} instead"),
            None => format!("the answer is {status}"),
        })
    }
}

/// Whether `url` is an address that can be asked.
///
/// # Errors
/// What is wrong with it.
pub fn check(url: &str) -> Result<(), FetchError> {
    Url::parse(url).map(drop)
}

/// Gets documents.
#[derive(Debug, Clone)]
pub struct Fetcher {
    /// Who vouches for servers.
    pub authorities: Authorities,
    /// For all of it, from the look-up of the name on.
    pub time_max: Duration,
    /// Of an answer.
    pub bytes_max: usize,
}

impl Fetcher {
    /// Gets what is at `url`, which begins with `http:` or `https:`.
    ///
    /// # Errors
    /// When there is no answer within the limits. One that is no success is an [`Answer`], too.
    pub async fn get(&self, url: &str) -> Result<Answer, FetchError> {
        self.ask(&Matcher::from_env(), Method::GET, url, &[], Bytes::new())
            .await
    }

    /// Posts `body` to `url`, with headers as pairs of name and value.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub async fn post(
        &self,
        url: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Answer, FetchError> {
        self.ask(
            &Matcher::from_env(),
            Method::POST,
            url,
            headers,
            body.into(),
        )
        .await
    }

    /// Sends a request and follows redirects, within the time limit.
    async fn ask(
        &self,
        proxies: &Matcher,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, FetchError> {
        let first = Url::parse(url)?;
        let asking = async {
            let (mut url, mut redirects) = (first.clone(), 0);
            loop {
                let answer = self.send(proxies, &method, &url, headers, body.clone());
                let answer = answer.await?;
                // A POST carries credentials, which go only where the settings say.
                let follows = method == Method::GET
                    && REDIRECTS.contains(&answer.status)
                    && redirects < REDIRECTS_MAX;
                let location = answer.location.as_deref().filter(|_| follows);
                match location.and_then(|location| url.redirected(location)) {
                    Some(next) => (url, redirects) = (next, redirects + 1),
                    None => return Ok(answer),
                }
            }
        };
        let answer = tokio::time::timeout(self.time_max, asking).await;
        answer.unwrap_or_else(|_| {
            Err(FetchError::Time {
                url: first.to_string(),
                limit: self.time_max,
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
    ) -> Result<Answer, FetchError> {
        let broken = |reason: String| FetchError::Connection {
            url: url.to_string(),
            reason,
        };
        let route = Route::to(url, proxies);
        let mut request = Request::builder()
            .method(method)
            .uri(route.request_target())
            .header(header::HOST, url.authority())
            .header(header::ACCEPT, "application/json")
            .header(header::CONNECTION, "close");
        if let Some(credentials) = route.authorization() {
            request = request.header(header::PROXY_AUTHORIZATION, credentials);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body));
        let mut request = request.map_err(|error| broken(error.to_string()))?;
        let user_agent = request.headers_mut().entry(header::USER_AGENT);
        user_agent.or_insert(USER_AGENT);
        let stream = route.connect().await.map_err(broken)?;
        if !url.is_encrypted() {
            return self.exchange(stream, request, url).await;
        }
        let connector = self.authorities.connector().await;
        let connector = connector.map_err(FetchError::Authorities)?;
        let stream = tls::connect(&connector, url.host(), stream).await;
        let stream = stream.map_err(|error| broken(error.to_string()))?;
        self.exchange(stream, request, url).await
    }

    /// One question and its answer.
    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        request: Request<Full<Bytes>>,
        url: &Url,
    ) -> Result<Answer, FetchError> {
        let broken = |error: &dyn Error| FetchError::Connection {
            url: url.to_string(),
            reason: with_cause(error),
        };
        let opened = http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|error| broken(&error))?;
        let mut connection = pin!(connection);
        let mut asking = pin!(async {
            let response = sender.send_request(request).await;
            self.read(response.map_err(|error| broken(&error))?, url)
                .await
        });
        tokio::select! {
            answer = &mut asking => answer,
            // What it has read is still to be taken; if it failed, that is said there, too.
            _ = &mut connection => asking.await,
        }
    }

    async fn read(&self, response: Response<Incoming>, url: &Url) -> Result<Answer, FetchError> {
        let status = response.status().as_u16();
        let location = response.headers().get(header::LOCATION);
        let location = location.map(|at| String::from_utf8_lossy(at.as_bytes()).into_owned());
        let retry_after = response.headers().get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(|value| delay(value, SystemTime::now()));
        let body = Limited::new(response.into_body(), self.bytes_max);
        let body = body.collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() {
                return FetchError::Size {
                    url: url.to_string(),
                    limit: self.bytes_max,
                };
            }
            FetchError::Connection {
                url: url.to_string(),
                reason: with_cause(&*error),
            }
        })?;
        Ok(Answer {
            status,
            location,
            retry_after,
            body: body.to_bytes(),
        })
    }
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

/// hyper says what went wrong in the cause only.
fn with_cause(error: &dyn Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests;
