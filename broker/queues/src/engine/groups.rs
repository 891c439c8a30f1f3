//! Keeps the messages of one key with one consumer, as the message groups of JMS require.
//!
//! The first consumer that gets a message of a group owns the group until it is closed. Once
//! another consumer owns a group, a consumer finds its messages with a
//! [selector](super::selectors), which skips the messages of the other consumers' groups. Owners
//! are not replicated: a new leader derives them from the leases, so a group can move only while
//! none of its messages is in flight.
//!
//! Only consumers with the same selector compete for a group. A message that the owner's selector
//! does not match would otherwise reach no consumer.

use super::Engine;
use crate::index::{DeliveryState, GroupHash};
use crate::source::Source;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::Attachment;

/// The number of most recently used groups that keep their owners although the queue has none of
/// their messages.
pub(super) const IDLE_GROUPS_MAX: usize = 1024;

#[derive(Debug)]
struct Ownership {
    holder: Arc<str>,
    /// The value of [`Groups::claims`] at the group's last delivery.
    last_claim: u64,
}

/// The hash of a consumer's selector. `None` stands for a consumer that has yet to attach to this
/// leader, and whose groups no other consumer may take meanwhile.
type SelectorHash = Option<u64>;

#[derive(Debug)]
struct Member {
    selector: SelectorHash,
    /// The number of groups that the consumer owns.
    owned: usize,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    owners: HashMap<(GroupHash, SelectorHash), Ownership>,
    /// The consumers that take part in message groups.
    members: BTreeMap<Arc<str>, Member>,
    claims: u64,
    /// The number of groups that the last sweep has kept.
    swept_size: usize,
}

impl Groups {
    /// Returns whether the consumer takes part in message groups, and may have to skip the messages
    /// of some groups.
    pub fn restricts(&self, holder: &str) -> bool {
        !self.owners.is_empty()
            && self
                .members
                .get(holder)
                .is_some_and(|member| member.owned < self.owners.len())
    }

    /// Returns whether the consumer may get a message of this group.
    pub fn admits(&self, holder: &str, group: Option<GroupHash>) -> bool {
        let Some((group, member)) =
            group.and_then(|group| Some((group, self.members.get(holder)?)))
        else {
            return true;
        };
        let mut owners = [member.selector, None]
            .into_iter()
            .filter_map(|selector| self.owners.get(&(group, selector)));
        owners.all(|owner| *owner.holder == *holder)
    }

    fn claim(&mut self, holder: &Arc<str>, group: GroupHash) {
        let Some(member) = self.members.get_mut(holder) else {
            return;
        };
        self.claims += 1;
        let ownership = self
            .owners
            .entry((group, member.selector))
            .or_insert_with(|| {
                member.owned += 1;
                Ownership {
                    holder: holder.clone(),
                    last_claim: 0,
                }
            });
        ownership.last_claim = self.claims;
    }

    /// Forgets the groups that are neither `busy` nor among the most recently used idle ones.
    fn sweep(&mut self, busy: &HashSet<GroupHash>) {
        let idle = self
            .owners
            .iter()
            .filter(|((group, _), _)| !busy.contains(group));
        let mut idle: Vec<_> = idle.map(|(key, owner)| (owner.last_claim, *key)).collect();
        idle.sort_unstable();
        for (_, key) in idle.iter().rev().skip(IDLE_GROUPS_MAX) {
            let owner = self.owners.remove(key);
            if let Some(member) = owner.and_then(|owner| self.members.get_mut(&owner.holder)) {
                member.owned -= 1;
            }
        }
        self.swept_size = self.owners.len();
    }

    #[cfg(test)]
    pub fn size(&self) -> usize {
        self.owners.len()
    }
}

impl<S: Source> Engine<S> {
    /// Adds an attaching consumer to the members, and gives it the groups of the messages that it
    /// holds.
    pub(super) fn join_groups(&mut self, holder: &Arc<str>, attachment: &Attachment) {
        // A single active consumer gets all groups, also those of the consumer that it has
        // displaced.
        if !attachment.owns_groups || self.settings().single_active_consumer {
            return self.release_groups(holder);
        }
        let selector = Some(self.hasher.hash_one(&attachment.selector));
        if self
            .groups
            .members
            .get(holder)
            .is_none_or(|member| member.selector != selector)
        {
            self.release_groups(holder);
            self.groups
                .members
                .insert(holder.clone(), Member { selector, owned: 0 });
            for offset in self.index.held_by(holder) {
                self.claim_group(holder, offset);
            }
        }
    }

    /// Makes the consumer the owner of the group of a message that it has received.
    pub(super) fn claim_group(&mut self, holder: &Arc<str>, offset: i64) {
        let Some(group) = self.index.get(offset).and_then(|entry| entry.group) else {
            return;
        };
        let groups = &mut self.groups;
        groups.claim(holder, group);
        // A sweep visits the whole index, so a larger index is swept less often.
        if groups.owners.len() > groups.swept_size + IDLE_GROUPS_MAX.max(self.index.size() / 8) {
            let busy = self.index.entries().filter_map(|(_, entry)| entry.group);
            groups.sweep(&busy.collect());
        }
    }

    /// Releases the groups of a consumer that has left, or that does not take part in message
    /// groups.
    pub(super) fn release_groups(&mut self, holder: &str) {
        if self
            .groups
            .members
            .remove(holder)
            .is_some_and(|member| member.owned > 0)
        {
            self.groups
                .owners
                .retain(|_, owner| *owner.holder != *holder);
            self.selectors.restart();
        }
    }

    /// Gives each group to the consumer that holds one of its messages from the previous leader.
    /// The consumer reports whether it takes part when it attaches.
    pub(super) fn restore_groups(&mut self) {
        for (_, entry) in self.index.entries() {
            if let (Some(group), DeliveryState::Leased { holder, .. }) =
                (entry.group, &entry.delivery_state)
                && self.consumers.contains(holder)
            {
                let unattached = Member {
                    selector: None,
                    owned: 0,
                };
                self.groups
                    .members
                    .entry(holder.clone())
                    .or_insert(unattached);
                self.groups.claim(holder, group);
            }
        }
    }
}
