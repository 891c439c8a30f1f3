//! A connection that sends prepared bytes, and reads only when it is asked to.

use super::listeners::{Listener, Script};
use super::site::Site;
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tidelog_http_client::{Stream, TlsClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::time::timeout;

pub struct Peer {
    stream: Box<dyn Stream>,
    pub received: Vec<u8>,
    /// The address that the broker sees.
    pub address: SocketAddr,
}

impl Peer {
    /// Its socket's buffer is small, so that the broker has to keep what the peer does not read.
    pub async fn plain(address: SocketAddr) -> Result<Peer> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(32 << 10)?;
        let socket = socket.connect(address).await?;
        Ok(Peer {
            address: socket.local_addr()?,
            stream: Box::new(socket),
            received: Vec::new(),
        })
    }

    /// Connects, with TLS if the listener has it, and sends the script.
    pub async fn start(site: &Site, listener: &Listener, script: &Script) -> Result<Peer> {
        let address = site.address(listener.setting)?;
        let mut peer = match site
            .trust_roots
            .clone()
            .filter(|_| !listener.is_on_http_port())
        {
            Some(roots) => {
                let socket = tokio::net::TcpStream::connect(address).await?;
                Peer {
                    address: socket.local_addr()?,
                    stream: TlsClient::new(roots).connect("127.0.0.1", socket).await?,
                    received: Vec::new(),
                }
            }
            None => Peer::plain(address).await?,
        };
        peer.send(&listener.framed(script)).await?;
        Ok(peer)
    }

    pub async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Returns false at the end of the connection.
    pub async fn read(&mut self) -> bool {
        self.received.reserve(64 << 10);
        matches!(self.stream.read_buf(&mut self.received).await, Ok(1..))
    }

    pub fn has(&self, text: &[u8]) -> bool {
        self.received
            .windows(text.len())
            .any(|window| window == text)
    }

    pub async fn read_until(&mut self, is_done: impl Fn(&Peer) -> bool) -> Result<()> {
        while !is_done(self) {
            let is_open = timeout(RECOVERY_TIMEOUT, self.read()).await;
            let start = String::from_utf8_lossy(&self.received[..self.received.len().min(600)]);
            ensure!(
                is_open.with_context(|| format!("silent after {start:?}"))?,
                "closed after {start:?}"
            );
        }
        Ok(())
    }

    pub async fn read_to_end(&mut self) -> Result<()> {
        let closed = timeout(RECOVERY_TIMEOUT, async { while self.read().await {} });
        closed.await.context("the connection is still open")
    }
}
