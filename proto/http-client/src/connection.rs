//! Opens connections for clients that speak HTTP themselves.

use crate::proxy::Route;
use crate::url::Url;
use crate::{FetchError, TrustRoots, tls};
use hyper_util::client::proxy::matcher::Matcher;
use tokio::io::{AsyncRead, AsyncWrite};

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
    let connection_error = |reason: String| FetchError::Connection {
        url: url.to_string(),
        reason,
    };
    let proxies = match url.is_encrypted() {
        true => Matcher::from_env(),
        false => Matcher::builder().build(),
    };
    let route = Route::to(&url, &proxies);
    let stream = route.connect().await.map_err(connection_error)?;
    let configured = stream.set_nodelay(true);
    configured.map_err(|error| connection_error(error.to_string()))?;
    if !url.is_encrypted() {
        return Ok(Box::new(stream));
    }
    let connector = trust_roots.connector().await;
    let connector = connector.map_err(FetchError::TrustRoots)?;
    let stream = tls::connect(&connector, url.host(), stream).await;
    let stream = stream.map_err(|error| connection_error(error.to_string()))?;
    Ok(Box::new(stream))
}
