//! A node's counters.

use super::Node;
use crate::group::RaftGroup;
use crate::status::BrokerAction;
use crate::transport::relay::RelayMetrics;
use std::sync::atomic::Ordering;
use tidelog_storage::journal::JournalMetrics;

/// A snapshot of the node's counters.
#[derive(Debug, Clone, Default)]
pub struct NodeMetrics {
    pub journal: JournalMetrics,
    pub groups: u64,
    pub groups_led: u64,
    /// Idle groups, which have released most of their memory.
    pub groups_idle: u64,
    /// Groups led here with a replica on a dead broker, or a voter that is not in sync.
    pub under_replicated: u64,
    pub leader_changes: u64,
    /// Elections in which a replica on this broker has campaigned.
    pub elections: u64,
    /// Replicas being rebuilt from their peers after the loss of the journal or the data directory.
    pub rebuilding: u64,
    /// Rejected processes and diverged replicas, plus one if this broker has halted.
    pub conflicts: u64,
    pub peer_bytes_out: u64,
    pub peer_bytes_in: u64,
    /// The part of `peer_bytes_in` that came from other racks.
    pub cross_rack_bytes_in: u64,
    pub relay: RelayMetrics,
    /// Raft log entries held in memory.
    pub log_bytes: u64,
    pub disk_free_bytes: u64,
}

/// How far the rebuild of a broker's partition replicas has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RebuildProgress {
    /// The metadata is rebuilt first. Until then the broker does not know its replicas.
    pub has_metadata: bool,
    pub rebuilt_replicas: u64,
    /// The size of all replicas so far.
    pub bytes: u64,
}

impl Node {
    /// `None` unless this broker is being rebuilt.
    pub fn rebuild_progress(&self) -> Option<RebuildProgress> {
        if !self.facts().is_rebuilding {
            return None;
        }
        let partitions = self.shared.partitions();
        let rebuilt = partitions.iter().filter(|p| !p.group.guard.is_lost());
        Some(RebuildProgress {
            has_metadata: !self.metadata.guard.is_lost(),
            rebuilt_replicas: rebuilt.count() as u64,
            bytes: partitions.iter().map(|p| p.log().size_bytes()).sum(),
        })
    }

    /// Counters for `/metrics`.
    pub fn metrics(&self) -> NodeMetrics {
        let groups = self.shared.groups();
        let led: Vec<_> = groups.iter().filter(|g| g.is_leader()).collect();
        let transport = &self.shared.transport;
        let is_under_replicated = |group: &RaftGroup| {
            let partition = self.shared.partition(group.id);
            group.replicas().iter().any(|r| !transport.is_alive(*r))
                || partition.is_some_and(|partition| partition.is_under_replicated())
        };
        NodeMetrics {
            journal: self.shared.journal.metrics(),
            groups: groups.len() as u64,
            groups_led: led.len() as u64,
            groups_idle: groups.iter().filter(|g| g.is_quiescent()).count() as u64,
            under_replicated: led.iter().filter(|g| is_under_replicated(g)).count() as u64,
            rebuilding: groups.iter().filter(|g| g.guard.is_lost()).count() as u64,
            conflicts: (transport.conflicts.current().len()
                + groups.iter().filter(|g| g.has_diverged()).count()
                + usize::from(!transport.status.permits(BrokerAction::UseData)))
                as u64,
            leader_changes: self.shared.leaders.changes(),
            elections: self.shared.elections.load(Ordering::Relaxed),
            peer_bytes_out: transport.bytes_out.load(Ordering::Relaxed),
            peer_bytes_in: transport.bytes_in.load(Ordering::Relaxed),
            cross_rack_bytes_in: transport.cross_rack_bytes_in.load(Ordering::Relaxed),
            relay: (transport.relay.get().map(|relay| relay.metrics())).unwrap_or_default(),
            log_bytes: self.shared.log_bytes.get(),
            disk_free_bytes: self.disk.free_bytes(),
        }
    }
}
