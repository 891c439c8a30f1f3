//! Server-side partition assignors.
//!
//! Each is a pure function of the members, their subscriptions and the previous target assignment,
//! and assigns every partition of every subscribed topic to exactly one subscribed member.

mod heterogeneous;
mod model;
mod range;
#[cfg(test)]
mod tests;
mod uniform;

use super::partitions::Partitions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// A member, as input to an assignor.
#[derive(Debug, Clone)]
pub struct MemberSpec<'a> {
    pub instance_id: Option<&'a str>,
    /// The subscribed topics. Topics that are not in [`GroupSpec::topics`] are ignored.
    pub topics: Arc<BTreeSet<Uuid>>,
    /// The member's previous target assignment.
    pub previous: Option<&'a Partitions>,
}

/// The input of an assignor.
#[derive(Debug, Clone)]
pub struct GroupSpec<'a> {
    /// By member id.
    pub members: BTreeMap<&'a str, MemberSpec<'a>>,
    /// Number of partitions of every topic that exists and is subscribed to.
    pub topics: BTreeMap<Uuid, u32>,
}

impl GroupSpec<'_> {
    /// Whether all members are subscribed to the same topics.
    fn is_homogeneous(&self) -> bool {
        let mut sets = self.members.values().map(|m| &m.topics);
        let Some(first) = sets.next() else {
            return true;
        };
        sets.all(|set| Arc::ptr_eq(set, first) || set == first)
    }
}

/// A server-side assignor, by Kafka's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the partition counts while moving as few partitions as possible.
    Uniform,
    /// Assigns contiguous ranges of each topic. Topics with the same size and subscribers are
    /// co-partitioned.
    Range,
}

impl Assignor {
    /// All assignors; the first is the default.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    pub fn from_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|a| a.name() == name)
    }

    /// Computes the new target assignment of every member, including empty ones.
    pub fn assign(self, group: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
        match self {
            Assignor::Range => range::assign(group),
            Assignor::Uniform if group.is_homogeneous() => uniform::assign(group),
            Assignor::Uniform => heterogeneous::assign(group),
        }
    }
}
