//! Configures `reqwest`, and explains its errors.

use crate::{FetchError, Proxy, TrustRoots, USER_AGENT, Url, tls};
use reqwest::ClientBuilder;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use std::error::Error;
use std::io;
use std::time::Duration;
use tidelog_tls::trust::TrustStore;

/// How one server is reached.
#[derive(Debug, Clone)]
pub struct Route {
    /// Any URL of the server.
    pub url: Url,
    /// `None` connects directly.
    pub proxy: Option<Proxy>,
    /// The CAs that an `https:` server is verified against.
    pub trust_roots: TrustRoots,
    /// Includes name resolution and the TLS handshake. The addresses of a name get equal shares, so
    /// that an unreachable one leaves time for the next.
    pub connect_timeout: Duration,
}

impl Route {
    /// Configures a client for this server, with the current CAs. The client follows no redirect.
    ///
    /// # Errors
    /// Fails if the server needs CAs that cannot be loaded, or the proxy's address is invalid.
    pub async fn builder(&self) -> Result<ClientBuilder, FetchError> {
        let roots = match self.url.is_encrypted() {
            true => self.trust_roots.load().await,
            false => Ok(TrustStore::default()),
        };
        let tls = roots.and_then(tls::config);
        let builder = ClientBuilder::new()
            .tls_backend_preconfigured(tls.map_err(FetchError::TrustRoots)?)
            .dns_resolver(Resolver)
            .connect_timeout(self.connect_timeout)
            .redirect(Policy::none())
            .user_agent(USER_AGENT)
            .no_proxy();
        Ok(match &self.proxy {
            Some(proxy) => builder.proxy(proxy.for_reqwest().map_err(|e| self.error(e))?),
            None => builder,
        })
    }

    /// Describes a failure of the client without the URL, whose query string may be a secret.
    pub fn explain(&self, error: &reqwest::Error) -> String {
        let reason = match causes(error).skip(1).last() {
            _ if error.is_connect() && error.is_timeout() => {
                format!("no response within {:?}", self.connect_timeout)
            }
            Some(innermost) => innermost.to_string(),
            None => "the request failed".to_owned(),
        };
        match self.proxy.as_ref().filter(|_| error.is_connect()) {
            Some(proxy) => format!("{reason}, using proxy {}", proxy.url()),
            None => reason,
        }
    }

    pub(crate) fn error(&self, error: reqwest::Error) -> FetchError {
        FetchError::Connection {
            url: self.url.to_string(),
            reason: self.explain(&error),
            cause: error.without_url().into(),
        }
    }
}

/// `error` and its sources, outermost first. This includes the errors inside an [`io::Error`], which
/// [`Error::source`] skips.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(error) => Some(error.get_ref()? as _),
            None => error.source(),
        }
    })
}

/// Resolves names as all other connections do.
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            // `reqwest` sets the port.
            let addresses = tidelog_resolver::resolve_host(name.as_str(), 0).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
