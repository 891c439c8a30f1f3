//! The rules that the levels up to the floor have added to the state machine.

/// A rule of the state machine that the first levels lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::metadata) enum Rule {
    /// Feature levels are stored, and so are those that each broker supports.
    FeatureLevels,
    /// Requests to spread replicas are stored.
    Spreads,
    /// The producers of a new topic begin at sequence 0.
    FirstSequences,
    /// A broker has an address for each listener.
    Endpoints,
    /// `share.version` can be raised.
    ShareGroups,
    /// `remote.storage.enable` marks its topic.
    Tiering,
    /// An exclusive queue with a dead-letter exchange is retired instead of deleted.
    RetiredQueues,
    /// A policy applies only to the types of queues that support its keys, a Pub/Sub subscription
    /// inherits its topic's retention, and an AMQP queue records its former TTLs.
    TypedSettings,
    /// A hash exchange routes a key to the same queue after a restore.
    StableHashes,
    /// A topic gets no more partitions if its adapter depends on their number.
    FixedPartitions,
    /// A recovery keeps the term and the start of each log that it has cut.
    CutTerms,
    /// A standby stores the recoveries of its source.
    CopiedRecoveries,
    /// An admission leaves the brokers that were declared lost to its proposer.
    ProbedVoters,
    /// Queues store their roles, their parents and the owners of their dead letters.
    Roles,
    /// The offset reset of a share group is deleted with its queue.
    QueueGroups,
    /// Only a new data directory requests a spread, because displaced replicas are recorded.
    Homes,
    /// Late findings do not replace those with which a link has ended.
    FinalCoverage,
}

impl Rule {
    pub(in crate::metadata) const fn first_level(self) -> u32 {
        use Rule::*;
        match self {
            FeatureLevels | Spreads => 2,
            FirstSequences => 3,
            Endpoints => 5,
            ShareGroups => 6,
            Tiering => 7,
            RetiredQueues | TypedSettings | StableHashes | FixedPartitions => 8,
            CutTerms | CopiedRecoveries | ProbedVoters | Roles | QueueGroups => 9,
            Homes | FinalCoverage => 10,
        }
    }
}
