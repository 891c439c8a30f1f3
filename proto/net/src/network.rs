//! Listening and connecting.

use crate::{SimulatedListener, SimulatedNetwork, Stream};
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidelog_resolver::{Completion, Resolver};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

/// The real or simulated network.
#[derive(Clone)]
pub enum Network {
    System,
    Simulated(Arc<dyn SimulatedNetwork>),
}

impl Network {
    /// Listens on `HOST:PORT`.
    ///
    /// # Errors
    /// Fails if the address is in use or does not belong to this host.
    pub async fn bind(&self, address: &str) -> io::Result<Listener> {
        Ok(match self {
            Network::System => {
                let listener = TcpListener::bind(address).await?;
                // With the default of 128, clients that reconnect together wait for SYN retries. The kernel
                // caps the backlog at `net.core.somaxconn`.
                rustix::net::listen(&listener, i32::MAX)?;
                Listener::Tcp(listener)
            }
            Network::Simulated(network) => {
                Listener::Simulated(network.bind(address.to_owned()).await?)
            }
        })
    }

    /// Connects to `HOST:PORT`, at any of the host's addresses, within `limit`. Resolving the host
    /// does not count against it.
    ///
    /// # Errors
    /// Fails if the host cannot be resolved or reached. With several addresses, returns the last
    /// error.
    pub async fn connect(
        &self,
        address: &str,
        resolver: &Resolver,
        limit: Duration,
    ) -> io::Result<Stream> {
        match self {
            Network::System => {
                let addresses = resolver.resolve(address).await?;
                let socket = timeout(limit, tidelog_resolver::connect(&addresses)).await??;
                Ok(Stream::of_socket(socket))
            }
            Network::Simulated(network) => {
                if let Some(delay) = network.lookup_delay() {
                    let look_up = |completion: Completion| {
                        tokio::spawn(async move {
                            sleep(delay).await;
                            completion.complete(Ok(Vec::new()));
                        });
                    };
                    resolver.resolve_with(address, look_up).await?;
                }
                let connected = timeout(limit, network.connect(address.to_owned()));
                connected.await?.map(Stream::Simulated)
            }
        }
    }
}

/// The address that a client really has. A listener on `[::]` sees an IPv4 client as `::ffff:A.B.C.D`.
pub fn canonical_peer(mut peer: SocketAddr) -> SocketAddr {
    peer.set_ip(peer.ip().to_canonical());
    peer
}

/// Accepts connections.
pub enum Listener {
    Tcp(TcpListener),
    Simulated(Box<dyn SimulatedListener>),
}

impl Listener {
    /// Accepts the next connection and returns it with its peer address.
    ///
    /// # Errors
    /// Returns the operating system's errors, most of which are transient.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((Stream::of_socket(stream), canonical_peer(peer)))
            }
            Listener::Simulated(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((Stream::Simulated(stream), peer))
            }
        }
    }

    /// Sets the sizes of the socket buffers, which accepted connections inherit. With `None`, the kernel
    /// keeps adapting that buffer to each connection.
    ///
    /// # Errors
    /// Returns the operating system's errors.
    pub fn set_buffer_sizes(
        &self,
        send_bytes: Option<usize>,
        receive_bytes: Option<usize>,
    ) -> io::Result<()> {
        let Listener::Tcp(listener) = self else {
            return Ok(());
        };
        if let Some(bytes) = send_bytes {
            sockopt::set_socket_send_buffer_size(listener, bytes)?;
        }
        if let Some(bytes) = receive_bytes {
            sockopt::set_socket_recv_buffer_size(listener, bytes)?;
        }
        Ok(())
    }

    /// The bound port, which the system chooses if port 0 was requested.
    pub fn port(&self) -> Option<u16> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().ok().map(|a| a.port()),
            Listener::Simulated(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimulatedStream;
    use futures_util::future::{BoxFuture, pending};
    use tokio::net::TcpStream;

    struct Silent;

    impl SimulatedNetwork for Silent {
        fn bind(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedListener>>> {
            Box::pin(pending())
        }

        fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedStream>>> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn an_ipv6_socket_accepts_an_ipv4_client_under_its_own_address() -> io::Result<()> {
        let listener = Network::System.bind("[::ffff:127.0.0.1]:0").await?;
        let client = TcpStream::connect(("127.0.0.1", listener.port().expect("a port"))).await?;
        assert_eq!(listener.accept().await?.1, client.local_addr()?);
        Ok(())
    }

    #[tokio::test]
    async fn connecting_to_an_unresponsive_host_times_out() {
        let network = Network::Simulated(Arc::new(Silent));
        let resolver = Resolver::new(Duration::ZERO);
        let connected = network.connect("broker-1:9094", &resolver, Duration::from_millis(5));
        let error = connected.await.err().expect("the connection times out");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "expects the buffer sizes of Linux")]
    async fn connections_are_supervised_and_inherit_the_sizes_of_the_buffers() -> io::Result<()> {
        let listener = Network::System.bind("127.0.0.1:0").await?;
        listener.set_buffer_sizes(Some(20_000), Some(30_000))?;
        let _client = TcpStream::connect(("127.0.0.1", listener.port().expect("a port"))).await?;
        let (Stream::Tcp(socket), _) = listener.accept().await? else {
            panic!("not TCP")
        };
        assert!(sockopt::socket_keepalive(&socket)?);
        // Linux doubles the sizes for its own bookkeeping.
        assert_eq!(sockopt::socket_send_buffer_size(&socket)?, 40_000);
        assert_eq!(sockopt::socket_recv_buffer_size(&socket)?, 60_000);
        Ok(())
    }
}
