//! Chooses the HTTP proxy of a request.

use crate::url::Url;
use http::Uri;
use http::uri::Scheme;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// An HTTP proxy. It forwards `http:` requests, and tunnels `https:` requests.
#[derive(Debug, Clone)]
pub struct Proxy(Intercept);

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]`. The proxy applies whatever `NO_PROXY` says.
    pub fn parse(text: &str) -> Option<Proxy> {
        let matcher = Matcher::builder().all(text).build_lossy();
        matcher
            .intercept(&Uri::from_static("http://any"))
            .map(Proxy)
    }

    /// The proxy that the environment names for `url`.
    pub fn from_env(url: &Url) -> Option<Proxy> {
        Proxy::choose(&Matcher::from_env(), url)
    }

    /// A proxy cannot reach this machine's loopback interface, so that is always reached directly.
    /// SOCKS and `https:` proxies are not supported, and are ignored.
    pub(crate) fn choose(proxies: &Matcher, url: &Url) -> Option<Proxy> {
        let proxy = proxies
            .intercept(url.uri())
            .filter(|_| !url.is_loopback())?;
        (proxy.uri().scheme() == Some(&Scheme::HTTP)).then_some(Proxy(proxy))
    }

    /// The proxy's URL, without the user and the password.
    pub(crate) fn url(&self) -> Url {
        Url(self.0.uri().clone())
    }

    pub(crate) fn for_reqwest(&self) -> reqwest::Result<reqwest::Proxy> {
        let proxy = reqwest::Proxy::all(self.url().to_string())?;
        Ok(match self.0.basic_auth() {
            Some(credentials) => proxy.custom_http_auth(credentials.clone()),
            None => proxy,
        })
    }
}
