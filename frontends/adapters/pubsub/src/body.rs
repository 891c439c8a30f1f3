//! Reads the bodies of requests, within the user's share of memory.

use crate::login::Connection;
use crate::status::{Code, Result, require};
use crate::wire::framing::{has_compressed_message, take_message, too_large};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{BoxStream, StreamExt as _};
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::convert::Infallible;
use std::sync::Arc;
use tidelog_messaging::budget::Upload;

/// The bytes of a request, in either version of HTTP.
pub type Chunks = BoxStream<'static, std::io::Result<Bytes>>;
pub type Frames = BoxStream<'static, Frame<Bytes>>;
pub type ResponseBody =
    StreamBody<BoxStream<'static, std::result::Result<Frame<Bytes>, Infallible>>>;

pub struct RequestBody {
    incoming: Chunks,
    pub connection: Arc<Connection>,
    buffer: BytesMut,
    /// The memory that is charged for the buffer and the last message.
    upload: Upload,
    /// Whether a stream is between two of its messages, where no deadline applies.
    is_between_messages: bool,
}

impl RequestBody {
    pub fn new(incoming: Chunks, connection: Arc<Connection>) -> RequestBody {
        RequestBody {
            incoming,
            upload: connection.account().upload(),
            connection,
            buffer: BytesMut::new(),
            is_between_messages: false,
        }
    }

    /// Waits until the user's budget covers the buffer and `more` additional bytes.
    pub async fn reserve(&mut self, more: usize) -> Result<()> {
        let bytes = self.buffer.capacity() + more;
        if !self.upload.resize_if_free(bytes) {
            let _window = self.connection.charge_window();
            self.upload.resize(bytes).await?;
        }
        Ok(())
    }

    /// Charges like [`RequestBody::reserve`], but without waiting, for bytes that are already
    /// allocated.
    pub fn charge(&mut self, more: usize) -> Result<()> {
        Ok(self.upload.try_resize(self.buffer.capacity() + more)?)
    }

    /// Reads more of the body into the buffer. Returns `false` at the end of the body.
    async fn fill(&mut self) -> Result<bool> {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        } else if std::mem::take(&mut self.is_between_messages) {
            self.upload.restart();
        }
        self.reserve(0).await?;
        self.read_frame().await
    }

    async fn read_frame(&mut self) -> Result<bool> {
        let frame = match self.is_between_messages {
            true => self.incoming.next().await,
            false => self.upload.read(self.incoming.next()).await?,
        };
        let data = match frame {
            Some(Ok(data)) => data,
            None => return Ok(false),
            _ => return Err(Code::Unavailable.because("the request did not arrive completely")),
        };
        self.connection.http.record_received(data.len());
        self.upload.record_received(data.len());
        self.buffer.extend_from_slice(&data);
        Ok(true)
    }

    pub async fn read_to_end(&mut self, bytes_max: usize) -> Result<Bytes> {
        while self.fill().await? {
            if self.buffer.len() > bytes_max {
                return Err(too_large(bytes_max));
            }
        }
        Ok(std::mem::take(&mut self.buffer).freeze())
    }

    /// Reads the next gRPC message, or returns `None` at the end of the body.
    pub async fn next_message(&mut self, bytes_max: usize) -> Result<Option<Bytes>> {
        loop {
            let (buffer, account) = (&mut self.buffer, self.connection.account());
            let message = match has_compressed_message(buffer) {
                true => Box::pin(account.work(|| take_message(buffer, bytes_max))).await?,
                false => take_message(buffer, bytes_max)?,
            };
            if let Some(message) = message {
                self.is_between_messages = true;
                return self.charge(message.len()).map(|()| Some(message));
            }
            if !self.fill().await? {
                return require(self.buffer.is_empty(), "the request ends within a message")
                    .map(|()| None);
            }
        }
    }

    /// Reads the only message of a unary call.
    pub async fn only_message(&mut self, bytes_max: usize) -> Result<Bytes> {
        let message = self.next_message(bytes_max).await?;
        // The request is read to its end, because an earlier response would reset the HTTP/2
        // stream.
        self.is_between_messages = false;
        while self.buffer.is_empty() && self.read_frame().await? {}
        require(
            message.is_some() && self.buffer.is_empty(),
            "the call must have one request",
        )?;
        Ok(message.unwrap_or_default())
    }
}

/// Returns the value of a header, or the empty string if it is absent.
pub fn header<'a>(head: &'a hyper::http::request::Parts, name: &str) -> &'a str {
    head.headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
