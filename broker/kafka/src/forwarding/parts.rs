//! Responses that are too large for one message between brokers. The responding broker keeps them
//! and the caller fetches one part at a time, so that other messages can interleave.

use super::MESSAGE_BYTES_MAX;
use crate::wire::response::EncodedResponse;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

/// How long a response is kept without its next part being fetched.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of kept responses. The longest idle one is evicted. Their records take no memory,
/// because they are in the log files.
const COUNT_MAX: usize = 16;

/// Responses with parts that have not been fetched yet.
#[derive(Default)]
pub struct PendingResponses(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    last: u64,
    responses: BTreeMap<u64, (EncodedResponse, Instant)>,
}

/// One part of a response.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Part {
    pub bytes: Bytes,
    /// Number of bytes that follow this part.
    pub left: usize,
}

impl Part {
    /// The part of `reply` that starts at byte `from`.
    ///
    /// # Errors
    /// Fails if fetched records cannot be read from their file.
    pub fn of(reply: &EncodedResponse, from: usize) -> io::Result<Part> {
        let left = reply.len().saturating_sub(from);
        let mut bytes = BytesMut::zeroed(left.min(MESSAGE_BYTES_MAX));
        let (mut skip, mut rest) = (from, &mut bytes[..]);
        for piece in &reply.slices {
            let skipped = skip.min(piece.len());
            let filled;
            (filled, rest) = rest.split_at_mut(rest.len().min(piece.len() - skipped));
            piece.copy_to(skipped, filled)?;
            skip -= skipped;
        }
        Ok(Part {
            left: left - bytes.len(),
            bytes: bytes.freeze(),
        })
    }
}

impl PendingResponses {
    /// Keeps a response and returns its ID.
    pub fn keep(&self, reply: EncodedResponse) -> u64 {
        let mut kept = self.0.lock();
        let kept = &mut *kept;
        kept.responses
            .retain(|_, (_, used)| used.elapsed() < IDLE_MAX);
        if kept.responses.len() >= COUNT_MAX {
            let idle = kept.responses.iter().min_by_key(|(_, (_, used))| *used);
            let idle = idle.map(|(number, _)| *number);
            idle.map(|number| kept.responses.remove(&number));
        }
        kept.last += 1;
        kept.responses.insert(kept.last, (reply, Instant::now()));
        kept.last
    }

    /// The part of a response that starts at byte `from`. Fetching the last part removes the
    /// response. Returns `None` if it is no longer kept, or cannot be read.
    pub fn part(&self, number: u64, from: usize) -> Option<Part> {
        let mut kept = self.0.lock();
        let (reply, used) = kept.responses.get_mut(&number)?;
        *used = Instant::now();
        let part = Part::of(reply, from).ok()?;
        if part.left == 0 {
            kept.responses.remove(&number);
        }
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(pieces: &[usize]) -> EncodedResponse {
        let pieces = pieces.iter().zip(1..);
        let pieces = pieces.map(|(&length, byte)| Bytes::from(vec![byte; length]).into());
        EncodedResponse {
            slices: pieces.collect(),
        }
    }

    #[test]
    fn parts_reassemble_to_the_response() {
        let pieces = [4, MESSAGE_BYTES_MAX - 1, 0, 2 * MESSAGE_BYTES_MAX, 7];
        let whole = reply(&pieces).to_bytes().expect("in memory");
        let pending = PendingResponses::default();
        let number = pending.keep(reply(&pieces));
        let mut fetched = Vec::new();
        loop {
            let part = pending
                .part(number, fetched.len())
                .expect("the response is kept");
            assert!(part.bytes.len() <= MESSAGE_BYTES_MAX);
            fetched.extend_from_slice(&part.bytes);
            assert_eq!(part.left, whole.len() - fetched.len());
            if part.left == 0 {
                break;
            }
        }
        assert!(fetched == whole, "the reassembled response differs");
        assert_eq!(pending.part(number, 0), None);
    }

    #[test]
    fn unfetched_responses_are_evicted() {
        let pending = PendingResponses::default();
        let numbers: Vec<u64> = (0..=COUNT_MAX).map(|_| pending.keep(reply(&[9]))).collect();
        assert_eq!(pending.part(numbers[0], 0), None);
        assert!(pending.part(numbers[COUNT_MAX], 0).is_some());
    }
}
