//! Delivers the messages of one subscription, and settles them.

use crate::error::{Result, failure};
use crate::frame::{Frame, Version};
use crate::message;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_amqp_base::arguments::STREAM_OFFSET;
use tidelog_amqp_base::composite::CompositeSubscriber;
use tidelog_messaging::budget::Account;
use tidelog_messaging::socket::DELIVERY_BACKLOG_BYTES;
use tidelog_messaging::status::Status;
use tidelog_messaging::{Connection as _, Delivery, DeliveryId, Outcome};
use tokio::sync::Notify;

/// The largest prefetch, which is also the limit for a subscription that sets no prefetch.
const PREFETCH_MAX: u32 = 65_535;
/// The maximum number of messages that are sent between two checks of the output backlog. It is
/// limited because each message repeats the id of the subscription.
const RUN_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckMode {
    Auto,
    Cumulative,
    Individual,
}

/// The acknowledgement mode and the prefetch that a `SUBSCRIBE` frame asks for.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    pub mode: AckMode,
    pub prefetch: u32,
}

impl Terms {
    pub fn of(frame: &Frame) -> Result<Terms> {
        let mode = match frame.get("ack") {
            None | Some("auto") => AckMode::Auto,
            Some("client") => AckMode::Cumulative,
            Some("client-individual") => AckMode::Individual,
            Some(_) => {
                return Err(failure(
                    "the header ack must be auto, client or client-individual",
                ));
            }
        };
        let prefetch = frame
            .parsed("prefetch-count")?
            .or(frame.parsed("activemq.prefetchSize")?);
        let prefetch = prefetch.filter(|count| (1..PREFETCH_MAX).contains(count));
        Ok(Terms {
            mode,
            prefetch: prefetch.unwrap_or(PREFETCH_MAX),
        })
    }
}

pub struct Subscription {
    /// A number that is unique in the connection. A message's id begins with this number and the
    /// message's own sequence number.
    pub number: u64,
    pub id: String,
    pub terms: Terms,
    pub subscriber: CompositeSubscriber,
    unacknowledged: Mutex<BTreeMap<u64, DeliveryId>>,
    acknowledged: Notify,
}

/// Returns the number of the subscription and the sequence number of the message from a message id.
pub fn parse_message_id(text: &str) -> Option<(u64, u64)> {
    let mut parts = text.split('-').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??))
}

impl Subscription {
    pub fn new(
        (number, id): (u64, String),
        terms: Terms,
        subscriber: CompositeSubscriber,
    ) -> Subscription {
        Subscription {
            number,
            id,
            terms,
            subscriber,
            unacknowledged: Mutex::default(),
            acknowledged: Notify::new(),
        }
    }

    /// Delivers messages until the task is aborted. If the consumer ends, this method closes the
    /// connection.
    pub async fn deliver(self: Arc<Self>, status: Arc<Status>, version: Version, account: Account) {
        let (mut sequence, mut memory) = (0, account.lasting());
        loop {
            let held = self.unacknowledged.lock().len() as u64;
            if let Err(error) = memory.try_cover_unsettled(held as usize) {
                return status.close(&error.to_string());
            }
            let wanted = u64::from(self.terms.prefetch).saturating_sub(held);
            let next = tokio::select! {
                next = self.subscriber.next(wanted, true) => next,
                () = self.acknowledged.notified() => continue,
            };
            let mut deliveries = match next {
                Ok(deliveries) => deliveries.into_iter(),
                Err(error) => return status.close(&error.to_string()),
            };
            while !deliveries.as_slice().is_empty() {
                status.output.below(DELIVERY_BACKLOG_BYTES).await;
                let run = deliveries.as_slice().iter().take(RUN_MAX);
                let ids = run.map(|delivery| delivery.id);
                if self.terms.mode == AckMode::Auto {
                    let outcomes = ids.map(|id| (id, Outcome::Accept)).collect();
                    drop(self.subscriber.settle(outcomes));
                } else {
                    self.unacknowledged.lock().extend((sequence..).zip(ids));
                }
                for delivery in deliveries.by_ref().take(RUN_MAX) {
                    let frame = self.frame(sequence, delivery);
                    status.output.send(|out| frame.encode(version, out));
                    sequence += 1;
                }
            }
        }
    }

    fn frame(&self, sequence: u64, delivery: Delivery) -> Frame {
        let (
            queue,
            DeliveryId {
                partition, offset, ..
            },
        ) = (self.subscriber.queue_of(delivery.id), delivery.id);
        // The id includes the queue and the position, so that it differs from the ids of other
        // messages in other connections.
        let id = format!(
            "{}-{sequence}-{}-{partition}-{offset}",
            self.number, queue.id.0
        );
        let mut frame = Frame::new("MESSAGE")
            .with("subscription", &self.id)
            .with("message-id", &id);
        if self.terms.mode != AckMode::Auto {
            frame = frame.with("ack", id);
        }
        if self.subscriber.is_stream() {
            frame = frame.with(STREAM_OFFSET, offset);
        }
        message::to_frame(frame, delivery, &queue.definition.name)
    }

    /// Settles a message, and in cumulative mode all earlier ones too. A message that is already
    /// settled is ignored.
    pub fn settle(
        &self,
        sequence: u64,
        outcome: Outcome,
    ) -> BoxFuture<'static, tidelog_messaging::Result<()>> {
        let first = if self.terms.mode == AckMode::Cumulative {
            0
        } else {
            sequence
        };
        let mut held = self.unacknowledged.lock();
        let settled = held.extract_if(first..=sequence, |_, _| true);
        let committed = self
            .subscriber
            .settle(settled.map(|(_, id)| (id, outcome)).collect());
        self.acknowledged.notify_one();
        committed
    }
}
