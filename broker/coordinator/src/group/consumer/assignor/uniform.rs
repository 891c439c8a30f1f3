//! The `uniform` assignor for members with identical subscriptions.
//!
//! Each member gets `partitions / members` partitions, and the first few get one more. Members keep
//! their partitions up to that number; only surplus and unassigned partitions move, which is the
//! minimum.

use super::GroupSpec;
use super::model::Model;
use crate::group::consumer::partitions::Partitions;
use std::collections::BTreeMap;

pub fn assign(group: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
    let mut model = Model::new(group);
    let members = model.member_count();
    if members == 0 {
        return BTreeMap::new();
    }
    let quota = model.partition_count() / members;
    let mut extra = model.partition_count() % members;

    for (member, spec) in group.members.values().enumerate() {
        let Some(previous) = spec.previous else {
            continue;
        };
        let free = model.retainable(member, previous);
        let mut keep = quota;
        if free.len() > quota && extra > 0 {
            keep += 1;
            extra -= 1;
        }
        for partition in free.into_iter().take(keep) {
            model.assign_to(partition, member);
        }
    }

    // The remaining capacity of each member: up to the quota, and one above it for the first few.
    let mut capacity: Vec<usize> = model
        .load
        .iter()
        .map(|load| {
            let mut capacity = quota.saturating_sub(*load);
            if *load <= quota && extra > 0 {
                capacity += 1;
                extra -= 1;
            }
            capacity
        })
        .collect();
    // Assign round-robin, so that the partitions of one topic are spread over many members.
    let mut next = 0;
    for partition in 0..model.partition_count() {
        if model.owner(partition).is_some() {
            continue;
        }
        // Every unassigned partition fits, because the quotas add up to the number of partitions.
        while capacity[next % members] == 0 {
            next += 1;
        }
        capacity[next % members] -= 1;
        model.assign_to(partition, next % members);
        next += 1;
    }
    model.finish()
}
