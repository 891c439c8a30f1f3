//! Requests and responses.

use crate::error::PushError;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{HeaderMap, Method, header};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::{USER_AGENT, Url};
use tokio::sync::Notify;

/// One attempt to call a receiver.
#[derive(Clone)]
#[must_use]
pub struct Request {
    method: Method,
    pub(crate) url: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    pub(crate) timeout: Duration,
    /// Notified by the status 102.
    pub(crate) processing: Option<Arc<Notify>>,
}

impl Request {
    /// A POST request with a timeout of 15 seconds.
    pub fn post(url: impl Into<String>, body: impl Into<Bytes>) -> Request {
        Request {
            method: Method::POST,
            url: url.into(),
            headers: Vec::new(),
            body: body.into(),
            timeout: Duration::from_secs(15),
            processing: None,
        }
    }

    /// An OPTIONS request, for a handshake.
    pub fn options(url: impl Into<String>) -> Request {
        Request {
            method: Method::OPTIONS,
            ..Request::post(url, Bytes::new())
        }
    }

    /// Adds a header. Sending fails with [`PushError::Invalid`] if HTTP does not allow it.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Request {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Limits the whole attempt, including name resolution.
    pub fn timeout(self, timeout: Duration) -> Request {
        Request { timeout, ..self }
    }

    /// Takes the interim status 102 (Processing) as the response.
    pub fn until_processing(mut self) -> Request {
        self.processing = Some(Arc::default());
        self
    }

    pub(crate) fn to_http(&self, url: &Url) -> Result<hyper::Request<Full<Bytes>>, PushError> {
        let path = url.path();
        let mut request = hyper::Request::builder()
            .method(&self.method)
            .uri(format!("/{}", path.strip_prefix('/').unwrap_or(path)))
            .header(header::HOST, url.authority())
            .header(header::CONTENT_LENGTH, self.body.len());
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(self.body.clone()));
        let mut request = request.map_err(|error| PushError::Invalid(error.to_string()))?;
        let user_agent = request.headers_mut().entry(header::USER_AGENT);
        user_agent.or_insert(USER_AGENT);
        if let Some(processing) = self.processing.clone() {
            hyper::ext::on_informational(&mut request, move |response| {
                if response.status() == 102 {
                    processing.notify_one();
                }
            });
        }
        Ok(request)
    }
}

/// A receiver's response, with any status. Show users only the status and the time.
pub struct Response {
    /// The status code, such as 200.
    pub status: u16,
    /// The `Retry-After` of a response with the status 429 or 503.
    pub retry_after: Option<Duration>,
    /// The time until the status arrived.
    pub elapsed: Duration,
    /// The headers, for handshakes.
    pub headers: HeaderMap,
    /// The body, for handshakes. Empty if it exceeds 64 KiB or does not arrive in time.
    pub body: Bytes,
}

impl Response {
    /// Whether the status is from 200 to 299.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} after {:?}", self.status, self.elapsed)
    }
}
