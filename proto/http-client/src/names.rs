//! Lets hyper's connector resolve names as all other connections do.

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Opens TCP connections to proxies.
pub fn tcp_connector() -> HttpConnector<Names> {
    HttpConnector::new_with_resolver(Names)
}

/// The resolver of [`tcp_connector`].
#[derive(Debug, Clone)]
pub struct Names;

impl tower::Service<Name> for Names {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        // The connector sets the port.
        Box::pin(async move {
            Ok(tidelog_resolver::resolve_host(name.as_str(), 0)
                .await?
                .into_iter())
        })
    }
}
