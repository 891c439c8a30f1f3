//! Serves an HTTP connection, and frees hyper's buffers of 16 KiB while a long poll waits.
//!
//! When a handler takes long, the connection is taken out of hyper. Once the response is ready, a new
//! hyper connection reads a stand-in for the request, and writes that response.

use axum::response::Response;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending, poll_fn, ready};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::timeout;

const PARK_AFTER: Duration = Duration::from_millis(100);

/// A request that its handler works on.
pub struct Handling {
    pub response: BoxFuture<'static, Response>,
    /// Whether the handler has read the whole body, which needs hyper.
    pub has_body: Box<dyn Fn() -> bool + Send>,
}

/// What passes between hyper's service, its socket and [`serve`], all within one task.
#[derive(Default)]
struct Handover {
    /// A slow response, and the stand-in for its request.
    slow: Option<(BoxFuture<'static, Response>, Vec<u8>)>,
    /// The response to the stand-in.
    ready: Option<Response>,
    /// Whether hyper's buffer still has a part of an earlier response.
    is_writing: bool,
}

/// All of a request that affects how its response is written.
fn stand_in(request: &Request<Incoming>) -> Vec<u8> {
    let mut head = format!("{} / {:?}\r\n", request.method(), request.version()).into_bytes();
    for value in request.headers().get_all(header::CONNECTION) {
        head.extend([b"connection: ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}

async fn respond(
    mut handling: Handling,
    stand_in: Vec<u8>,
    handover: Arc<Mutex<Handover>>,
) -> Result<Response, Infallible> {
    match timeout(PARK_AFTER, &mut handling.response).await {
        Ok(response) => Ok(response),
        Err(_) if (handling.has_body)() => {
            handover.lock().slow = Some((handling.response, stand_in));
            pending().await
        }
        Err(_) => Ok(handling.response.await),
    }
}

/// Returns when the connection has ended, which cancels its request.
pub async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    builder: http1::Builder,
    handle: impl Fn(Request<Incoming>) -> Handling,
) -> hyper::Result<()> {
    let handover = Arc::<Mutex<Handover>>::default();
    let mut socket = Socket {
        stream,
        unread: Bytes::new(),
        handover: handover.clone(),
    };
    loop {
        let service = service_fn(|request| {
            if let Some(response) = handover.lock().ready.take() {
                return ready(Ok(response)).boxed();
            }
            let stand_in = stand_in(&request);
            respond(handle(request), stand_in, handover.clone()).boxed()
        });
        let (response, mut unread) = {
            let mut connection = Box::new(builder.serve_connection(TokioIo::new(socket), service));
            let slow = poll_fn(|cx| match (connection.poll_unpin(cx), handover.lock()) {
                (Poll::Ready(ended), _) => Poll::Ready(ended.map(|()| None)),
                (_, mut state) if state.slow.is_some() && !state.is_writing => {
                    Poll::Ready(Ok(state.slow.take()))
                }
                _ => Poll::Pending,
            });
            let Some((response, stand_in)) = slow.await? else {
                return Ok(());
            };
            let parts = connection.into_parts();
            socket = parts.io.into_inner();
            (
                response,
                [&stand_in[..], &parts.read_buf, &socket.unread].concat(),
            )
        };
        let closed = async {
            if let Ok(pipelined) = socket.stream.read_u8().await {
                unread.push(pipelined);
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = closed => return Ok(()),
            response = response => handover.lock().ready = Some(response),
        }
        socket.unread = unread.into();
    }
}

struct Socket<S> {
    stream: S,
    /// Read before the stream.
    unread: Bytes,
    handover: Arc<Mutex<Handover>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.handover.lock().is_writing = true;
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper flushes when its buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.handover.lock().is_writing = flushed.is_pending();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt as _, duplex};
    use tokio::time::{Instant, sleep};

    /// Responds to `/N` after N seconds, with more than the connection buffers.
    fn handle(request: Request<Incoming>) -> Handling {
        let seconds: u64 = request.uri().path()[1..].parse().expect("a number");
        let body = format!("<{seconds}>").repeat(1000);
        let response = sleep(Duration::from_secs(seconds)).map(|()| Response::new(body.into()));
        Handling {
            response: response.boxed(),
            has_body: Box::new(|| true),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn parking_keeps_pipelined_requests_and_unwritten_responses() {
        let (mut client, server) = duplex(256);
        tokio::spawn(serve(server, http1::Builder::new(), handle));
        for text in [
            "GET /2 HTTP/1.1\r\n\r\nGET /0 HT",
            "TP/1.1\r\n\r\nHEAD /1 HTTP/1.1\r\n\r\n",
            "GET /3 HTTP/1.1\r\nconnection: close\r\n\r\n",
        ] {
            client.write_all(text.as_bytes()).await.expect("written");
            sleep(Duration::from_millis(1500)).await;
        }
        let mut all = String::new();
        let read = timeout(Duration::from_secs(60), client.read_to_string(&mut all)).await;
        read.expect("closed").expect("read");
        let bodies = all
            .split("HTTP/1.1 200")
            .filter_map(|each| Some(each.split_once("\r\n\r\n")?.1));
        assert_eq!(
            bodies.collect::<Vec<_>>(),
            ["<2>", "<0>", "", "<3>"].map(|text| text.repeat(1000))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn closing_a_parked_connection_cancels_its_request() {
        let ((mut client, server), began) = (duplex(256), Instant::now());
        let _ = tokio::join!(serve(server, http1::Builder::new(), handle), async move {
            client
                .write_all(b"GET /20 HTTP/1.1\r\n\r\n")
                .await
                .expect("written");
            sleep(Duration::from_secs(1)).await;
        });
        assert_eq!(began.elapsed().as_secs(), 1);
    }
}
