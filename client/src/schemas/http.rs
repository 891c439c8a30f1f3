//! The default transport: HTTP or HTTPS to one URL.

use super::config::{Credentials, RegistryConfig};
use super::error::{Error, Result};
use super::transport::{Method, Request, Response, Transport};
use super::url::RegistryUrl;
use crate::boxed;
use crate::error_kind::ErrorKind;
use futures_util::future::BoxFuture;
use tidelog_http_client::{FetchError, Fetcher, Method as HttpMethod, causes};

/// Enough for the names of a million subjects.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub(super) struct HttpTransport {
    base: String,
    credentials: Option<Credentials>,
    fetcher: Fetcher,
}

impl HttpTransport {
    pub(super) fn new(url: &RegistryUrl, config: &RegistryConfig) -> HttpTransport {
        let credentials = url.credentials.as_ref().or(config.credentials.as_ref());
        HttpTransport {
            base: url.to_string(),
            credentials: credentials.cloned(),
            fetcher: Fetcher {
                trust_roots: config.trust_roots.clone(),
                timeout: config.request_timeout,
                max_response_bytes: RESPONSE_BYTES_MAX,
            },
        }
    }

    async fn exchange(&self, request: Request) -> Result<Response> {
        let authorization = match &self.credentials {
            Some(credentials) => Some(credentials.authorization().await?),
            None => None,
        };
        // Without this header, Confluent's registry omits the fields that old clients reject.
        let mut headers = vec![("confluent-accept-unknown-properties", "true")];
        headers.extend(authorization.as_deref().map(|text| ("authorization", text)));
        if !request.body.is_empty() {
            headers.push(("content-type", CONTENT_TYPE));
        }
        let method = match request.method {
            Method::Get => HttpMethod::GET,
            Method::Post => HttpMethod::POST,
            Method::Put => HttpMethod::PUT,
            Method::Delete => HttpMethod::DELETE,
        };
        let url = format!("{}{}", self.base, request.path);
        let response = self.fetcher.request(method, &url, &headers, request.body);
        let response = response.await.map_err(|error| self.describe(error))?;
        if let (300..400, Some(location)) = (response.status, &response.location) {
            return Err(Error::InvalidResponse(format!(
                "{} redirects to {location:?}; use the registry's own URL",
                self.base
            )));
        }
        Ok(Response {
            status: response.status,
            body: response.body,
        })
    }

    fn describe(&self, error: FetchError) -> Error {
        let base = &self.base;
        match error {
            FetchError::Connection { reason, cause, .. } => {
                Error::unreachable(format!("{base}: {reason}"), kind_of(&*cause))
            }
            FetchError::Timeout { limit, .. } => {
                let reason = format!("{base} did not respond within {limit:?}");
                Error::unreachable(reason, ErrorKind::NoResponse)
            }
            FetchError::TooLarge { .. } => Error::InvalidResponse(error.to_string()),
            FetchError::InvalidUrl { reason, .. } | FetchError::TrustRoots(reason) => {
                Error::Config(format!("{base}: {reason}"))
            }
        }
    }
}

/// Classifies the I/O error that is `cause` or one of its sources.
fn kind_of(cause: &(dyn std::error::Error + 'static)) -> Option<ErrorKind> {
    causes(cause).find_map(|error| ErrorKind::of_io(error.downcast_ref()?))
}

impl RegistryConfig {
    /// Whether credentials were set, besides those in the URLs.
    #[doc(hidden)]
    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    /// Sends one request to the first URL. For the command line, which reaches other JSON APIs with
    /// the same credentials and CAs.
    #[doc(hidden)]
    #[boxed]
    pub async fn send(&self, method: Method, path: String, body: bytes::Bytes) -> Result<Response> {
        let transport = HttpTransport::new(&self.urls[0], self);
        transport.exchange(Request { method, path, body }).await
    }
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(self.exchange(request))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Deleted, Registry};
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Lists the subjects of a local server, and returns the request that it received.
    async fn request(user_info: &str, credentials: Credentials) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{user_info}{}/api/", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut read = Vec::new();
            while !read.ends_with(b"\r\n\r\n") && stream.read_buf(&mut read).await.unwrap() > 0 {}
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n[\"a\"]";
            stream.write_all(response).await.unwrap();
            String::from_utf8(read).unwrap()
        });
        let config = RegistryConfig::new(&url).unwrap();
        let config = config.with_credentials(credentials);
        assert!(!format!("{config:?}").contains("secret"), "{config:?}");
        let subjects = Registry::new(config).subjects(Deleted::Exclude).await;
        assert_eq!(subjects.unwrap(), ["a"]);
        served.await.unwrap()
    }

    #[tokio::test]
    async fn credentials_come_from_the_url_or_else_the_configuration() {
        let (basic, bearer) = (
            Credentials::basic("a", "secret"),
            Credentials::bearer("secret"),
        );
        for (user_info, credentials, expected) in [
            ("", basic, "Basic YTpzZWNyZXQ="),
            ("", bearer.clone(), "Bearer secret"),
            ("a:%73ecret@", bearer, "Basic YTpzZWNyZXQ="),
        ] {
            let request = request(user_info, credentials).await;
            assert!(request.starts_with("GET /api/subjects HTTP"), "{request}");
            let header = format!("authorization: {expected}\r\n");
            assert!(request.contains(&header), "{request}");
        }
    }
}
