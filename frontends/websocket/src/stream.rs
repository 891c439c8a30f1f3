//! The two halves of an upgraded connection. They may be used by different tasks.

use crate::frame::{self, Decoder};
use crate::{Endpoint, handshake};
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

type Input = Box<dyn AsyncRead + Send + Unpin>;
type Output = Box<dyn AsyncWrite + Send + Unpin>;

pub struct Upgraded {
    pub reader: Reader,
    pub writer: Writer,
    pub subprotocol: Option<&'static str>,
}

/// Performs the handshake. The caller limits its duration.
///
/// A web page must come from the browser's own machine, from the server's IP address, or from one of
/// `origins`, which are separated by commas. `*` admits every page.
///
/// # Errors
/// `InvalidData` after the client has been sent an HTTP error.
pub async fn accept(
    mut input: Input,
    mut output: Output,
    endpoint: &Endpoint,
    origins: &str,
) -> io::Result<Upgraded> {
    let mut request = Vec::with_capacity(1024);
    let mut end = None;
    while end.is_none() && request.len() < handshake::REQUEST_BYTES_MAX {
        let searched = request.len().saturating_sub(3);
        if input.read_buf(&mut request).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let found = request[searched..]
            .windows(4)
            .position(|bytes| bytes == b"\r\n\r\n");
        // A client of another protocol never sends the empty line.
        let is_foreign = !request[0].is_ascii_uppercase();
        end = found
            .map(|at| searched + at + 4)
            .or(is_foreign.then_some(0));
    }
    let early = request.split_off(end.unwrap_or(0));
    let decision = handshake::respond(&request, endpoint, origins);
    let (Ok((response, _)) | Err(response)) = &decision;
    output.write_all(response.as_bytes()).await?;
    output.flush().await?;
    let Ok((_, subprotocol)) = decision else {
        output.shutdown().await?;
        // A browser shows no response to a page, so the log must have the reason.
        let reason = response.lines().last().unwrap_or_default();
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("invalid WebSocket handshake: {reason}"),
        ));
    };
    let sink = Arc::new(Mutex::new(Sink {
        output,
        frame: Vec::new(),
        written: 0,
        payload_left: 0,
        pong: None,
        is_writer_waiting: false,
        close_status: Some(frame::NORMAL_CLOSURE),
    }));
    let has_text = endpoint.has_text;
    let reader = Reader {
        input: Box::new(io::Cursor::new(early).chain(input)),
        decoder: Decoder::new(has_text),
        sink: sink.clone(),
        owes_pong: false,
    };
    Ok(Upgraded {
        reader,
        writer: Writer { sink, has_text },
        subprotocol,
    })
}

struct Sink {
    output: Output,
    frame: Vec<u8>,
    written: usize,
    /// The bytes of the current frame's payload that the writer has yet to supply. No control frame
    /// can be sent before them.
    payload_left: usize,
    pong: Option<Vec<u8>>,
    /// The socket wakes only one task, so the reader leaves its pong to a writer that waits.
    is_writer_waiting: bool,
    /// `None` once the close frame is queued.
    close_status: Option<u16>,
}

impl Sink {
    fn poll_drain(&mut self, context: &mut Context) -> Poll<io::Result<()>> {
        loop {
            while self.written < self.frame.len() {
                let rest = &self.frame[self.written..];
                match ready!(Pin::new(&mut self.output).poll_write(context, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.written += count,
                }
            }
            (self.frame, self.written) = (Vec::new(), 0);
            if self.payload_left > 0 {
                return Pin::new(&mut self.output).poll_flush(context);
            }
            match self.pong.take().filter(|_| self.close_status.is_some()) {
                Some(payload) => frame::encode(frame::PONG, &payload, &mut self.frame),
                None => return Pin::new(&mut self.output).poll_flush(context),
            }
        }
    }

    fn poll_drain_for_writer(&mut self, context: &mut Context) -> Poll<io::Result<()>> {
        let drained = self.poll_drain(context);
        self.is_writer_waiting = drained.is_pending();
        drained
    }
}

/// Yields the payload of all messages as one stream, which a close frame ends, and responds to pings.
pub struct Reader {
    input: Input,
    decoder: Decoder,
    sink: Arc<Mutex<Sink>>,
    owes_pong: bool,
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context,
        buffer: &mut ReadBuf,
    ) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), buffer.filled().len());
        loop {
            if this.owes_pong || this.decoder.ping.is_some() {
                let mut sink = this.sink.lock();
                sink.pong = this.decoder.ping.take().or(sink.pong.take());
                this.owes_pong = !sink.is_writer_waiting && sink.poll_drain(context).is_pending();
            }
            if buffer.filled().len() > start || this.decoder.closed == Some(frame::NORMAL_CLOSURE) {
                return Poll::Ready(Ok(()));
            }
            if let Some(status) = this.decoder.closed {
                let mut sink = this.sink.lock();
                sink.close_status = sink.close_status.and(Some(status));
                let error = io::Error::new(io::ErrorKind::InvalidData, "invalid WebSocket frame");
                return Poll::Ready(Err(error));
            }
            ready!(Pin::new(&mut this.input).poll_read(context, buffer))?;
            if buffer.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            let payload = this.decoder.decode(&mut buffer.filled_mut()[start..]);
            buffer.set_filled(start + payload);
        }
    }
}

/// The most bytes of a message that are copied at a time. The memory budget does not count this copy,
/// and a client that never reads would hold it for as long as it is connected.
const COPY_BYTES_MAX: usize = 32 << 10;

/// Sends each write whole, as one message. The last write needs a flush. A shutdown sends the close
/// frame.
///
/// After a partial write, the caller must write the rest of the same bytes, as `write_all` does.
pub struct Writer {
    sink: Arc<Mutex<Sink>>,
    has_text: bool,
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut sink = self.sink.lock();
        ready!(sink.poll_drain_for_writer(context))?;
        if sink.payload_left == 0 {
            let is_text = self.has_text && str::from_utf8(bytes).is_ok();
            let opcode = if is_text { frame::TEXT } else { frame::BINARY };
            frame::encode_header(opcode, bytes.len(), &mut sink.frame);
            sink.payload_left = bytes.len();
        }
        let count = sink.payload_left.min(bytes.len()).min(COPY_BYTES_MAX);
        sink.frame.extend_from_slice(&bytes[..count]);
        sink.payload_left -= count;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        self.sink.lock().poll_drain_for_writer(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        let mut sink = self.sink.lock();
        if let Some(status) = sink.close_status.take()
            && sink.payload_left == 0
        {
            frame::encode(frame::CLOSE, &status.to_be_bytes(), &mut sink.frame);
        }
        ready!(sink.poll_drain_for_writer(context))?;
        Pin::new(&mut sink.output).poll_shutdown(context)
    }
}
