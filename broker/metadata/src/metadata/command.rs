//! Commands of the metadata group and their replies, as they are journaled and sent.

use super::access::AccessRecord;
use super::access::acls::AlterAcls;
use super::access::keys::AlterAccessKeys;
use super::access::quotas::AlterQuotas;
use super::access::state::AlterAccessState;
use super::access::tokens::AlterTokens;
use super::access::users::AlterUsers;
use super::catalog::commands::{CatalogChange, CatalogReply};
use super::catalog::{Catalog, CatalogRecord};
use super::downtimes::{self, RecordDowntimes};
use super::erasures::{AlterErasures, Erasures, ErasuresRecord};
use super::features::supported_levels;
use super::home::{AutomaticMove, Home};
use super::image::{BrokerMeta, Dropped, MetadataImage, PartitionMeta, Reassignment, Topic};
use super::recoveries::commands::AdvanceRecovery;
use super::recoveries::commands::BeginRecovery;
use super::recoveries::{Recoveries, RecoveriesRecord};
use super::releases::{FinishMatch, ReleaseCluster, Releases, ReleasesRecord};
use super::remote::{ClaimStore, FinishPurge, RemoteUse};
use super::replacements::{ReplacementRecord, Replacements};
use super::standby::{Standby, StandbyRecord};
use super::topics::Topics;
use crate::config::{Address, Endpoint};
use crate::topic_name::TEMPORARY_QUEUES;
use prost::{Message, Oneof};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_link::{Coverage, Definition, Link, Mirror, Seal};
use tidelog_replication::{BrokerId, GroupId};
use uuid::Uuid;

#[derive(Clone, PartialEq, Message)]
pub struct Envelope {
    /// The `metadata.version` that a build must support to apply the command.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(
        oneof = "Command",
        tags = "2, 3, 4, 5, 6, 7, 12, 13, 14, 15, 16, 17, 24, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 50, 51, 52, 60, 61, 62, 63"
    )]
    pub command: Option<Command>,
}

impl Envelope {
    pub fn of(command: Command) -> Envelope {
        Envelope {
            version: command.version(),
            command: Some(command),
        }
    }
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Command {
    #[prost(message, tag = "2")]
    RegisterBroker(RegisterBroker),
    #[prost(message, tag = "3")]
    CreateTopic(TopicRecord),
    #[prost(message, tag = "4")]
    DeleteTopic(DeleteTopic),
    #[prost(message, tag = "5")]
    CreatePartitions(CreatePartitions),
    #[prost(message, tag = "6")]
    AlterConfigs(AlterConfigs),
    #[prost(message, tag = "7")]
    AllocateProducerIds(AllocateProducerIds),
    #[prost(message, tag = "12")]
    AlterGroupConfigs(AlterGroupConfigs),
    #[prost(message, tag = "13")]
    AlterReassignments(AlterReassignments),
    #[prost(message, tag = "14")]
    FinishReassignment(FinishReassignment),
    #[prost(message, tag = "15")]
    ReplicaRemoved(ReplicaRemoved),
    #[prost(message, tag = "16")]
    UnregisterBroker(UnregisterBroker),
    #[prost(message, tag = "17")]
    FinishSpread(FinishSpread),
    #[prost(message, tag = "24")]
    UpdateFeatures(UpdateFeatures),
    #[prost(message, tag = "26")]
    AlterUsers(AlterUsers),
    #[prost(message, tag = "27")]
    AlterAcls(AlterAcls),
    #[prost(message, tag = "28")]
    AlterQuotas(AlterQuotas),
    #[prost(message, tag = "29")]
    AlterTokens(AlterTokens),
    #[prost(message, tag = "30")]
    FinishPurge(FinishPurge),
    #[prost(message, tag = "31")]
    ClaimStore(ClaimStore),
    #[prost(message, tag = "32")]
    AlterCatalog(Box<AlterCatalog>),
    #[prost(message, tag = "33")]
    AlterAccessKeys(AlterAccessKeys),
    #[prost(message, tag = "34")]
    AlterLinks(Box<AlterLinks>),
    #[prost(message, tag = "35")]
    ReplaceBroker(Box<ReplaceBroker>),
    #[prost(message, tag = "36")]
    FinishRebuild(FinishRebuild),
    #[prost(message, tag = "37")]
    RestoreReplicas(RestoreReplicas),
    #[prost(message, tag = "38")]
    BeginRecovery(BeginRecovery),
    #[prost(message, tag = "39")]
    AdvanceRecovery(AdvanceRecovery),
    #[prost(message, tag = "50")]
    ReleaseCluster(ReleaseCluster),
    #[prost(message, tag = "51")]
    FinishMatch(FinishMatch),
    #[prost(message, tag = "52")]
    LoseReplicas(LoseReplicas),
    #[prost(message, tag = "60")]
    RecordDowntimes(RecordDowntimes),
    #[prost(message, tag = "61")]
    Migrate(Migrate),
    #[prost(message, tag = "62")]
    AlterAccessState(Box<AlterAccessState>),
    #[prost(message, tag = "63")]
    AlterErasures(Box<AlterErasures>),
}

/// Registers a new data directory under an id that has been used, and marks the broker as
/// rebuilding. Repeating the command only updates the registration.
#[derive(Clone, PartialEq, Message)]
pub struct ReplaceBroker {
    #[prost(message, required, tag = "1")]
    pub registration: RegisterBroker,
    /// Must be above the last generation of this id.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// The registered incarnation that the proposer has found stopped. Empty if there is none.
    #[prost(bytes = "vec", tag = "3")]
    pub replaces: Vec<u8>,
    /// The voter sets of the metadata group, which the metadata does not have.
    #[prost(message, repeated, tag = "4")]
    pub voters: Vec<Replicas>,
    /// The old directory is fenced already, so the command only records that. Of two voters, the
    /// other one fences alone, because nothing can be committed before the rebuild.
    #[prost(bool, tag = "5")]
    pub is_fenced: bool,
}

/// These replicas were marked as lost, but other brokers lead their groups with a majority. They were
/// therefore not the only voters, and can be rebuilt.
#[derive(Clone, PartialEq, Message)]
pub struct RestoreReplicas {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub groups: Vec<u64>,
}

/// These replicas were in a lost journal, and may have been the only voters of their groups.
#[derive(Clone, PartialEq, Message)]
pub struct LoseReplicas {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub groups: Vec<u64>,
}

/// A broker has rebuilt all its replicas in the data directory of this generation.
#[derive(Clone, PartialEq, Message)]
pub struct FinishRebuild {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

/// Stores a link and mirror records, if each replaces the version that it names.
#[derive(Clone, PartialEq, Message)]
pub struct AlterLinks {
    #[prost(message, optional, tag = "1")]
    pub link: Option<Link>,
    #[prost(bool, tag = "2")]
    pub deletes_link: bool,
    #[prost(message, repeated, tag = "3")]
    pub mirrors: Vec<Mirror>,
    /// Creates or recreates the topic of the only mirror.
    #[prost(message, optional, tag = "4")]
    pub topic: Option<TopicRecord>,
    /// This field and the next change the topic of the only mirror, which clients cannot.
    #[prost(message, optional, tag = "5")]
    pub partitions: Option<CreatePartitions>,
    #[prost(message, optional, tag = "6")]
    pub configs: Option<AlterConfigs>,
    /// Deletes the topic of the only mirror. This field and the later ones require
    /// `metadata.version` 8.
    #[prost(bool, tag = "7")]
    pub deletes_topic: bool,
    /// Gives these partitions of the only mirror new Raft groups, and so empty logs.
    #[prost(uint32, repeated, tag = "8")]
    pub reset_partitions: Vec<u32>,
    /// The seal of the whole cluster.
    #[prost(message, optional, tag = "9")]
    pub seal: Option<Seal>,
    /// The link that the next two fields belong to, whatever its version.
    #[prost(string, tag = "10")]
    pub link_name: String,
    #[prost(message, optional, tag = "11")]
    pub coverage: Option<Coverage>,
    /// Each has its own outcome.
    #[prost(message, repeated, tag = "12")]
    pub definitions: Vec<Definition>,
}

impl AlterLinks {
    pub fn has_standby_fields(&self) -> bool {
        self.deletes_topic
            || !self.reset_partitions.is_empty()
            || self.seal.is_some()
            || !self.link_name.is_empty()
            || self.link.as_ref().is_some_and(Link::has_standby_fields)
            || self.mirrors.iter().any(Mirror::has_standby_fields)
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct AlterCatalog {
    /// The topic that is created with a queue or a logged exchange.
    #[prost(message, optional, tag = "1")]
    pub topic: Option<TopicRecord>,
    #[prost(
        oneof = "CatalogChange",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 18, 19"
    )]
    pub change: Option<CatalogChange>,
    /// From `metadata.version` 8 on, for a client's change that may add to the catalog.
    #[prost(message, optional, tag = "17")]
    pub author: Option<super::catalog::commands::Author>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RegisterBroker {
    #[prost(int32, tag = "1")]
    pub id: i32,
    #[prost(string, tag = "2")]
    pub host: String,
    #[prost(uint32, tag = "3")]
    pub port: u32,
    #[prost(string, optional, tag = "4")]
    pub rack: Option<String>,
    #[prost(string, tag = "5")]
    pub peer_address: String,
    #[prost(bytes = "vec", tag = "6")]
    pub incarnation: Vec<u8>,
    /// Becomes the cluster's id if it has none.
    #[prost(string, tag = "7")]
    pub cluster_id: String,
    /// The supported feature levels. Empty for builds that do not report them.
    #[prost(message, repeated, tag = "24")]
    pub features: Vec<FeatureRange>,
    /// The advertised address of each listener. `host` and `port` repeat the first.
    #[prost(message, repeated, tag = "25")]
    pub endpoints: Vec<EndpointRecord>,
}

/// The advertised address of a broker's listener.
#[derive(Clone, PartialEq, Message)]
pub struct EndpointRecord {
    #[prost(string, tag = "1")]
    pub listener: String,
    #[prost(string, tag = "2")]
    pub host: String,
    #[prost(uint32, tag = "3")]
    pub port: u32,
}

/// The inclusive range of a feature's levels that a broker supports.
#[derive(Clone, PartialEq, Message)]
pub struct FeatureRange {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, tag = "2")]
    pub min: i32,
    #[prost(int32, tag = "3")]
    pub max: i32,
}

/// Raises a cluster from below the floor.
///
/// Unlike an update of the feature, this command ignores the levels that brokers support, because a
/// dead broker would block it for ever.
#[derive(Clone, PartialEq, Message)]
pub struct Migrate {
    /// The newest level of the controller's binary.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// Messages that have arrived until this time keep their time to live.
    #[prost(int64, tag = "2")]
    pub now_ms: i64,
    /// The forced recoveries on which the survivors have agreed, and which the old level has rejected.
    /// They begin with the same entry, so that no broker uses an id of the lost history in between.
    #[prost(message, repeated, tag = "3")]
    pub recoveries: Vec<BeginRecovery>,
}

/// Sets feature levels atomically.
#[derive(Clone, PartialEq, Message)]
pub struct UpdateFeatures {
    #[prost(message, repeated, tag = "1")]
    pub updates: Vec<FeatureUpdate>,
    #[prost(bool, tag = "2")]
    pub validate_only: bool,
    /// Only in the entry that has raised `metadata.version` from 1: the brokers that supported 2.
    #[prost(int32, repeated, tag = "3")]
    pub supporting_brokers: Vec<i32>,
    /// Only in an entry that has raised `metadata.version` from below 8: the time of the request.
    #[prost(int64, tag = "4")]
    pub now_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct FeatureUpdate {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, tag = "2")]
    pub level: i32,
    #[prost(bool, tag = "3")]
    pub downgrade: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Replicas {
    #[prost(int32, repeated, tag = "1")]
    pub brokers: Vec<i32>,
    /// Set at apply; 0 in a proposal.
    #[prost(uint64, tag = "2")]
    pub group: u64,
    /// Set during a reassignment.
    #[prost(message, optional, tag = "3")]
    pub reassignment: Option<ReassignmentRecord>,
    /// Replicas that were added later. The others are the founders.
    #[prost(int32, repeated, tag = "4")]
    pub added: Vec<i32>,
    /// Requires `metadata.version` 10.
    #[prost(message, optional, tag = "5")]
    pub home: Option<Home>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ReassignmentRecord {
    #[prost(int32, repeated, tag = "1")]
    pub target: Vec<i32>,
    #[prost(int32, repeated, tag = "2")]
    pub original: Vec<i32>,
    #[prost(uint64, tag = "3")]
    pub id: u64,
    /// Requires `metadata.version` 10.
    #[prost(bool, tag = "4")]
    pub is_automatic: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct TopicRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "vec", tag = "2")]
    pub id: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<Replicas>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub configs: BTreeMap<String, String>,
    /// Decided when the topic is created.
    #[prost(bool, tag = "5")]
    pub first_sequences: bool,
    /// In a proposal, set only for a recovered topic.
    #[prost(message, optional, tag = "6")]
    pub remote: Option<RemoteUse>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeleteTopic {
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct CreatePartitions {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    /// The current partition count, so that two racing requests do not both grow the topic.
    #[prost(uint32, tag = "2")]
    pub from_count: u32,
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<Replicas>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfigChange {
    #[prost(string, tag = "1")]
    pub name: String,
    /// `None` restores the default.
    #[prost(string, optional, tag = "2")]
    pub value: Option<String>,
}

/// Changes configs of a topic if `topic` is set, otherwise of `broker`, or of all brokers if
/// neither is set.
#[derive(Clone, PartialEq, Message)]
pub struct AlterConfigs {
    #[prost(string, optional, tag = "1")]
    pub topic: Option<String>,
    #[prost(int32, optional, tag = "2")]
    pub broker: Option<i32>,
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<ConfigChange>,
}

/// Changes configs of a consumer group.
#[derive(Clone, PartialEq, Message)]
pub struct AlterGroupConfigs {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<ConfigChange>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AllocateProducerIds {
    #[prost(uint32, tag = "1")]
    pub count: u32,
}

/// Starts, changes or cancels reassignments. Each change has its own outcome.
#[derive(Clone, PartialEq, Message)]
pub struct AlterReassignments {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<ReassignmentChange>,
    /// Whether a target may change the replication factor.
    #[prost(bool, tag = "2")]
    pub allow_factor_change: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct ReassignmentChange {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// In preference order. Empty cancels the reassignment.
    #[prost(int32, repeated, tag = "3")]
    pub target: Vec<i32>,
    /// Absent from an operator's change. Requires `metadata.version` 10.
    #[prost(message, optional, tag = "4")]
    pub automatic: Option<AutomaticMove>,
}

/// The partition leader reports that the voters are exactly the target of the reassignment with
/// this id, and that a majority of them knows it.
#[derive(Clone, PartialEq, Message)]
pub struct FinishReassignment {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(uint64, tag = "3")]
    pub id: u64,
}

/// A broker starts removing a replica that was reassigned elsewhere or, with `done`, has removed
/// it. Rejected if the replica has been assigned to the broker again.
#[derive(Clone, PartialEq, Message)]
pub struct ReplicaRemoved {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub group: u64,
    #[prost(bool, tag = "3")]
    pub done: bool,
}

/// Unregisters a broker that has no replicas.
#[derive(Clone, PartialEq, Message)]
pub struct UnregisterBroker {
    #[prost(int32, tag = "1")]
    pub id: i32,
    /// The command is rejected unless the broker is being decommissioned, because the controller may
    /// otherwise be making it a voter. This field requires `metadata.version` 9.
    #[prost(bool, tag = "2")]
    pub needs_decommission: bool,
}

/// Completes the spread request with this id: the replicas are as balanced as they can be.
#[derive(Clone, PartialEq, Message)]
pub struct FinishSpread {
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

/// Why a command was rejected, in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Rejection {
    None = 0,
    TopicAlreadyExists = 1,
    UnknownTopic = 2,
    InvalidTopic = 3,
    InvalidPartitions = 4,
    DuplicateBroker = 5,
    UnsupportedVersion = 6,
    ClusterMismatch = 7,
    InvalidReplicaAssignment = 8,
    InvalidReplicationFactor = 9,
    NoReassignmentInProgress = 10,
    UnknownBroker = 11,
    BrokerInUse = 12,
    InvalidFeatureLevel = 24,
    /// The broker does not support a feature level in use.
    UnsupportedFeature = 25,
    /// A user, a credential or an ACL does not exist.
    UnknownResource = 26,
    TooManyAccessKeys = 27,
    ReadOnlyTopic = 28,
    /// The command names a version that has been replaced.
    OutdatedVersion = 29,
    /// The command exceeds a limit of access control, or its condition does not hold.
    Policy = 30,
}

/// The outcome of one change in a command.
#[derive(Clone, PartialEq, Message)]
pub struct Outcome {
    #[prost(enumeration = "Rejection", tag = "1")]
    pub refusal: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    #[prost(enumeration = "Rejection", tag = "1")]
    pub refusal: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    /// First of the allocated producer ids.
    #[prost(int64, tag = "3")]
    pub first_producer_id: i64,
    #[prost(string, tag = "4")]
    pub cluster_id: String,
    /// One outcome per change, in order, for commands whose changes are rejected individually.
    #[prost(message, repeated, tag = "5")]
    pub outcomes: Vec<Outcome>,
    #[prost(message, optional, tag = "6")]
    pub catalog: Option<CatalogReply>,
}

pub(super) fn rejected(rejection: Rejection, message: impl Into<String>) -> Reply {
    Reply {
        refusal: rejection as i32,
        message: message.into(),
        ..Reply::default()
    }
}

/// The whole image, for snapshots.
#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// The `metadata.version` in use.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(uint64, tag = "2")]
    pub applied_index: u64,
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    #[prost(message, repeated, tag = "4")]
    pub brokers: Vec<RegisterBroker>,
    #[prost(message, repeated, tag = "5")]
    pub topics: Vec<TopicRecord>,
    #[prost(message, repeated, tag = "6")]
    pub broker_configs: Vec<BrokerConfigs>,
    #[prost(uint64, tag = "7")]
    pub next_group: u64,
    #[prost(int64, tag = "8")]
    pub next_producer_id: i64,
    #[prost(message, repeated, tag = "9")]
    pub deleted: Vec<DeletedPartition>,
    #[prost(message, repeated, tag = "12")]
    pub group_configs: Vec<GroupConfigs>,
    #[prost(message, repeated, tag = "13")]
    pub dropped: Vec<DroppedReplica>,
    #[prost(int32, repeated, tag = "14")]
    pub retired: Vec<i32>,
    #[prost(uint64, optional, tag = "17")]
    pub spread: Option<u64>,
    #[prost(btree_map = "string, int32", tag = "24")]
    pub features: BTreeMap<String, i32>,
    #[prost(int64, tag = "25")]
    pub features_epoch: i64,
    #[prost(message, optional, tag = "26")]
    pub access: Option<AccessRecord>,
    /// Topic ids.
    #[prost(bytes = "vec", repeated, tag = "27")]
    pub unpurged: Vec<Vec<u8>>,
    #[prost(bool, tag = "28")]
    pub has_claimed_store: bool,
    #[prost(message, optional, tag = "29")]
    pub catalog: Option<CatalogRecord>,
    #[prost(message, repeated, tag = "30")]
    pub links: Vec<Link>,
    #[prost(message, repeated, tag = "31")]
    pub mirrors: Vec<Mirror>,
    #[prost(message, repeated, tag = "32")]
    pub replacements: Vec<ReplacementRecord>,
    #[prost(message, optional, tag = "33")]
    pub recoveries: Option<RecoveriesRecord>,
    #[prost(message, optional, tag = "40")]
    pub standby: Option<StandbyRecord>,
    #[prost(message, optional, tag = "50")]
    pub releases: Option<ReleasesRecord>,
    #[prost(btree_map = "int32, uint64", tag = "60")]
    pub downtimes_ms: BTreeMap<i32, u64>,
    #[prost(message, optional, tag = "61")]
    pub erasures: Option<ErasuresRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DroppedReplica {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub group: u64,
    #[prost(string, tag = "3")]
    pub dir_name: String,
    #[prost(bool, tag = "4")]
    pub removing: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct GroupConfigs {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct BrokerConfigs {
    #[prost(int32, optional, tag = "1")]
    pub broker: Option<i32>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeletedPartition {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The name of the partition's directory.
    #[prost(string, tag = "2")]
    pub dir_name: String,
}

pub fn brokers_of(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

pub fn ids_of(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|b| b.0).collect()
}

fn uuid_of(bytes: &[u8]) -> Uuid {
    Uuid::from_slice(bytes).unwrap_or_default()
}

impl TopicRecord {
    pub fn topic(&self) -> Topic {
        Topic {
            name: self.name.clone(),
            id: uuid_of(&self.id),
            partitions: self.partitions.iter().map(Replicas::partition).collect(),
            configs: self.configs.clone(),
            first_sequences: self.first_sequences,
            remote: self.remote,
        }
    }

    pub fn of(topic: &Topic) -> TopicRecord {
        TopicRecord {
            name: topic.name.clone(),
            id: topic.id.as_bytes().to_vec(),
            partitions: topic.partitions.iter().map(Replicas::of).collect(),
            configs: topic.configs.clone(),
            first_sequences: topic.first_sequences,
            remote: topic.remote,
        }
    }
}

impl Replicas {
    pub fn partition(&self) -> PartitionMeta {
        let replicas = brokers_of(&self.brokers);
        PartitionMeta {
            group: GroupId(self.group),
            home: self.home.clone().map(Box::new),
            founders: replicas
                .iter()
                .copied()
                .filter(|b| !self.added.contains(&b.0))
                .collect(),
            replicas,
            reassignment: self.reassignment.as_ref().map(|reassignment| Reassignment {
                target: brokers_of(&reassignment.target),
                original: brokers_of(&reassignment.original),
                is_automatic: reassignment.is_automatic,
                id: reassignment.id,
            }),
        }
    }

    pub fn of(partition: &PartitionMeta) -> Replicas {
        Replicas {
            brokers: ids_of(&partition.replicas),
            group: partition.group.0,
            home: partition.home.as_deref().cloned(),
            reassignment: partition
                .reassignment
                .as_ref()
                .map(|reassignment| ReassignmentRecord {
                    target: ids_of(&reassignment.target),
                    original: ids_of(&reassignment.original),
                    is_automatic: reassignment.is_automatic,
                    id: reassignment.id,
                }),
            added: partition
                .replicas
                .iter()
                .filter(|b| !partition.founders.contains(b))
                .map(|b| b.0)
                .collect(),
        }
    }
}

impl DroppedReplica {
    fn dropped(&self) -> Dropped {
        Dropped {
            dir_name: self.dir_name.clone(),
            removing: self.removing,
        }
    }
}

impl EndpointRecord {
    pub fn of(endpoint: &Endpoint) -> EndpointRecord {
        EndpointRecord {
            listener: endpoint.listener.clone(),
            host: endpoint.address.host.clone(),
            port: u32::from(endpoint.address.port),
        }
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint {
            listener: self.listener.clone(),
            address: Address {
                host: self.host.clone(),
                port: self.port as u16,
            },
        }
    }
}

impl RegisterBroker {
    pub fn meta(&self) -> BrokerMeta {
        BrokerMeta {
            id: BrokerId(self.id),
            host: self.host.clone(),
            port: self.port as u16,
            endpoints: self.endpoints.iter().map(|e| e.endpoint()).collect(),
            rack: self.rack.clone(),
            peer_address: self.peer_address.clone(),
            incarnation: uuid_of(&self.incarnation),
        }
    }

    fn of(broker: &BrokerMeta) -> RegisterBroker {
        RegisterBroker {
            id: broker.id.0,
            host: broker.host.clone(),
            port: u32::from(broker.port),
            rack: broker.rack.clone(),
            peer_address: broker.peer_address.clone(),
            incarnation: broker.incarnation.as_bytes().to_vec(),
            cluster_id: String::new(),
            features: Vec::new(),
            endpoints: broker.endpoints.iter().map(EndpointRecord::of).collect(),
        }
    }

    fn with_features(mut self, image: &MetadataImage) -> RegisterBroker {
        let known = image.broker_features.get(&BrokerId(self.id));
        let known = known.into_iter().flatten();
        let range = |(name, (min, max)): (&String, &(i16, i16))| FeatureRange {
            name: name.clone(),
            min: i32::from(*min),
            max: i32::from(*max),
        };
        self.features = known.map(range).collect();
        self
    }
}

impl Snapshot {
    pub fn of(image: &MetadataImage) -> Snapshot {
        Snapshot {
            version: image.metadata_version(),
            applied_index: image.applied_index,
            cluster_id: image.cluster_id.clone(),
            brokers: image
                .brokers
                .values()
                .map(|broker| RegisterBroker::of(broker).with_features(image))
                .collect(),
            features: image
                .features
                .iter()
                .map(|(name, level)| (name.clone(), i32::from(*level)))
                .collect(),
            features_epoch: image.features_epoch,
            topics: image.topics.values().map(|t| TopicRecord::of(t)).collect(),
            broker_configs: image
                .broker_configs
                .iter()
                .map(|(broker, configs)| BrokerConfigs {
                    broker: broker.map(|b| b.0),
                    configs: configs.clone(),
                })
                .collect(),
            next_group: image.next_group,
            next_producer_id: image.next_producer_id,
            deleted: image
                .deleted
                .iter()
                .map(|(group, dir_name)| DeletedPartition {
                    group: group.0,
                    dir_name: dir_name.to_owned(),
                })
                .collect(),
            group_configs: image
                .group_configs
                .iter()
                .map(|(group, configs)| GroupConfigs {
                    group: group.clone(),
                    configs: configs.clone(),
                })
                .collect(),
            dropped: image
                .dropped
                .iter()
                .map(|((broker, group), dropped)| DroppedReplica {
                    broker: broker.0,
                    group: group.0,
                    dir_name: dropped.dir_name.clone(),
                    removing: dropped.removing,
                })
                .collect(),
            retired: image.retired.iter().map(|b| b.0).collect(),
            spread: image.spread,
            has_claimed_store: image.has_claimed_store,
            access: AccessRecord::of(&image.access),
            catalog: image.catalog.record(),
            links: image.links.values().map(|link| (**link).clone()).collect(),
            mirrors: image.mirrors.values().map(|m| (**m).clone()).collect(),
            replacements: image.replacements.records(),
            recoveries: image.recoveries.record(),
            standby: image.standby.record(),
            releases: image.releases.record(),
            erasures: image.erasures.record(),
            downtimes_ms: downtimes::encode(&image.downtimes),
            unpurged: image
                .unpurged
                .iter()
                .map(|id| id.as_bytes().to_vec())
                .collect(),
        }
    }

    pub fn image(&self) -> MetadataImage {
        let topics: Topics = self
            .topics
            .iter()
            .map(|t| (t.name.clone(), Arc::new(t.topic())))
            .collect();
        let pool = topics.get(TEMPORARY_QUEUES);
        let pool_partitions = pool.map_or(0, |topic| topic.partitions.len());
        let mut image = MetadataImage {
            catalog: Catalog::from_record(self.catalog.as_ref(), pool_partitions),
            links: self
                .links
                .iter()
                .map(|l| (l.name.clone(), Arc::new(l.clone())))
                .collect(),
            mirrors: self
                .mirrors
                .iter()
                .map(|m| (m.topic.clone(), Arc::new(m.clone())))
                .collect(),
            replacements: Replacements::from_records(&self.replacements),
            recoveries: Recoveries::from_record(self.recoveries.as_ref()),
            standby: Standby::from_record(self.standby.as_ref()),
            releases: Releases::from_record(self.releases.as_ref()),
            erasures: Erasures::from_record(self.erasures.as_ref()),
            downtimes: downtimes::decode(&self.downtimes_ms),
            applied_index: self.applied_index,
            cluster_id: self.cluster_id.clone(),
            brokers: self
                .brokers
                .iter()
                .map(|b| (BrokerId(b.id), b.meta()))
                .collect(),
            topic_names: topics.values().map(|t| (t.id, t.name.clone())).collect(),
            topics,
            broker_configs: self
                .broker_configs
                .iter()
                .map(|c| (c.broker.map(BrokerId), c.configs.clone()))
                .collect(),
            group_configs: self
                .group_configs
                .iter()
                .map(|c| (c.group.clone(), c.configs.clone()))
                .collect(),
            features: self
                .features
                .iter()
                .map(|(name, level)| (name.clone(), *level as i16))
                .collect(),
            features_epoch: self.features_epoch,
            broker_features: self
                .brokers
                .iter()
                .filter(|b| !b.features.is_empty())
                .map(|b| (BrokerId(b.id), supported_levels(&b.features)))
                .collect(),
            next_group: self.next_group,
            next_producer_id: self.next_producer_id,
            deleted: self
                .deleted
                .iter()
                .map(|d| (GroupId(d.group), d.dir_name.clone()))
                .collect(),
            dropped: self
                .dropped
                .iter()
                .map(|d| ((BrokerId(d.broker), GroupId(d.group)), d.dropped()))
                .collect(),
            retired: self.retired.iter().copied().map(BrokerId).collect(),
            spread: self.spread,
            has_claimed_store: self.has_claimed_store,
            unpurged: Arc::new(self.unpurged.iter().map(|id| uuid_of(id)).collect()),
            access: self
                .access
                .as_ref()
                .map(AccessRecord::access)
                .unwrap_or_default(),
        };
        image.follow_version(0);
        image
    }
}
