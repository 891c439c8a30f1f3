//! What consumer, share and streams groups have in common. As in Kafka, these are the *modern*
//! groups: members heartbeat, and the coordinator computes their assignments. Classic groups share
//! none of this.
//!
//! | Module | Purpose |
//! |---|---|
//! | `epoch` | member epochs, fencing, and the topic hash that raises the group epoch |
//! | `membership` | who may join, and which member owns an instance id |
//! | `state` | the states of groups and members that revoke before they reassign |
//! | `subscribers` | the members of each distinct subscription |
//! | `timers` | the deadlines of members |
//! | `records` | the layout that all records have |

pub mod epoch;
pub mod membership;
pub mod records;
pub mod state;
pub mod subscribers;
pub mod timers;

/// The type of a modern group, which error messages name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    Consumer,
    Streams,
    Share,
}

impl GroupType {
    fn name(self) -> &'static str {
        match self {
            GroupType::Consumer => "consumer",
            GroupType::Streams => "streams",
            GroupType::Share => "share",
        }
    }
}
