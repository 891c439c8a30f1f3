//! Serves a connection in HTTP/2.
//!
//! A call that cannot keep up stops reading its request, and flow control must then slow the client.
//! The `h2` crate, however, closes a connection on which about 2,000 small frames are unread, long
//! before they fill the window. This module therefore takes each frame from `h2` at once, joins small
//! frames, and reopens the window only as the call reads. `hyper` cannot separate those two steps.

use crate::body::{Chunks, ResponseBody};
use crate::login::WINDOW_BYTES;
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http_body_util::BodyExt as _;
use hyper::header::{DATE, HeaderValue};
use hyper::{Request, Response};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, coop};
use tokio::time::{sleep, timeout};

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub const HEADER_BYTES_MAX: u32 = 64 << 10;
const CALLS_MAX: u32 = 1000;
/// The interval of pings, which detect the streams of a client that has vanished.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The most bytes that `h2` parses before its frames are taken, and that a call reads at once. Even
/// in frames of one byte, they stay within the allowance of `h2`, which is half the window.
const CHUNK_BYTES: usize = 16 << 10;

/// Reads until the input either has the [`PREFACE`] or differs from it, and returns those bytes.
pub async fn read_preface(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let (mut first, mut reader) = (Vec::new(), reader.take(PREFACE.len() as u64));
    while PREFACE.starts_with(&first) && reader.read_buf(&mut first).await? > 0 {}
    Ok(first)
}

/// Runs each call in a task of its own, until the connection ends or a ping gets no response.
///
/// # Errors
/// Fails if the transport fails, or the client violates the protocol.
pub async fn serve<F>(
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    mut handle: impl FnMut(Request<Chunks>) -> F,
) -> Result<(), h2::Error>
where
    F: Future<Output = Response<ResponseBody>> + Send + 'static,
{
    let reader = YieldingReader {
        inner: reader,
        has_read: false,
    };
    let handshake = Builder::new()
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(CALLS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .handshake::<_, Bytes>(tokio::io::join(reader, writer));
    let mut connection = handshake.await?;
    let pings = connection.ping_pong().expect("it is taken only once");
    let mut vanished = pin!(keep_alive(pings));
    let (mut calls, mut requests) = (JoinSet::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            // The frames of one read are taken before the next read.
            biased;
            Some(()) = requests.next() => {}
            Some(_) = calls.join_next() => {}
            () = &mut vanished => return Ok(()),
            accepted = connection.accept() => {
                let Some((request, responder)) = accepted.transpose()? else {
                    return Ok(());
                };
                let ((head, frames), (sender, receiver)) = (request.into_parts(), mpsc::channel(1));
                requests.push(coop::unconstrained(buffer_request(frames, sender)));
                let response = handle(Request::from_parts(head, chunks(receiver)));
                calls.spawn(respond(responder, response));
            }
        }
    }
}

/// Returns when a ping has had no response in time.
async fn keep_alive(mut pings: PingPong) {
    loop {
        sleep(PING_INTERVAL).await;
        let pong = timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await;
        if !matches!(pong, Ok(Ok(_))) {
            return;
        }
    }
}

/// Passes a request to its call in chunks, and then `None` if it is complete. The window bounds the
/// bytes that wait here.
async fn buffer_request(mut frames: RecvStream, call: mpsc::Sender<Option<Bytes>>) {
    let (mut unread, mut is_complete) = (VecDeque::<BytesMut>::new(), false);
    loop {
        tokio::select! {
            biased;
            () = call.closed() => return,
            frame = frames.data(), if !is_complete => match (frame, unread.back_mut()) {
                (Some(Ok(data)), Some(last)) if last.len() + data.len() <= CHUNK_BYTES => {
                    last.extend_from_slice(&data);
                }
                // A copy does not keep the whole read buffer of `h2` alive.
                (Some(Ok(data)), _) => unread.push_back(BytesMut::from(&data[..])),
                (Some(Err(_)), _) => return,
                (None, _) => is_complete = true,
            },
            Ok(permit) = call.reserve(), if is_complete || !unread.is_empty() => {
                let Some(chunk) = unread.pop_front() else {
                    return permit.send(None);
                };
                // This fails only if the stream has been reset.
                let _ = frames.flow_control().release_capacity(chunk.len());
                permit.send(Some(chunk.freeze()));
            }
        }
    }
}

fn chunks(receiver: mpsc::Receiver<Option<Bytes>>) -> Chunks {
    let chunks = stream::unfold(receiver, |mut receiver| async {
        let chunk = match receiver.recv().await {
            Some(chunk) => Ok(chunk?),
            None => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        };
        Some((chunk, receiver))
    });
    chunks.fuse().boxed()
}

/// Sends the response of a call. If the client resets the stream, the call is dropped.
async fn respond(
    mut responder: SendResponse<Bytes>,
    response: impl Future<Output = Response<ResponseBody>>,
) -> Result<(), h2::Error> {
    let (mut head, mut body) = tokio::select! {
        biased;
        response = response => response.into_parts(),
        reset = poll_fn(|cx| responder.poll_reset(cx)) => return reset.map(drop),
    };
    let now = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()));
    head.headers.insert(DATE, now.expect("a date is ASCII"));
    let mut stream = responder.send_response(Response::from_parts(head, ()), false)?;
    loop {
        let frame = tokio::select! {
            biased;
            reset = poll_fn(|cx| stream.poll_reset(cx)) => return reset.map(drop),
            frame = body.frame() => frame,
        };
        let Some(Ok(frame)) = frame else {
            return stream.send_data(Bytes::new(), true);
        };
        match frame.into_data() {
            Ok(data) => send_data(&mut stream, data).await?,
            Err(last) => return stream.send_trailers(last.into_trailers().unwrap_or_default()),
        }
    }
}

/// Waits until the client accepts more, so that `h2` buffers little for one that does not read.
async fn send_data(stream: &mut SendStream<Bytes>, data: Bytes) -> Result<(), h2::Error> {
    if data.is_empty() {
        return Ok(());
    }
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        let capacity = poll_fn(|cx| stream.poll_capacity(cx)).await;
        capacity.ok_or(Reason::CANCEL)??;
    }
    stream.send_data(data, false)
}

/// Yields after each read, because `h2` parses frames for as long as the socket has any.
struct YieldingReader<R> {
    inner: R,
    has_read: bool,
}

impl<R: AsyncRead + Unpin> AsyncRead for YieldingReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_read) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let limited = (&mut self.inner).take(CHUNK_BYTES as u64);
        let read = ready!(pin!(limited).poll_read(cx, out));
        self.has_read = true;
        Poll::Ready(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Frame;

    const FRAME: [u8; 64] = [7; 64];

    /// Opens a call, and returns both ends of its request. The call lasts as long as the runtime.
    async fn open() -> (SendStream<Bytes>, Chunks) {
        let (near, far) = tokio::io::duplex(4 * WINDOW_BYTES as usize);
        let ((reader, writer), (opened, mut bodies)) = (tokio::io::split(far), mpsc::channel(1));
        tokio::spawn(serve(reader, writer, move |request| {
            assert!(opened.try_send(request.into_body()).is_ok());
            let frames = stream::pending::<Frame<Bytes>>().map(Ok).boxed();
            std::future::ready(Response::new(ResponseBody::new(frames)))
        }));
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let request = Request::post("http://127.0.0.1/").body(()).unwrap();
        let (response, stream) = client.send_request(request, false).unwrap();
        response.await.unwrap();
        (stream, bodies.recv().await.unwrap())
    }

    /// The paused clock advances only when neither side can do anything.
    #[tokio::test(start_paused = true)]
    async fn small_frames_that_a_call_does_not_read_fill_the_window() {
        let (mut request, mut body) = open().await;
        let mut sent_bytes = 0;
        loop {
            let sent = send_data(&mut request, Bytes::from_static(&FRAME));
            match timeout(Duration::from_secs(1), sent).await {
                Ok(sent) => sent.expect("the connection stays open"),
                Err(_) => break,
            }
            sent_bytes += FRAME.len();
            assert!(sent_bytes <= WINDOW_BYTES as usize + 2 * CHUNK_BYTES);
        }
        assert!(sent_bytes >= WINDOW_BYTES as usize, "{sent_bytes}");
        request.send_data(Bytes::from_static(&FRAME), true).unwrap();
        let mut read_bytes = 0;
        while let Some(chunk) = body.next().await {
            read_bytes += chunk.unwrap().len();
        }
        assert_eq!(read_bytes, sent_bytes + FRAME.len());
    }

    #[tokio::test]
    async fn a_burst_of_the_smallest_frames_arrives() {
        let (mut request, body) = open().await;
        for is_last in (0..5000).rev().map(|left| left == 0) {
            request.send_data(Bytes::from("a"), is_last).unwrap();
        }
        let sizes: Vec<_> = body.map(|chunk| chunk.unwrap().len()).collect().await;
        assert_eq!(sizes.iter().sum::<usize>(), 5000);
    }

    #[tokio::test]
    async fn a_request_that_is_reset_is_incomplete() {
        let (mut request, mut body) = open().await;
        request.send_reset(Reason::CANCEL);
        body.next().await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn the_preface_may_arrive_in_parts() {
        let mut parts = PREFACE[..3].chain(&PREFACE[3..]).chain(&b"more"[..]);
        assert_eq!(read_preface(&mut parts).await.unwrap(), PREFACE);
        let mut other = (&b"POST"[..]).chain(&b" /"[..]);
        assert_eq!(read_preface(&mut other).await.unwrap(), b"POST");
    }
}
