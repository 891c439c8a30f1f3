//! Decodes MQTT packets from the bytes that a client has sent.

use super::properties::Place;
use super::wire::{Reader, require, varint};
use super::{AckKind, BRIDGE_FLAG, Connect, Options, Packet, Properties, Publish, Reason, Version};
use bytes::BytesMut;

/// The maximum number of topic filters in one SUBSCRIBE or UNSUBSCRIBE packet.
const FILTERS_MAX: usize = 2048;

/// Takes the next packet from `input`, or returns `None` if the packet is incomplete. A CONNECT
/// packet is decoded with the version that it states, not with `version`.
///
/// # Errors
///
/// Returns the reason code with which to disconnect the client. A packet of more than `bytes_max`
/// bytes fails as soon as its fixed header has arrived.
pub fn decode(
    input: &mut BytesMut,
    version: Version,
    bytes_max: usize,
) -> Result<Option<Packet>, Reason> {
    let Some((length, width)) = varint(input.get(1..).unwrap_or_default())? else {
        return Ok(None);
    };
    let total = 1 + width + length;
    require(total <= bytes_max, Reason::TOO_LARGE)?;
    if input.len() < total {
        return Ok(None);
    }
    let mut reader = Reader(input.split_to(total).freeze());
    let first = reader.take(1 + width)?[0];
    let mut body = Body { reader, version };
    let packet = body.packet(first)?;
    require(body.reader.0.is_empty(), Reason::MALFORMED)?;
    Ok(Some(packet))
}

struct Body {
    reader: Reader,
    version: Version,
}

impl Body {
    fn packet(&mut self, first: u8) -> Result<Packet, Reason> {
        // Version 3.1 sets DUP in a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE.
        let is_repeated = self.version == Version::V31 && matches!(first, 0x6a | 0x8a | 0xaa);
        Ok(match first - 8 * u8::from(is_repeated) {
            0x10 => Packet::Connect(Box::new(self.connect()?)),
            0x20 => Packet::ConnAck {
                has_session: self.reader.u8()? == 1,
                reason: Reason(self.reader.u8()?),
                properties: self.properties(Place::ConnAck)?,
            },
            0x30..0x40 => Packet::Publish(self.publish(first)?),
            0x40 => self.ack(AckKind::PubAck)?,
            0x50 => self.ack(AckKind::PubRec)?,
            0x62 => self.ack(AckKind::PubRel)?,
            0x70 => self.ack(AckKind::PubComp)?,
            0x82 => Packet::Subscribe {
                id: self.id()?,
                properties: self.properties(Place::Subscribe)?,
                filters: self.list(Body::subscription)?,
            },
            0x90 => Packet::SubAck(self.id()?, self.reasons()?),
            0xa2 => {
                let (id, _) = (self.id()?, self.properties(Place::Unsubscribe)?);
                Packet::Unsubscribe(id, self.list(|body| body.reader.text())?)
            }
            0xb0 if self.version != Version::V5 => Packet::UnsubAck(self.id()?, Vec::new()),
            0xb0 => Packet::UnsubAck(self.id()?, self.reasons()?),
            0xc0 => Packet::PingReq,
            0xd0 => Packet::PingResp,
            0xe0 => {
                let (reason, properties) = self.outcome(Place::Disconnect)?;
                Packet::Disconnect(reason, properties)
            }
            // This is an AUTH packet, which is only allowed if the connection uses an
            // authentication method.
            0xf0 => return Err(Reason::PROTOCOL_ERROR),
            _ => return Err(Reason::MALFORMED),
        })
    }

    fn id(&mut self) -> Result<u16, Reason> {
        Some(self.reader.u16()?)
            .filter(|id| *id != 0)
            .ok_or(Reason::PROTOCOL_ERROR)
    }

    fn properties(&mut self, place: Place) -> Result<Properties, Reason> {
        match self.version {
            Version::V31 | Version::V311 => Ok(Properties::default()),
            Version::V5 => Properties::decode(&mut self.reader, place),
        }
    }

    /// Reads the reason code and the properties at the end of a packet. The sender may omit both.
    fn outcome(&mut self, place: Place) -> Result<(Reason, Properties), Reason> {
        Ok(match (self.version, self.reader.0.len()) {
            (Version::V31 | Version::V311, _) | (_, 0) => (Reason::SUCCESS, Properties::default()),
            (_, 1) => (Reason(self.reader.u8()?), Properties::default()),
            _ => (Reason(self.reader.u8()?), self.properties(place)?),
        })
    }

    fn ack(&mut self, kind: AckKind) -> Result<Packet, Reason> {
        Ok(Packet::Ack(kind, self.id()?, self.outcome(Place::Ack)?.0))
    }

    fn list<T>(&mut self, item: fn(&mut Body) -> Result<T, Reason>) -> Result<Vec<T>, Reason> {
        let mut items = Vec::new();
        while !self.reader.0.is_empty() {
            require(items.len() < FILTERS_MAX, Reason::TOO_LARGE)?;
            items.push(item(self)?);
        }
        require(!items.is_empty(), Reason::PROTOCOL_ERROR).map(|()| items)
    }

    fn reasons(&mut self) -> Result<Vec<Reason>, Reason> {
        self.properties(Place::Ack)?;
        self.list(|body| body.reader.u8().map(Reason))
    }

    fn subscription(&mut self) -> Result<(String, Options), Reason> {
        let (filter, options) = (self.reader.text()?, Options(self.reader.u8()?));
        let limit = if self.version == Version::V5 { 0x30 } else { 3 };
        require(options.0 < limit && options.qos() < 3, Reason::MALFORMED)?;
        Ok((filter, options))
    }

    fn publish(&mut self, first: u8) -> Result<Publish, Reason> {
        let (qos, is_duplicate) = (first >> 1 & 3, first & 8 != 0);
        require(qos < 3 && (qos > 0 || !is_duplicate), Reason::MALFORMED)?;
        Ok(Publish {
            topic: self.reader.text()?,
            id: if qos > 0 { self.id()? } else { 0 },
            qos,
            is_retained: first & 1 != 0,
            is_duplicate,
            properties: self.properties(Place::Publish)?,
            payload: std::mem::take(&mut self.reader.0),
        })
    }

    fn connect(&mut self) -> Result<Connect, Reason> {
        let (name, level) = (self.reader.text()?, self.reader.u8()?);
        self.version = match (&*name, level) {
            ("MQIsdp", 3 | 0x83) => Version::V31,
            ("MQTT", 4 | 0x84) => Version::V311,
            ("MQTT", 5) => Version::V5,
            ("MQTT" | "MQIsdp", _) => return Err(Reason::UNSUPPORTED_VERSION),
            _ => return Err(Reason::MALFORMED),
        };
        let flags = self.reader.u8()?;
        let [
            is_reserved,
            is_clean,
            has_will,
            is_retained,
            has_password,
            has_user,
        ] = [0, 1, 2, 5, 6, 7].map(|bit| flags >> bit & 1 == 1);
        let qos = flags >> 3 & 3;
        let is_valid = !is_reserved
            && if has_will {
                qos < 3
            } else {
                qos == 0 && !is_retained
            }
            && (has_user || !has_password || self.version == Version::V5);
        // Version 3.1 ignores unused flags, and allows the packet to end before the credentials
        // that its flags announce.
        let is_lenient = self.version == Version::V31;
        require(
            is_valid || is_lenient && !(has_will && qos == 3),
            Reason::MALFORMED,
        )?;
        let is_present = |body: &Body, flag| flag && !(is_lenient && body.reader.0.is_empty());
        Ok(Connect {
            version: self.version,
            is_bridge: level & BRIDGE_FLAG != 0,
            is_clean,
            keep_alive_seconds: self.reader.u16()?,
            properties: self.properties(Place::Connect)?,
            client_id: self.reader.text()?,
            will: has_will.then(|| self.will(qos, is_retained)).transpose()?,
            user: is_present(self, has_user)
                .then(|| self.reader.text())
                .transpose()?,
            password: is_present(self, has_password)
                .then(|| self.reader.binary())
                .transpose()?,
        })
    }

    fn will(&mut self, qos: u8, is_retained: bool) -> Result<Publish, Reason> {
        Ok(Publish {
            properties: self.properties(Place::Will)?,
            topic: self.reader.text()?,
            payload: self.reader.binary()?,
            qos,
            is_retained,
            ..Publish::default()
        })
    }
}
