//! Applies metadata commands, deterministically on every broker: `image + command → image + reply`.

use super::access::{acls, keys, quotas, state, tokens, users};
use super::catalog;
use super::command::{
    AllocateProducerIds, AlterConfigs, AlterGroupConfigs, Command, CreatePartitions, DeleteTopic,
    Envelope, FinishSpread, RegisterBroker, Rejection, Reply, Snapshot, TopicRecord,
    UnregisterBroker, rejected,
};
use super::deleted::Deleted;
use super::downtimes;
use super::erasures;
use super::features;
use super::history::{self, Rule, migration};
use super::image::{MetadataImage, PartitionMeta, Topic};
use super::links;
use super::reassign;
use super::recoveries::{self, commands::BeginRecovery};
use super::releases;
use super::remote::{self, FinishPurge};
use super::replacements;
use super::tenant_limits::counts::within_limits;
use super::version::{self, Decoded};
use crate::config::DECOMMISSION;
use crate::config::table::broker_name;
use arc_swap::ArcSwap;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_replication::forced::MetadataRecovery;
use tidelog_replication::{BrokerId, GroupId, MetadataMachine};
use tokio::sync::watch;
use uuid::Uuid;

/// Lower group ids are reserved. 0 is the metadata group.
const FIRST_GROUP: u64 = 1000;
/// The start of the first block of producer ids. The broker that gets it also owns all lower ids.
pub const FIRST_PRODUCER_ID: i64 = 1000;
/// The setting that enables balancing. Setting it also requests a spread.
const BALANCE: &str = broker_name("balance.enable");

/// The state machine of the metadata group; changes are published as a new image.
pub struct StateMachine {
    image: MetadataImage,
    published: Arc<ArcSwap<MetadataImage>>,
    changed: watch::Sender<u64>,
    hooks: Hooks,
}

/// Callbacks from the state machine to the broker.
pub struct Hooks {
    /// Durably records a new `metadata.version`, before any data of that version is written.
    pub persist_version: Box<dyn Fn(u32) -> Result<(), String> + Send>,
    /// Called with each image before it is published.
    pub on_image: Box<dyn Fn(&MetadataImage) + Send>,
    /// Receives the reason for a fatal error.
    pub failed: watch::Sender<Option<String>>,
}

impl StateMachine {
    pub fn new(
        published: Arc<ArcSwap<MetadataImage>>,
        changed: watch::Sender<u64>,
        hooks: Hooks,
    ) -> StateMachine {
        StateMachine {
            image: MetadataImage::default(),
            published,
            changed,
            hooks,
        }
    }

    fn stop<T>(&self, reason: String) -> Result<T, String> {
        self.hooks.failed.send_replace(Some(reason.clone()));
        Err(reason)
    }
}

impl MetadataMachine for StateMachine {
    fn apply(&mut self, index: u64, command: &[u8], versioned: bool) -> Result<Bytes, String> {
        let version = self.image.metadata_version();
        let reply = match version::decode(command, versioned) {
            Decoded::Command(envelope) => apply(&mut self.image, envelope),
            Decoded::Rejected(reply) => reply,
            Decoded::Unsupported(reason) => return self.stop(reason),
        };
        if self.image.metadata_version() > version
            && let Err(reason) = (self.hooks.persist_version)(self.image.metadata_version())
        {
            return self.stop(reason);
        }
        self.image.applied_index = index;
        Ok(Bytes::from(reply.encode_to_vec()))
    }

    fn publish(&mut self) {
        (self.hooks.on_image)(&self.image);
        self.published.store(Arc::new(self.image.clone()));
        self.changed.send_replace(self.image.applied_index);
    }

    fn snapshot(&self) -> Bytes {
        Bytes::from(Snapshot::of(&self.image).encode_to_vec())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let snapshot = Snapshot::decode(snapshot).map_err(|e| e.to_string())?;
        if snapshot.version > version::NEWEST {
            return self.stop(version::too_new(snapshot.version));
        }
        let image = snapshot.image();
        if let Err(reason) = (self.hooks.persist_version)(image.metadata_version()) {
            return self.stop(reason);
        }
        self.image = image;
        self.publish();
        Ok(())
    }

    fn peer_addresses(&self, snapshot: &[u8], commands: &[Bytes]) -> BTreeMap<i32, String> {
        let image = Snapshot::decode(snapshot).unwrap_or_default().image();
        let registered = image
            .brokers
            .values()
            .map(|broker| (broker.id.0, broker.peer_address.clone()));
        let later = commands.iter().filter_map(|command| {
            match Envelope::decode(&command[..]).ok()?.command? {
                Command::RegisterBroker(registration) => Some(registration),
                Command::ReplaceBroker(replacement) => Some(replacement.registration),
                _ => None,
            }
        });
        registered
            .chain(later.map(|broker| (broker.id, broker.peer_address)))
            .collect()
    }

    fn recovery_command(&self, number: u64, recovery: &MetadataRecovery) -> Option<Bytes> {
        let command = Command::BeginRecovery(BeginRecovery::ordered(number, recovery));
        Some(Envelope::of(command).encode_to_vec().into())
    }
}

/// Applies one command.
pub fn apply(image: &mut MetadataImage, envelope: Envelope) -> Reply {
    if let Some(Command::BeginRecovery(begin)) = &envelope.command {
        history::raise_for_restore(image, begin);
    }
    if let Some(command) = &envelope.command
        && let Err(missing) = version::check(image, command)
    {
        return rejected(Rejection::UnsupportedVersion, missing);
    }
    if let Some(reason) = envelope
        .command
        .as_ref()
        .and_then(|c| links::objection(image, c))
    {
        return rejected(Rejection::ReadOnlyTopic, reason);
    }
    let now_ms = match &envelope.command {
        Some(Command::UpdateFeatures(command)) => command.now_ms,
        Some(Command::Migrate(command)) => command.now_ms,
        _ => 0,
    };
    let level = image.metadata_version();
    let reply = dispatch(image, envelope);
    image.follow_raise(level, now_ms);
    reply
}

fn dispatch(image: &mut MetadataImage, envelope: Envelope) -> Reply {
    match envelope.command {
        Some(Command::AlterLinks(c)) => within_limits(image, |image| links::alter(image, *c)),
        Some(Command::RegisterBroker(c)) => register_broker(image, &c, envelope.version),
        Some(Command::CreateTopic(c)) => match catalog::apply::check_new_topic(image, &c.name) {
            Ok(()) => within_limits(image, |image| create_topic(image, &c)),
            Err(reason) => rejected(Rejection::InvalidTopic, reason),
        },
        Some(Command::AlterCatalog(c)) => catalog::apply::alter(image, *c),
        Some(Command::DeleteTopic(c)) => delete_topic(image, &c),
        Some(Command::CreatePartitions(c)) => {
            within_limits(image, |image| create_partitions(image, &c))
        }
        Some(Command::AlterConfigs(c)) => alter_configs(image, c),
        Some(Command::AlterGroupConfigs(c)) => alter_group_configs(image, c),
        Some(Command::AlterReassignments(c)) => reassign::alter(image, &c),
        Some(Command::FinishReassignment(c)) => reassign::finish(image, &c),
        Some(Command::ReplicaRemoved(c)) => reassign::removed(image, &c),
        Some(Command::UnregisterBroker(c)) => unregister_broker(image, &c),
        Some(Command::ReplaceBroker(c)) => replacements::apply::replace(image, &c),
        Some(Command::FinishRebuild(c)) => replacements::apply::finish_rebuild(image, &c),
        Some(Command::RestoreReplicas(c)) => replacements::apply::restore(image, &c),
        Some(Command::BeginRecovery(c)) => recoveries::begin::begin(image, &c),
        Some(Command::AdvanceRecovery(c)) => recoveries::advance::advance(image, c),
        Some(Command::LoseReplicas(c)) => replacements::apply::lose(image, &c),
        Some(Command::ReleaseCluster(c)) => releases::release(image, &c),
        Some(Command::FinishMatch(c)) => releases::finish_match(image, &c),
        Some(Command::RecordDowntimes(c)) => downtimes::record(image, &c),
        Some(Command::AlterErasures(c)) => erasures::apply::alter(image, *c),
        Some(Command::Migrate(c)) => migration::migrate(image, &c),
        Some(Command::FinishSpread(c)) => finish_spread(image, &c),
        Some(Command::UpdateFeatures(c)) => match features::update(image, &c) {
            Ok(()) => Reply::default(),
            Err((rejection, message)) => rejected(rejection, message),
        },
        Some(Command::AllocateProducerIds(c)) => allocate_producer_ids(image, &c),
        Some(Command::AlterUsers(c)) => alter_users(image, c),
        Some(Command::AlterAccessState(c)) => alter_access_state(image, &c),
        Some(Command::AlterAcls(c)) => acls::alter(&mut image.access, &c),
        Some(Command::AlterQuotas(c)) => quotas::alter(&mut image.access, &c),
        Some(Command::AlterTokens(c)) => tokens::alter(&mut image.access, c),
        Some(Command::AlterAccessKeys(c)) => keys::alter(&mut image.access, c),
        Some(Command::FinishPurge(c)) => finish_purge(image, &c),
        Some(Command::ClaimStore(_)) => {
            image.has_claimed_store = true;
            Reply::default()
        }
        None => rejected(Rejection::UnsupportedVersion, "unknown metadata command"),
    }
}

/// Applies the command to the users and to what they own. A preview calls this on a copy of the image.
pub fn alter_users(image: &mut MetadataImage, command: users::AlterUsers) -> Reply {
    let (reply, removed) = users::alter(&mut image.access, command);
    catalog::apply::after_user_removal(image, &removed);
    reply
}

/// Like [`alter_users`], for a command that may revoke users.
pub fn alter_access_state(image: &mut MetadataImage, command: &state::AlterAccessState) -> Reply {
    let (reply, revoked) = state::alter(&mut image.access, command);
    catalog::apply::after_user_removal(image, &revoked);
    reply
}

/// The first registration sets the `metadata.version` of a new cluster.
fn register_broker(image: &mut MetadataImage, command: &RegisterBroker, version: u32) -> Reply {
    let meta = command.meta();
    if image.retired.contains(&meta.id) {
        // The broker's votes are lost, so reusing its id could let it vote twice in a term.
        return rejected(
            Rejection::DuplicateBroker,
            format!(
                "broker {} was unregistered; to add it again, start it with an empty data.dir",
                meta.id
            ),
        );
    }
    if let Some(known) = image.brokers.get(&meta.id)
        && known.incarnation != meta.incarnation
    {
        return rejected(
            Rejection::DuplicateBroker,
            format!(
                "broker {} is registered with another data directory; if its disk was lost, see \
                 docs/runbooks/lost-broker.md",
                meta.id
            ),
        );
    }
    if image.cluster_id.is_empty() {
        let known = features::supported_levels(&command.features);
        history::init_features(image, version, &known);
        image.cluster_id.clone_from(&command.cluster_id);
    }
    store_registration(image, command)
}

/// Stores a registration whose data directory may use its broker id.
pub(super) fn store_registration(image: &mut MetadataImage, command: &RegisterBroker) -> Reply {
    let mut meta = command.meta();
    let known = features::supported_levels(&command.features);
    if let Err((rejection, reason)) = features::register(image, meta.id, known) {
        return rejected(rejection, reason);
    }
    if !image.follows(Rule::Endpoints) {
        meta.endpoints.clear();
    }
    let id = meta.id;
    let is_new = (image.brokers.get(&id)).is_none_or(|known| known.incarnation != meta.incarnation);
    image.brokers.insert(id, meta);
    image.downtimes.remove(&id);
    if needs_share(image, id, is_new) {
        image.request_spread();
    }
    Reply {
        cluster_id: image.cluster_id.clone(),
        ..Reply::default()
    }
}

/// Whether a broker that has just registered needs a spread to get replicas. `is_new` says whether its
/// data directory is.
fn needs_share(image: &MetadataImage, broker: BrokerId, is_new: bool) -> bool {
    if image.topics.is_empty() || image.topics.load_of(broker).replicas > 0 {
        return false;
    }
    if !image.follows(Rule::Homes) {
        // The broker may have been drained, of which these versions have no record.
        return true;
    }
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    is_new && !image.is_cordoned(broker) && !partitions.any(|p| p.displaced().contains(&broker))
}

fn unregister_broker(image: &mut MetadataImage, command: &UnregisterBroker) -> Reply {
    let id = BrokerId(command.id);
    if !image.brokers.contains_key(&id) {
        return rejected(
            Rejection::UnknownBroker,
            format!("Broker ID {id} is not currently registered."),
        );
    }
    if image.brokers.len() == 1 {
        return rejected(
            Rejection::BrokerInUse,
            format!("broker {id} is the only broker"),
        );
    }
    let replica_count = image.topics.load_of(id).replicas;
    if replica_count > 0 {
        return rejected(
            Rejection::BrokerInUse,
            format!(
                "broker {id} still has replicas of {replica_count} partitions; move them first with \
                 `tidelog broker decommission {id}`, which also works while the broker is down"
            ),
        );
    }
    if command.needs_decommission && !image.decommissioning().contains(&id) {
        let reason = format!("the decommission of broker {id} has just been cancelled");
        return rejected(Rejection::BrokerInUse, reason);
    }
    image.brokers.remove(&id);
    image.broker_configs.remove(&Some(id));
    image.broker_features.remove(&id);
    image.dropped.retain(|(broker, _), _| *broker != id);
    image.retired.insert(id);
    reassign::remove_from_homes(image, id);
    image.replacements.end_rebuild(id);
    Reply::default()
}

pub(super) fn next_group(image: &mut MetadataImage) -> GroupId {
    let group = image.next_group.max(FIRST_GROUP);
    image.next_group = group + 1;
    GroupId(group)
}

/// Skips `count` ids of Raft groups, producers and queues.
pub(super) fn skip_ids(image: &mut MetadataImage, count: u64) {
    image.next_group += count;
    image.next_producer_id += count as i64;
    image.catalog.skip_ids(count);
}

/// Gives each new partition its Raft group, which the replicas that are not absent bootstrap.
fn assign_groups(image: &mut MetadataImage, new: &mut [PartitionMeta]) -> Result<(), &'static str> {
    for partition in new.iter_mut() {
        partition.founders = image.present(&partition.founders);
        if partition.founders.is_empty() && !partition.replicas.is_empty() {
            return Err("A forced recovery has declared all brokers of a partition lost.");
        }
    }
    for partition in new {
        partition.group = next_group(image);
    }
    Ok(())
}

pub(super) fn create_topic(image: &mut MetadataImage, command: &TopicRecord) -> Reply {
    if let Some(known) = image.topics.get(&command.name) {
        if known.id.as_bytes()[..] == command.id {
            // The proposer retried after a lost response.
            return Reply::default();
        }
        return rejected(
            Rejection::TopicAlreadyExists,
            format!("Topic '{}' already exists.", command.name),
        );
    }
    if let Some(collision) = image.topics.colliding(&command.name) {
        return rejected(
            Rejection::InvalidTopic,
            format!(
                "Topic '{}' collides with existing topic: {collision}",
                command.name
            ),
        );
    }
    let mut topic = command.topic();
    topic.first_sequences = image.follows(Rule::FirstSequences)
        && !had_topic(image, &topic.name)
        && topic.remote.is_none();
    if topic.remote.is_some()
        && let Err(reason) = image.check_unused_topic_id(topic.id)
    {
        return rejected(Rejection::TopicAlreadyExists, reason);
    }
    remote::mark_if_enabled(image, &mut topic);
    if let Err(reason) = assign_groups(image, &mut topic.partitions) {
        return rejected(Rejection::InvalidReplicaAssignment, reason);
    }
    catalog::apply::resize(image, &topic);
    image.topic_names.insert(topic.id, topic.name.clone());
    image.topics.insert(topic.name.clone(), Arc::new(topic));
    Reply::default()
}

/// Whether a topic of this name is known to have been deleted.
pub fn had_topic(image: &MetadataImage, name: &str) -> bool {
    let dir_name = MetadataImage::partition_dir_name(name, 0);
    image.deleted.had_dir(&dir_name)
}

pub(super) fn find(image: &MetadataImage, id: &[u8]) -> Option<Arc<Topic>> {
    let id = Uuid::from_slice(id).ok()?;
    image.topic_by_id(id).cloned()
}

pub(super) fn delete_topic(image: &mut MetadataImage, command: &DeleteTopic) -> Reply {
    let Some(topic) = find(image, &command.id) else {
        return rejected(Rejection::UnknownTopic, "The topic does not exist.");
    };
    image.topics.remove(&topic.name);
    image.topic_names.remove(&topic.id);
    image.mirrors.remove(&topic.name);
    if topic.owns_objects() {
        Arc::make_mut(&mut image.unpurged).insert(topic.id);
    }
    for index in 0..topic.partitions.len() {
        delete_partition(image, &topic, index);
    }
    catalog::apply::after_topic_deletion(image, &topic);
    Reply::default()
}

/// Makes the brokers remove the replicas of a partition's Raft group.
fn delete_partition(image: &mut MetadataImage, topic: &Topic, index: usize) {
    let partition = &topic.partitions[index];
    let dir_name = MetadataImage::partition_dir_name(&topic.name, index);
    image
        .dropped
        .retain(|(_, group), _| *group != partition.group);
    image.deleted.insert(partition.group, &dir_name);
    image.releases.remove_unmatched(partition.group);
    for broker in &partition.replicas {
        image.replacements.remove_lost(*broker, partition.group);
    }
    while image.deleted.len() > Deleted::MAX {
        image.deleted.evict_first();
    }
}

/// Replaces partitions with empty ones on the same brokers. After a rejection, the caller must discard
/// the image.
pub(super) fn reset_partitions(image: &mut MetadataImage, id: &[u8], indexes: &[u32]) -> Reply {
    let Some(topic) = find(image, id) else {
        return rejected(Rejection::UnknownTopic, "The topic does not exist.");
    };
    let mut changed = (*topic).clone();
    for index in indexes.iter().map(|index| *index as usize) {
        let Some(partition) = changed.partitions.get_mut(index) else {
            let reason = format!("Topic '{}' has no partition {index}.", topic.name);
            return rejected(Rejection::InvalidPartitions, reason);
        };
        *partition = PartitionMeta::new(partition.group, partition.target().to_vec());
        if let Err(reason) = assign_groups(image, std::slice::from_mut(partition)) {
            return rejected(Rejection::InvalidReplicaAssignment, reason);
        }
        delete_partition(image, &topic, index);
    }
    image.topics.insert(topic.name.clone(), Arc::new(changed));
    Reply::default()
}

fn finish_purge(image: &mut MetadataImage, command: &FinishPurge) -> Reply {
    if let Ok(id) = Uuid::from_slice(&command.topic_id) {
        Arc::make_mut(&mut image.unpurged).remove(&id);
    }
    Reply::default()
}

pub(super) fn create_partitions(image: &mut MetadataImage, command: &CreatePartitions) -> Reply {
    let Some(topic) = find(image, &command.topic_id) else {
        return rejected(Rejection::UnknownTopic, "The topic does not exist.");
    };
    if topic.partitions.len() != command.from_count as usize {
        return rejected(
            Rejection::InvalidPartitions,
            format!("Topic currently has {} partitions.", topic.partitions.len()),
        );
    }
    if let Err(reason) = catalog::growth::check_growth(image, &topic) {
        return rejected(Rejection::InvalidPartitions, reason);
    }
    let mut grown = (*topic).clone();
    let mut new = Vec::from_iter(command.partitions.iter().map(|set| set.partition()));
    if let Err(reason) = assign_groups(image, &mut new) {
        return rejected(Rejection::InvalidReplicaAssignment, reason);
    }
    grown.partitions.extend(new);
    catalog::apply::resize(image, &grown);
    image.topics.insert(grown.name.clone(), Arc::new(grown));
    Reply::default()
}

pub(super) fn alter_configs(image: &mut MetadataImage, command: AlterConfigs) -> Reply {
    match &command.topic {
        Some(name) => {
            let Some(topic) = image.topics.get(name) else {
                return rejected(Rejection::UnknownTopic, "The topic does not exist.");
            };
            let mut changed = (**topic).clone();
            change(&mut changed.configs, command.changes);
            remote::mark_if_enabled(image, &mut changed);
            image.topics.insert(name.clone(), Arc::new(changed));
        }
        None => {
            let broker = command.broker.map(BrokerId);
            if requests_spread(&command.changes) {
                image.request_spread();
            }
            change(
                image.broker_configs.entry(broker).or_default(),
                command.changes,
            );
            image
                .broker_configs
                .retain(|_, configs| !configs.is_empty());
        }
    }
    Reply::default()
}

/// Whether the changes request a spread. Setting an unchanged value counts, which is how operators
/// request one. Cancelling a decommission returns the broker's share of replicas.
fn requests_spread(changes: &[super::command::ConfigChange]) -> bool {
    changes.iter().any(|change| {
        let on = change.value.as_deref() == Some("true");
        change.name == BALANCE && on || change.name == DECOMMISSION && !on
    })
}

fn finish_spread(image: &mut MetadataImage, command: &FinishSpread) -> Reply {
    // A newer request may have arrived meanwhile.
    if image.spread == Some(command.id) {
        image.spread = None;
    }
    Reply::default()
}

fn alter_group_configs(image: &mut MetadataImage, command: AlterGroupConfigs) -> Reply {
    let mut configs = image
        .group_configs
        .remove(&command.group)
        .unwrap_or_default();
    change(&mut configs, command.changes);
    if !configs.is_empty() {
        image.group_configs.insert(command.group, configs);
    }
    Reply::default()
}

fn change(
    configs: &mut std::collections::BTreeMap<String, String>,
    changes: Vec<super::command::ConfigChange>,
) {
    for change in changes {
        match change.value {
            Some(value) => {
                configs.insert(change.name, value);
            }
            None => {
                configs.remove(&change.name);
            }
        }
    }
}

fn allocate_producer_ids(image: &mut MetadataImage, command: &AllocateProducerIds) -> Reply {
    let first = image.next_producer_id.max(FIRST_PRODUCER_ID);
    image.next_producer_id = first + i64::from(command.count.max(1));
    Reply {
        first_producer_id: first,
        ..Reply::default()
    }
}

#[cfg(test)]
mod tests;
