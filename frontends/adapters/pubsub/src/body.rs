//! Reads the bodies of requests, within a budget that all connections share.

use crate::login::Connection;
use crate::status::{Code, Result, require};
use crate::wire::framing::{take_message, too_large};
use bytes::{Bytes, BytesMut};
use futures_util::stream::BoxStream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use std::convert::Infallible;
use std::sync::Arc;
use tidelog_messaging::budget::Charge;

pub type Frames = BoxStream<'static, Frame<Bytes>>;
pub type ResponseBody =
    StreamBody<BoxStream<'static, std::result::Result<Frame<Bytes>, Infallible>>>;

pub struct RequestBody {
    incoming: Incoming,
    connection: Arc<Connection>,
    buffer: BytesMut,
    /// Covers the buffer and the last message.
    charge: Charge,
    /// Between the messages of a stream, no deadline applies.
    is_between_messages: bool,
}

impl RequestBody {
    pub fn new(incoming: Incoming, connection: Arc<Connection>, charge: Charge) -> RequestBody {
        RequestBody {
            incoming,
            connection,
            buffer: BytesMut::new(),
            charge,
            is_between_messages: false,
        }
    }

    /// Holds the budget for the buffer and this many bytes more.
    pub fn reserve(&mut self, more: usize) -> Result<()> {
        Ok(self.charge.resize(self.buffer.len() + more)?)
    }

    /// Returns false at the end of the body.
    async fn fill(&mut self) -> Result<bool> {
        self.reserve(0)?;
        if self.is_between_messages && !self.buffer.is_empty() {
            self.is_between_messages = false;
            self.charge.restart();
        }
        self.read_frame().await
    }

    async fn read_frame(&mut self) -> Result<bool> {
        let frame = match self.is_between_messages {
            true => self.incoming.frame().await,
            false => self.charge.read(self.incoming.frame()).await?,
        };
        let data = match frame {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            None => return Ok(false),
            _ => return Err(Code::Unavailable.because("the request did not arrive completely")),
        };
        self.connection.http.record_received(data.len());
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

    /// The next gRPC message.
    pub async fn next_message(&mut self, bytes_max: usize) -> Result<Option<Bytes>> {
        loop {
            if let Some(message) = take_message(&mut self.buffer, bytes_max)? {
                self.is_between_messages = true;
                return self.reserve(message.len()).map(|()| Some(message));
            }
            if !self.fill().await? {
                return require(self.buffer.is_empty(), "the request ends within a message")
                    .map(|()| None);
            }
        }
    }

    /// The message of a unary call.
    pub async fn only_message(&mut self, bytes_max: usize) -> Result<Bytes> {
        let message = self.next_message(bytes_max).await?;
        // A response before the end of the request would reset the HTTP/2 stream.
        self.is_between_messages = false;
        while self.buffer.is_empty() && self.read_frame().await? {}
        require(
            message.is_some() && self.buffer.is_empty(),
            "the call must have one request",
        )?;
        Ok(message.unwrap_or_default())
    }
}

/// The header's value, or the empty string.
pub fn header<'a>(head: &'a hyper::http::request::Parts, name: &str) -> &'a str {
    head.headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
