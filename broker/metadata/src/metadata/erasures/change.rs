//! The commands that order an erasure and confirm its steps. Each can be repeated.

use prost::{Message, Oneof};
use tidelog_proto_link::erasure::{Order, Part};

/// Any change also advances the orders that no longer wait, for example for a removed broker.
#[derive(Clone, PartialEq, Message)]
pub struct AlterErasures {
    #[prost(oneof = "Change", tags = "1, 2, 3, 4")]
    pub change: Option<Change>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Change {
    #[prost(message, tag = "1")]
    Order(NewOrder),
    #[prost(message, tag = "2")]
    Confirm(Confirmation),
    #[prost(message, tag = "3")]
    Standby(StandbyReport),
    #[prost(string, tag = "4")]
    ForgetStandby(String),
}

#[derive(Clone, PartialEq, Message)]
pub struct NewOrder {
    #[prost(message, required, tag = "1")]
    pub order: Order,
    /// The `MetadataImage::history_of` the topic in which the offsets were found.
    #[prost(fixed64, tag = "2")]
    pub history: u64,
}

/// Work that began in a round of an order is complete.
#[derive(Clone, PartialEq, Message)]
pub struct Confirmation {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint32, tag = "2")]
    pub round: u32,
    #[prost(int32, optional, tag = "3")]
    pub broker: Option<i32>,
    #[prost(int32, repeated, tag = "4")]
    pub partitions: Vec<i32>,
    #[prost(bool, tag = "5")]
    pub has_retained: bool,
    /// With `has_retained`, the new [`super::Confirmations::keyed`]. With `broker`, the one that it has erased.
    #[prost(message, optional, tag = "6")]
    pub keyed: Option<Part>,
}

/// Registers a standby, which has finished these orders.
#[derive(Clone, PartialEq, Message)]
pub struct StandbyReport {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(fixed64, repeated, tag = "2")]
    pub confirmed: Vec<u64>,
}
