//! Opens connections over TCP or through a custom [`Connector`].

use crate::config::ClientConfig;
use futures_util::future::BoxFuture;
use socket2::{SockRef, Socket};
use std::fmt::Debug;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A connection to a broker.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// Opens connections over a transport other than TCP, such as a proxy or a simulated network.
pub trait Connector: Debug + Send + Sync {
    /// Connects to `address` (`host:port`), which is a bootstrap server or a broker's advertised
    /// address. Dropping the stream closes the connection.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;
}

/// An open TCP or custom stream.
pub(crate) enum Connected {
    Tcp(TcpStream),
    Other(Box<dyn ByteStream>),
}

impl Connected {
    pub(crate) async fn to(address: &str, config: &ClientConfig) -> io::Result<Connected> {
        if let Some(connector) = &config.connector {
            return connector.connect(address).await.map(Connected::Other);
        }
        let addresses = tidelog_resolver::resolve(address).await?;
        let stream = tidelog_resolver::connect(&addresses).await?;
        stream.set_nodelay(true)?;
        Ok(Connected::Tcp(stream))
    }

    /// Returns a second handle to the TCP socket, if there is one.
    pub(crate) fn socket(&self) -> io::Result<Option<Socket>> {
        match self {
            Connected::Tcp(stream) => SockRef::from(stream).try_clone().map(Some),
            Connected::Other(_) => Ok(None),
        }
    }
}
