//! The frames and the handshake of an AMQP 0-9-1 client with one channel. The cluster tests use
//! this module too. It does no I/O, because each client has its own timeouts and heartbeats.

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use tidelog_amqp091::codec::method::{
    BasicPublish, ChannelOpen, ConnectionOpen, ConnectionStartOk, ConnectionTuneOk,
};
use tidelog_amqp091::codec::{
    ContentHeader, FRAME_OVERHEAD, Frame, FrameKind, Frames, Method, PROTOCOL_HEADER, Properties,
};
use tidelog_messaging::Table;

pub const FRAME_BYTES_MAX: usize = 4096;
const CHANNEL: u16 = 1;
const CHANNEL_MAX: u16 = 9;

/// Returns the requests that open a connection and its channel. The broker responds to each with
/// one method. `login` is the user and the password, with a zero byte between them.
pub fn handshake(login: &str, vhost: &str, heartbeat: u16, properties: Table) -> [Vec<u8>; 4] {
    let start = encode(ConnectionStartOk {
        properties,
        mechanism: "PLAIN".to_owned(),
        response: format!("\0{login}").into(),
        locale: "en_US".to_owned(),
    });
    let mut open = encode(ConnectionTuneOk {
        channel_max: CHANNEL_MAX,
        frame_max: FRAME_BYTES_MAX as u32,
        heartbeat,
    });
    open.extend(encode(ConnectionOpen {
        virtual_host: vhost.to_owned(),
        ..Default::default()
    }));
    let channel = encode(ChannelOpen {});
    [PROTOCOL_HEADER.to_vec(), start, open, channel]
}

/// Encodes a method of the class `connection` for channel 0, and any other for the open channel.
pub fn encode(method: impl Into<Method>) -> Vec<u8> {
    let method = method.into();
    let is_of_connection = method.id().0 == ConnectionOpen::ID.0;
    let frames = Frames::of(if is_of_connection { 0 } else { CHANNEL }, method);
    frames.into_chunks().concat()
}

pub fn encode_publish(publish: BasicPublish, properties: &Properties, body: String) -> Vec<u8> {
    let mut frames = Frames::of(CHANNEL, publish);
    frames.content(CHANNEL, properties, &body.into(), FRAME_BYTES_MAX);
    frames.into_chunks().concat()
}

/// The content that follows a delivery or a return. It is empty for every other method.
#[derive(Default)]
pub struct Content {
    /// The encoded properties, which [`Properties::decode`] reads.
    pub properties: Bytes,
    pub body: Vec<u8>,
    /// The size of the whole body, once the header frame has arrived.
    body_bytes: Option<u64>,
}

/// Assembles methods and their content from the bytes that the caller appends to `buffer`.
#[derive(Default)]
pub struct Decoder {
    pub buffer: BytesMut,
    /// The method whose content is arriving.
    partial: Option<(Method, Content)>,
}

impl Decoder {
    /// Returns the next method once all of its content has arrived. Heartbeats are skipped.
    pub fn decode(&mut self) -> Result<Option<(Method, Content)>> {
        while let Some(frame) = Frame::split(&mut self.buffer, FRAME_BYTES_MAX - FRAME_OVERHEAD)? {
            match frame.kind {
                FrameKind::Heartbeat => {}
                FrameKind::Method => {
                    let is_allowed = self.partial.is_none() || frame.channel == 0;
                    ensure!(is_allowed, "a method interrupts the content of its channel");
                    match Method::decode(&frame.payload)? {
                        method @ (Method::BasicDeliver(_)
                        | Method::BasicGetOk(_)
                        | Method::BasicReturn(_)) => {
                            self.partial = Some((method, Content::default()));
                        }
                        method => return Ok(Some((method, Content::default()))),
                    }
                }
                FrameKind::Header | FrameKind::Body => {
                    let (_, content) = self.partial.as_mut().context("content without a method")?;
                    if frame.kind == FrameKind::Header {
                        let header = ContentHeader::decode(&frame.payload)?;
                        content.properties = frame.payload.slice_ref(header.properties);
                        content.body_bytes = Some(header.body_bytes);
                    } else {
                        content.body.extend_from_slice(&frame.payload);
                    }
                    let body_bytes = content.body_bytes.context("a body without a header")?;
                    if content.body.len() as u64 >= body_bytes {
                        return Ok(self.partial.take());
                    }
                }
            }
        }
        Ok(None)
    }
}
