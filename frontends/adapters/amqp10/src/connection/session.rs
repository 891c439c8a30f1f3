//! The state of a session: its transfer windows, and the deliveries that the client has not
//! settled.
//!
//! The broker uses the client's channel and handle numbers as its own. All counters are serial
//! numbers, which wrap around.

use crate::codec::descriptor::{BEGIN, DISPOSITION, FLOW, TRANSFER};
use crate::codec::{Frame, FrameKind, Item};
use crate::node::Receipt;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_messaging::budget::Charge;
use tidelog_messaging::status::Status;

/// The session window that the broker announces. It never limits a client, because link credit and
/// the socket already do.
const WINDOW: u32 = i32::MAX as u32;
/// The space that a `transfer` frame needs in addition to its payload.
const TRANSFER_OVERHEAD_BYTES: usize = 96;

/// Returns what remains of a window or a credit of `granted`, which the peer granted when it had
/// seen `seen` of the `count` transfers so far.
pub fn remaining(granted: u32, seen: u32, count: u32) -> u32 {
    granted.saturating_sub((count.wrapping_sub(seen) as i32).max(0) as u32)
}

/// The sender of the frames of one channel.
pub struct Channel {
    pub status: Arc<Status>,
    pub number: u16,
}

impl Channel {
    pub fn send(&self, code: u64, fields: Vec<Item>) {
        self.send_with(code, fields, Bytes::new());
    }

    fn send_with(&self, code: u64, fields: Vec<Item>, payload: Bytes) {
        let frame = Frame {
            channel: self.number,
            performative: Item::composite(code, fields),
            payload,
        };
        self.status
            .output
            .send(|out| frame.encode(FrameKind::Amqp, out));
    }

    /// Settles a range of deliveries.
    pub fn settle(&self, is_receiver: bool, (first, last): (u32, u32), state: Item) {
        self.send(
            DISPOSITION,
            vec![
                is_receiver.into(),
                first.into(),
                last.into(),
                true.into(),
                state,
                false.into(),
            ],
        );
    }
}

/// A delivery whose frames are being sent.
pub struct Transfer {
    pub handle: u32,
    pub id: u32,
    pub tag: Bytes,
    pub is_settled: bool,
    pub rest: Bytes,
}

pub struct Session {
    pub channel: Channel,
    /// The serial numbers of the links, by handle.
    pub links: BTreeMap<u32, u64>,
    /// The unsettled deliveries by delivery id, each with the serial number of its link.
    pub unsettled: BTreeMap<u32, (u64, Receipt)>,
    pub next_incoming_id: u32,
    pub next_delivery_id: u32,
    /// The number of frames that the client still accepts.
    pub window: u32,
    next_outgoing_id: u32,
    _memory: Charge,
    pub unsettled_memory: Charge,
}

impl Session {
    pub fn begin(channel: Channel, begin: &Item, memory: Charge) -> Session {
        let mut fields = vec![
            Item::U16(channel.number),
            Item::U32(0),
            WINDOW.into(),
            WINDOW.into(),
            begin.at(4).uint().unwrap_or(u32::MAX).into(),
        ];
        // The list is padded, because some clients need all fields of a performative.
        fields.resize(8, Item::Null);
        channel.send(BEGIN, fields);
        Session {
            channel,
            links: BTreeMap::new(),
            unsettled: BTreeMap::new(),
            next_incoming_id: begin.at(1).uint().unwrap_or(0),
            next_delivery_id: 0,
            window: begin.at(2).uint().unwrap_or(0),
            next_outgoing_id: 0,
            unsettled_memory: memory.account().lasting(),
            _memory: memory,
        }
    }

    pub fn update_window(&mut self, flow: &Item) {
        let number = |field| flow.at(field).uint().unwrap_or(0);
        self.window = remaining(number(1), number(0), self.next_outgoing_id);
    }

    /// Sends a `flow` frame. `link` has the handle, the delivery count and the credit of a link, if
    /// the frame is for one.
    pub fn send_flow(&self, link: Option<[u32; 3]>, is_drained: bool) {
        let session = [self.next_incoming_id, WINDOW, self.next_outgoing_id, WINDOW];
        let mut fields: Vec<Item> = session
            .into_iter()
            .chain(link.into_iter().flatten())
            .map(Item::U32)
            .collect();
        fields.resize(8, Item::Null);
        fields.extend([is_drained.into(), false.into(), Item::Null]);
        self.channel.send(FLOW, fields);
    }

    /// Sends the frames of a transfer. Returns the rest of the transfer if the window closes before
    /// its last frame.
    pub fn send(&mut self, mut transfer: Transfer, frame_bytes_max: usize) -> Option<Transfer> {
        while self.window > 0 {
            (self.window, self.next_outgoing_id) =
                (self.window - 1, self.next_outgoing_id.wrapping_add(1));
            let part = transfer.rest.split_to(
                transfer
                    .rest
                    .len()
                    .min(frame_bytes_max - TRANSFER_OVERHEAD_BYTES),
            );
            let has_more = !transfer.rest.is_empty();
            let fields = vec![
                transfer.handle.into(),
                transfer.id.into(),
                Item::Binary(transfer.tag.clone()),
                Item::U32(0),
                transfer.is_settled.into(),
                has_more.into(),
                Item::Null,
                Item::Null,
                false.into(),
                false.into(),
                false.into(),
            ];
            self.channel.send_with(TRANSFER, fields, part);
            if !has_more {
                return None;
            }
        }
        Some(transfer)
    }

    /// Removes a range of deliveries, and returns their ids and receipts for each link.
    pub fn take_unsettled(
        &mut self,
        first: u32,
        last: u32,
    ) -> BTreeMap<u64, (Vec<u32>, Vec<Receipt>)> {
        let ranges = match first <= last {
            true => [Some(first..=last), None],
            false => [Some(first..=u32::MAX), Some(0..=last)],
        };
        let mut by_link = BTreeMap::<u64, (Vec<u32>, Vec<Receipt>)>::new();
        for range in ranges
            .into_iter()
            .flatten()
            .filter(|_| last.wrapping_sub(first) <= WINDOW)
        {
            for (id, (link, receipt)) in self.unsettled.extract_if(range, |_, _| true) {
                by_link.entry(link).or_default().extend([(id, receipt)]);
            }
        }
        by_link
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::DeliveryId;

    #[test]
    fn credit_and_ranges_of_deliveries_wrap() {
        assert_eq!(
            (
                remaining(10, u32::MAX - 1, 2),
                remaining(3, u32::MAX - 1, 2)
            ),
            (6, 0)
        );
        let mut session = Session::begin(
            Channel {
                status: Status::new(&Default::default()),
                number: 0,
            },
            &Item::Null,
            Charge::default(),
        );
        let receipt = Receipt {
            id: DeliveryId {
                partition: 0,
                offset: 0,
                count: 1,
            },
            generation: 0,
        };
        session
            .unsettled
            .extend([u32::MAX - 1, u32::MAX, 0, 1].map(|id| (id, (7, receipt))));
        assert!(session.take_unsettled(1, 0).is_empty());
        assert_eq!(session.take_unsettled(u32::MAX, 0)[&7].0, [u32::MAX, 0]);
    }
}
