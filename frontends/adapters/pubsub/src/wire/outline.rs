//! Measures a `PublishRequest` without decoding it, because an empty message or attribute takes
//! sixty times its size once it is decoded.

use crate::status::{Result, invalid, require};
use prost::encoding::{WireType, decode_key, decode_varint};

const TOPIC: u32 = 1;
const MESSAGES: u32 = 2;
const ATTRIBUTES: u32 = 2;
const MESSAGES_MAX: usize = 1000;
const ATTRIBUTES_MAX: usize = 100;
/// The estimated memory of a decoded message, without its bytes.
const MESSAGE_BYTES: usize = 1024;
/// The estimated memory of a decoded attribute, without its bytes.
const ATTRIBUTE_BYTES: usize = 192;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outline<'a> {
    pub topic: &'a str,
    /// The number of bytes that decoding the request allocates.
    pub decoded_bytes: usize,
}

/// Calls `visit` with the number and the content of each field that has a length.
fn each_field<'a>(
    mut rest: &'a [u8],
    mut visit: impl FnMut(u32, &'a [u8]) -> Result<()>,
) -> Result<()> {
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest)?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut rest).map(|_| 0)?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => decode_varint(&mut rest)? as usize,
            WireType::StartGroup | WireType::EndGroup => {
                return Err(invalid("the request has a group"));
            }
        };
        let (content, after) =
            (rest.split_at_checked(length)).ok_or_else(|| invalid("a field is truncated"))?;
        if wire_type == WireType::LengthDelimited {
            visit(number, content)?;
        }
        rest = after;
    }
    Ok(())
}

impl Outline<'_> {
    /// Measures a request. Fails if it has too many messages, or if a message has too many
    /// attributes.
    pub fn of(request: &[u8]) -> Result<Outline<'_>> {
        let count_rule = "a request must have 1 to 1000 messages";
        let (mut outline, mut messages) = (Outline::default(), 0);
        each_field(request, |number, content| {
            if number == TOPIC {
                outline.topic =
                    str::from_utf8(content).map_err(|_| invalid("the topic is not UTF-8"))?;
            } else if number == MESSAGES {
                messages += 1;
                require(messages <= MESSAGES_MAX, count_rule)?;
                outline.decoded_bytes += MESSAGE_BYTES + attribute_bytes(content)?;
            }
            Ok(())
        })?;
        require(messages > 0, count_rule).map(|()| outline)
    }
}

fn attribute_bytes(message: &[u8]) -> Result<usize> {
    let (mut count, mut bytes) = (0, 0);
    each_field(message, |number, content| {
        if number == ATTRIBUTES {
            (count, bytes) = (count + 1, bytes + ATTRIBUTE_BYTES + content.len());
        }
        require(
            count <= ATTRIBUTES_MAX,
            "a message may have at most 100 attributes",
        )
    })?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{PublishRequest, PubsubMessage};
    use prost::Message as _;

    fn request(messages: usize, attributes: usize) -> Vec<u8> {
        let message = PubsubMessage {
            attributes: (0..attributes)
                .map(|n| (n.to_string(), String::new()))
                .collect(),
            ..PubsubMessage::default()
        };
        let (topic, messages) = ("t".to_owned(), vec![message; messages]);
        PublishRequest { topic, messages }.encode_to_vec()
    }

    #[test]
    fn messages_and_attributes_are_counted_before_they_are_decoded() {
        let largest = request(MESSAGES_MAX, ATTRIBUTES_MAX);
        let outline = Outline::of(&largest).expect("within the limits");
        assert_eq!(outline.topic, "t");
        assert!(outline.decoded_bytes > MESSAGES_MAX * ATTRIBUTES_MAX * ATTRIBUTE_BYTES);
        for (messages, attributes) in [(0, 0), (MESSAGES_MAX + 1, 0), (1, ATTRIBUTES_MAX + 1)] {
            assert!(Outline::of(&request(messages, attributes)).is_err());
        }
        assert!(Outline::of(&largest[..largest.len() - 1]).is_err());
    }
}
