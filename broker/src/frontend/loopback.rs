//! In-process connections, and the forwarding of their requests to other brokers.

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tidelog_broker_kafka::forwarding::{
    ForwardedClient, MESSAGE_BYTES_MAX, ResponseParts, WAIT_MAX,
};
use tidelog_broker_services::broker::Broker;
use tidelog_net::{SimulatedStream, Stream};
use tidelog_replication::BrokerId;
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream,
    ReadBuf,
};

/// Forwards the requests on `stream` to another broker, one at a time.
pub async fn forward(
    broker: Arc<Broker>,
    client: ForwardedClient,
    to: BrokerId,
    stream: DuplexStream,
) {
    let mut stream = BufReader::new(stream);
    loop {
        let frame = match read_frame(&mut stream).await {
            Ok(Some(frame)) => frame,
            Ok(None) => return,
            Err(error) => {
                tracing::debug!("cannot read front end request: {error}");
                return;
            }
        };
        let pending = client.send_streaming(&broker.cluster, to, frame, WAIT_MAX);
        let result = tokio::select! {
            result = pending => result,
            () = disconnected(&mut stream) => return,
        };
        let response = match result {
            Ok(response) => response,
            Err(rejected) => {
                tracing::debug!("cannot forward front end request: {}", rejected.message);
                return;
            }
        };
        if let Err(error) = write_response(&mut stream, response).await {
            tracing::debug!("cannot write response to front end: {error}");
            return;
        }
    }
}

/// Writes the length prefix, then the parts of the response as they arrive.
async fn write_response(
    stream: &mut BufReader<DuplexStream>,
    mut response: ResponseParts<'_>,
) -> io::Result<()> {
    if response.is_empty() {
        return Ok(());
    }
    stream.write_u32(response.len() as u32).await?;
    while let Some(part) = response
        .next()
        .await
        .map_err(|r| io::Error::other(r.message))?
    {
        stream.write_all(&part).await?;
    }
    Ok(())
}

/// Waits until the client disconnects. A closed page needs no response.
async fn disconnected(stream: &mut BufReader<impl AsyncRead + Unpin>) {
    // A pipelined request stays in the buffer until the current response is sent.
    if let Ok([_, ..]) = stream.fill_buf().await {
        std::future::pending().await
    }
}

/// Returns `None` at the end of the stream.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let length = match stream.read_u32().await {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length?,
    };
    if length as usize > MESSAGE_BYTES_MAX {
        let reason = format!(
            "request of {length} bytes exceeds the forwarding limit of {MESSAGE_BYTES_MAX} bytes"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let mut frame = BytesMut::new();
    while frame.len() < length as usize {
        let remaining = u64::from(length) - frame.len() as u64;
        if (&mut *stream).take(remaining).read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(frame.freeze()))
}

/// Wraps the broker's end of an in-process connection.
pub fn stream(broker_end: DuplexStream) -> Stream {
    Stream::Simulated(Box::new(LoopbackStream(BufReader::new(broker_end))))
}

struct LoopbackStream(BufReader<DuplexStream>);

impl SimulatedStream for LoopbackStream {
    fn peek(&mut self) -> BoxFuture<'_, io::Result<Option<u8>>> {
        async { Ok(self.0.fill_buf().await?.first().copied()) }.boxed()
    }
}

impl AsyncRead for LoopbackStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl AsyncWrite for LoopbackStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;

    #[tokio::test]
    async fn a_request_is_read_whole_or_rejected_by_its_length() {
        let (mut client_end, mut broker_end) = duplex(64);
        client_end
            .write_all(&[0, 0, 0, 2, 7, 8])
            .await
            .expect("buffer space");
        let frame = read_frame(&mut broker_end).await.expect("a request");
        assert_eq!(frame.as_deref(), Some(&[7, 8][..]));
        let too_long = (MESSAGE_BYTES_MAX as u32 + 1).to_be_bytes();
        client_end.write_all(&too_long).await.expect("buffer space");
        let rejected = read_frame(&mut broker_end).now_or_never();
        let rejected = rejected.expect("rejected without reading the body");
        assert_eq!(
            rejected.expect_err("length").kind(),
            io::ErrorKind::InvalidData
        );
        drop(client_end);
        assert_eq!(read_frame(&mut broker_end).await.expect("the end"), None);
    }

    #[tokio::test]
    async fn a_disconnect_is_detected_while_a_request_is_pending() {
        let (mut client_end, broker_end) = duplex(64);
        let mut broker_end = BufReader::new(broker_end);
        assert!(
            disconnected(&mut broker_end).now_or_never().is_none(),
            "the client is waiting for its response"
        );
        client_end.write_all(&[0]).await.expect("buffer space");
        assert!(
            disconnected(&mut broker_end).now_or_never().is_none(),
            "the client has pipelined a request"
        );
        broker_end.consume(1);
        drop(client_end);
        disconnected(&mut broker_end)
            .now_or_never()
            .expect("the client has disconnected");
    }
}
