//! The assignors that applications write, and the check of their results.

use super::{Assignment, MemberView, empty_assignment};
use crate::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

/// An application's assignor for classic groups. Only the group's leader runs it, so all members
/// need the same one.
///
/// ```
/// use std::collections::BTreeMap;
/// use tidelog_client::{Assign, Assignment, Assignor, GroupConfig, MemberView, TopicPartition};
///
/// /// Gives each topic to one member, and keeps the others in reserve.
/// struct Failover;
///
/// impl Assign for Failover {
///     fn name(&self) -> &'static str {
///         "failover"
///     }
///
///     fn assign(&self, members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment {
///         let mut assignment = Assignment::new();
///         for (topic, &count) in topics {
///             if let Some(member) = members.iter().find(|it| it.topics.contains(topic)) {
///                 let all = (0..count).map(|index| TopicPartition::new(topic.as_str(), index));
///                 assignment.entry(member.member_id.clone()).or_default().extend(all);
///             }
///         }
///         assignment
///     }
/// }
///
/// let group = GroupConfig::new("billing").with_assignors([Assignor::Own(&Failover)]);
/// ```
pub trait Assign: Send + Sync {
    /// The name under which the members agree on this assignor.
    fn name(&self) -> &'static str;

    /// Whether members keep their partitions during a rebalance. The client then moves a partition
    /// only after its owner has given it up.
    fn is_cooperative(&self) -> bool {
        false
    }

    /// Divides the partitions among the members, which are in a stable order. `topics` has the number of
    /// partitions of each subscribed topic.
    ///
    /// The leader's membership fails with [`Error::Config`] if the result gives a partition to two
    /// members, or to one that has not subscribed to its topic, or if the partition does not exist.
    fn assign(&self, members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment;
}

impl fmt::Debug for dyn Assign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for dyn Assign {
    fn eq(&self, other: &dyn Assign) -> bool {
        self.name() == other.name()
    }
}

impl Eq for dyn Assign {}

impl Hash for dyn Assign {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

pub(super) fn assign(
    assignor: &dyn Assign,
    members: &[MemberView],
    topics: &BTreeMap<String, i32>,
) -> Result<Assignment> {
    let ranked = Vec::from_iter(super::ranked(members).into_iter().cloned());
    let by_id = BTreeMap::from_iter(members.iter().map(|it| (&it.member_id, it)));
    let (mut assignment, mut assigned) = (empty_assignment(members), BTreeSet::new());
    for (id, partitions) in assignor.assign(&ranked, topics) {
        for partition in &partitions {
            let (topic, member) = (&*partition.topic, by_id.get(&id));
            let fault = if !topics
                .get(topic)
                .is_some_and(|count| (0..*count).contains(&partition.partition))
            {
                "which does not exist"
            } else if !member.is_some_and(|it| it.topics.contains(topic)) {
                "to a member that has not subscribed to its topic"
            } else if !assigned.insert(partition.clone()) {
                "to two members"
            } else {
                continue;
            };
            return Err(Error::Config {
                setting: "assignors",
                reason: format!("{} has assigned {partition}, {fault}", assignor.name()),
            });
        }
        if let Some(own) = assignment.get_mut(&id) {
            *own = partitions;
        }
    }
    Ok(assignment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Assignor, TopicPartition};

    /// Returns these members, topics and partitions.
    struct Fixed(&'static [(&'static str, &'static str, i32)]);

    impl Assign for Fixed {
        fn name(&self) -> &'static str {
            "fixed"
        }

        fn is_cooperative(&self) -> bool {
            true
        }

        fn assign(&self, _: &[MemberView], _: &BTreeMap<String, i32>) -> Assignment {
            let mut assignment = Assignment::new();
            for &(member, topic, index) in self.0 {
                assignment
                    .entry(member.to_owned())
                    .or_default()
                    .insert(TopicPartition::new(topic, index));
            }
            assignment
        }
    }

    /// Both members subscribe to `t`, of which `a` owns partition 0.
    fn run(assignor: &'static Fixed) -> Result<Assignment> {
        let mut members = ["a", "b"].map(|id| MemberView {
            member_id: id.to_owned(),
            topics: ["t".to_owned()].into(),
            ..MemberView::default()
        });
        members[0].owned.insert(TopicPartition::new("t", 0));
        let topics = [("t".to_owned(), 2), ("u".to_owned(), 1)].into();
        Assignor::Own(assignor).assign(&members, &topics)
    }

    #[test]
    fn a_partition_moves_only_after_its_owner_has_given_it_up() {
        let assignment = run(&Fixed(&[("b", "t", 0), ("b", "t", 1)])).unwrap();
        assert_eq!(assignment["a"], [].into());
        assert_eq!(assignment["b"], [TopicPartition::new("t", 1)].into());
    }

    #[test]
    fn a_result_that_would_duplicate_or_strand_records_is_rejected() {
        for (assignor, fault) in [
            (
                &Fixed(&[("a", "t", 1), ("b", "t", 1)]),
                "t-1, to two members",
            ),
            (&Fixed(&[("a", "t", 2)]), "does not exist"),
            (&Fixed(&[("a", "u", 0)]), "has not subscribed"),
            (&Fixed(&[("c", "t", 0)]), "has not subscribed"),
        ] {
            let error = run(assignor).unwrap_err().to_string();
            assert!(error.contains(fault), "{error}");
        }
    }
}
