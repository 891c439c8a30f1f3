//! The appends that wait for one peer's downloads. Those of one group leave in the order of their
//! arrival, in whichever order the downloads end.

use super::object::{Size, is_stored};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_proto_peer::peer::{Message, Relayed, RelayedAppend, message::Body};

/// How the appends of a section are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The peer has their bodies.
    Preloaded,
    Direct,
}

#[derive(Default)]
struct Section {
    appends: Vec<RelayedAppend>,
    groups: BTreeSet<u64>,
    /// The peer may keep the section in memory until it gets a [`Relayed`] message for it.
    is_requested: bool,
    outcome: Option<Outcome>,
}

/// The messages that must be sent now, in order.
#[derive(Default)]
pub struct Released {
    pub messages: Vec<Message>,
    pub relayed_bytes: usize,
    pub direct_bytes: usize,
}

impl Released {
    fn add_direct(&mut self, appends: impl Iterator<Item = RelayedAppend>) {
        for relayed in appends {
            self.direct_bytes += Size::of(&relayed).stored_bytes;
            self.messages.push(with_bodies(relayed));
        }
    }

    fn add_section(&mut self, object: u64, section: Section) {
        let mut appends = section.appends;
        if section.outcome != Some(Outcome::Preloaded) {
            self.add_direct(appends.drain(..));
        }
        let requests = appends.iter_mut().flat_map(|relayed| &mut relayed.append);
        let entries = requests.flat_map(|append| &mut append.entries);
        for entry in entries.filter(|entry| is_stored(entry)) {
            self.relayed_bytes += entry.body.len();
            entry.size = std::mem::take(&mut entry.body).len() as u32;
        }
        if section.is_requested {
            self.messages.push(Message {
                group: 0,
                request: 0,
                body: Some(Body::Relayed(Relayed { object, appends })),
            });
        }
    }
}

/// The ordinary message for an append that has its bodies.
pub fn with_bodies(relayed: RelayedAppend) -> Message {
    Message {
        group: relayed.group,
        request: relayed.request,
        body: relayed.append.map(Body::Append),
    }
}

#[derive(Default)]
pub struct AppendQueue {
    /// By the ids of their objects.
    sections: BTreeMap<u64, Section>,
}

impl AppendQueue {
    pub fn has_group(&self, group: u64) -> bool {
        self.sections.values().any(|s| s.groups.contains(&group))
    }

    pub fn has_section(&self, object: u64) -> bool {
        self.sections.contains_key(&object)
    }

    pub fn push(&mut self, object: u64, relayed: RelayedAppend) {
        let section = self.sections.entry(object).or_default();
        section.groups.insert(relayed.group);
        section.appends.push(relayed);
    }

    /// Awaits the outcome of a section, although no append waits for it.
    pub fn expect_section(&mut self, object: u64) {
        self.sections.entry(object).or_default();
    }

    /// Records that the peer is asked to preload a section. Returns false if nothing awaits it.
    pub fn mark_requested(&mut self, object: u64) -> bool {
        let section = self.sections.get_mut(&object);
        section.map(|section| section.is_requested = true).is_some()
    }

    pub fn finish(&mut self, object: u64, outcome: Outcome) -> Released {
        if let Some(section) = self.sections.get_mut(&object) {
            section.outcome = Some(outcome);
        }
        let mut released = Released::default();
        while let Some(first) = self.sections.first_entry()
            && first.get().outcome.is_some()
        {
            let (object, section) = first.remove_entry();
            released.add_section(object, section);
        }
        released
    }

    pub fn flush_group(&mut self, group: u64) -> Released {
        let mut released = Released::default();
        for section in self.sections.values_mut() {
            if section.groups.remove(&group) {
                released.add_direct(section.appends.extract_if(.., |a| a.group == group));
            }
        }
        released
    }

    pub fn flush_all(&mut self) -> Released {
        let mut released = Released::default();
        for (object, section) in std::mem::take(&mut self.sections) {
            released.add_section(object, section);
        }
        released
    }
}
