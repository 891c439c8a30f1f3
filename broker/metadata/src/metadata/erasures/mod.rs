//! The orders that erase records, until every copy is gone (decision 0073).
//!
//! An order takes two *rounds*. In each, every broker, every partition's leader and the holder of MQTT's
//! retained messages confirms its part. A broker that did not know the order yet can send the records to
//! one that has confirmed. After the first round none can, so the second one finds what they have sent.
//! The order is forgotten when the standbys have confirmed too.

pub(super) mod apply;
mod change;
mod progress;
#[cfg(test)]
mod tests;

pub use change::{AlterErasures, Change, Confirmation, NewOrder, StandbyReport};

use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_proto_link::erasure::{Order, Part};
use uuid::Uuid;

/// An order whose [`Confirmations::round`] has reached this number waits only for standbys.
const ROUNDS: u32 = 2;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Erasures {
    /// The oldest first.
    pub pending: Arc<Vec<Pending>>,
    /// The ids of the clusters that have followed this one as standbys.
    pub standbys: Arc<BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Pending {
    pub order: Arc<Order>,
    pub confirmations: Confirmations,
}

/// The confirmations of the current round.
#[derive(Clone, PartialEq, Message)]
pub struct Confirmations {
    #[prost(uint32, tag = "1")]
    pub round: u32,
    #[prost(int32, repeated, tag = "2")]
    brokers: Vec<i32>,
    /// In ascending order.
    #[prost(int32, repeated, tag = "3")]
    partitions: Vec<i32>,
    #[prost(bool, tag = "4")]
    has_retained: bool,
    /// The records of the keyed store that had the topic's retained messages before the order.
    #[prost(message, optional, tag = "5")]
    pub keyed: Option<Part>,
    /// They confirm once.
    #[prost(string, repeated, tag = "6")]
    standbys: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ErasuresRecord {
    #[prost(message, repeated, tag = "1")]
    orders: Vec<Order>,
    /// One for each order.
    #[prost(message, repeated, tag = "2")]
    confirmations: Vec<Confirmations>,
    #[prost(string, repeated, tag = "3")]
    standbys: Vec<String>,
}

impl Erasures {
    pub fn find(&self, id: u64) -> Option<&Pending> {
        self.pending.iter().find(|it| it.order.id == id)
    }

    /// `None` if there is nothing to store.
    pub(super) fn record(&self) -> Option<ErasuresRecord> {
        (*self != Erasures::default()).then(|| ErasuresRecord {
            orders: self.pending.iter().map(|it| (*it.order).clone()).collect(),
            confirmations: (self.pending.iter().map(|it| it.confirmations.clone())).collect(),
            standbys: self.standbys.iter().cloned().collect(),
        })
    }

    pub(super) fn from_record(record: Option<&ErasuresRecord>) -> Erasures {
        let record = record.cloned().unwrap_or_default();
        let pending = record.orders.into_iter().zip(record.confirmations);
        let pending = pending.map(|(order, confirmations)| Pending {
            order: Arc::new(order),
            confirmations,
        });
        Erasures {
            pending: Arc::new(pending.collect()),
            standbys: Arc::new(record.standbys.into_iter().collect()),
        }
    }
}

impl Pending {
    pub fn topic_id(&self) -> Uuid {
        Uuid::from_slice(&self.order.topic_id).unwrap_or_default()
    }

    /// Whether this cluster has none of the records any more.
    pub fn is_settled(&self) -> bool {
        self.confirmations.round >= ROUNDS
    }

    /// The parts of the topic and of the keyed store.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.order.parts.iter().chain(&self.confirmations.keyed)
    }
}
