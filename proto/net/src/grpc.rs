//! gRPC over this crate's connections.

use crate::{Activity, Slot, Stream, Watched};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Error, Uri};

impl Watched<Stream> {
    /// Creates a gRPC channel on this connection. The channel does not reconnect when the
    /// connection ends, and ignores the socket options of `endpoint`.
    ///
    /// The future is boxed, so that the gRPC client is compiled with this crate.
    ///
    /// # Errors
    /// Fails if the gRPC handshake fails.
    pub fn grpc(self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
        let mut stream = Some(TokioIo::new(self));
        let connector = tower::service_fn(move |_: Uri| {
            let stream = stream.take();
            async move { stream.ok_or_else(|| io::Error::other("the peer closed the connection")) }
        });
        Box::pin(async move { endpoint.connect_with_connector(connector).await })
    }
}

/// Lets the gRPC server use the streams that a [`crate::Listener`] accepts.
impl Connected for Stream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

/// A stream for gRPC's server that fails when its [`Slot`] expires, which is the only way to make
/// that server close one connection. Requests have the slot's [`Activity`] as an extension.
pub struct LimitedStream {
    stream: Stream,
    activity: Activity,
    /// Owns the slot; `None` once it has expired.
    expiry: Option<BoxFuture<'static, ()>>,
}

impl LimitedStream {
    pub fn new(stream: Stream, mut slot: Slot) -> LimitedStream {
        LimitedStream {
            stream,
            activity: slot.activity(),
            expiry: Some(Box::pin(async move { slot.expired().await })),
        }
    }

    fn unexpired(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Stream>> {
        self.expiry
            .take_if(|expiry| expiry.as_mut().poll(cx).is_ready());
        match self.expiry {
            Some(_) => Ok(Pin::new(&mut self.stream)),
            None => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

impl Connected for LimitedStream {
    type ConnectInfo = Activity;

    fn connect_info(&self) -> Activity {
        self.activity.clone()
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().unexpired(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().unexpired(cx)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().unexpired(cx)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unexpired(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unexpired(cx)?.poll_shutdown(cx)
    }
}
