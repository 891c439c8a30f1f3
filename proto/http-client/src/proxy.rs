//! Opens connections, directly or through the HTTP proxy that the environment names.

use crate::url::Url;
use crate::{Cause, FetchError, tcp_connector, with_cause};
use hyper::HeaderMap;
use hyper::header::{self, HeaderValue};
use hyper::http::uri::Scheme;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

/// The route to one server: direct or through a proxy.
pub struct Route<'a> {
    url: &'a Url,
    proxy: Option<Intercept>,
}

impl Route<'_> {
    /// A proxy cannot reach this machine's loopback interface, so that is always reached directly.
    /// SOCKS and `https:` proxies are not supported, and are ignored.
    pub fn to<'a>(url: &'a Url, proxies: &Matcher) -> Route<'a> {
        let proxy = proxies.intercept(url.uri()).filter(|_| !url.is_loopback());
        let proxy = proxy.filter(|proxy| proxy.uri().scheme() == Some(&Scheme::HTTP));
        Route { url, proxy }
    }

    /// The proxy, if it receives the request itself. Requests with `https:` pass through a tunnel.
    fn forwarding_proxy(&self) -> Option<&Intercept> {
        self.proxy.as_ref().filter(|_| !self.url.is_encrypted())
    }

    /// The target in the request line (RFC 9112, section 3.2).
    pub fn request_target(&self) -> String {
        match self.forwarding_proxy() {
            Some(_) => self.url.uri().to_string(),
            None => self.url.path().to_owned(),
        }
    }

    /// The value of the request's `Proxy-Authorization` header.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.forwarding_proxy()?.basic_auth()
    }

    /// Opens the connection on which the TLS handshake or the request is sent.
    pub async fn connect(&self) -> Result<TcpStream, FetchError> {
        let Some(proxy) = &self.proxy else {
            let addresses = tidelog_resolver::resolve_host(self.url.host(), self.url.port()).await;
            let addresses = addresses.map_err(|error| FetchError::connection(self.url, error))?;
            let stream = tidelog_resolver::connect(&addresses).await;
            return stream.map_err(|error| FetchError::connection(self.url, error));
        };
        let stream = self.connect_through(proxy).await;
        stream.map_err(|cause| FetchError::Connection {
            url: self.url.to_string(),
            reason: format!("proxy {}: {}", proxy.uri(), with_cause(&*cause)),
            cause,
        })
    }

    async fn connect_through(&self, proxy: &Intercept) -> Result<TcpStream, Cause> {
        if !self.url.is_encrypted() {
            let stream = tcp_connector().oneshot(proxy.uri().clone()).await;
            return Ok(stream?.into_inner());
        }
        let mut headers = HeaderMap::from_iter([(header::USER_AGENT, crate::USER_AGENT)]);
        if let Some(credentials) = proxy.basic_auth() {
            headers.insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
        let tunnel = Tunnel::new(proxy.uri().clone(), tcp_connector()).with_headers(headers);
        let stream = tunnel.oneshot(self.url.uri().clone()).await;
        Ok(stream?.into_inner())
    }
}
