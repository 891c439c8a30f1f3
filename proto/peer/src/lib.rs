//! Wire messages between brokers, generated from `peer.proto` by `tests/generated.rs`.

/// The peer protocol: Raft messages of all groups, heartbeats and leader updates.
#[allow(missing_docs, clippy::all)]
pub mod peer {
    include!("peer.rs");
}
