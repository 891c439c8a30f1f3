//! The packets of MQTT 3.1, 3.1.1 and 5. The versions before 5 omit properties, and most reason
//! codes.

mod decode;
mod encode;
mod properties;
#[cfg(test)]
mod tests;
mod wire;

pub use decode::decode;
pub use properties::{Properties, Property, id};
pub use wire::{Reason, is_text};

use bytes::Bytes;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Version {
    V31 = 3,
    #[default]
    V311 = 4,
    V5 = 5,
}

impl Version {
    /// Returns the protocol name that a CONNECT packet of this version carries.
    fn protocol_name(self) -> &'static str {
        match self {
            Version::V31 => "MQIsdp",
            Version::V311 | Version::V5 => "MQTT",
        }
    }
}

/// The bit that a Mosquitto bridge sets in the protocol level of the versions before 5.
const BRIDGE_FLAG: u8 = 0x80;

#[derive(Debug, Clone, PartialEq)]
pub enum Packet {
    Connect(Box<Connect>),
    /// A CONNACK packet. Before version 5, `reason` holds the return code of those versions.
    ConnAck {
        has_session: bool,
        reason: Reason,
        properties: Properties,
    },
    Publish(Publish),
    /// A PUBACK, PUBREC, PUBREL or PUBCOMP packet, with its packet id and its reason code.
    Ack(AckKind, u16, Reason),
    Subscribe {
        id: u16,
        properties: Properties,
        filters: Vec<(String, Options)>,
    },
    SubAck(u16, Vec<Reason>),
    Unsubscribe(u16, Vec<String>),
    UnsubAck(u16, Vec<Reason>),
    PingReq,
    PingResp,
    Disconnect(Reason, Properties),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckKind {
    PubAck = 0x40,
    PubRec = 0x50,
    PubRel = 0x62,
    PubComp = 0x70,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Connect {
    pub version: Version,
    /// Whether the client is another broker, whose subscriptions get the options No Local and
    /// Retain As Published.
    pub is_bridge: bool,
    pub client_id: String,
    pub is_clean: bool,
    pub keep_alive_seconds: u16,
    pub properties: Properties,
    pub will: Option<Publish>,
    pub user: Option<String>,
    pub password: Option<Bytes>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Publish {
    pub topic: String,
    /// The packet id, which is 0 at QoS 0.
    pub id: u16,
    pub qos: u8,
    pub is_retained: bool,
    pub is_duplicate: bool,
    pub properties: Properties,
    pub payload: Bytes,
}

/// The options of a subscription, as the byte that a SUBSCRIBE packet carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options(pub u8);

impl Options {
    /// Returns these options with No Local and Retain As Published set, as a bridge needs them.
    #[must_use]
    pub fn for_bridge(self) -> Options {
        Options(self.0 | 4 | 8)
    }

    pub fn qos(self) -> u8 {
        self.0 & 3
    }

    pub fn is_no_local(self) -> bool {
        self.0 & 4 != 0
    }

    pub fn retains_as_published(self) -> bool {
        self.0 & 8 != 0
    }

    pub fn wants_retained(self, is_new: bool) -> bool {
        matches!((self.0 >> 4, is_new), (0, _) | (1, true))
    }
}
