//! Finds the changes of leaders and replicas that a fault does not justify.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// The leader and the replicas of a Raft group, as one broker reported them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Placement {
    pub leader: Option<i32>,
    pub epoch: i32,
    pub replicas: BTreeSet<i32>,
}

/// The successive leaders. They are ordered by epoch, because a response may be outdated.
#[must_use]
pub fn leaders(placements: &[Placement]) -> Vec<i32> {
    let led = placements.iter().filter_map(|p| Some((p.epoch, p.leader?)));
    let mut leaders = Vec::from_iter(BTreeMap::from_iter(led).into_values());
    leaders.dedup();
    leaders
}

/// Whether the leadership changed too often, or returned to the faulty broker.
pub(super) fn flaps(leaders: &[i32], culprit: Option<i32>, changes_max: usize) -> bool {
    let turns_of_culprit = leaders.iter().filter(|id| Some(**id) == culprit).count();
    leaders.len() > changes_max + 1 || turns_of_culprit > 1
}

/// The replicas before and after a change, unless that change only replaces the faulty broker.
pub(super) fn needless_move(
    placements: &[Placement],
    culprit: Option<i32>,
) -> Option<(&BTreeSet<i32>, &BTreeSet<i32>)> {
    let before = &placements.first()?.replicas;
    let replaceable = culprit.filter(|id| before.contains(id));
    let after = placements.iter().find(|after| match replaceable {
        Some(culprit) => before.difference(&after.replicas).any(|id| *id != culprit),
        None => after.replicas != *before,
    })?;
    Some((before, &after.replicas))
}
