//! Opens connections for clients that speak HTTP themselves.

use crate::proxy::Route;
use crate::url::Url;
use crate::{FetchError, TrustRoots, tls};
use hyper_util::client::proxy::matcher::Matcher;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;

const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// A TCP connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects to the server of `url`, without a timeout. Only an `https:` connection passes through
/// the environment's proxy, so requests never need to address the proxy.
///
/// # Errors
/// Fails if the URL is invalid, or the server cannot be reached or verified.
pub async fn connect(url: &str, trust_roots: &TrustRoots) -> Result<Box<dyn Stream>, FetchError> {
    let url = Url::parse(url)?;
    let proxies = match url.is_encrypted() {
        true => Matcher::from_env(),
        false => Matcher::builder().build_lossy(),
    };
    let route = Route::to(&url, &proxies);
    let stream = route.connect().await?;
    let configured = stream.set_nodelay(true);
    configured.map_err(|error| FetchError::connection(&url, error))?;
    if !url.is_encrypted() {
        return Ok(Box::new(stream));
    }
    let connector = trust_roots.connector().await;
    let connector = connector.map_err(FetchError::TrustRoots)?;
    let stream = tls::connect(&connector, url.host(), stream).await;
    let stream = stream.map_err(|error| FetchError::connection(&url, error))?;
    Ok(Box::new(stream))
}

/// Encrypts the connections of a client that opens many. It reloads its CAs once a minute at most.
pub struct TlsClient {
    trust_roots: TrustRoots,
    loaded: Mutex<Option<(TlsConnector, Instant)>>,
}

impl TlsClient {
    /// Creates a client, which loads `trust_roots` when it first needs them.
    pub fn new(trust_roots: TrustRoots) -> TlsClient {
        TlsClient {
            trust_roots,
            loaded: Mutex::default(),
        }
    }

    /// Performs the TLS handshake, without a timeout.
    ///
    /// # Errors
    /// Fails if the CAs cannot be loaded, or the server has no valid certificate for `host`.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let connector = self.connector().await.map_err(io::Error::other)?;
        Ok(Box::new(tls::connect(&connector, host, stream).await?))
    }

    async fn connector(&self) -> Result<TlsConnector, String> {
        let mut loaded = self.loaded.lock().await;
        if let Some((connector, at)) = &*loaded
            && at.elapsed() < RELOAD_INTERVAL
        {
            return Ok(connector.clone());
        }
        let connector = self.trust_roots.connector().await?;
        *loaded = Some((connector.clone(), Instant::now()));
        Ok(connector)
    }
}
