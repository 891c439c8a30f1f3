//! What consumer, share and streams groups have in common. As in Kafka, these are the *modern*
//! groups: members heartbeat, and the coordinator computes their assignments. Classic groups share
//! none of this.

pub mod records;
pub mod timers;
