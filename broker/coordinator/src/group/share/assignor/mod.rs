//! Assigns the partitions of a share group to its members.
//!
//! Every member gets every partition of its topics, so that an idle member can acquire any
//! available record. Kafka's assignor gives a partition to one member where it can, and that
//! partition's records then wait while the member is busy or unreachable.
//!
//! The coordinator stores each pair of member and partition, and each fetch checks all of a member's
//! partitions. Very large groups therefore get fewer members per partition.

#[cfg(test)]
mod tests;

use crate::group::consumer::partitions::Partitions;
use crate::group::modern::subscribers;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::rc::Rc;
use uuid::Uuid;

/// The name of Kafka's only assignor for share groups, which tools expect.
pub const NAME: &str = "simple";

/// Pairs of member and partition up to which every member gets every partition.
const PAIRS_MAX: usize = 16_384;
/// Members per partition in a group above [`PAIRS_MAX`], at least.
const MEMBERS_PER_PARTITION_MIN: usize = 3;

/// The existing topics that a member subscribes to, with their partition counts.
pub type Subscription = BTreeMap<Uuid, i32>;

/// The partitions of each member. Topics with the same subscribers are assigned together.
pub fn assign<S: Borrow<Subscription>>(
    members: &BTreeMap<&str, S>,
) -> BTreeMap<String, Partitions> {
    let mut target = vec![Partitions::new(); members.len()];
    let subscriptions = members.values().map(<S as Borrow<Subscription>>::borrow);
    let subscribers = subscribers::by_topic(subscriptions, |topics| topics.iter());
    let mut partitions: BTreeMap<Rc<[usize]>, Vec<(Uuid, i32)>> = BTreeMap::new();
    for ((&topic, &size), ids) in subscribers {
        let of_topic = (0..size).map(|index| (topic, index));
        partitions.entry(ids).or_default().extend(of_topic);
    }
    for (ids, partitions) in partitions {
        let count = members_per_partition(ids.len(), partitions.len());
        // Round robin keeps the members' loads within one partition of each other.
        let mut ids = ids.iter().cycle();
        for (topic, partition) in partitions {
            for id in ids.by_ref().take(count) {
                if let Some(assigned) = target.get_mut(*id) {
                    assigned.entry(topic).or_default().insert(partition);
                }
            }
        }
    }
    let ids = members.keys().map(|id| (*id).to_owned());
    ids.zip(target).collect()
}

/// At most `members`, and enough that every member gets a partition.
fn members_per_partition(members: usize, partitions: usize) -> usize {
    let partitions = partitions.max(1);
    (PAIRS_MAX / partitions)
        .max(MEMBERS_PER_PARTITION_MIN)
        .max(members.div_ceil(partitions))
        .min(members)
}
