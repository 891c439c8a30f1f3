//! The status of a broker, which decides what it may do (decision 0053).
//!
//! The procedures of the start, the handshake and the rebuild record [`Facts`]. [`BrokerStatus::of`]
//! derives the status from them, and [`BrokerStatus::permitted_actions`] is the one table of what each
//! status permits.

mod cell;
#[cfg(test)]
pub(crate) mod tests;

pub use cell::StatusCell;

/// What a broker knows about its data directory and its place in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Facts {
    /// The directory is marked as replaced by another one, or as lost by a forced recovery.
    pub is_replaced: bool,
    /// A peer has seen a later state of the directory, on which the broker has not worked since.
    pub is_older_copy: bool,
    /// The directory has another history than the cluster.
    pub has_conflict: bool,
    /// The survivors of a forced recovery have not agreed yet.
    pub awaits_survivors: bool,
    /// The peers have rejected this start for good.
    pub is_refused: bool,
    /// The broker has moved away from its peers, and has found none since, so it may be a copy.
    pub is_isolated: bool,
    /// No reachable peer has objected to the directory.
    pub is_checked: bool,
    /// The directory has neither helped to form a cluster nor been admitted to one.
    pub is_new: bool,
    /// The broker is a seed broker that has met no cluster, and may help to form one.
    pub may_form: bool,
    /// The replicas have lost their state, and are being copied from their peers.
    pub is_rebuilding: bool,
    /// The broker has registered in this run, so it has applied all metadata from before its start.
    pub is_registered: bool,
    /// The directory was restored from a copy, and the metadata has not frozen the partitions yet.
    pub awaits_restore: bool,
    /// The cluster is below the oldest `metadata.version` at which this build serves.
    pub is_migrating: bool,
    /// The disk cannot store the election of the current controller.
    pub is_metadata_frozen: bool,
}

/// The statuses in their order of precedence. docs/reference/broker-status.md describes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerStatus {
    OlderCopy,
    Conflict,
    Replaced,
    AwaitingSurvivors,
    Refused,
    Moved,
    Checking,
    Joining,
    CopyingMetadata,
    Restoring,
    Migrating,
    MetadataFrozen,
    Forming,
    Registering,
    Rebuilding,
    Serving,
}

/// Something that a broker may do in only some statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerAction {
    /// To keep replicas online and connections open, to serve HTTP pages, and to admit brokers.
    UseData,
    /// To complete a handshake.
    AcceptPeers,
    /// To handle Raft requests and to campaign.
    TakePart,
    /// To accept connections on the listeners of all protocols.
    AcceptClients,
    /// To respond to Metadata requests.
    DescribeCluster,
    /// To authenticate and authorize with the local metadata, and to act on it for the cluster.
    TrustMetadata,
    /// To report readiness, unless its replicas or the metadata quorum give a reason not to.
    ReportReady,
}

impl BrokerStatus {
    pub fn of(facts: Facts) -> BrokerStatus {
        match facts {
            _ if facts.is_older_copy => Self::OlderCopy,
            _ if facts.has_conflict => Self::Conflict,
            _ if facts.is_replaced => Self::Replaced,
            _ if facts.awaits_survivors => Self::AwaitingSurvivors,
            // A broker that is rejected later needs its status to transfer its leaderships.
            _ if facts.is_refused && !facts.is_checked => Self::Refused,
            _ if facts.is_isolated && !facts.is_checked => Self::Moved,
            _ if !facts.is_checked => Self::Checking,
            _ if facts.is_new && !facts.may_form => Self::Joining,
            _ if facts.is_rebuilding && !facts.is_registered => Self::CopyingMetadata,
            _ if facts.awaits_restore => Self::Restoring,
            _ if facts.is_migrating => Self::Migrating,
            _ if facts.is_metadata_frozen => Self::MetadataFrozen,
            _ if facts.is_new => Self::Forming,
            _ if !facts.is_registered => Self::Registering,
            _ if facts.is_rebuilding => Self::Rebuilding,
            _ => Self::Serving,
        }
    }

    #[rustfmt::skip]
    pub fn permitted_actions(self) -> &'static [BrokerAction] {
        use BrokerAction::*;
        match self {
            Self::OlderCopy | Self::Conflict | Self::Replaced => &[],
            Self::AwaitingSurvivors => &[UseData],
            Self::Refused | Self::Moved | Self::Checking => &[UseData, AcceptPeers, DescribeCluster],
            // Such a broker would tell its clients that their topics are gone.
            Self::Joining | Self::CopyingMetadata | Self::Restoring | Self::Migrating =>
                &[UseData, AcceptPeers, TakePart, DescribeCluster],
            Self::MetadataFrozen => &[UseData, AcceptPeers, TakePart, AcceptClients],
            Self::Forming | Self::Registering =>
                &[UseData, AcceptPeers, TakePart, AcceptClients, DescribeCluster],
            Self::Rebuilding =>
                &[UseData, AcceptPeers, TakePart, AcceptClients, DescribeCluster, TrustMetadata],
            Self::Serving =>
                &[UseData, AcceptPeers, TakePart, AcceptClients, DescribeCluster, TrustMetadata, ReportReady],
        }
    }

    pub fn permits(self, action: BrokerAction) -> bool {
        self.permitted_actions().contains(&action)
    }

    /// The name in `/readyz` and in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::OlderCopy => "older-copy",
            Self::Conflict => "conflict",
            Self::Replaced => "replaced",
            Self::AwaitingSurvivors => "awaiting-survivors",
            Self::Refused => "refused",
            Self::Moved => "moved",
            Self::Checking => "checking",
            Self::Joining => "joining",
            Self::CopyingMetadata => "copying-metadata",
            Self::Restoring => "restoring",
            Self::Migrating => "migrating",
            Self::MetadataFrozen => "metadata-frozen",
            Self::Forming => "forming",
            Self::Registering => "registering",
            Self::Rebuilding => "rebuilding",
            Self::Serving => "serving",
        }
    }
}
