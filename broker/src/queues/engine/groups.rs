//! Keeps the messages of one key with one consumer, as the message groups of JMS require.
//!
//! The first consumer that gets a message of a group owns the group until it is closed. Once another
//! consumer owns a group, a consumer finds its messages with a [selector](super::selectors), which
//! passes over those of the others. Owners are not replicated: a new leader derives them from the
//! leases, so a group can move only while none of its messages is in flight.

use super::Engine;
use crate::queues::index::{GroupHash, Place};
use crate::queues::source::Source;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The most recently used groups keep their owners although the queue has none of their messages.
pub(super) const IDLE_GROUPS_MAX: usize = 1024;

#[derive(Debug)]
struct Ownership {
    holder: Arc<str>,
    /// The value of [`Groups::claims`] at the group's last delivery.
    last_claim: u64,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    owners: HashMap<GroupHash, Ownership>,
    /// The consumers that take part, with the number of groups that each owns.
    members: BTreeMap<Arc<str>, usize>,
    claims: u64,
    /// The number of groups that the last sweep has kept.
    swept_size: usize,
}

impl Groups {
    pub fn join(&mut self, holder: &Arc<str>) {
        self.members.entry(holder.clone()).or_default();
    }

    /// Whether the consumer takes part, and must pass over the messages of some groups.
    pub fn restricts(&self, holder: &str) -> bool {
        !self.owners.is_empty()
            && self
                .members
                .get(holder)
                .is_some_and(|own| *own < self.owners.len())
    }

    /// Whether the consumer may get a message of this group.
    pub fn admits(&self, holder: &str, group: Option<GroupHash>) -> bool {
        let owner = group.and_then(|group| self.owners.get(&group));
        owner.is_none_or(|owner| *owner.holder == *holder || !self.members.contains_key(holder))
    }

    fn claim(&mut self, holder: &Arc<str>, group: GroupHash) {
        let Some(own) = self.members.get_mut(holder) else {
            return;
        };
        self.claims += 1;
        let ownership = self.owners.entry(group).or_insert_with(|| {
            *own += 1;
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
            .filter(|(group, _)| !busy.contains(group));
        let mut idle: Vec<_> = idle
            .map(|(group, owner)| (owner.last_claim, *group))
            .collect();
        idle.sort_unstable();
        for (_, group) in idle.iter().rev().skip(IDLE_GROUPS_MAX) {
            let owner = self.owners.remove(group);
            if let Some(own) = owner.and_then(|owner| self.members.get_mut(&owner.holder)) {
                *own -= 1;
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
    /// Makes the consumer the owner of the group of a message that it has got.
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

    /// Frees the groups of a consumer that has gone, or that takes no part.
    pub(super) fn release_groups(&mut self, holder: &str) {
        if self
            .groups
            .members
            .remove(holder)
            .is_some_and(|own| own > 0)
        {
            self.groups
                .owners
                .retain(|_, owner| *owner.holder != *holder);
            self.selectors.restart();
        }
    }

    /// Gives each group to the consumer that holds one of its messages from the previous leader. The
    /// consumer reports whether it takes part when it attaches.
    pub(super) fn restore_groups(&mut self) {
        for (_, entry) in self.index.entries() {
            if let (Some(group), Place::Leased { holder, .. }) = (entry.group, &entry.place)
                && self.consumers.contains(holder)
            {
                self.groups.join(holder);
                self.groups.claim(holder, group);
            }
        }
    }
}
