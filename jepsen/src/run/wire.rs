//! Raw Kafka frames, for requests to one specific broker or that Tidelog's client would not send.

use anyhow::{Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Encodes a request frame with correlation id `id`.
///
/// # Errors
/// Fails if a field does not exist in this version.
pub fn frame<R: Request>(request: &R, version: i16, id: i32) -> Result<Bytes> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(id);
    let mut body = BytesMut::new();
    header.encode(&mut body, R::header_version(version))?;
    request.encode(&mut body, version)?;
    let mut frame = BytesMut::new();
    frame.put_i32(i32::try_from(body.len())?);
    frame.put_slice(&body);
    Ok(frame.freeze())
}

/// Reads the next response, which must have correlation id `id`.
///
/// # Errors
/// Fails on a connection error or a different correlation id.
pub async fn read_response<R: Request>(
    stream: &mut (impl AsyncRead + Unpin),
    version: i16,
    id: i32,
) -> Result<R::Response> {
    let mut response = vec![0; usize::try_from(stream.read_i32().await?)?];
    stream.read_exact(&mut response).await?;
    let mut response = Bytes::from(response);
    let header = ResponseHeader::decode(&mut response, R::Response::header_version(version))?;
    let actual = header.correlation_id;
    ensure!(
        actual == id,
        "response has correlation id {actual}, expected {id}"
    );
    R::Response::decode(&mut response, version)
}
