//! What a node is told, and what it tells.

use crate::ids::BrokerId;
use crate::transport::PeerTls;
use bytes::Bytes;
use std::path::PathBuf;

/// Where a peer listens for other brokers: `ID@HOST:PORT` in `seed.brokers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    pub broker: BrokerId,
    /// `HOST:PORT`
    pub address: String,
}

/// Settings of a node; the broker fills them from its configuration.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub broker: BrokerId,
    /// Changes whenever the data folder is made anew; peers refuse another one than registered.
    pub incarnation: u128,
    /// The cluster the data belong to; empty until the broker has joined one.
    pub cluster_id: String,
    /// Newest `metadata.version` this build knows.
    pub metadata_version: u32,
    pub data_dir: PathBuf,
    /// `HOST:PORT` this broker listens on for its peers.
    pub peer_listener: String,
    /// `HOST:PORT` at which its peers reach it.
    pub peer_address: String,
    /// All first brokers of the cluster, this one included; the same list on each.
    pub seeds: Vec<PeerAddress>,
    pub journal_file_bytes: u64,
    pub journal_direct_io: bool,
    /// Where so many bytes of a partition wait for the disk, its batches are written to the
    /// segment only, and the journal refers to them; 0: never.
    pub journal_reference_bytes: usize,
    /// Interval of the heartbeat between two brokers.
    pub heartbeat_interval_ms: u64,
    /// A peer not heard of for this long is suspected dead.
    pub suspicion_timeout_ms: u64,
    /// A proposal not committed after this long is answered with a timeout.
    pub propose_timeout_ms: u64,
    /// Free bytes the data disk must keep; below it proposals are refused.
    pub disk_reserve_bytes: u64,
    /// Leadership goes back to the preferred replica once no broker has come or gone for this
    /// long.
    pub rebalance_after_ms: Option<u64>,
    /// A replica that nothing was asked of for this long gives back memory and closes its files;
    /// `None`: only where open files are scarce.
    pub rest_after_ms: Option<u64>,
    /// `None`: brokers speak to each other in plain text.
    pub tls: Option<PeerTls>,
}

/// State machine of the metadata group (group 0), implemented by the broker crate. Deterministic:
/// the same commands give the same state and replies on every broker.
pub trait MetadataMachine: Send + 'static {
    /// Applies one committed command and returns the reply for its proposer. `versioned` as it was
    /// proposed.
    ///
    /// # Errors
    /// When this build does not know the command: what comes after it cannot be applied either.
    fn apply(&mut self, index: u64, command: &[u8], versioned: bool) -> Result<Bytes, String>;
    /// Lets others see what was applied: once for commands that come together, and before any of
    /// their proposers hears of it.
    fn publish(&mut self) {}
    /// The whole state.
    fn snapshot(&self) -> Bytes;
    /// Replaces the whole state.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String>;
}
