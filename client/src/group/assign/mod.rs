//! The partition assignors that the group leader runs: pure functions of the members and their
//! subscriptions.

mod own;
mod range;
mod round_robin;
mod sticky;

pub use own::Assign;

use crate::TopicPartition;
use crate::error::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A partition assignor for classic groups. Each built-in one is compatible with the assignor of the
/// same name in Kafka's Java client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Assignor {
    /// Gives each member a contiguous range of each topic, so that equal partition indexes of
    /// several topics go to the same member.
    Range,
    /// Assigns all partitions to the members in rotation.
    RoundRobin,
    /// Balances as evenly as possible, and then moves as few partitions as possible.
    Sticky,
    /// Like [`Assignor::Sticky`], but members keep consuming the partitions that they retain during
    /// a rebalance.
    CooperativeSticky,
    /// An application's own assignor.
    Own(&'static dyn Assign),
}

impl Assignor {
    /// The built-in assignors.
    pub const ALL: [Assignor; 4] = [
        Assignor::Range,
        Assignor::RoundRobin,
        Assignor::Sticky,
        Assignor::CooperativeSticky,
    ];

    /// The assignor's name in the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::Sticky => "sticky",
            Assignor::CooperativeSticky => "cooperative-sticky",
            Assignor::Own(own) => own.name(),
        }
    }

    /// Whether members keep their partitions while rejoining.
    pub(super) fn is_cooperative(self) -> bool {
        match self {
            Assignor::Own(own) => own.is_cooperative(),
            other => other == Assignor::CooperativeSticky,
        }
    }

    /// Computes the assignment by member ID. `topics` maps each topic to its partition count.
    pub(crate) fn assign(
        self,
        members: &[MemberView],
        topics: &BTreeMap<String, i32>,
    ) -> Result<Assignment> {
        let mut assignment = match self {
            Assignor::Range => range::assign(members, topics),
            Assignor::RoundRobin => round_robin::assign(members, topics),
            Assignor::Sticky | Assignor::CooperativeSticky => sticky::assign(members, topics),
            Assignor::Own(assignor) => own::assign(assignor, members, topics)?,
        };
        if self.is_cooperative() {
            sticky::withhold_owned(&mut assignment, members);
        }
        Ok(assignment)
    }
}

impl fmt::Display for Assignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The partitions of each member, by its ID.
pub type Assignment = BTreeMap<String, BTreeSet<TopicPartition>>;

/// A member as the group leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct MemberView {
    /// The ID that the coordinator has given the member.
    pub member_id: String,
    /// The ID of a static member.
    pub instance_id: Option<String>,
    /// The topics of its subscription.
    pub topics: BTreeSet<String>,
    /// The partitions that the member owns, or owned before an eager revocation.
    pub owned: BTreeSet<TopicPartition>,
    /// The generation in which the member owned them, or -1 if unknown.
    pub generation: i32,
}

impl MemberView {
    /// The sort key. Static members come first, ordered by instance ID, which is stable across
    /// restarts.
    fn rank(&self) -> (bool, &str) {
        match &self.instance_id {
            Some(id) => (false, id),
            None => (true, &self.member_id),
        }
    }
}

fn ranked(members: &[MemberView]) -> Vec<&MemberView> {
    let mut ranked: Vec<_> = members.iter().collect();
    ranked.sort_by(|a, b| a.rank().cmp(&b.rank()));
    ranked
}

fn empty_assignment(members: &[MemberView]) -> Assignment {
    let ids = members.iter().map(|m| m.member_id.clone());
    ids.map(|id| (id, BTreeSet::new())).collect()
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
