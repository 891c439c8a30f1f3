//! Resolves host names for all outgoing connections, and [connects](connect) to one of their addresses.
//!
//! If the first name server is silent, the C library waits five seconds before it asks the second one,
//! at every lookup. A [`Resolver`] therefore uses the previous addresses while a lookup is slow, and
//! [`timeout`] does not count the time that a lookup takes.
//!
//! This crate may depend on no other crate of the workspace.

mod connect;
mod deadline;
mod lookups;

pub use connect::connect;
pub use deadline::timeout;
pub use lookups::{Completion, Resolver};

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

/// Older addresses may belong to another server, which a plaintext client would not notice.
const AGE_MAX: Duration = Duration::from_secs(30);

/// Resolves `HOST:PORT` with the resolver of this process.
///
/// # Errors
/// Those of [`Resolver::resolve`].
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(AGE_MAX));
    RESOLVER.resolve(address).await
}

/// Like [`resolve`], for a name or for an IP address without brackets.
///
/// # Errors
/// Those of [`Resolver::resolve`].
pub async fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match host.parse() {
        Ok(ip) => Ok(vec![SocketAddr::new(ip, port)]),
        Err(_) => resolve(&format!("{host}:{port}")).await,
    }
}
