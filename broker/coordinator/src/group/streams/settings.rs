//! Settings of streams groups.

use std::collections::BTreeMap;
use tidelog_broker_metadata::config::table::{FixedValues, GroupValues};

/// The effective settings of one group: the broker's, with the group's overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupSettings {
    /// A member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: i32,
    /// The heartbeat interval that is sent to members.
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// How long the first assignment of an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// The number of copies of each task's state in addition to the active one.
    pub standby_replicas: usize,
    pub max_size: usize,
}

impl Default for StreamsGroupSettings {
    fn default() -> Self {
        StreamsGroupSettings {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            max_size: i32::MAX as usize,
        }
    }
}

impl StreamsGroupSettings {
    pub fn of(group: &GroupValues, broker: &FixedValues) -> StreamsGroupSettings {
        StreamsGroupSettings {
            session_timeout_ms: group.streams_session_timeout_ms,
            heartbeat_interval_ms: group.streams_heartbeat_interval_ms,
            assignment_interval_ms: group.streams_assignment_interval_ms,
            initial_rebalance_delay_ms: group.streams_initial_rebalance_delay_ms,
            standby_replicas: group.streams_num_standby_replicas as usize,
            max_size: broker.group_streams_max_size,
        }
    }

    /// The settings that an assignment depends on, under the names that Kafka stores with the
    /// group.
    pub fn assignment_settings(&self) -> BTreeMap<String, String> {
        let standby = self.standby_replicas.to_string();
        BTreeMap::from([("num.standby.replicas".to_owned(), standby)])
    }
}
