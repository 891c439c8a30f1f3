//! Connects through the HTTP proxy in `remote.storage.proxy`. An `https:` server is reached through a
//! tunnel, and the proxy forwards the requests for an `http:` server (RFC 9112, section 3.2).

use crate::config::{PROXY, ProxyUrl};
use hyper::header::{self, HeaderValue};
use hyper::http::uri::Scheme;
use hyper::{HeaderMap, Uri};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use std::fmt;
use tidelog_http_client::{Stream, TlsClient, TrustRoots, USER_AGENT, tcp_connector, with_cause};
use tower::ServiceExt as _;

pub struct Proxy {
    /// Has no user or password.
    uri: Uri,
    authorization: Option<HeaderValue>,
    /// The servers that are reached through the proxy.
    origins: Vec<String>,
    tls: TlsClient,
}

/// `SCHEME://HOST[:PORT]`
pub fn origin_of(uri: &Uri) -> String {
    let scheme = uri.scheme_str().unwrap_or_default();
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    format!("{scheme}://{authority}")
}

impl Proxy {
    pub fn new(url: &ProxyUrl, origins: Vec<String>, roots: TrustRoots) -> Result<Proxy, String> {
        // The matcher separates the address from the password, and applies to every server.
        let matcher = Matcher::builder().all(url.0.as_str()).build_lossy();
        let parsed = matcher.intercept(&Uri::from_static("http://server"));
        let parsed = parsed.ok_or_else(|| format!("{PROXY} is not a valid URL"))?;
        Ok(Proxy {
            uri: parsed.uri().clone(),
            authorization: parsed.basic_auth().cloned(),
            origins,
            tls: TlsClient::new(roots),
        })
    }

    pub fn applies_to(&self, server: &Uri) -> bool {
        self.origins.contains(&origin_of(server))
    }

    /// Whether the proxy itself receives the requests for `server`.
    pub fn forwards_to(&self, server: &Uri) -> bool {
        self.applies_to(server) && server.scheme() == Some(&Scheme::HTTP)
    }

    /// Adds the proxy's credentials to a request that is addressed to the proxy.
    pub fn authorize(&self, headers: &mut HeaderMap) {
        if let Some(credentials) = &self.authorization {
            headers.insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
    }

    pub async fn connect(&self, server: &Uri) -> Result<Box<dyn Stream>, String> {
        let failed = |reason: String| format!("proxy {}: {reason}", origin_of(&self.uri));
        let mut connector = tcp_connector();
        connector.set_nodelay(true);
        if self.forwards_to(server) {
            let stream = connector.oneshot(self.uri.clone()).await;
            let stream = stream.map_err(|error| failed(with_cause(&error)))?;
            return Ok(Box::new(stream.into_inner()));
        }
        let mut headers = HeaderMap::from_iter([(header::USER_AGENT, USER_AGENT)]);
        self.authorize(&mut headers);
        let tunnel = Tunnel::new(self.uri.clone(), connector).with_headers(headers);
        let stream = tunnel.oneshot(server.clone()).await;
        let stream = stream.map_err(|error| failed(with_cause(&error)))?;
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let encrypted = self.tls.connect(host, stream.into_inner()).await;
        encrypted.map_err(|error| error.to_string())
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.uri)
    }
}
