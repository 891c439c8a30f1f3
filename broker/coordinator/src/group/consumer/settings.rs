//! Settings of consumer groups.

use super::assignor::Assignor;
use tidelog_broker_metadata::config::table::{FixedValues, GroupValues};

/// The directions in which a non-empty group may change its protocol (KIP-848).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    Disabled,
    Upgrade,
    Downgrade,
    Bidirectional,
}

impl MigrationPolicy {
    /// Parses `group.consumer.migration.policy`. Unknown values mean disabled.
    pub fn parse(name: &str) -> MigrationPolicy {
        match name.to_ascii_lowercase().as_str() {
            "bidirectional" => MigrationPolicy::Bidirectional,
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            _ => MigrationPolicy::Disabled,
        }
    }

    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The effective settings of one group: the broker's, with the group's overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    /// A member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: i32,
    /// The heartbeat interval that is sent to members.
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    pub max_size: usize,
    /// The assignors that members may request; the first is the default.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
}

impl ConsumerGroupSettings {
    pub fn of(group: &GroupValues, broker: &FixedValues) -> ConsumerGroupSettings {
        let assignors = broker.group_consumer_assignors.split(',');
        ConsumerGroupSettings {
            session_timeout_ms: group.consumer_session_timeout_ms,
            heartbeat_interval_ms: group.consumer_heartbeat_interval_ms,
            assignment_interval_ms: group.consumer_assignment_interval_ms,
            max_size: broker.group_consumer_max_size,
            assignors: assignors
                .filter_map(|name| Assignor::from_name(name.trim()))
                .collect(),
            migration: MigrationPolicy::parse(&broker.group_consumer_migration_policy),
        }
    }
}

impl Default for ConsumerGroupSettings {
    fn default() -> Self {
        ConsumerGroupSettings {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 0,
            max_size: i32::MAX as usize,
            assignors: Assignor::ALL.to_vec(),
            migration: MigrationPolicy::Bidirectional,
        }
    }
}
