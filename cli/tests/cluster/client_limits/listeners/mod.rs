//! The table of listeners. A row has what a client of its protocol sends in each scenario, as bytes that
//! need not wait for any response.

mod amqp091;
mod amqp10;
mod http;
mod kafka;
mod mqtt;
mod text;

use super::site::Login;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tidelog_broker::config::Service;

pub type Script = Vec<u8>;

/// Who connects, and where.
pub struct Visit<'a> {
    pub login: &'a Login,
    pub address: SocketAddr,
    /// Differs between the connections of a scenario.
    pub number: usize,
}

type Writer = fn(&Visit) -> Script;

#[derive(Clone, Copy)]
pub struct Listener {
    pub name: &'static str,
    pub setting: &'static str,
    /// Authenticates, so that the broker responds with `welcome`.
    pub log_in: Writer,
    pub welcome: &'static [u8],
    /// The most that a client can make the broker keep without a login.
    pub without_login: Writer,
    /// The largest message, without its end.
    pub stalled_upload: Writer,
    /// Asks for many megabytes.
    pub large_reads: Writer,
    /// The largest legal request in its most expensive shape.
    pub expensive: Writer,
    /// The most subscriptions, consumers or waiting requests.
    pub consumers: Writer,
    /// Asks for one stored message. `None` if the listener has no byte quota.
    pub one_read: Option<Writer>,
    /// The subprotocol, if the scripts travel in WebSocket frames.
    pub websocket: Option<&'static str>,
}

pub const ALL: [Listener; 15] = [
    kafka::LISTENER,
    amqp091::LISTENER,
    amqp10::LISTENER,
    Listener {
        name: "AMQP 1.0 over WebSocket",
        websocket: Some("amqp"),
        ..amqp10::LISTENER
    },
    http::SERVICE_BUS,
    http::MANAGEMENT,
    mqtt::LISTENER,
    Listener {
        name: "MQTT over WebSocket",
        setting: "mqtt.websocket.listeners",
        websocket: Some("mqtt"),
        ..mqtt::LISTENER
    },
    http::PUBSUB,
    text::REDIS,
    http::SQS,
    text::STOMP,
    Listener {
        name: "STOMP over WebSocket",
        setting: "stomp.websocket.listeners",
        websocket: Some("v12.stomp"),
        ..text::STOMP
    },
    http::REST,
    http::REGISTRY,
];

impl Listener {
    pub fn is_on_http_port(&self) -> bool {
        self.setting == "http.listener"
    }

    pub fn framed(&self, script: &[u8]) -> Script {
        let Some(subprotocol) = self.websocket else {
            return script.to_vec();
        };
        let mut all = Vec::from(format!(
            "GET / HTTP/1.1\r\nhost: localhost\r\nupgrade: websocket\r\nconnection: upgrade\r\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n\
             sec-websocket-protocol: {subprotocol}\r\n\r\n"
        ));
        for part in script.chunks(60_000) {
            // A binary frame whose mask changes nothing.
            match part.len() {
                length @ ..126 => all.extend([0x82, 0x80 | length as u8]),
                length => all.extend([[0x82, 0xfe], (length as u16).to_be_bytes()].concat()),
            }
            all.extend([0; 4]);
            all.extend_from_slice(part);
        }
        all
    }
}

/// The rows whose names contain the variable `LISTENER`, or all.
pub fn selected() -> Vec<Listener> {
    let part = std::env::var("LISTENER").unwrap_or_default();
    ALL.into_iter()
        .filter(|row| row.name.contains(&part))
        .collect()
}

fn without_end(mut script: Script) -> Script {
    script.truncate(script.len() - 16);
    script
}

#[test]
fn every_listener_has_a_row() {
    let of_adapters = Service::ALL.map(Service::setting).into_iter();
    let expected = BTreeSet::from_iter(of_adapters.chain(["listeners", "http.listener"]));
    assert_eq!(BTreeSet::from(ALL.map(|row| row.setting)), expected);
}
