//! Opens a connection: the protocol header, authentication, tuning and the virtual host.

use super::input::Input;
use crate::RABBITMQ_VERSION;
use crate::arguments::find;
use crate::codec::method::{ConnectionStart, ConnectionStartOk, ConnectionTune, ConnectionTuneOk};
use crate::codec::{FrameKind, Frames, Method, PROTOCOL_HEADER, decode_table};
use crate::context::Capabilities;
use crate::error::{Code, Exception};
use crate::output::{Socket, write_all};
use bytes::Bytes;
use std::io;
use tidelog_messaging::{ConnectionInfo, Credentials, Session, Table, User, Value, abridged};

/// The maximum size of a frame until the client has authenticated, which is enough for an OAuth
/// token.
pub const FRAME_BYTES_MAX: usize = 32 << 10;
const FRAME_BYTES_MIN: u32 = 4096;
const OFFER: ConnectionTune = ConnectionTune {
    channel_max: 2047,
    frame_max: 128 << 10,
    heartbeat: 60,
};
const CAPABILITIES: [&str; 9] = [
    "publisher_confirms",
    "exchange_exchange_bindings",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "consumer_priorities",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
];

/// The reason for which a connection is not opened.
pub enum Refusal {
    /// The socket is closed without a frame.
    Silent,
    Close(Exception),
}

impl From<io::Error> for Refusal {
    fn from(_: io::Error) -> Refusal {
        Refusal::Silent
    }
}

impl From<Exception> for Refusal {
    fn from(exception: Exception) -> Refusal {
        Refusal::Close(exception)
    }
}

pub struct Handshake<'a> {
    pub input: &'a mut Input,
    pub socket: &'a mut Socket,
    pub session: &'a dyn Session,
}

impl Handshake<'_> {
    /// Runs the handshake up to `connection.open`, to which the caller responds.
    pub async fn run(mut self) -> Result<ConnectionInfo, Refusal> {
        if self.input.exactly(PROTOCOL_HEADER.len()).await? != PROTOCOL_HEADER[..] {
            self.session
                .log_close("the client does not use a supported version of AMQP");
            self.write(&[Bytes::from_static(PROTOCOL_HEADER)]).await?;
            return Err(Refusal::Silent);
        }
        let start = start(self.session.has_certificate());
        self.send(start.into()).await?;
        let Method::ConnectionStartOk(mut start_ok) = self.receive().await? else {
            return Err(unexpected("start-ok"));
        };
        start_ok.properties = abridged(start_ok.properties);
        let user = authenticate(self.session, &start_ok).await?;
        self.send(OFFER.into()).await?;
        let Method::ConnectionTuneOk(tuned) = self.receive().await? else {
            return Err(unexpected("tune-ok"));
        };
        let tuned = checked(tuned).map_err(|e| e.in_method(ConnectionTuneOk::ID))?;
        self.input.frame_bytes_max = tuned.frame_max as usize;
        let Method::ConnectionOpen(open) = self.receive().await? else {
            return Err(unexpected("open"));
        };
        Ok(ConnectionInfo {
            namespace: open.virtual_host,
            client_properties: start_ok.properties,
            heartbeat_seconds: tuned.heartbeat.into(),
            frame_bytes_max: tuned.frame_max,
            channels_max: tuned.channel_max.into(),
            ..ConnectionInfo::new(self.session, user, "AMQP 0-9-1", &start_ok.mechanism)
        })
    }

    async fn send(&mut self, method: Method) -> io::Result<()> {
        self.write(&Frames::of(0, method).into_chunks()).await
    }

    async fn write(&mut self, chunks: &[Bytes]) -> io::Result<()> {
        write_all(self.socket, chunks, self.session.account()).await
    }

    async fn receive(&mut self) -> Result<Method, Refusal> {
        loop {
            match self.input.buffered().map_err(Exception::from)? {
                None => drop(self.input.fill().await?),
                Some(frame) if frame.kind == FrameKind::Heartbeat => {}
                Some(frame) if (frame.kind, frame.channel) == (FrameKind::Method, 0) => {
                    return Ok(Method::decode(&frame.payload).map_err(Exception::from)?);
                }
                Some(_) => {
                    let reason = "expected a method on channel 0 until the connection is open";
                    return Err(Code::UnexpectedFrame.because(reason).into());
                }
            }
        }
    }
}

fn unexpected(expected: &str) -> Refusal {
    let reason = format!("expected 'connection.{expected}'");
    Code::CommandInvalid.because(reason).into()
}

fn start(has_certificate: bool) -> ConnectionStart {
    let capabilities = CAPABILITIES.map(|name| (name.to_owned(), Value::Bool(true)));
    let properties = [
        ("capabilities", Value::Table(capabilities.into())),
        ("product", Value::text("Tidelog")),
        ("version", Value::text(RABBITMQ_VERSION)),
        ("tidelog_version", Value::text(env!("CARGO_PKG_VERSION"))),
        ("platform", Value::text("Rust")),
    ];
    ConnectionStart {
        major: 0,
        minor: 9,
        properties: Table::from(properties.map(|(name, value)| (name.to_owned(), value))),
        mechanisms: Bytes::from_static(match has_certificate {
            true => b"PLAIN AMQPLAIN EXTERNAL",
            false => b"PLAIN AMQPLAIN",
        }),
        locales: Bytes::from_static(b"en_US"),
    }
}

async fn authenticate(
    session: &dyn Session,
    start_ok: &ConnectionStartOk,
) -> Result<User, Refusal> {
    let mechanism = &*start_ok.mechanism;
    let user = match (mechanism, password(mechanism, &start_ok.response)) {
        ("EXTERNAL", _) => session.authenticate(Credentials::Certificate).await,
        (_, Some((name, password))) => session.authenticate_as(&name, &password).await,
        (_, None) => None,
    };
    user.ok_or_else(|| {
        if !Capabilities::of(&start_ok.properties).has_authentication_failure_close {
            return Refusal::Silent;
        }
        let reason = format!("Login was refused using authentication mechanism {mechanism}");
        Code::AccessRefused.because(reason).into()
    })
}

/// Extracts the user's name and password from the response of the mechanism PLAIN or AMQPLAIN.
fn password(mechanism: &str, response: &[u8]) -> Option<(String, String)> {
    match mechanism {
        "PLAIN" => {
            let mut parts = std::str::from_utf8(response).ok()?.splitn(3, '\0');
            let (_authorization, name, password) = (parts.next()?, parts.next()?, parts.next()?);
            Some((name.to_owned(), password.to_owned()))
        }
        "AMQPLAIN" => {
            let table = decode_table(response).ok()?;
            let text = |name| Some(find(&table, name)?.as_str()?.to_owned());
            Some((text("LOGIN")?, text("PASSWORD")?))
        }
        _ => None,
    }
}

/// Validates the limits in `connection.tune-ok`, and returns those that apply. A client that asks
/// for no limit gets the one that the broker offered.
fn checked(mut tuned: ConnectionTuneOk) -> Result<ConnectionTuneOk, Exception> {
    if tuned.channel_max == 0 {
        tuned.channel_max = OFFER.channel_max;
    }
    if tuned.frame_max == 0 {
        tuned.frame_max = OFFER.frame_max;
    }
    let reason = if tuned.channel_max > OFFER.channel_max {
        format!(
            "channel_max {} exceeds {}",
            tuned.channel_max, OFFER.channel_max
        )
    } else if !(FRAME_BYTES_MIN..=OFFER.frame_max).contains(&tuned.frame_max) {
        let (bytes, max) = (tuned.frame_max, OFFER.frame_max);
        format!("frame_max {bytes} is not between {FRAME_BYTES_MIN} and {max}")
    } else {
        return Ok(tuned);
    };
    Err(Code::NotAllowed.because(format!("negotiated {reason}")))
}
