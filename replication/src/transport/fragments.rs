//! Keeps the frames of a slow line short, and splits the messages that do not fit into one.

use super::{ENVELOPE_BYTES, MESSAGE_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_proto_peer::peer::{Fragment, Message, message::Body};

/// Every other group waits while a frame is written.
const FRAME_TIME: Duration = Duration::from_millis(60);
const FRAME_BYTES_MIN: usize = 32 << 10;

/// The limit for the next frame, after one of `bytes` was written under `limit`.
pub fn next_frame_bytes(limit: usize, bytes: usize, took: Duration) -> usize {
    let in_time = bytes as f64 * FRAME_TIME.as_secs_f64() / took.as_secs_f64().max(1e-6);
    match bytes < limit / 2 {
        true => limit,
        false => (in_time as usize)
            .min(limit + limit / 8)
            .clamp(FRAME_BYTES_MIN, ENVELOPE_BYTES),
    }
}

/// Returns the first `bytes` of a message or of its last fragment, and the rest.
pub fn split(message: Message, bytes: usize) -> (Message, Message) {
    let mut rest = match &message.body {
        Some(Body::Fragment(fragment)) => fragment.part.clone(),
        _ => Bytes::from(message.encode_to_vec()),
    };
    let fragment = |part, is_last| Message {
        group: message.group,
        request: 0,
        body: Some(Body::Fragment(Fragment { part, is_last })),
    };
    (
        fragment(rest.split_to(bytes.min(rest.len())), false),
        fragment(rest, true),
    )
}

#[derive(Debug, thiserror::Error)]
#[error("the fragments of a message are malformed or too large")]
pub struct BadFragments;

/// The incomplete messages of an incoming connection.
#[derive(Default)]
pub struct Reassembly {
    by_group: BTreeMap<u64, BytesMut>,
    bytes: usize,
}

impl Reassembly {
    /// Returns a whole message, unless `message` is a fragment before the last.
    pub fn receive(&mut self, message: Message) -> Result<Option<Message>, BadFragments> {
        let Some(Body::Fragment(fragment)) = &message.body else {
            return Ok(Some(message));
        };
        self.bytes += fragment.part.len();
        if self.bytes > MESSAGE_BYTES_MAX {
            return Err(BadFragments);
        }
        let mut encoded = self.by_group.remove(&message.group).unwrap_or_default();
        encoded.extend_from_slice(&fragment.part);
        if !fragment.is_last {
            self.by_group.insert(message.group, encoded);
            return Ok(None);
        }
        self.bytes -= encoded.len();
        // The entries are copied, so that they do not keep the spare capacity in memory.
        Message::decode(&encoded[..])
            .map(Some)
            .map_err(|_| BadFragments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_proto_peer::peer::Probe;

    #[test]
    fn frames_follow_the_line_in_both_directions() {
        let settled = |from, rate: f64| {
            let took = |bytes| Duration::from_secs_f64(bytes as f64 / rate);
            (0..50).fold(from, |limit, _| next_frame_bytes(limit, limit, took(limit)))
        };
        assert!((149_000..151_000).contains(&settled(ENVELOPE_BYTES, 2.5e6)));
        assert_eq!(settled(FRAME_BYTES_MIN, 1e8), ENVELOPE_BYTES);
        assert_eq!(
            next_frame_bytes(ENVELOPE_BYTES, 100, 9 * FRAME_TIME),
            ENVELOPE_BYTES
        );
    }

    proptest! {
        #[test]
        fn fragments_restore_their_message(
            padding in any::<Vec<u8>>(),
            sizes in prop::collection::vec(0..50_usize, 0..6),
        ) {
            let body = Some(Body::Probe(Probe { padding: padding.into() }));
            let whole = Message { group: 7, request: 9, body };
            let (mut rest, mut reassembly) = (whole.clone(), Reassembly::default());
            for size in sizes {
                let first;
                (first, rest) = split(rest, size);
                prop_assert_eq!(reassembly.receive(first)?, None);
            }
            prop_assert_eq!(reassembly.receive(rest)?, Some(whole));
            prop_assert_eq!(reassembly.bytes, 0);
        }
    }
}
