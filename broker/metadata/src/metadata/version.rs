//! `metadata.version`: which commands, snapshots and files the brokers of a cluster may write.
//!
//! | Version | Adds |
//! |---|---|
//! | 1 | everything that builds without versioning write |
//! | 2 | feature levels and each broker's supported levels; spreading replicas over new brokers |
//! | 3 | topics whose producers begin at sequence 0 |
//! | 4 | a journal that refers to segments |
//! | 5 | broker addresses per listener; users, ACLs, quotas and delegation tokens |
//! | 6 | share group state in partition logs |
//! | 7 | tiered storage: remote ranges in partition logs; tiered, recovered and unpurged topics. The schema registry: RPCs for state topics; schema id validation. Messaging: the catalog, broker runs, the state and RPCs of its queues; `cleanup.policy=consumed`; access keys. Cluster links, and the modes and mirrored batches of partition logs |
//! | 8 | transactional batches whose producer continues its sequence after a marker; the admission of a new data directory under a used broker id; the documents of adapters, and the members of shared subscriptions; forced recovery; read-only recovered topics, and the cut transactions of recovered ones; the discards, consumers and waiting dead letters of queues; the types of queues in policies; RabbitMQ's password hashes, permissions, operator policies, policies for streams, settings of virtual hosts and hashed headers; atomic transactions of adapters; topics that are restored into a namespace; the deleted entries of streams; links of whole clusters, and the coverage and stored lag of links |
//! | 9 | a journal outside the data directory (`journal.dir`); the recovery from copies, and the terms of recovered partitions; the release of a restored cluster; the checks and saved topics of links, and the copies of recoveries and deleted entries; replicas that were lost with a journal; admissions that do not count the brokers that were declared lost; unregistering that depends on a decommission; the roles of queues, and the owners of their dead letters; the idle times and clocks of queues, and the correction of producers' idle times; `leader.racks` and `cordoned.log.dirs`; the task settings of streams groups; the downtimes of brokers |
//! | 10 | classic groups that are stored before their rebalance; checkpoints that refer to state files; the homes of displaced replicas, and the mark of automatic reassignments; no spread after the restart of an empty broker; the publishers of delayed messages; the times to live of retained messages; the mark of queues whose dead letters wait for an exchange; the counts of Redis's recent calls; the last moves of queues; the reclaiming of the object store; the final findings of a link |
//! | 11 | the default dead-letter queues with the topics of their sources, and `dead.letter.discard`; dead letters that wait for every target of Tidelog's own commands; the records that a forced recovery has set aside |
//!
//! The version in use is an ordinary feature level ([`super::features`]). A new cluster starts at
//! the newest version that its builds support. An existing cluster keeps its version until an
//! operator raises it, which is rejected until every registered broker supports it. It never
//! decreases. Nothing of a version is written before it is in use, so older builds can be started
//! again. Afterwards they are rejected by their own data directory (`broker.json` has the version),
//! by their peers, and at registration.
//!
//! A broker should therefore never see a command that it does not support. If it does, it stops:
//! the metadata would diverge if some brokers skipped a command that others apply.
//!
//! A new command, a new field that changes a command's effect, a new snapshot field or a new kind
//! of journal entry needs a version that no release has (see `tests/previous`): raise [`NEWEST`] if
//! it is released, extend the table above, and update [`Command::version`].

use super::catalog::commands::CatalogChange;
use super::command::{
    Command, CreatePartitions, Envelope, Rejection, Reply, TopicRecord, rejected,
};
use super::features;
use super::image::MetadataImage;
use prost::Message as _;

/// The feature name is Kafka's. The levels are Tidelog's own.
pub const METADATA_VERSION: &str = "metadata.version";
/// The version of clusters that predate versioning.
pub const FIRST: u32 = 1;
/// The newest version that this build supports.
pub const NEWEST: u32 = 11;
/// The first version that stores feature levels.
pub const FIRST_WITH_FEATURES: u32 = 2;
/// The first version with requests to spread replicas.
pub const FIRST_WITH_SPREADING: u32 = 2;
/// The first version with topics whose producers begin at sequence 0.
pub const FIRST_WITH_FIRST_SEQUENCES: u32 = 3;
/// The first version with journals that refer to segments.
pub const FIRST_WITH_REFERENCES: u32 = 4;
/// The first version with broker addresses per listener.
pub const FIRST_WITH_ENDPOINTS: u32 = 5;
/// The first version with users, ACLs, quotas and delegation tokens.
pub const FIRST_WITH_ACCESS: u32 = 5;
/// The first version with share groups.
pub const FIRST_WITH_SHARES: u32 = 6;
/// The first version with tiered storage.
pub const FIRST_WITH_TIERING: u32 = 7;
/// The first version with the RPCs of state topics, and with schema id validation.
pub const FIRST_WITH_STATE_TOPICS: u32 = 7;
/// The first version with the messaging catalog, its queues and `cleanup.policy=consumed`.
pub const FIRST_WITH_MESSAGING: u32 = 7;
/// The first version with cluster links.
pub const FIRST_WITH_LINKS: u32 = 7;
/// The first version in which a producer that a partition knows only from a marker may continue its
/// sequence there.
pub const FIRST_WITH_KEPT_SEQUENCES: u32 = 8;
/// The first version that admits a new data directory under a used broker id.
pub const FIRST_WITH_REPLACEMENTS: u32 = 8;
/// The first version that can be recovered from the loss of a majority.
pub const FIRST_WITH_FORCED_RECOVERY: u32 = 8;
/// The first version with read-only recovered topics.
pub const FIRST_WITH_READ_ONLY_TOPICS: u32 = 8;
/// The first version whose objects describe their transactions, and whose recoveries end those that
/// are cut.
pub const FIRST_WITH_CUT_TRANSACTIONS: u32 = 8;
/// The first version that records removed users and the creators of the catalog's entries, and
/// encrypts the secrets of forwarders.
pub const FIRST_WITH_OWNERS: u32 = 8;
/// The first version in which queues replicate their discards, consumers and waiting dead letters.
pub const FIRST_WITH_QUEUE_OUTCOMES: u32 = 8;
/// The first version in which the transactions of adapters are atomic.
pub const FIRST_WITH_ATOMIC_TRANSACTIONS: u32 = 8;
/// The first version in which the derived settings of a queue depend on its type: a policy applies
/// only to the types that support its keys, a Pub/Sub subscription inherits its topic's retention,
/// and an AMQP queue records its former TTLs.
pub const FIRST_WITH_TYPED_SETTINGS: u32 = 8;
/// The first version in which a hash exchange routes a key to the same queue after a restore.
pub const FIRST_WITH_STABLE_HASHES: u32 = 8;
/// The first version that rejects more partitions for any topic whose adapter depends on their
/// number.
pub const FIRST_WITH_FIXED_PARTITIONS: u32 = 8;
/// The first version with the documents of adapters, and with the members of shared subscriptions.
pub const FIRST_WITH_DOCUMENTS: u32 = 8;
/// The first version in which a restore creates topics within an existing namespace.
pub const FIRST_WITH_RESTORED_TOPICS: u32 = 8;
/// The first version in which partition logs record singly deleted entries.
pub const FIRST_WITH_DELETED_ENTRIES: u32 = 8;
/// The first version with links of whole clusters, and in which links store what they do not copy.
pub const FIRST_WITH_STANDBYS: u32 = 8;
/// The first version with RabbitMQ's password hashes, permissions, operator policies, policies for
/// streams, settings of virtual hosts, and exchanges that hash a header or a property.
pub const FIRST_WITH_RABBITMQ_OPTIONS: u32 = 8;
/// The first version in which a broker may keep its journal in `journal.dir`.
pub const FIRST_WITH_JOURNAL_DIR: u32 = 9;
/// The first version whose builds all keep the timelines of data directories.
pub const FIRST_WITH_TIMELINES: u32 = 9;
/// The first version that can be recovered from copies of its data directories.
pub const FIRST_WITH_RESTORED_CLUSTERS: u32 = 9;
/// The first version that keeps the term and the start of each log that a recovery has cut.
pub const FIRST_WITH_CUT_TERMS: u32 = 9;
/// The first version in which a restored cluster can be released.
pub const FIRST_WITH_RELEASES: u32 = 9;
/// The first version in which a link stores its last check and its source's recoveries, replaces the
/// deleted entries of a mirror, and counts the gaps that it fills.
pub const FIRST_WITH_LINK_CHECKS: u32 = 9;
/// The first version that marks the sole replicas of a lost journal as lost.
pub const FIRST_WITH_LOST_JOURNALS: u32 = 9;
/// The first version whose admissions leave the brokers that were declared lost to the proposer.
pub const FIRST_WITH_PROBED_VOTERS: u32 = 9;
/// The first version in which a cancelled decommission keeps a broker from being unregistered.
pub const FIRST_WITH_GUARDED_UNREGISTERING: u32 = 9;
/// The first version that stores how long brokers have been unreachable.
pub const FIRST_WITH_DOWNTIMES: u32 = 9;
/// The first version with `leader.racks` and `cordoned.log.dirs`.
pub const FIRST_WITH_PLACEMENT_SETTINGS: u32 = 9;
/// The first version with `remote.replication.enable`.
pub const FIRST_WITH_RELAY: u32 = 9;
/// The first version with the settings of streams groups for warming up and placing tasks.
pub const FIRST_WITH_TASK_SETTINGS: u32 = 9;
/// The first version in which queues replicate their idle time and their clock, and in which the
/// idle times of producers are corrected after a wrong clock.
pub const FIRST_WITH_CORRECTED_TIMERS: u32 = 9;
/// The first version that stores the roles and parents of queues and the owners of their dead
/// letters, and in which a policy applies only to certain roles.
pub const FIRST_WITH_ROLES: u32 = 9;
/// The first version in which brokers sign dead letters, and redrive those of declared queues.
pub const FIRST_WITH_SIGNED_DEAD_LETTERS: u32 = 9;
/// The first version in which a share group and its progress are deleted with their queue.
pub const FIRST_WITH_QUEUE_GROUPS: u32 = 9;
/// The first version whose coordinators resume the rebalance of a downgraded group.
pub const FIRST_WITH_EARLY_DOWNGRADES: u32 = 10;
/// The first version in which the log of a delayed exchange records the publisher of each message.
pub const FIRST_WITH_DELAYED_PUBLISHERS: u32 = 10;
/// The first version in which a cluster can take its object store back from a copy.
pub const FIRST_WITH_RECLAIMED_STORES: u32 = 10;
/// The first version in which Redis streams and their groups replicate the counts of their recent calls.
pub const FIRST_WITH_CALL_RESULTS: u32 = 10;
/// The first version in which dead letters wait for a named exchange, unless AMQP has declared their
/// queue.
pub const FIRST_WITH_AWAITED_EXCHANGES: u32 = 10;
/// The first version in which the keyed store keeps the time to live of a field.
pub const FIRST_WITH_FIELD_TTLS: u32 = 10;
/// The first version in which a queue's progress identifies the last move of a message to another queue.
pub const FIRST_WITH_LAST_MOVES: u32 = 10;
/// The first version whose checkpoints refer to state files.
pub const FIRST_WITH_STATE_FILES: u32 = 10;
/// The first version that marks the balancer's reassignments and records what they displace, and in
/// which only a new data directory requests a spread.
pub const FIRST_WITH_HOMES: u32 = 10;
/// The first version in which late findings do not replace those with which a link has ended.
pub const FIRST_WITH_FINAL_COVERAGE: u32 = 10;
/// The first version in which no message is discarded as a side effect of a default.
pub const FIRST_WITH_SAFE_DEFAULTS: u32 = 11;
/// The first version in which the report of a forced recovery lists the records that it has set aside.
pub const FIRST_WITH_SET_ASIDE: u32 = 11;

impl MetadataImage {
    /// The `metadata.version` in use.
    pub fn metadata_version(&self) -> u32 {
        self.feature_level(METADATA_VERSION)
            .max(1)
            .unsigned_abs()
            .into()
    }
}

impl Command {
    /// The first `metadata.version` with this command.
    pub fn version(&self) -> u32 {
        match self {
            Command::CreateTopic(TopicRecord { partitions, .. })
            | Command::CreatePartitions(CreatePartitions { partitions, .. })
                if partitions.iter().any(|partition| partition.home.is_some()) =>
            {
                FIRST_WITH_HOMES
            }
            Command::CreateTopic(topic) if topic.remote.is_some_and(|r| r.is_read_only) => {
                FIRST_WITH_READ_ONLY_TOPICS
            }
            Command::CreateTopic(topic) if topic.remote.is_some() => FIRST_WITH_TIERING,
            Command::FinishPurge(_) | Command::ClaimStore(_) => FIRST_WITH_TIERING,
            Command::AlterCatalog(alter)
                if (alter.change.as_ref()).is_some_and(CatalogChange::has_policy_for_roles) =>
            {
                FIRST_WITH_ROLES
            }
            Command::AlterCatalog(alter)
                if matches!(alter.change, Some(CatalogChange::SetDocument(_))) =>
            {
                FIRST_WITH_DOCUMENTS
            }
            Command::AlterCatalog(alter)
                if alter.topic.is_some()
                    && matches!(alter.change, Some(CatalogChange::Restore(_))) =>
            {
                FIRST_WITH_RESTORED_TOPICS
            }
            Command::AlterCatalog(alter)
                if (alter.change.as_ref()).is_some_and(CatalogChange::has_rabbitmq_options) =>
            {
                FIRST_WITH_RABBITMQ_OPTIONS
            }
            Command::AlterUsers(alter) if alter.has_imported() => FIRST_WITH_RABBITMQ_OPTIONS,
            Command::AlterCatalog(alter) if alter.author.is_some() => FIRST_WITH_OWNERS,
            Command::AlterUsers(alter) if alter.now_ms.is_some() => FIRST_WITH_OWNERS,
            Command::AlterCatalog(_) | Command::AlterAccessKeys(_) => FIRST_WITH_MESSAGING,
            Command::AlterLinks(alter) if alter.has_standby_fields() => FIRST_WITH_STANDBYS,
            Command::AlterLinks(_) => FIRST_WITH_LINKS,
            Command::ReplaceBroker(_) | Command::FinishRebuild(_) | Command::RestoreReplicas(_) => {
                FIRST_WITH_REPLACEMENTS
            }
            Command::BeginRecovery(begin) if begin.is_restored => FIRST_WITH_RESTORED_CLUSTERS,
            Command::BeginRecovery(_) | Command::AdvanceRecovery(_) => FIRST_WITH_FORCED_RECOVERY,
            Command::ReleaseCluster(release) if release.reclaims_store => {
                FIRST_WITH_RECLAIMED_STORES
            }
            Command::ReleaseCluster(_) | Command::FinishMatch(_) => FIRST_WITH_RELEASES,
            Command::RecordDowntimes(_) => FIRST_WITH_DOWNTIMES,
            Command::LoseReplicas(_) => FIRST_WITH_LOST_JOURNALS,
            Command::UnregisterBroker(unregister) if unregister.needs_decommission => {
                FIRST_WITH_GUARDED_UNREGISTERING
            }
            Command::AlterReassignments(alter)
                if alter.changes.iter().any(|c| c.automatic.is_some()) =>
            {
                FIRST_WITH_HOMES
            }
            Command::RegisterBroker(_)
            | Command::CreateTopic(_)
            | Command::DeleteTopic(_)
            | Command::CreatePartitions(_)
            | Command::AlterConfigs(_)
            | Command::AllocateProducerIds(_)
            | Command::AlterGroupConfigs(_)
            | Command::AlterReassignments(_)
            | Command::FinishReassignment(_)
            | Command::ReplicaRemoved(_)
            | Command::UnregisterBroker(_) => FIRST,
            Command::UpdateFeatures(_) => FIRST_WITH_FEATURES,
            Command::FinishSpread(_) => FIRST_WITH_SPREADING,
            Command::AlterUsers(_)
            | Command::AlterAcls(_)
            | Command::AlterQuotas(_)
            | Command::AlterTokens(_) => FIRST_WITH_ACCESS,
        }
    }
}

/// Checks that the version of `image` allows `command`.
///
/// # Errors
/// Names the required version and how to raise it.
pub fn check(image: &MetadataImage, command: &Command) -> Result<(), String> {
    // The command that raises the version has checks of its own.
    match command {
        Command::UpdateFeatures(_) => Ok(()),
        command => require(image, command.version()),
    }
}

/// Checks that the version of `image` is at least `needed`.
///
/// # Errors
/// Names the required version and how to raise it.
pub fn require(image: &MetadataImage, needed: u32) -> Result<(), String> {
    let present = image.metadata_version();
    if needed <= present {
        return Ok(());
    }
    Err(format!(
        "this needs metadata.version {needed}, and the cluster is at {present}: once every \
         broker runs a build that supports it, raise it with `tidelog cluster feature set \
         metadata.version {needed}`"
    ))
}

/// The result of decoding a committed command.
pub enum Decoded {
    Command(Envelope),
    /// Every broker skips the command.
    Rejected(Reply),
    /// Other brokers may apply the command, so this broker must stop.
    Unsupported(String),
}

/// Decodes a command from an entry of the metadata group. `versioned` is the flag that it was
/// proposed with.
pub fn decode(bytes: &[u8], versioned: bool) -> Decoded {
    let envelope = Envelope::decode(bytes);
    if !versioned {
        // Version 1 builds skip unknown commands, so every build skips them in unversioned entries.
        let known = envelope.ok().filter(|envelope| {
            let command = envelope.command.as_ref();
            envelope.version == FIRST && command.is_some_and(|c| c.version() == FIRST)
        });
        return known.map_or_else(
            || {
                Decoded::Rejected(rejected(
                    Rejection::UnsupportedVersion,
                    "unknown metadata command",
                ))
            },
            Decoded::Command,
        );
    }
    match envelope {
        Ok(envelope) if envelope.version > NEWEST => {
            Decoded::Unsupported(too_new(envelope.version))
        }
        Ok(envelope) if envelope.command.is_some() => Decoded::Command(envelope),
        Ok(_) => Decoded::Unsupported(
            "this build does not support a command in the metadata log: start this broker with \
             the build of the other brokers"
                .to_owned(),
        ),
        Err(error) => Decoded::Unsupported(format!(
            "cannot decode a command in the metadata log: {error}"
        )),
    }
}

/// The error message for a version that this build does not support.
pub fn too_new(version: u32) -> String {
    format!(
        "the cluster's metadata.version is {version}, but this build supports {FIRST} to \
         {NEWEST}: start this broker with the build of the other brokers"
    )
}

/// Sets the initial levels of a new cluster: the highest that its first broker supports and
/// `version` allows.
pub(super) fn init_features(
    image: &mut MetadataImage,
    version: u32,
    known: &features::SupportedLevels,
) {
    if version < FIRST_WITH_FEATURES {
        return;
    }
    image.features = known
        .iter()
        .map(|(name, (_, max))| {
            let feature = features::FEATURES.iter().find(|f| f.name == name);
            let allowed = feature.map_or(*max, |feature| feature.newest_at(version));
            (name.clone(), allowed.min(*max))
        })
        .collect();
    let version = i16::try_from(version).unwrap_or(i16::MAX);
    image.features.insert(METADATA_VERSION.to_owned(), version);
}
