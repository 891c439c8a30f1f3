//! Opens the connections of the pool, and fails those that make no progress. A transfer may take any
//! time while bytes move.

use super::proxy::Proxy;
use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidelog_http_client::{FetchError, Stream, TrustRoots};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Includes name resolution and the TLS handshake.
    pub connect: Duration,
    /// How long a connection may neither send nor receive. This also ends idle connections.
    pub stall: Duration,
    /// The first delay before a part of an upload is sent again.
    pub backoff: Duration,
}

impl Timeouts {
    /// These leave time for a retry within the default of `remote.storage.request.timeout.ms`.
    pub const DEFAULT: Timeouts = Timeouts {
        connect: Duration::from_secs(5),
        stall: Duration::from_secs(20),
        backoff: Duration::from_millis(100),
    };
}

#[derive(Debug, Clone)]
pub struct Connector {
    pub trust_roots: TrustRoots,
    pub timeouts: Timeouts,
    pub proxy: Option<Arc<Proxy>>,
}

impl Connector {
    async fn open(&self, server: &Uri) -> Result<TimedStream, String> {
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.applies_to(server));
        let stream = match proxy {
            Some(proxy) => proxy.connect(server).await?,
            None => {
                match tidelog_http_client::connect(&server.to_string(), &self.trust_roots).await {
                    Ok(stream) => stream,
                    Err(FetchError::Connection { reason, .. }) => return Err(reason),
                    Err(error) => return Err(error.to_string()),
                }
            }
        };
        Ok(TimedStream {
            is_forwarded: proxy.is_some_and(|proxy| proxy.forwards_to(server)),
            ..TimedStream::new(stream, self.timeouts.stall)
        })
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TimedStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<TimedStream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let (connector, connect) = (self.clone(), self.timeouts.connect);
        Box::pin(async move {
            let reason = match tidelog_resolver::timeout(connect, connector.open(&server)).await {
                Ok(Ok(stream)) => return Ok(TokioIo::new(stream)),
                Ok(Err(reason)) => reason,
                Err(_) => format!("no response within {connect:?}"),
            };
            Err(io::Error::other(format!("cannot connect: {reason}")))
        })
    }
}

/// A stream that fails when neither direction has made progress for a time. One task must drive both
/// directions.
pub struct TimedStream {
    stream: Box<dyn Stream>,
    limit: Duration,
    deadline: Pin<Box<Sleep>>,
    /// Whether the peer is a proxy, to which each request must name its server.
    is_forwarded: bool,
}

impl TimedStream {
    fn new(stream: Box<dyn Stream>, limit: Duration) -> TimedStream {
        TimedStream {
            stream,
            limit,
            deadline: Box::pin(tokio::time::sleep(limit)),
            is_forwarded: false,
        }
    }

    /// Extends the deadline if a read or write has ended.
    fn transfer<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.deadline.as_mut().reset(Instant::now() + self.limit);
        }
        self.wait(cx, poll)
    }

    /// Fails a pending operation at the deadline.
    fn wait<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        ready!(self.deadline.as_mut().poll(cx));
        let reason = format!("the connection made no progress for {:?}", self.limit);
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, reason)))
    }
}

impl Connection for TimedStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for TimedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.transfer(cx, poll)
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.transfer(cx, poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.transfer(cx, poll)
    }

    /// Without vectored writes, hyper copies bodies into its own buffer.
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper flushes whenever it is polled, so a flush is not progress.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        self.wait(cx, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.wait(cx, poll)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const LIMIT: Duration = Duration::from_secs(20);

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_keeps_the_wait_for_its_response_alive_until_it_stalls() {
        let (client, mut server) = tokio::io::duplex(1);
        let stream = TimedStream::new(Box::new(client), LIMIT);
        let (mut reader, mut writer) = tokio::io::split(stream);
        let start = Instant::now();
        let receive = async {
            for _ in 0..10 {
                tokio::time::sleep(LIMIT / 2).await;
                server.read_u8().await.unwrap();
            }
        };
        let (sent, response, ()) =
            tokio::join!(writer.write_all(&[0; 100]), reader.read_u8(), receive);
        assert_eq!(sent.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(response.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(start.elapsed().as_secs(), 6 * LIMIT.as_secs());
    }
}
