//! The share group settings that the coordinator uses.

use tidelog_broker_metadata::config::table::{FixedValues, GroupValues};

/// The effective settings of one group: the broker's, with the group's overrides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareGroupSettings {
    /// A member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: i32,
    /// The heartbeat interval that is sent to members.
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    pub max_size: usize,
}

impl ShareGroupSettings {
    pub fn of(group: &GroupValues, broker: &FixedValues) -> ShareGroupSettings {
        ShareGroupSettings {
            session_timeout_ms: group.share_session_timeout_ms,
            heartbeat_interval_ms: group.share_heartbeat_interval_ms,
            assignment_interval_ms: group.share_assignment_interval_ms,
            max_size: broker.group_share_max_size,
        }
    }
}

impl Default for ShareGroupSettings {
    fn default() -> Self {
        ShareGroupSettings::of(&GroupValues::default(), &FixedValues::default())
    }
}
