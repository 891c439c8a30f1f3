//! The objects that gather the bodies of waiting appends.
//!
//! An object has no header. It consists of sections, and a section of the bodies for one peer. The
//! messages over the bulk connection say where each one is.

use crate::ids::BrokerId;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tidelog_proto_peer::peer::{Entry, Preload, RelayedAppend};
use tokio::time::Instant;

/// An object of this size is uploaded at once.
pub const OBJECT_BYTES: usize = 16 << 20;
/// Smaller bodies, such as transaction markers, stay in their message.
const BODY_BYTES_MIN: usize = 80;
/// The memory of a waiting entry, besides its body.
const ENTRY_BYTES: usize = 256;

/// Whether the body of an entry goes through the store.
pub fn is_stored(entry: &Entry) -> bool {
    entry.body.len() >= BODY_BYTES_MIN
}

fn entries(relayed: &RelayedAppend) -> impl Iterator<Item = &Entry> {
    relayed.append.iter().flat_map(|append| &append.entries)
}

fn stored_bodies(relayed: &RelayedAppend) -> impl Iterator<Item = &Bytes> {
    let stored = entries(relayed).filter(|entry| is_stored(entry));
    stored.map(|entry| &entry.body)
}

/// The size of an append that has its bodies.
pub struct Size {
    pub stored_bytes: usize,
    pub memory_bytes: usize,
}

impl Size {
    pub fn of(relayed: &RelayedAppend) -> Size {
        Size {
            stored_bytes: stored_bodies(relayed).map(Bytes::len).sum(),
            memory_bytes: entries(relayed).map(|e| ENTRY_BYTES + e.body.len()).sum(),
        }
    }
}

#[derive(Default)]
struct Section {
    bodies: Vec<Bytes>,
    bytes: usize,
}

impl Section {
    /// The followers of a partition get the same buffers, so their addresses suffice.
    fn is_same_as(&self, other: &Section) -> bool {
        let address = |body: &Bytes| body.as_ptr_range();
        (self.bodies.iter().map(address)).eq(other.bodies.iter().map(address))
    }

    fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        self.bodies.iter().for_each(|body| hasher.update(body));
        hasher.finalize()
    }
}

pub struct Object {
    /// Rises with each object of this process.
    pub id: u64,
    memory_bytes: usize,
    begun: Instant,
    sections: BTreeMap<BrokerId, Section>,
    has_trial: bool,
}

/// An object as it is uploaded.
pub struct Layout {
    pub content: Vec<Bytes>,
    pub requests: BTreeMap<BrokerId, Preload>,
}

impl Object {
    pub fn peers(&self) -> impl Iterator<Item = BrokerId> {
        self.sections.keys().copied()
    }

    /// Whether the object saves at least `bytes_min` of traffic, or tests the store.
    pub fn is_worthwhile(&self, bytes_min: usize) -> bool {
        let bytes: usize = self.sections.values().map(|section| section.bytes).sum();
        self.has_trial || bytes >= bytes_min.max(1)
    }

    /// Peers that need the same bodies share a section, and those that need none get no request.
    pub fn layout(&self, name: &str) -> Layout {
        let (mut content, mut end) = (Vec::new(), 0);
        let mut requests: BTreeMap<BrokerId, Preload> = BTreeMap::new();
        for (peer, section) in self.sections.iter().filter(|(_, s)| s.bytes > 0) {
            let mut earlier = requests.iter();
            let shared = earlier.find(|(other, _)| self.sections[*other].is_same_as(section));
            let request = shared.map(|(_, request)| request.clone());
            let request = request.unwrap_or_else(|| {
                let (position, bytes) = (end, section.bytes as u64);
                end += bytes;
                content.extend(section.bodies.iter().cloned());
                Preload {
                    object: self.id,
                    name: name.to_owned(),
                    position,
                    bytes,
                    checksum: section.checksum(),
                }
            });
            requests.insert(*peer, request);
        }
        Layout { content, requests }
    }

    fn is_full(&self) -> bool {
        self.memory_bytes >= OBJECT_BYTES
    }
}

/// Where the bodies of an append are.
pub struct Added {
    pub object: u64,
    /// Within the peer's section.
    pub position: u64,
    /// The object is new, or has become full.
    pub changes_schedule: bool,
}

/// The objects whose upload has not begun. Only the last one may have space.
#[derive(Default)]
pub struct PendingObjects {
    objects: VecDeque<Object>,
    last_id: u64,
    /// Includes the objects that were taken, until they are released.
    memory_bytes: usize,
}

impl PendingObjects {
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn add(&mut self, peer: BrokerId, relayed: &RelayedAppend, now: Instant) -> Added {
        let is_new = self.objects.back().is_none_or(Object::is_full);
        if is_new {
            self.last_id += 1;
            self.objects.push_back(Object {
                id: self.last_id,
                memory_bytes: 0,
                begun: now,
                sections: BTreeMap::new(),
                has_trial: false,
            });
        }
        let object = self.objects.back_mut().expect("an object has space");
        let (section, size) = (object.sections.entry(peer).or_default(), Size::of(relayed));
        let position = section.bytes as u64;
        section.bodies.extend(stored_bodies(relayed).cloned());
        section.bytes += size.stored_bytes;
        object.memory_bytes += size.memory_bytes;
        self.memory_bytes += size.memory_bytes;
        Added {
            object: object.id,
            position,
            changes_schedule: is_new || object.is_full(),
        }
    }

    /// Like [`PendingObjects::add`], and has the object uploaded however small it is.
    pub fn add_trial(&mut self, peer: BrokerId, relayed: &RelayedAppend, now: Instant) -> Added {
        let added = self.add(peer, relayed, now);
        if let Some(object) = self.objects.back_mut() {
            object.has_trial = true;
        }
        added
    }

    /// When the first object must be uploaded.
    pub fn next_due(&self, linger: Duration) -> Option<Instant> {
        let first = self.objects.front()?;
        Some(match first.is_full() {
            true => first.begun,
            false => first.begun + linger,
        })
    }

    pub fn take(&mut self) -> Option<Object> {
        self.objects.pop_front()
    }

    pub fn release(&mut self, object: Object) {
        self.memory_bytes -= object.memory_bytes;
    }
}
