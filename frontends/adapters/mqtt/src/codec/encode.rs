//! Encodes MQTT packets.

use super::wire::{insert_length, put_binary};
use super::{BRIDGE_FLAG, Connect, Packet, Properties, Publish, Reason, Version};

impl Packet {
    /// Appends the encoded packet to `out`. The packet's strings must satisfy
    /// [`is_text`](super::is_text).
    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        let start = out.len();
        out.push(0);
        out[start] = self.put_body(version, out);
        insert_length(start + 1, out);
    }

    /// Appends the variable header and the payload to `out`, and returns the first byte of the
    /// fixed header.
    fn put_body(&self, version: Version, out: &mut Vec<u8>) -> u8 {
        let (is_v5, none) = (version == Version::V5, Properties::default());
        let mut put_header = |id: &u16, properties: &Properties| {
            out.extend(id.to_be_bytes());
            put_properties(properties, version, out);
        };
        match self {
            Packet::Connect(connect) => put_connect(connect, out),
            Packet::ConnAck {
                has_session,
                reason,
                properties,
            } => {
                out.extend([u8::from(*has_session), reason.0]);
                put_properties(properties, version, out);
                0x20
            }
            Packet::Publish(publish) => put_publish(publish, version, out),
            Packet::Ack(kind, id, reason) => {
                out.extend(id.to_be_bytes());
                if is_v5 && *reason != Reason::SUCCESS {
                    out.extend([reason.0, 0]);
                }
                *kind as u8
            }
            Packet::Subscribe {
                id,
                properties,
                filters,
            } => {
                put_header(id, properties);
                for (filter, options) in filters {
                    put_binary(filter, out);
                    out.push(options.0);
                }
                0x82
            }
            Packet::SubAck(id, reasons) => {
                put_header(id, &none);
                out.extend(reasons.iter().map(|reason| reason.0));
                0x90
            }
            Packet::Unsubscribe(id, filters) => {
                put_header(id, &none);
                filters.iter().for_each(|filter| put_binary(filter, out));
                0xa2
            }
            Packet::UnsubAck(id, reasons) => {
                put_header(id, &none);
                out.extend(reasons.iter().filter(|_| is_v5).map(|reason| reason.0));
                0xb0
            }
            Packet::PingReq => 0xc0,
            Packet::PingResp => 0xd0,
            Packet::Disconnect(reason, properties) => {
                out.extend(is_v5.then_some(reason.0));
                put_properties(properties, version, out);
                0xe0
            }
        }
    }
}

fn put_properties(properties: &Properties, version: Version, out: &mut Vec<u8>) {
    if version == Version::V5 {
        properties.encode(out);
    }
}

fn put_publish(publish: &Publish, version: Version, out: &mut Vec<u8>) -> u8 {
    put_binary(&publish.topic, out);
    if publish.qos > 0 {
        out.extend(publish.id.to_be_bytes());
    }
    put_properties(&publish.properties, version, out);
    out.extend_from_slice(&publish.payload);
    0x30 | u8::from(publish.is_duplicate) << 3 | publish.qos << 1 | u8::from(publish.is_retained)
}

fn put_connect(connect: &Connect, out: &mut Vec<u8>) -> u8 {
    let will_flags = |will: &Publish| 4 | will.qos << 3 | u8::from(will.is_retained) << 5;
    let flags = u8::from(connect.is_clean) << 1
        | connect.will.as_ref().map_or(0, will_flags)
        | u8::from(connect.password.is_some()) << 6
        | u8::from(connect.user.is_some()) << 7;
    put_binary(connect.version.protocol_name(), out);
    let bridge_flag = if connect.is_bridge { BRIDGE_FLAG } else { 0 };
    out.extend([connect.version as u8 | bridge_flag, flags]);
    out.extend(connect.keep_alive_seconds.to_be_bytes());
    put_properties(&connect.properties, connect.version, out);
    put_binary(&connect.client_id, out);
    if let Some(will) = &connect.will {
        put_properties(&will.properties, connect.version, out);
        put_binary(&will.topic, out);
        put_binary(&will.payload, out);
    }
    connect.user.iter().for_each(|user| put_binary(user, out));
    connect
        .password
        .iter()
        .for_each(|password| put_binary(password, out));
    0x10
}
