//! The levels of `metadata.version` up to the [floor](super::version::FLOOR), at which no broker serves.
//!
//! | Level | Adds |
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
//!
//! A killed broker replays its old log, while its peer may have a snapshot that the old binary took of
//! the same entries. **No [`Rule`] may therefore change or go,** or the two would diverge. The snapshots
//! in `tests/released/replay/` pin the result.

mod commands;
pub mod migration;
pub(super) mod roles;
mod rule;
#[cfg(test)]
mod tests;

pub(super) use rule::Rule;

use super::features::{FEATURES, SupportedLevels};
use super::image::MetadataImage;
use super::recoveries::commands::BeginRecovery;
use super::version::METADATA_VERSION;

impl MetadataImage {
    pub(super) fn follows(&self, rule: Rule) -> bool {
        self.metadata_version() >= rule.first_level()
    }

    fn set_metadata_version(&mut self, level: u32) {
        let level = i16::try_from(level).unwrap_or(i16::MAX);
        self.features.insert(METADATA_VERSION.to_owned(), level);
        self.features_epoch += 1;
    }

    /// Lets the stored entries follow the rules that have begun after the level `before`.
    pub(super) fn follow_raise(&mut self, before: u32, now_ms: i64) {
        self.follow_version(now_ms);
        if before < Rule::Roles.first_level() && self.follows(Rule::Roles) {
            self.catalog.settle_roles();
        }
    }
}

/// Whether a binary that keeps no timelines can open a data directory of this level, and may therefore
/// have run on it.
pub fn may_lack_timelines(level: u32) -> bool {
    level < 9
}

/// The recovery of copies that were taken at level 8 raises it to 9. That level does not count as
/// raised by the command, so the roles of queues stay inferred.
pub(super) fn raise_for_restore(image: &mut MetadataImage, command: &BeginRecovery) {
    if command.is_restored && image.metadata_version() == 8 {
        image.set_metadata_version(9);
    }
}

/// Sets the initial levels of a new cluster: the highest that its first broker supports and
/// `version` allows.
pub(super) fn init_features(image: &mut MetadataImage, version: u32, known: &SupportedLevels) {
    if version < Rule::FeatureLevels.first_level() {
        return;
    }
    image.features = known
        .iter()
        .map(|(name, (_, max))| {
            let feature = FEATURES.iter().find(|f| f.name == name);
            let allowed = feature.map_or(*max, |feature| feature.newest_at(version));
            (name.clone(), allowed.min(*max))
        })
        .collect();
    let version = i16::try_from(version).unwrap_or(i16::MAX);
    image.features.insert(METADATA_VERSION.to_owned(), version);
}
