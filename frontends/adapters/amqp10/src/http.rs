//! Serves a client that speaks HTTP on an AMQP listener. It either upgrades to WebSocket and
//! continues in AMQP 1.0, or uses the administration API of Service Bus.
//!
//! Azure's SDKs derive all three addresses from one connection string, so they share a port.

use crate::azure::administration;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::{Accepted, HttpConnection, Messaging};
use tidelog_net::ConnectionLimiter;
use tidelog_websocket::Endpoint;
use tidelog_websocket::handshake::REQUEST_BYTES_MAX;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The time limit for reading the header of the first request and, for WebSocket, completing the
/// upgrade.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the header of a request, which is enough for three tokens.
const BUFFER_BYTES_MAX: usize = REQUEST_BYTES_MAX;
/// The estimated memory of HTTP's buffers, beyond that of an idle AMQP connection.
const HTTP_BYTES: usize = 24 << 10;
const WEBSOCKET: Endpoint = Endpoint {
    paths: &[
        "/$servicebus/websocket",
        "/$servicebus/websocket/",
        "/%24servicebus/websocket",
        "/ws",
        "/",
    ],
    subprotocols: &["AMQPWSB10", "amqp"],
    has_text: false,
};
const NO_WEB_PAGES: &[u8] = b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\n\
                              This listener does not authenticate its clients, so it refuses web pages.\n";

/// Returns whether a client that has sent these first eight bytes speaks HTTP.
pub fn is_http(bytes: &[u8]) -> bool {
    let methods: [&[u8]; 5] = [b"GET /", b"PUT /", b"DELETE /", b"POST /", b"HEAD /"];
    methods.iter().any(|method| bytes.starts_with(method))
}

/// Serves a connection until it has ended, or has made no authenticated request for `idle_timeout`.
pub fn serve_http(
    core: Arc<dyn Messaging>,
    accepted: Accepted,
    idle_timeout: Duration,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let session = accepted.session.clone();
        let opened = tokio::select! {
            opened = session.in_time(HANDSHAKE_TIMEOUT, open(accepted).boxed()) => opened,
            _ = session.ended() => return,
        };
        match opened.flatten() {
            Some(Opened::WebSocket(accepted)) => crate::serve(core, accepted).await,
            Some(Opened::Administration(accepted)) => {
                administer(core, accepted, idle_timeout).boxed().await
            }
            None => {}
        }
    })
}

enum Opened {
    /// A WebSocket connection, whose streams carry the payload of its frames.
    WebSocket(Accepted),
    /// A connection to the administration API, whose reader starts again with the first request.
    Administration(Accepted),
}

/// Reads the header of the first request, and chooses the protocol by it. Returns `None` if the
/// connection must be closed.
async fn open(
    Accepted {
        mut reader,
        mut writer,
        session,
    }: Accepted,
) -> Option<Opened> {
    let (mut head, mut searched) = (Vec::with_capacity(1024), 0);
    while !head[searched..]
        .windows(4)
        .any(|bytes| bytes == b"\r\n\r\n")
        && head.len() < REQUEST_BYTES_MAX
    {
        searched = head.len().saturating_sub(3);
        (reader.read_buf(&mut head).await.ok()? > 0).then_some(())?;
    }
    let is_upgrade =
        header(&head, "upgrade").is_some_and(|value| value.eq_ignore_ascii_case(b"websocket"));
    // Without SASL, the administration API rejects browsers, because any page that a browser shows
    // could otherwise use a broker on the same machine or network. A page can change `User-Agent`,
    // but its request then has `Origin` or `Sec-Fetch-Site`. WebSocket has its own rule.
    let is_browser = header(&head, "user-agent")
        .is_some_and(|agent| agent.starts_with(b"Mozilla/"))
        || header(&head, "sec-fetch-site").is_some()
        || header(&head, "origin").is_some();
    if is_browser && !is_upgrade && !session.has_sasl() {
        session.log_close("a listener without authentication refuses web pages");
        writer.write_all(NO_WEB_PAGES).await.ok()?;
        writer.shutdown().await.ok()?;
        return None;
    }
    let reader = Box::new(Cursor::new(head).chain(reader));
    if !is_upgrade {
        return Some(Opened::Administration(Accepted {
            reader,
            writer,
            session,
        }));
    }
    let upgraded = tidelog_websocket::accept(reader, writer, &WEBSOCKET, session.web_origins())
        .await
        .inspect_err(|error| session.log_read_failure(error))
        .ok()?;
    let (reader, writer) = (Box::new(upgraded.reader), Box::new(upgraded.writer));
    Some(Opened::WebSocket(Accepted {
        reader,
        writer,
        session,
    }))
}

/// Returns the value of a header. It does not validate the request, because the WebSocket handshake
/// or the HTTP server does that later.
fn header<'a>(request: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let lines = request.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.take_while(|line| !line.is_empty()).find_map(|line| {
        let (found, rest) = line.split_at_checked(name.len())?;
        let value = rest
            .strip_prefix(b":")
            .filter(|_| found.eq_ignore_ascii_case(name.as_bytes()));
        value.map(<[u8]>::trim_ascii)
    })
}

async fn administer(core: Arc<dyn Messaging>, accepted: Accepted, idle_timeout: Duration) {
    let Accepted {
        reader,
        writer,
        session,
    } = accepted;
    let mut limiter = ConnectionLimiter::new("max.connections", idle_timeout);
    let slot = limiter.admit(session.peer().ip(), 1).await;
    let buffers = session
        .account()
        .reserve(HTTP_BYTES)
        .inspect_err(|error| session.log_close(&error.to_string()));
    let (Some(mut slot), Ok(_buffers)) = (slot, buffers) else {
        return;
    };
    let connection = HttpConnection::new(session.clone(), "Service Bus administration", "TOKEN");
    let activity = slot.activity();
    let service = service_fn(|request| {
        let response = administration::respond(&core, (&connection, &activity), request);
        response
            .map(|response| response.map(Full::new))
            .never_error()
            .boxed()
    });
    let stream = TokioIo::new(tokio::io::join(reader, writer));
    let served = http1::Builder::new()
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(stream, service);
    tokio::select! {
        ended = served => if let Some(error) = ended.err().filter(hyper::Error::is_parse) {
            session.log_close(&error.to_string());
        },
        _ = session.ended() => {}
        () = slot.expired() => session.log_close(&slot.expiry_reason()),
        () = connection.closed() => {}
    }
}
