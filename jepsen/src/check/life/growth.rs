//! Checks that the brokers' use of resources does not grow with the number of events.

use std::collections::BTreeMap;

/// A resource that a broker uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The data directory, without the topics that keep all their records.
    DiskKib,
    /// Open descriptors other than sockets.
    Files,
    /// Mappings of files in the data directory.
    Mappings,
    Sockets,
    /// Resident memory that no file backs.
    MemoryKib,
}

impl Resource {
    pub const ALL: [Resource; 5] = [
        Self::DiskKib,
        Self::Files,
        Self::Mappings,
        Self::Sockets,
        Self::MemoryKib,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskKib => "KiB of disk",
            Self::Files => "open files",
            Self::Mappings => "mappings",
            Self::Sockets => "sockets",
            Self::MemoryKib => "KiB of memory",
        }
    }

    /// How much more than in the new cluster a broker may use, after any number of events. It
    /// covers a journal and internal topics of full size, more peers, and the allocator's reserves.
    #[must_use]
    pub fn allowance(self) -> u64 {
        match self {
            Self::DiskKib => 16 << 10,
            Self::Files | Self::Mappings => 48,
            Self::Sockets => 64,
            Self::MemoryKib => 48 << 10,
        }
    }
}

/// The most that any broker uses of each resource at one moment.
pub type Usage = BTreeMap<Resource, u64>;

/// The resources that exceed their allowance in both of the last two measurements. A single one may
/// have met a copy or a read in progress. The first measurement is that of the new cluster.
#[must_use]
pub fn grown(measurements: &[Usage]) -> Vec<(Resource, String)> {
    let [first, .., previous, last] = measurements else {
        return Vec::new();
    };
    let judge = |(resource, base): (&Resource, &u64)| {
        let (previous, last) = (previous.get(resource)?, last.get(resource)?);
        let limit = base + resource.allowance();
        (*previous.min(last) > limit).then(|| {
            let name = resource.name();
            let text = format!("a broker has {last} {name}, up from {base}; the limit is {limit}");
            (*resource, text)
        })
    };
    first.iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_grown(files: &[u64]) -> bool {
        let usage = |files: &u64| Usage::from([(Resource::Files, *files), (Resource::Sockets, 9)]);
        let found = grown(&files.iter().map(usage).collect::<Vec<_>>());
        assert!(
            found
                .iter()
                .all(|(resource, _)| *resource == Resource::Files)
        );
        !found.is_empty()
    }

    #[test]
    fn a_small_leak_per_event_is_found_but_a_plateau_or_a_peak_is_not() {
        let limit = 30 + Resource::Files.allowance();
        assert!(has_grown(&Vec::from_iter(30..=limit + 2)));
        assert!(!has_grown(&[30, limit, limit, limit]));
        assert!(!has_grown(&[30, 30, 900]));
        assert!(!has_grown(&[30, 900, 30]));
        assert!(!has_grown(&[30]));
    }
}
