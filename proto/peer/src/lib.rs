//! Wire messages between brokers, generated from `peer.proto` by `tests/generated.rs`.
//!
//! This crate may depend only on other crates in `proto`.

/// The peer protocol: Raft messages of all groups, heartbeats and leader updates.
#[allow(missing_docs, clippy::all)]
pub mod peer {
    include!("peer.rs");
}
