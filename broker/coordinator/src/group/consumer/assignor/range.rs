//! The `range` assignor: each subscriber gets one contiguous range of each topic's partitions.
//!
//! Members are ordered by instance id and then by member id, so that a static member that rejoins
//! with a new member id gets the same range. Topics with the same partition count and subscribers
//! are split at the same boundaries, as joins require.

use super::GroupSpec;
use crate::group::consumer::partitions::Partitions;
use crate::group::modern::subscribers;
use std::collections::BTreeMap;

pub fn assign(group: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
    let mut members: Vec<(&str, &super::MemberSpec<'_>)> =
        group.members.iter().map(|(id, m)| (*id, m)).collect();
    // Static members first.
    members.sort_by_key(|(id, m)| (m.instance_id.is_none(), m.instance_id, *id));
    let subscriptions = members.iter().map(|(_, member)| &*member.topics);
    let subscribers = subscribers::by_topic(subscriptions, |topics| topics.iter().copied());
    let mut all: BTreeMap<String, Partitions> = members
        .iter()
        .map(|(id, _)| ((*id).to_owned(), Partitions::new()))
        .collect();
    for (topic, subscribers) in subscribers {
        let count = group.topics.get(&topic).copied().unwrap_or(0) as usize;
        let (quota, extra) = (count / subscribers.len(), count % subscribers.len());
        let mut next = 0;
        for (index, position) in subscribers.iter().take(count).enumerate() {
            let length = quota + usize::from(index < extra);
            let range = next..next + length;
            next = range.end;
            if let Some(member) = all.get_mut(members[*position].0) {
                member.insert(topic, range.map(|p| p as i32).collect());
            }
        }
    }
    all
}
