//! Links and mirror topics, as the metadata stores them.

use crate::check::CheckResult;
use crate::coverage::{Coverage, Missing};

/// Makes this cluster follow a source.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Link {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Changes with every update. An update names the version that it replaces, or 0 for none.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The profile in the brokers' `link.source.*` settings.
    #[prost(string, tag = "3")]
    pub source: String,
    #[prost(string, tag = "4")]
    pub source_cluster_id: String,
    /// A regular expression for whole topic names.
    #[prost(string, tag = "5")]
    pub topics: String,
    /// The same for groups. Empty if no offsets are copied.
    #[prost(string, tag = "6")]
    pub groups: String,
    #[prost(bool, tag = "7")]
    pub copies_acls: bool,
    /// The limit of each broker. 0 means none.
    #[prost(uint64, tag = "8")]
    pub throttle_bytes_per_second: u64,
    /// For new mirror topics. 0 means the source's or 3, whichever is higher, as far as there are brokers.
    #[prost(uint32, tag = "9")]
    pub replication_factor: u32,
    #[prost(bool, tag = "10")]
    pub is_paused: bool,
    /// The whole link was promoted or failed over, and copies no new topics or ACLs.
    #[prost(bool, tag = "11")]
    pub has_ended: bool,
    /// This cluster was the source before, so its groups have had members.
    #[prost(bool, tag = "12")]
    pub is_reversed: bool,
    /// The ACLs that the link has created, and may therefore remove.
    #[prost(message, repeated, tag = "13")]
    pub created_acls: Vec<CreatedAcl>,
    /// The highest [`Promotion::number`].
    #[prost(uint64, tag = "14")]
    pub last_promotion: u64,
    /// The topics that a promotion has fenced with an ACL, which must not be copied.
    #[prost(string, repeated, tag = "15")]
    pub fenced_topics: Vec<String>,
    /// The source's ids of topics that were switched one by one. They are not mirrored again after a
    /// local deletion.
    #[prost(bytes = "vec", repeated, tag = "16")]
    pub switched_topic_ids: Vec<Vec<u8>>,
    /// The link copies the whole cluster, which makes this one a standby until the link has ended.
    #[prost(bool, tag = "17")]
    pub copies_everything: bool,
    /// A reversed link has yet to learn which local definitions its source had copied.
    #[prost(bool, tag = "18")]
    pub adopts_marks: bool,
    /// It changes without the version. `None` in an update keeps the stored value.
    #[prost(message, optional, tag = "19")]
    pub coverage: Option<Coverage>,
    /// The sorted marks of the users and ACLs that were this cluster's own when it took over. A reversed
    /// link does not adopt them.
    #[prost(fixed64, repeated, tag = "20")]
    pub own_marks: Vec<u64>,
    #[prost(message, optional, tag = "21")]
    pub last_check: Option<CheckResult>,
    #[prost(message, repeated, tag = "22")]
    pub saved_topics: Vec<SavedTopic>,
}

/// A mirror whose unfinished messages a standby has saved, because a recreated topic needed its name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SavedTopic {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(bytes = "vec", tag = "2")]
    pub topic_id: Vec<u8>,
}

impl SavedTopic {
    /// Any use of a topic with this prefix needs Alter on the cluster.
    pub const PREFIX: &str = "__link-saved-";
    const NAME_LENGTH_MAX: usize = 249;

    /// The name of the topic that has the messages. It ends with as much of the mirror's name as fits,
    /// because a backup does not have the link's record.
    pub fn name(&self) -> String {
        let hash = crate::digest([&self.topic_id[..]]);
        let name = format!("{}{hash:016x}-{}", Self::PREFIX, self.topic);
        name.chars().take(Self::NAME_LENGTH_MAX).collect()
    }
}

/// An ACL, with Kafka's numbers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreatedAcl {
    #[prost(int32, tag = "1")]
    pub resource_type: i32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(bool, tag = "3")]
    pub is_prefixed: bool,
    #[prost(string, tag = "4")]
    pub principal: String,
    #[prost(string, tag = "5")]
    pub host: String,
    #[prost(int32, tag = "6")]
    pub operation: i32,
    #[prost(bool, tag = "7")]
    pub denies: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum MirrorState {
    /// The topic has only ever been a source.
    Source = 0,
    /// A former source waits for its open transactions before it follows.
    Reversing = 1,
    Mirroring = 2,
    /// The source is being fenced, and the mirror reaches its end.
    Promoting = 3,
    /// The promotion has failed, and its fence is being lifted.
    Cancelling = 4,
    /// The promotion or failover is decided, and the partitions become writable.
    Opening = 5,
    /// Promoted, or failed over.
    Writable = 6,
}

/// The reason why a mirror has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Failure {
    None = 0,
    /// The source lacks records that the mirror has.
    Diverged = 1,
    /// The source topic was deleted or recreated, or another cluster has the source's address.
    SourceGone = 2,
    /// The source may have compacted tombstones or markers away before the mirror copied them.
    Stale = 3,
}

/// The writes that the partitions of a topic accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Writable,
    /// Only the markers of open transactions.
    Sealed,
    /// Only the batches of the source.
    Mirror,
}

/// The part that a topic has, or once had, in a link. It lasts as long as the topic.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Mirror {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(bytes = "vec", tag = "2")]
    pub topic_id: Vec<u8>,
    /// As [`Link::version`].
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The version at which [`Mirror::mode`] last changed. 0 for the mode of a new log.
    #[prost(uint64, tag = "4")]
    pub mode_version: u64,
    /// A link created the topic, so its logs begin in [`Mode::Mirror`].
    #[prost(bool, tag = "5")]
    pub is_created_by_link: bool,
    /// Empty in [`MirrorState::Source`].
    #[prost(string, tag = "6")]
    pub link: String,
    #[prost(string, tag = "7")]
    pub source_cluster_id: String,
    #[prost(bytes = "vec", tag = "8")]
    pub source_topic_id: Vec<u8>,
    #[prost(enumeration = "MirrorState", tag = "9")]
    pub state: i32,
    #[prost(enumeration = "Failure", tag = "10")]
    pub failure: i32,
    /// Describes the failure, or why the last promotion was cancelled.
    #[prost(string, tag = "11")]
    pub reason: String,
    /// The latest promotion. `None` after a failover.
    #[prost(message, optional, tag = "12")]
    pub promotion: Option<Promotion>,
    /// By partition: where copying ended. A reversed topic has those of its new source, until it is
    /// known not to have diverged.
    #[prost(message, repeated, tag = "13")]
    pub ends: Vec<CopyEnd>,
    /// The latest fence that a mirror of this topic has set.
    #[prost(message, optional, tag = "14")]
    pub seal: Option<Seal>,
    /// When the topic, or the new source of a reversed one, became writable. 0 if never.
    #[prost(int64, tag = "15")]
    pub switched_ms: i64,
    /// The source has other records under the same leader epochs, as after the restore of a disk.
    #[prost(bool, tag = "16")]
    pub has_reused_epochs: bool,
    /// The link [copies everything](Link::copies_everything), so the topic has the id of its
    /// source.
    #[prost(bool, tag = "17")]
    pub is_of_whole_cluster: bool,
    /// With [`Failure::SourceGone`]: the source has confirmed that it has no such topic.
    #[prost(bool, tag = "18")]
    pub is_source_deleted: bool,
    /// The lowest leader epoch of a partition that is copied again. Clients ignore a leader with a
    /// lower epoch than they have seen.
    #[prost(int32, tag = "19")]
    pub epoch_floor: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Promotion {
    /// Higher than that of all earlier promotions. Topics with one number are promoted together.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// In milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub deadline_ms: i64,
    #[prost(enumeration = "Fence", tag = "3")]
    pub fence: i32,
    #[prost(bool, tag = "4")]
    pub ends_link: bool,
    /// The operator accepts that something is missing.
    #[prost(bool, tag = "5")]
    pub is_forced: bool,
}

/// How a promotion stops writes to the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Fence {
    /// The operator stops the producers.
    None = 0,
    /// An ACL that denies Write to all users.
    Acl = 1,
    /// The source is Tidelog, and seals its partitions.
    Seal = 2,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CopyEnd {
    /// One past the last copied offset.
    #[prost(int64, tag = "1")]
    pub offset: i64,
    /// The last known number of offsets that were not copied.
    #[prost(int64, optional, tag = "2")]
    pub lag: Option<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Seal {
    /// The cluster that is being promoted, and its link.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(string, tag = "2")]
    pub link: String,
    /// [`Promotion::number`].
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// A lifted seal is kept, so that a delayed request cannot set it again.
    #[prost(bool, tag = "4")]
    pub is_lifted: bool,
    /// The seal also stops queues, the catalog and MQTT's sessions.
    #[prost(bool, tag = "5")]
    pub is_of_whole_cluster: bool,
}

impl Seal {
    /// Whether this seal may replace `old`. Requests may arrive late, twice and in any order.
    pub fn supersedes(&self, old: &Seal) -> bool {
        match self.cluster_id == old.cluster_id {
            true => (self.number, self.is_lifted) >= (old.number, old.is_lifted),
            false => old.is_lifted,
        }
    }

    #[must_use]
    pub fn lifted(self) -> Seal {
        Seal {
            is_lifted: true,
            ..self
        }
    }
}

impl Link {
    /// The state, as commands and the console show it. `is_held` says whether the cluster is held.
    pub fn state_name(&self, is_held: bool) -> &'static str {
        match (self.is_paused, self.has_ended) {
            (true, _) => "paused",
            (false, true) => "ended",
            (false, false) if is_held => "held",
            (false, false) if self.missing().is_empty() => "active",
            (false, false) => "incomplete",
        }
    }

    pub fn missing(&self) -> &[Missing] {
        self.coverage.as_ref().map_or(&[], |found| &found.missing)
    }

    /// Whether this link makes its cluster a standby.
    pub fn is_standby(&self) -> bool {
        self.copies_everything && !self.has_ended
    }

    pub fn has_standby_fields(&self) -> bool {
        self.copies_everything || self.adopts_marks || self.coverage.is_some()
    }
}

impl Mirror {
    pub fn mode(&self) -> Mode {
        match self.state() {
            MirrorState::Mirroring | MirrorState::Promoting | MirrorState::Cancelling => {
                Mode::Mirror
            }
            MirrorState::Reversing => Mode::Sealed,
            _ if self.active_seal().is_some() => Mode::Sealed,
            _ => Mode::Writable,
        }
    }

    pub fn active_seal(&self) -> Option<&Seal> {
        self.seal.as_ref().filter(|seal| !seal.is_lifted)
    }

    /// Whether the source decides the topic's records, log start, partitions and settings.
    pub fn follows_source(&self) -> bool {
        self.mode() == Mode::Mirror || self.state() == MirrorState::Reversing
    }

    /// Whether the topic's queues are stopped, because another cluster serves them.
    pub fn is_passive(&self) -> bool {
        let is_standby = self.follows_source() || self.state() == MirrorState::Opening;
        (self.is_of_whole_cluster && is_standby)
            || (self.active_seal()).is_some_and(|seal| seal.is_of_whole_cluster)
    }

    pub fn has_standby_fields(&self) -> bool {
        self.is_of_whole_cluster
            || self.is_source_deleted
            || self.epoch_floor != 0
            || self.promotion.as_ref().is_some_and(|it| it.is_forced)
            || self.seal.as_ref().is_some_and(|it| it.is_of_whole_cluster)
    }

    /// Whether records are copied, unless the link is paused.
    pub fn is_copying(&self) -> bool {
        self.mode() == Mode::Mirror && self.failure() == Failure::None
    }

    /// Whether the leaders track the lag. A failover reports it when the partitions are open.
    pub fn has_lag(&self) -> bool {
        self.mode() == Mode::Mirror || self.state() == MirrorState::Opening
    }

    /// The state, as commands and the console show it.
    pub fn state_name(&self) -> &'static str {
        match (self.failure(), self.state()) {
            (Failure::Diverged, _) => "diverged",
            (Failure::SourceGone, _) => "source-gone",
            (Failure::Stale, _) => "stale",
            (_, MirrorState::Reversing) => "reversing",
            (_, MirrorState::Mirroring) => "mirroring",
            (_, MirrorState::Promoting) => "promoting",
            (_, MirrorState::Cancelling) => "cancelling",
            (_, MirrorState::Opening) => "opening",
            _ if self.active_seal().is_some() => "sealed",
            (_, MirrorState::Source) => "writable",
            _ if self.promotion.is_some() => "promoted",
            _ => "failed-over",
        }
    }

    /// The error message for a client that changes the topic. `None` if it is writable.
    pub fn read_only_reason(&self) -> Option<String> {
        let Mirror { topic, link, .. } = self;
        if self.follows_source() {
            return Some(format!(
                "topic {topic} is a read-only mirror of link {link}"
            ));
        }
        let Seal {
            link, cluster_id, ..
        } = self.active_seal()?;
        Some(format!(
            "topic {topic} is sealed: link {link} moves it to cluster {cluster_id}"
        ))
    }
}

/// Whether a topic setting belongs to each cluster, and is not copied.
pub fn is_local_setting(name: &str) -> bool {
    matches!(
        name,
        "leader.racks" | "min.insync.replicas" | "unclean.leader.election.enable"
    ) || name.ends_with(".throttled.replicas")
        || name.starts_with("remote.")
        || name.starts_with("local.retention.")
}
