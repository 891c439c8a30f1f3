//! Decides on a client's upgrade request.

use crate::Endpoint;
use crate::origin::Sender;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub const REQUEST_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
/// RFC 6455, section 1.3.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const BAD_REQUEST: &str = "400 Bad Request";

/// Returns the HTTP response and the chosen subprotocol, or the response that refuses the request.
/// `origins` is as for [`accept`](crate::accept).
pub fn respond(
    request: &[u8],
    endpoint: &Endpoint,
    origins: &str,
) -> Result<(String, Option<&'static str>), String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut headers);
    if !parsed
        .parse(request)
        .is_ok_and(|status| status.is_complete())
    {
        return Err(refusal(
            BAD_REQUEST,
            "The request is malformed or too large",
        ));
    }
    let path = parsed.path.and_then(|target| target.split('?').next());
    if !endpoint.paths.contains(&path.unwrap_or_default()) {
        let reason = format!("Use the path {}", endpoint.paths.join(" or "));
        return Err(refusal("404 Not Found", &reason));
    }
    let values = |name: &'static str| {
        let named = parsed
            .headers
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name));
        let texts = named.filter_map(|header| str::from_utf8(header.value).ok());
        texts.flat_map(|text| text.split(',')).map(str::trim)
    };
    let has = |name, token: &str| values(name).any(|value| value.eq_ignore_ascii_case(token));
    let is_upgrade = (parsed.method, parsed.version) == (Some("GET"), Some(1))
        && has("upgrade", "websocket")
        && has("connection", "upgrade")
        && has("sec-websocket-version", "13");
    if !is_upgrade {
        return Err(refusal(
            "426 Upgrade Required",
            "This port serves only WebSocket",
        ));
    }
    let first = |name| values(name).next().unwrap_or_default();
    let sender = |origin| Sender {
        origin,
        host: first("host"),
        user_agent: first("user-agent"),
    };
    if !values("origin").all(|origin| sender(origin).is_admitted(origins)) {
        return Err(refusal(
            "403 Forbidden",
            "This listener has no SASL, so the page's origin must be in websocket.origins",
        ));
    }
    let is_nonce = |key: &&str| STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16);
    let Some(key) = values("sec-websocket-key").find(is_nonce) else {
        return Err(refusal(BAD_REQUEST, "Sec-WebSocket-Key is invalid"));
    };
    let offered: Vec<_> = values("sec-websocket-protocol").collect();
    let chosen = endpoint
        .subprotocols
        .iter()
        .find(|name| offered.contains(name));
    if chosen.is_none() && !offered.is_empty() {
        let reason = format!("Use the subprotocol {}", endpoint.subprotocols.join(" or "));
        return Err(refusal(BAD_REQUEST, &reason));
    }
    let proof = digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        format!("{key}{KEY_SUFFIX}").as_bytes(),
    );
    let response = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\n{}\r\n",
        STANDARD.encode(proof),
        chosen.map_or(String::new(), |name| format!(
            "Sec-WebSocket-Protocol: {name}\r\n"
        )),
    );
    Ok((response, chosen.copied()))
}

fn refusal(status: &str, reason: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nSec-WebSocket-Version: 13\r\n\
         Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{reason}\n",
        reason.len() + 1
    )
}
