//! Tiered storage in a run: the store that the brokers share, its faults, and the checks of what
//! replicas have left to it.

use crate::entropy::Random;
use crate::history::StoredBatch;
use crate::world::{Options, batches_of};
use bytes::Bytes;
use futures_util::FutureExt as _;
use std::time::Duration;
use tidelog_broker::remote::PartitionKey;
use tidelog_jepsen::run::tiering::{BROKER_SETTINGS, LOCAL_BYTES};
use tidelog_remote::ObjectStore as _;
use tidelog_remote::memory::{Fault, MemoryStore};
use tidelog_replication::Partition;
use tidelog_storage::log::{Footer, RemoteChunk};

const FAULTS: [Fault; 4] = [
    Fault::Down,
    Fault::Hang,
    Fault::LostResponses,
    Fault::CutBodies,
];

/// The store of a run, if it is tiered, as those with odd seeds are. Lying disks test the checkers
/// of local records.
pub fn store(options: &Options) -> Option<MemoryStore> {
    (options.seed % 2 == 1 && !options.lying_disks).then(MemoryStore::default)
}

/// The additional settings of the brokers of a tiered run.
pub fn settings(seed: u64) -> impl Iterator<Item = (&'static str, &'static str)> {
    let copies_tail_only = if seed % 4 == 3 { "true" } else { "false" };
    BROKER_SETTINGS.into_iter().chain([
        // Only validated: the brokers are started with the store in memory.
        ("remote.storage.url", "file:///unused"),
        ("remote.storage.request.timeout.ms", "500"),
        ("remote.storage.sweep.interval.ms", "3000"),
        ("log.segment.delete.delay.ms", "500"),
        ("follower.fetch.last.tiered.offset.enable", copies_tail_only),
    ])
}

/// The seeded faults of the store. They have their own schedule, so they overlap all other faults.
pub struct StoreFaults {
    store: MemoryStore,
    random: Random,
    /// When the current fault ends, or the next one begins.
    next: Duration,
    is_faulty: bool,
    is_losing: bool,
    lost: Vec<(String, Bytes)>,
}

impl StoreFaults {
    pub fn new(store: MemoryStore, seed: u64) -> StoreFaults {
        StoreFaults {
            store,
            random: Random::new(seed, 2),
            next: Duration::ZERO,
            is_faulty: false,
            is_losing: false,
            lost: Vec::new(),
        }
    }

    /// Begins or ends a fault if that is due, and returns the event for the trace.
    pub fn tick(&mut self, now: Duration) -> Option<String> {
        if self.is_losing {
            self.lose_relay_objects();
        }
        if now < self.next {
            return None;
        }
        self.next = now + self.random.millis(200, 2_000);
        if self.is_faulty {
            self.end();
            return Some(format!("the store has {:?}", self.store.keys()));
        }
        self.is_faulty = true;
        Some(self.begin())
    }

    /// Ends the fault, and puts lost objects back.
    pub fn end(&mut self) {
        (self.is_faulty, self.is_losing) = (false, false);
        self.store.set_fault(None);
        self.store.set_latency(Duration::ZERO);
        for (key, content) in self.lost.drain(..) {
            self.store.insert(&key, content);
        }
    }

    /// Deletes or corrupts some of the objects that followers are about to download.
    fn lose_relay_objects(&mut self) {
        for key in relay_keys(&self.store) {
            if self.random.one_in(10)
                && let Some(content) = self.store.take(&key)
                && self.random.one_in(2)
            {
                let mut content = content.to_vec();
                let position = self.random.below(content.len());
                content[position] ^= 1;
                self.store.insert(&key, content.into());
            }
        }
    }

    fn begin(&mut self) -> String {
        match self.random.below(3) {
            0 => {
                let fault = FAULTS[self.random.below(FAULTS.len())];
                self.store.set_fault(Some(fault));
                format!("the store fails: {fault:?}")
            }
            1 => {
                // Some requests miss their deadline.
                let latency = self.random.millis(10, 600);
                self.store.set_latency(latency);
                format!("the store takes {latency:?}")
            }
            _ => {
                self.is_losing = true;
                for key in self.store.keys() {
                    if key.ends_with(".seg") && self.random.one_in(2) {
                        self.lost.extend(self.store.take(&key).map(|c| (key, c)));
                    }
                }
                format!("the store loses {} objects", self.lost.len())
            }
        }
    }
}

/// The objects that carry replicated batches.
pub fn relay_keys(store: &MemoryStore) -> Vec<String> {
    let mut keys = store.keys();
    keys.retain(|key| key.starts_with("relay/"));
    keys
}

/// Whether a replica keeps no segment beyond its local retention.
pub fn is_within_local_retention(replica: &Partition) -> bool {
    let segments = replica.log().local_segments();
    segments.iter().skip(1).map(|s| s.bytes).sum::<u64>() < LOCAL_BYTES
}

/// The batches of a replica from its log start offset up to `end`, from the objects that it lists.
/// The store must have no fault.
///
/// # Errors
/// Fails if an offset is not listed, or its object is missing or corrupt.
pub fn read_remote(
    store: &MemoryStore,
    replica: &Partition,
    end: i64,
) -> Result<Vec<(i64, StoredBatch)>, String> {
    let (log, mut bytes) = (replica.log(), Vec::new());
    let mut next = log.log_start_offset();
    while next < end {
        let range = log.remote_range_of(next);
        let range = range.ok_or_else(|| format!("no range holds offset {next}"))?;
        let key = PartitionKey::of(replica).object(&range);
        let failed = |error: &dyn std::fmt::Display| format!("{key}: {error}");
        let object = store.get(&key, None).now_or_never();
        let object = object.expect("no latency").map_err(|e| failed(&e))?;
        let footer = Footer::parse(&object[range.bytes as usize..], &range);
        let footer = footer.map_err(|e| failed(&e))?;
        let info = *footer.chunk_of(next).expect("the range has the offset");
        let data = object.slice(info.position as usize..(info.position + info.bytes) as usize);
        let chunk = RemoteChunk::verify(&range, &footer, info, data).map_err(|e| failed(&e))?;
        let read = chunk.read(next, end, usize::MAX, true);
        let read = read.map_err(|e| failed(&e))?;
        bytes.extend(read.slices.concat());
        next = read.next_offset;
    }
    Ok(batches_of(&bytes))
}
