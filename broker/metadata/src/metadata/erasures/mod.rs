//! The orders that erase records, until every copy is gone (decision 0073).
//!
//! An order takes two *rounds*. In each, every broker, every partition's leader and the holder of MQTT's
//! retained messages confirms its part. A broker that did not know the order yet can send the records to
//! one that has confirmed. After the first round none can, so the second one finds what they have sent.
//! The order is forgotten when the standbys have confirmed too. `apply` has the changes.

mod apply;
#[cfg(test)]
mod tests;

pub use apply::{AlterErasures, Change, Confirmation, NewOrder, StandbyReport};
pub(super) use apply::{alter, follow_cuts};

use super::image::{MetadataImage, PartitionMeta, Topic};
use crate::topic_name::KEYED_STATE;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_proto_link::erasure::{Order, Part, Progress};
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

    /// The partition of one of [`Pending::parts`], unless it has been deleted or replaced.
    pub fn partition<'a>(
        &self,
        image: &'a MetadataImage,
        part: &Part,
    ) -> Option<&'a PartitionMeta> {
        let topic = match part.key_prefix {
            Some(_) => image.topic(KEYED_STATE),
            None => image.topic_by_id(self.topic_id()),
        };
        let partition = topic?.partitions.get(usize::try_from(part.partition).ok()?);
        partition.filter(|it| it.group.0 == part.group)
    }

    /// What the current round waits for, and the standbys that have not confirmed.
    pub fn progress(&self, image: &MetadataImage) -> Progress {
        let confirmed = &self.confirmations;
        let standbys = image
            .erasing_standbys()
            .filter(|it| !confirmed.standbys.contains(it));
        let mut progress = Progress {
            id: self.order.id,
            standbys: standbys.cloned().collect(),
            ..Progress::default()
        };
        if self.is_settled() {
            return progress;
        }
        // The data of an absent broker is set aside when it returns.
        let brokers = image.present(&Vec::from_iter(image.brokers.keys().copied()));
        progress.brokers.extend(brokers.iter().map(|id| id.0));
        progress
            .brokers
            .retain(|id| !confirmed.brokers.contains(id));
        let parts = self.order.parts.iter();
        let parts = parts.filter(|part| self.partition(image, part).is_some());
        progress.partitions.extend(parts.map(|part| part.partition));
        (progress.partitions).retain(|index| confirmed.partitions.binary_search(index).is_err());
        progress.awaits_retained = !confirmed.has_retained && image.topic(KEYED_STATE).is_some();
        progress.awaits_purge = image.unpurged.contains(&self.topic_id());
        progress
    }

    /// Whether the next change of the erasures would begin the next round, or forget the order.
    pub fn can_advance(&self, image: &MetadataImage) -> bool {
        let progress = self.progress(image);
        progress.is_locally_done() && (!self.is_settled() || progress.standbys.is_empty())
    }
}

impl MetadataImage {
    /// The standbys that must confirm an erasure. After a reversal, a former standby is the source.
    pub fn erasing_standbys(&self) -> impl Iterator<Item = &String> {
        let source = self.standby_link().map(|link| &link.source_cluster_id);
        (self.erasures.standbys.iter()).filter(move |id| Some(*id) != source)
    }

    /// Changes whenever an offset of the topic may have come to name another record.
    pub fn history_of(&self, topic: &Topic) -> u64 {
        let groups = topic.partitions.iter().map(|it| it.group.0);
        let numbers = Vec::from_iter(
            groups
                .chain([self.recovery_of(topic)])
                .map(u64::to_le_bytes),
        );
        tidelog_proto_link::digest([numbers.as_flattened()])
    }
}
