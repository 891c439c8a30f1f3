//! Kafka frames on a plain socket, for requests that no client would send or that must go to one
//! specific broker.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The response timeout, longer than any response takes in a test.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The version to encode with. API versions that add no fields may be newer than the codec.
fn codec_version<M: Message>(version: i16) -> i16 {
    version.min(M::VERSIONS.max)
}

/// One connection to one broker.
pub struct Wire {
    stream: TcpStream,
    next_correlation_id: i32,
}

impl Wire {
    /// Connects to a broker.
    ///
    /// # Errors
    /// Fails if the broker is unreachable.
    pub async fn connect(broker: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(broker)
            .await
            .with_context(|| format!("connect to {broker}"))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            next_correlation_id: 1,
        })
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Sends `body` with a length prefix.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn send_frame(&mut self, body: &[u8]) -> Result<()> {
        let mut frame = BytesMut::with_capacity(4 + body.len());
        frame.put_i32(body.len().try_into()?);
        frame.put_slice(body);
        self.send_bytes(&frame).await
    }

    /// Receives one frame without its length prefix. Returns `None` if the broker closed the
    /// connection.
    ///
    /// # Errors
    /// Fails on a timeout or a truncated frame.
    pub async fn receive_frame(&mut self) -> Result<Option<Bytes>> {
        let received = tokio::time::timeout(RESPONSE_TIMEOUT, self.receive_unbounded()).await;
        received.context("the broker neither responded nor closed the connection within 30 s")?
    }

    async fn receive_unbounded(&mut self) -> Result<Option<Bytes>> {
        let mut length = [0; 4];
        match self.stream.read_exact(&mut length).await {
            Ok(_) => {}
            // If the broker closes the socket with unread data in its buffer, the close arrives as
            // a reset.
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset
                ) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        }
        let mut body = vec![0; usize::try_from(i32::from_be_bytes(length))?];
        self.stream.read_exact(&mut body).await?;
        Ok(Some(body.into()))
    }

    /// Encodes a request with its header, without the length prefix.
    ///
    /// # Errors
    /// Fails if the request has no such version or sets a field that the version lacks.
    pub fn encode<R: Request>(&mut self, request: &R, version: i16) -> Result<(i32, Bytes)> {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(Some(StrBytes::from_static_str("tidelog-tests")));
        let mut body = BytesMut::new();
        header.encode(&mut body, R::header_version(version))?;
        request.encode(&mut body, codec_version::<R>(version))?;
        Ok((correlation_id, body.freeze()))
    }

    /// Decodes the response to a request of type `R`.
    ///
    /// # Errors
    /// Fails if the response is malformed or has a different correlation ID.
    pub fn decode<R: Request>(
        frame: &mut Bytes,
        version: i16,
        correlation_id: i32,
    ) -> Result<R::Response> {
        let header = ResponseHeader::decode(frame, R::Response::header_version(version))?;
        if header.correlation_id != correlation_id {
            bail!(
                "the response has correlation ID {}, expected {correlation_id}",
                header.correlation_id
            );
        }
        let response = R::Response::decode(frame, codec_version::<R::Response>(version))?;
        if frame.has_remaining() {
            bail!("{} trailing bytes after the response", frame.remaining());
        }
        Ok(response)
    }

    /// Sends one request and returns its response.
    ///
    /// # Errors
    /// Fails if the connection is closed or the response does not match the request.
    pub async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        let (correlation_id, body) = self.encode(request, version)?;
        self.send_frame(&body).await?;
        let mut frame = self
            .receive_frame()
            .await?
            .context("connection closed without a response")?;
        Self::decode::<R>(&mut frame, version, correlation_id)
    }
}
