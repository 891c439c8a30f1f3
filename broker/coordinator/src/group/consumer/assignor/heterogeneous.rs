//! The `uniform` assignor for members with different subscriptions.
//!
//! Members keep their partitions. Unassigned partitions go to the least loaded subscriber, starting
//! with the topics that have the fewest subscribers. Then, topic by topic, partitions move from the
//! most loaded to the least loaded subscriber while their loads differ by more than one. Each move
//! lowers the sum of the squared loads, so the algorithm terminates.

use super::GroupSpec;
use super::model::Model;
use crate::group::consumer::partitions::Partitions;
use std::collections::BTreeMap;

pub fn assign(group: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
    let mut model = Model::new(group);
    for (member, spec) in group.members.values().enumerate() {
        let Some(previous) = spec.previous else {
            continue;
        };
        for partition in model.retainable(member, previous) {
            model.assign_to(partition, member);
        }
    }

    let mut order: Vec<usize> = (0..model.topics.len()).collect();
    order.sort_by_key(|topic| model.subscribers[*topic].len());
    for topic in &order {
        for partition in model.topics[*topic].start..model.topics[*topic].end {
            if model.owner(partition).is_none()
                && let Some(member) = least_loaded(&model, *topic)
            {
                model.assign_to(partition, member);
            }
        }
    }

    loop {
        let mut moved = false;
        for topic in &order {
            moved |= balance_topic(&mut model, *topic);
        }
        if !moved {
            return model.finish();
        }
    }
}

fn least_loaded(model: &Model<'_>, topic: usize) -> Option<usize> {
    model.subscribers[topic]
        .iter()
        .copied()
        .min_by_key(|m| (model.load[*m], *m))
}

/// Balances the loads of a topic's subscribers by moving partitions of that topic.
fn balance_topic(model: &mut Model<'_>, topic: usize) -> bool {
    let (start, end) = (model.topics[topic].start, model.topics[topic].end);
    let mut owned: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for partition in start..end {
        if let Some(owner) = model.owner(partition) {
            owned.entry(owner).or_default().push(partition);
        }
    }
    let mut moved = false;
    loop {
        let most = owned
            .iter()
            .filter(|(_, partitions)| !partitions.is_empty())
            .map(|(member, _)| *member)
            .max_by_key(|m| (model.load[*m], *m));
        let (Some(most), Some(least)) = (most, least_loaded(model, topic)) else {
            return moved;
        };
        if model.load[most] <= model.load[least] + 1 {
            return moved;
        }
        let Some(partition) = owned.get_mut(&most).and_then(Vec::pop) else {
            return moved;
        };
        model.assign_to(partition, least);
        owned.entry(least).or_default().push(partition);
        moved = true;
    }
}
