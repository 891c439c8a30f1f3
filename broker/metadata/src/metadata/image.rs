//! The metadata image that request handlers read.

use super::access::Access;
use super::catalog::Catalog;
use super::deleted::Deleted;
use super::downtimes::Downtimes;
use super::erasures::Erasures;
use super::features::SupportedLevels;
use super::history::Rule;
use super::home::Home;
use super::recoveries::Recoveries;
use super::releases::Releases;
use super::remote::RemoteUse;
use super::replacements::Replacements;
use super::standby::Standby;
use super::topics::Topics;
use crate::config::{BrokerConfigs, CORDONED, DECOMMISSION, Endpoint, MAINTENANCE};
use crate::sorted::SortedMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_proto_link::{Link, Mirror};
use tidelog_replication::{BrokerId, GroupId, Incarnation};
use uuid::Uuid;

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerMeta {
    pub id: BrokerId,
    /// The advertised host of the first listener. The only address stored before the
    /// `metadata.version` that added endpoints.
    pub host: String,
    pub port: u16,
    /// The advertised address of each listener. Empty before that version.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// `HOST:PORT` for other brokers.
    pub peer_address: String,
    /// Changes whenever the broker's data directory is recreated.
    pub incarnation: Uuid,
}

impl BrokerMeta {
    /// The host and port of this broker for clients of `listener`, on any broker. `None` if this
    /// broker has no listener of that name, or has not registered since the cluster was restored.
    pub fn address_for(&self, listener: &str) -> Option<(&str, u16)> {
        if self.endpoints.is_empty() {
            return (!self.host.is_empty()).then_some((&self.host, self.port));
        }
        let own = self.endpoints.iter().find(|e| e.listener == listener);
        own.map(|endpoint| (&*endpoint.address.host, endpoint.address.port))
    }
}

/// One partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMeta {
    pub group: GroupId,
    /// The replicas in preference order. The first is the preferred leader. During a reassignment
    /// this includes both the adding and the removing replicas.
    pub replicas: Vec<BrokerId>,
    /// The reassignment in progress, if any.
    pub reassignment: Option<Reassignment>,
    /// The replicas that have been members since the Raft group's first entry. Only they may
    /// bootstrap the group.
    pub founders: Vec<BrokerId>,
    /// Set from a drain or a relief until its replicas have returned, or an operator places them.
    pub home: Option<Box<Home>>,
}

/// A partition reassignment in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// Distinguishes this reassignment from all others, including ones with the same target.
    pub id: u64,
    /// The target replicas, in preference order.
    pub target: Vec<BrokerId>,
    /// The replicas before the reassignment. Cancelling restores them.
    pub original: Vec<BrokerId>,
    /// Whether the balancer has started it. Always false before `metadata.version` 10.
    pub is_automatic: bool,
}

impl PartitionMeta {
    /// Creates the metadata of a new partition.
    pub fn new(group: GroupId, replicas: Vec<BrokerId>) -> PartitionMeta {
        PartitionMeta {
            group,
            founders: replicas.clone(),
            replicas,
            reassignment: None,
            home: None,
        }
    }

    /// The replicas that the partition will have after any reassignment completes.
    pub fn target(&self) -> &[BrokerId] {
        match &self.reassignment {
            Some(reassignment) => &reassignment.target,
            None => &self.replicas,
        }
    }

    /// Whether a reassignment that the balancer has started is in progress.
    pub fn is_moving_automatically(&self) -> bool {
        self.reassignment
            .as_ref()
            .is_some_and(|running| running.is_automatic)
    }

    /// The brokers to which the balancer has yet to return a replica.
    pub fn displaced(&self) -> Vec<BrokerId> {
        let home = self.home.as_ref();
        home.map_or_else(Vec::new, |home| home.displaced(self.target()))
    }

    /// Kafka's *adding replicas*.
    pub fn adding(&self) -> Vec<BrokerId> {
        self.reassignment
            .as_ref()
            .map_or_else(Vec::new, |reassignment| {
                let new = reassignment.target.iter();
                new.copied()
                    .filter(|b| !reassignment.original.contains(b))
                    .collect()
            })
    }

    /// Kafka's *removing replicas*.
    pub fn removing(&self) -> Vec<BrokerId> {
        let target = self.target();
        let replicas = self.replicas.iter();
        replicas.copied().filter(|b| !target.contains(b)).collect()
    }

    /// The voters before and after any reassignment in progress.
    pub fn voter_sets(&self) -> [&[BrokerId]; 2] {
        match &self.reassignment {
            Some(reassignment) => [&reassignment.original, &reassignment.target],
            None => [&self.replicas, &self.replicas],
        }
    }

    /// The minimum number of replicas at any stage of a reassignment.
    pub fn min_replica_count(&self) -> usize {
        self.reassignment
            .as_ref()
            .map_or(self.replicas.len(), |reassignment| {
                reassignment.target.len().min(reassignment.original.len())
            })
    }
}

/// A topic. `partitions[i]` is partition `i`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub partitions: Vec<PartitionMeta>,
    /// Explicit topic configs only (Kafka's names); defaults come from the broker.
    pub configs: BTreeMap<String, String>,
    /// Whether a producer's first write to a partition must have sequence 0. False if an earlier
    /// topic had the same name, because that topic's producers continue their sequences.
    pub first_sequences: bool,
    /// Set if the topic may have objects in remote storage.
    pub remote: Option<RemoteUse>,
}

/// One version of the cluster's metadata.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MetadataImage {
    /// Raft log index of the last command applied.
    pub applied_index: u64,
    pub cluster_id: String,
    pub brokers: BTreeMap<BrokerId, BrokerMeta>,
    pub topics: Topics,
    /// Name by topic id.
    pub topic_names: SortedMap<Uuid, String>,
    /// Dynamic broker configs; `None` is the cluster-wide default entry.
    pub broker_configs: BrokerConfigs,
    /// Explicit configs of consumer groups, by group id. The group itself need not exist.
    pub group_configs: SortedMap<String, BTreeMap<String, String>>,
    /// The feature levels that were set; see [`MetadataImage::feature_level`].
    pub features: BTreeMap<String, i16>,
    /// Counts changes of `features`.
    pub features_epoch: i64,
    /// The feature levels that each registered broker supports.
    pub broker_features: BTreeMap<BrokerId, SupportedLevels>,
    pub next_group: u64,
    pub next_producer_id: i64,
    /// The Raft groups and directories of deleted partitions, so that a broker that was offline
    /// removes them later.
    pub deleted: Deleted,
    /// Replicas that were reassigned away, with their directories, until their brokers have removed
    /// them.
    pub dropped: BTreeMap<(BrokerId, GroupId), Dropped>,
    /// Brokers that were unregistered. Only a new data directory can use such an id again.
    pub retired: BTreeSet<BrokerId>,
    pub replacements: Replacements,
    pub recoveries: Recoveries,
    pub releases: Releases,
    pub downtimes: Downtimes,
    /// The id of the pending request to spread replicas evenly over the brokers, if any.
    pub spread: Option<u64>,
    pub access: Access,
    /// Deleted topics whose objects have yet to be removed from remote storage.
    pub unpurged: Arc<BTreeSet<Uuid>>,
    /// Whether the cluster has ever owned a remote store.
    pub has_claimed_store: bool,
    pub catalog: Catalog,
    /// By name.
    pub links: SortedMap<String, Arc<Link>>,
    /// By topic name.
    pub mirrors: SortedMap<String, Arc<Mirror>>,
    pub standby: Standby,
    pub erasures: Erasures,
}

/// A replica that its broker must remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// The name of the replica's directory.
    pub dir_name: String,
    /// Whether the broker has begun the removal. The old data is then unusable, and a new replica
    /// cannot be placed there yet.
    pub removing: bool,
}

impl MetadataImage {
    /// Lets the catalog follow the rules of the `metadata.version`. `now_ms` is the time at which that
    /// was raised, or 0.
    pub(super) fn follow_version(&mut self, now_ms: i64) {
        if self.follows(Rule::TypedSettings) {
            self.catalog.adopt_typed_settings(now_ms);
        }
        if self.metadata_version() >= super::version::FIRST_WITH_SAFE_DEFAULTS {
            self.catalog.adopt_default_targets();
        }
    }

    /// The topics of `earlier` that this image lacks. The time depends on the changes between them.
    pub fn deleted_since<'a>(
        &'a self,
        earlier: &'a MetadataImage,
    ) -> impl Iterator<Item = &'a Topic> {
        let changed = earlier
            .topics
            .unshared(&self.topics)
            .map(|(_, topic)| &**topic);
        changed.filter(|topic| self.topic_by_id(topic.id).is_none())
    }

    /// The data directory with which a broker is registered.
    pub fn incarnation_of(&self, broker: BrokerId) -> Option<Incarnation> {
        Some(Incarnation {
            id: self.brokers.get(&broker)?.incarnation.as_u128(),
            generation: self.replacements.generation(broker),
        })
    }

    /// Identifies this version of the metadata. It rises with every command, and a forced recovery
    /// does not repeat one.
    pub fn change_id(&self) -> u64 {
        self.applied_index + self.recoveries.id_gap()
    }

    /// A unique id for the command that is being applied.
    pub fn next_change_id(&self) -> u64 {
        self.change_id() + 1
    }

    /// Those of `brokers` that are not absent after a forced recovery.
    pub fn present(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        let is_present = |broker: &BrokerId| !self.replacements.is_absent(*broker);
        brokers.iter().copied().filter(is_present).collect()
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// The topic's record, while the source of a link decides its contents.
    pub fn following_mirror(&self, topic: &str) -> Option<&Arc<Mirror>> {
        self.mirrors
            .get(topic)
            .filter(|mirror| mirror.follows_source())
    }

    /// The topic's record, while another cluster serves its queues.
    pub fn passive_mirror(&self, topic: &str) -> Option<&Arc<Mirror>> {
        self.mirrors.get(topic).filter(|mirror| mirror.is_passive())
    }

    /// The link that makes this cluster a standby.
    pub fn standby_link(&self) -> Option<&Arc<Link>> {
        self.links.values().find(|link| link.is_standby())
    }

    /// The reason why clients can change neither the catalog nor MQTT's sessions, if they cannot.
    pub fn passive_reason(&self) -> Option<String> {
        if let Some(link) = self.standby_link() {
            return Some(format!(
                "this cluster is a standby until link {} is promoted or fails over",
                link.name
            ));
        }
        let seal = self.standby.active_seal()?;
        Some(format!(
            "this cluster is sealed: link {} moves it to cluster {}",
            seal.link, seal.cluster_id
        ))
    }

    /// The usual name of a partition's directory under `DATA/partitions`.
    pub fn partition_dir_name(topic: &str, partition: usize) -> String {
        format!("{topic}-{partition}")
    }

    /// How many of `replicas` are in the rack of `broker`. Brokers without a rack share one.
    pub fn count_in_rack_of(&self, broker: BrokerId, replicas: &[BrokerId]) -> usize {
        let rack = |id: BrokerId| self.brokers.get(&id).and_then(|b| b.rack.as_deref());
        let target_rack = rack(broker);
        replicas
            .iter()
            .filter(|id| rack(**id) == target_rack)
            .count()
    }

    /// The brokers that must not lead partitions, because `broker.maintenance` is set.
    pub fn in_maintenance(&self) -> BTreeSet<BrokerId> {
        self.brokers_with_flag(MAINTENANCE)
    }

    /// The brokers that must not hold replicas, because `broker.decommission` is set.
    pub fn decommissioning(&self) -> BTreeSet<BrokerId> {
        self.brokers_with_flag(DECOMMISSION)
    }

    /// Whether a broker must not get new replicas, because `cordoned.log.dirs` is set. A broker has
    /// only one data directory.
    pub fn is_cordoned(&self, broker: BrokerId) -> bool {
        let configs = self.broker_configs.get(&Some(broker));
        let dirs = configs.and_then(|configs| configs.get(CORDONED));
        dirs.is_some_and(|dirs| !dirs.is_empty())
    }

    fn brokers_with_flag(&self, name: &str) -> BTreeSet<BrokerId> {
        let set = self.broker_configs.iter().filter(|(_, configs)| {
            let value = configs.get(name);
            value.is_some_and(|value| value == "true")
        });
        set.filter_map(|(broker, _)| *broker).collect()
    }

    /// Requests that replicas be spread evenly, if the `metadata.version` supports such requests.
    pub fn request_spread(&mut self) {
        if self.follows(Rule::Spreads) {
            self.spread = Some(self.next_change_id());
        }
    }

    /// The name of the topic with this id. Empty if there is none.
    pub fn topic_name(&self, id: Uuid) -> &str {
        self.topic_names.get(&id).map_or("", String::as_str)
    }

    /// Checks that a recovered topic can have this id.
    ///
    /// # Errors
    /// Fails if a topic has the id, or had it and is being removed from remote storage.
    pub fn check_unused_topic_id(&self, id: Uuid) -> Result<(), String> {
        match self.topic_names.get(&id) {
            Some(name) => Err(format!("The topic already exists here as '{name}'.")),
            None if self.unpurged.contains(&id) => {
                Err("The topic was deleted, and its objects are being removed.".to_owned())
            }
            None => Ok(()),
        }
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topic_names
            .get(&id)
            .and_then(|name| self.topics.get(name))
    }
}
