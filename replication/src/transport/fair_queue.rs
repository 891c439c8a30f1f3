//! Orders the messages of a connection, so that the groups take turns by bytes (self-clocked fair
//! queueing). The messages of one group keep their order.

use prost::Message as _;
use std::collections::BTreeMap;
use tidelog_proto_peer::peer::{Message, message::Body};

/// A group that has sent less than the others may put this many bytes ahead of all of theirs.
const CREDIT_BYTES: u64 = 256 << 10;

/// A message's position in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Turn {
    /// The bytes that each busy group will have sent when this message is complete.
    finish: u64,
    sequence: u64,
}

pub struct Queued {
    pub message: Message,
    pub bytes: usize,
}

impl From<Message> for Queued {
    fn from(message: Message) -> Queued {
        let bytes = message.encoded_len();
        Queued { message, bytes }
    }
}

#[derive(Default)]
pub struct FairQueue {
    messages: BTreeMap<Turn, Queued>,
    /// For each group that has had a message since the queue was empty, the finish of its last one.
    finishes: BTreeMap<u64, u64>,
    /// No new message begins before this point.
    floor: u64,
    sequence: u64,
    bytes: usize,
}

impl FairQueue {
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, message: Message) {
        if self.is_empty() {
            self.finishes.clear();
        }
        // It holds the appends of several groups, so it neither overtakes nor is overtaken.
        let is_barrier = matches!(message.body, Some(Body::Relayed(_)));
        if is_barrier && let Some((last, _)) = self.messages.last_key_value() {
            self.floor = self.floor.max(last.finish);
        }
        let queued = Queued::from(message);
        let finish = self.finishes.entry(queued.message.group).or_default();
        *finish = self.floor.max(*finish) + queued.bytes as u64;
        if is_barrier {
            self.floor = *finish;
        }
        self.sequence += 1;
        let (finish, sequence) = (*finish, self.sequence);
        self.insert(Turn { finish, sequence }, queued);
    }

    /// Takes the next message, unless it has more than `bytes_max`.
    pub fn pop(&mut self, bytes_max: usize) -> Option<(Turn, Queued)> {
        let first = self.messages.first_entry();
        let (turn, queued) = first
            .filter(|first| first.get().bytes <= bytes_max)?
            .remove_entry();
        self.floor = self.floor.max(turn.finish.saturating_sub(CREDIT_BYTES));
        self.bytes -= queued.bytes;
        Some((turn, queued))
    }

    /// Also returns the rest of the message that was taken last.
    pub fn insert(&mut self, turn: Turn, queued: Queued) {
        self.bytes += queued.bytes;
        self.messages.insert(turn, queued);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_proto_peer::peer::Probe;

    fn message(group: u64, request: u64, bytes: usize) -> Message {
        let padding = vec![0; bytes].into();
        let body = Some(match group {
            0 => Body::Relayed(Default::default()),
            _ => Body::Probe(Probe { padding }),
        });
        Message {
            group,
            request,
            body,
        }
    }

    fn pop(queue: &mut FairQueue) -> Option<Message> {
        Some(queue.pop(usize::MAX)?.1.message)
    }

    #[test]
    fn a_quiet_group_overtakes_a_burst_without_starving_it() {
        let mut queue = FairQueue::default();
        (0..12).for_each(|at| queue.push(message(1 + at / 4, at, 1 << 20)));
        assert_eq!(pop(&mut queue).unwrap().group, 1);
        let sent = (0..2_000).map(|request| {
            queue.push(message(9, request, 1_000));
            pop(&mut queue).unwrap().group
        });
        let mut sent: Vec<u64> = sent.collect();
        sent.dedup();
        assert_eq!(sent, [9, 2, 3, 9, 1, 2, 3, 9]);
    }

    proptest! {
        #[test]
        fn each_group_and_the_relay_keep_their_order(
            steps in prop::collection::vec((0..5_u64, 0..20_u32, any::<bool>()), 0..60),
        ) {
            let (mut queue, mut sent) = (FairQueue::default(), Vec::new());
            for (request, (group, exponent, pops)) in (0..).zip(&steps) {
                queue.push(message(*group, request, 1 << exponent));
                sent.extend(pops.then(|| pop(&mut queue)).flatten());
            }
            sent.extend(std::iter::from_fn(|| pop(&mut queue)));
            prop_assert_eq!((sent.len(), queue.bytes()), (steps.len(), 0));
            for (at, first) in sent.iter().enumerate() {
                for later in &sent[at + 1..] {
                    let is_ordered = first.group == later.group || first.group.min(later.group) == 0;
                    prop_assert!(!is_ordered || first.request < later.request);
                }
            }
        }
    }
}
