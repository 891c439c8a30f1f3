//! A connection to a peer or a client.

use crate::SimulatedStream;
use crate::platform;
use rustix::net::sockopt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;
use tokio_rustls::TlsStream;

/// Maximum wait for socket buffer space when sending the TLS `close_notify`.
const CLOSE_NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The kernel closes a connection whose other side has been silent for this long.
pub(crate) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(60);

/// A TLS stream over another stream, with a read-ahead buffer.
type Encrypted = TlsStream<BufReader<Stream>>;

/// A real or simulated connection.
pub enum Stream {
    Tcp(TcpStream),
    Simulated(Box<dyn SimulatedStream>),
    Tls(Box<Encrypted>),
}

/// The read half of a [`Stream`].
pub enum ReadHalf {
    Tcp(OwnedReadHalf),
    Simulated(tokio::io::ReadHalf<Box<dyn SimulatedStream>>),
    Tls(tokio::io::ReadHalf<Box<Encrypted>>),
}

/// The write half of a [`Stream`].
pub enum WriteHalf {
    Tcp(OwnedWriteHalf),
    Simulated(tokio::io::WriteHalf<Box<dyn SimulatedStream>>),
    Tls(tokio::io::WriteHalf<Box<Encrypted>>),
}

impl Stream {
    /// Makes the kernel close an idle connection a minute after the other side has vanished.
    pub(crate) fn of_socket(socket: TcpStream) -> Stream {
        let configure = || -> io::Result<()> {
            socket.set_nodelay(true)?;
            sockopt::set_socket_keepalive(&socket, true)?;
            sockopt::set_tcp_keepidle(&socket, UNRESPONSIVE_AFTER / 2)?;
            sockopt::set_tcp_keepintvl(&socket, UNRESPONSIVE_AFTER / 6)?;
            Ok(sockopt::set_tcp_keepcnt(&socket, 3)?)
        };
        if let Err(error) = configure() {
            tracing::debug!("cannot enable TCP keepalive: {error}");
        }
        Stream::Tcp(socket)
    }

    /// Makes the kernel also close a TCP connection whose other side has accepted no data for a minute,
    /// even if it responds. Call it before a TLS handshake.
    pub fn close_when_unresponsive(&self) {
        if let Stream::Tcp(socket) = self
            && let Err(error) = platform::set_user_timeout(socket, UNRESPONSIVE_AFTER)
        {
            tracing::debug!("cannot set the TCP user timeout: {error}");
        }
    }

    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Stream::Tcp(stream) => {
                let (from, to) = stream.into_split();
                (ReadHalf::Tcp(from), WriteHalf::Tcp(to))
            }
            Stream::Simulated(stream) => {
                let (from, to) = tokio::io::split(stream);
                (ReadHalf::Simulated(from), WriteHalf::Simulated(to))
            }
            Stream::Tls(stream) => {
                let (from, to) = tokio::io::split(stream);
                (ReadHalf::Tls(from), WriteHalf::Tls(to))
            }
        }
    }

    /// Waits for the first byte without consuming it. Returns `None` at the end of the stream.
    pub async fn peek(&mut self) -> io::Result<Option<u8>> {
        match self {
            Stream::Tcp(stream) => {
                let mut first = [0];
                let peeked = stream.peek(&mut first).await?;
                Ok((peeked == 1).then_some(first[0]))
            }
            Stream::Simulated(stream) => stream.peek().await,
            Stream::Tls(stream) => Ok(stream.fill_buf().await?.first().copied()),
        }
    }
}

impl WriteHalf {
    /// Sends `close_notify` on a TLS connection, so that the peer does not report a truncated
    /// stream. Does nothing on other connections.
    pub async fn send_close_notify(&mut self) {
        if let WriteHalf::Tls(write) = self {
            let _ = timeout(CLOSE_NOTIFY_TIMEOUT, write.shutdown()).await;
        }
    }
}

/// Delegates a call to the wrapped stream.
macro_rules! inner {
    ($this:ident, $kind:ident, $inner:ident => $call:expr) => {
        match $this.get_mut() {
            $kind::Tcp($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            $kind::Simulated($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            $kind::Tls($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
        }
    };
}

macro_rules! reads {
    ($kind:ident) => {
        impl AsyncRead for $kind {
            fn poll_read(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                inner!(self, $kind, inner => inner.poll_read(cx, buf))
            }
        }
    };
}

macro_rules! writes {
    ($kind:ident) => {
        impl AsyncWrite for $kind {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                inner!(self, $kind, inner => inner.poll_write(cx, buf))
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                inner!(self, $kind, inner => inner.poll_write_vectored(cx, bufs))
            }

            fn is_write_vectored(&self) -> bool {
                match self {
                    $kind::Tcp(inner) => inner.is_write_vectored(),
                    $kind::Simulated(inner) => inner.is_write_vectored(),
                    $kind::Tls(inner) => inner.is_write_vectored(),
                }
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                inner!(self, $kind, inner => inner.poll_flush(cx))
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                inner!(self, $kind, inner => inner.poll_shutdown(cx))
            }
        }
    };
}

reads!(Stream);
reads!(ReadHalf);
writes!(Stream);
writes!(WriteHalf);
