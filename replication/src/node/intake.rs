//! Decides whether a follower takes the records of an append.
//!
//! A follower that refuses them falls behind like a slow one, and later copies them. It keeps its
//! reserve meanwhile, and [`super::deletions`] still frees its space.

use super::disk_space::DiskSpace;
use crate::group::RaftGroup;
use crate::group::engine::Input;
use crate::ids::BrokerId;
use crate::raft::Append;
use crate::raft::configuration::Membership;
use crate::registry::NodeShared;
use crate::transport::ReplyTo;
use std::sync::Arc;

/// Passes `append` to the replica, or rejects it.
pub fn deliver(
    shared: &NodeShared,
    disk: &DiskSpace,
    group: &Arc<RaftGroup>,
    mut append: Append,
    to: ReplyTo,
) {
    let has_records = append.entries.iter().any(|e| e.payload.takes_space());
    let refusal = has_records.then(|| refusal(shared, disk, group)).flatten();
    if !append.entries.is_empty() {
        group.set_refusing(refusal.is_some());
    }
    let Some(reason) = refusal else {
        return group.submit(Input::Append(append, to));
    };
    // The replica still learns its leader, and which of its entries are committed.
    append.entries.clear();
    group.submit(Input::Append(append, ReplyTo::discard()));
    to.reject(reason);
}

fn refusal(shared: &NodeShared, disk: &DiskSpace, group: &RaftGroup) -> Option<&'static str> {
    if group.log.is_full() {
        return Some("too many entries wait for the disk of this broker");
    }
    let can_write = disk.has_free_space() && !group.is_apply_blocked();
    if can_write {
        return None;
    }
    let in_sync = shared.leaders.in_sync(group.id);
    let others = Others {
        is_in_sync: &|id| {
            shared.transport.is_alive(id) && in_sync.as_ref().is_none_or(|all| all.contains(&id))
        },
        has_fault: &|id| shared.disks.of(id).faults.any(),
    };
    let members = group.inspect(|raft| raft.members().clone());
    let me = shared.transport.identity.broker;
    (!others.need(me, &members)).then_some("the disk of this broker is full, or rejects writes")
}

/// What a follower knows about the replicas of its group.
struct Others<'a> {
    is_in_sync: &'a dyn Fn(BrokerId) -> bool,
    has_fault: &'a dyn Fn(BrokerId) -> bool,
}

impl Others<'_> {
    /// Whether the group needs `me`, whose disk has a fault, to commit. `me` then writes into its
    /// reserve, because a deletion may follow the records. The leader admits no producers meanwhile.
    /// Among faulty replicas, those in sync are needed first, because they lack least.
    fn need(&self, me: BrokerId, members: &Membership) -> bool {
        let is_behind = !(self.is_in_sync)(me);
        let can_commit =
            |id| id != me && (self.is_in_sync)(id) && (is_behind || !(self.has_fault)(id));
        members.is_voter(me) && !members.majority(can_commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For every combination of replicas in sync and of faulty disks, with broker 0 as the leader.
    #[test]
    fn a_majority_always_takes_records_and_a_faulty_minority_never_does() {
        for count in 1..=5 {
            let ids = || (0..count).map(BrokerId);
            let members = Membership::of_voters(ids().collect());
            let sets = || 0..1 << count;
            for (in_sync, faulty) in sets().flat_map(|a| sets().map(move |b| (a | 1, b))) {
                let others = Others {
                    is_in_sync: &|id| in_sync >> id.0 & 1 == 1,
                    has_fault: &|id| faulty >> id.0 & 1 == 1,
                };
                let has_fault = others.has_fault;
                let is_needed = |id| has_fault(id) && others.need(id, &members);
                assert!(members.majority(|id| id.0 == 0 || !has_fault(id) || is_needed(id)));
                if members.majority(|id| (others.is_in_sync)(id) && !has_fault(id)) {
                    assert!(!ids().any(is_needed));
                }
            }
        }
    }
}
