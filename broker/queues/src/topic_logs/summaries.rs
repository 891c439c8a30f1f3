//! Scans a log. A scan by key leaves a Bloom filter of each block of offsets that it has read, so
//! that the scans of other sessions skip the blocks that have nothing for them.

use crate::Source;
use memchr::memmem::Finder;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use tidelog_broker_cluster::rpc::topics::Scan;
use tidelog_broker_cluster::rpc::{DeliveredRecord, QueueReply};
use tidelog_messaging::record::scheduling;
use uuid::Uuid;

pub const BLOCK_OFFSETS: i64 = 1024;
const SUMMARY_BYTES: usize = 4096;
/// The most summaries in the cache. They take 64 MiB, and cover 16 million records.
const SUMMARIES_MAX: usize = 16_384;
const REPLY_BYTES: usize = 256 << 10;
/// The memory of a decoded record besides its content.
const RECORD_OVERHEAD_BYTES: usize = 128;
/// A scan ends with the block in which it has made this many reads, each of about 64 KiB.
const READS: usize = 64;
const READS_MAX: usize = 4 * READS;

/// A topic, a partition and a leader epoch. A forced recovery can reuse offsets, in a new epoch.
type LogId = (Uuid, i32, i32);
type Block = (LogId, i64);

struct Summary(Box<[u8; SUMMARY_BYTES]>);

impl Summary {
    fn bits(hash: u64) -> [(usize, u8); 3] {
        let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [16, 32, 48]
            .map(|shift| (mixed >> shift) as usize)
            .map(|bit| (bit / 8 % SUMMARY_BYTES, 1 << (bit % 8)))
    }

    fn add(&mut self, hash: u64) {
        for (index, mask) in Summary::bits(hash) {
            self.0[index] |= mask;
        }
    }

    fn may_have(&self, hash: u64) -> bool {
        Summary::bits(hash)
            .iter()
            .all(|(index, mask)| self.0[*index] & mask != 0)
    }
}

/// Returns the FNV-1a hashes of the key up to each slash, and of the whole key.
fn path_hashes(key: &[u8]) -> impl Iterator<Item = u64> {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    key.split(|byte| *byte == b'/')
        .scan(0xcbf2_9ce4_8422_2325, move |hash, level| {
            *hash = level.iter().chain(b"/").fold(*hash, step);
            Some(*hash)
        })
}

#[derive(Default)]
struct Cache {
    by_block: HashMap<Block, Summary>,
    oldest_first: VecDeque<Block>,
}

#[derive(Default)]
pub struct Summaries(Mutex<Cache>);

impl Summaries {
    /// Returns whether the block may have a key with one of the paths, or `None` if the block has
    /// no summary.
    fn may_have(&self, block: Block, paths: &HashSet<u64>) -> Option<bool> {
        let cache = self.0.lock();
        let summary = cache.by_block.get(&block)?;
        Some(paths.iter().any(|path| summary.may_have(*path)))
    }

    fn insert(&self, block: Block, summary: Summary) {
        let mut cache = self.0.lock();
        if cache.by_block.insert(block, summary).is_none() {
            cache.oldest_first.push_back(block);
        }
        if cache.by_block.len() > SUMMARIES_MAX
            && let Some(oldest) = cache.oldest_first.pop_front()
        {
            cache.by_block.remove(&oldest);
        }
    }

    /// Scans the log, and compares keys by their hashes. Returns `None` if the log is unreadable at
    /// the start of the scan.
    pub fn scan(&self, log: LogId, source: &mut dyn Source, scan: &Scan) -> Option<QueueReply> {
        let (start, end) = source.bounds();
        let (start, end) = (start.max(scan.from), end.min(scan.until));
        let paths = scan
            .key_paths
            .iter()
            .filter_map(|path| path_hashes(path.as_bytes()).last());
        let (paths, finder): (HashSet<u64>, _) = (paths.collect(), Finder::new(&scan.containing));
        let (mut next, mut selected, mut summary) = (start, Vec::new(), None);
        let (mut reads, mut bytes) = (0, 0);
        while next < end
            && bytes < REPLY_BYTES
            && reads < summary.as_ref().map_or(READS, |_| READS_MAX)
        {
            let block = (log, next / BLOCK_OFFSETS);
            let block_end = (block.1 + 1) * BLOCK_OFFSETS;
            let limit = block_end.min(end);
            match if paths.is_empty() {
                Some(true)
            } else {
                self.may_have(block, &paths)
            } {
                Some(false) => {
                    (next, summary) = (limit, None);
                    continue;
                }
                None if next % BLOCK_OFFSETS == 0 => summary = Some(Summary(Box::new([0; _]))),
                _ => {}
            }
            let Ok((records, after)) = source.read(next) else {
                break;
            };
            for record in records.iter().take_while(|record| record.offset < limit) {
                let mut has_path = paths.is_empty();
                if !has_path {
                    for hash in path_hashes(scheduling(&record.fields).key.unwrap_or_default()) {
                        has_path |= paths.contains(&hash);
                        summary.iter_mut().for_each(|summary| summary.add(hash));
                    }
                }
                if has_path && finder.find(&record.fields).is_some() {
                    bytes += record.fields.len() + RECORD_OVERHEAD_BYTES;
                    selected.push(DeliveredRecord {
                        offset: record.offset,
                        timestamp_ms: record.timestamp_ms,
                        fields: record.fields.clone(),
                        ..DeliveredRecord::default()
                    });
                }
                next = record.offset + 1;
                if bytes >= REPLY_BYTES {
                    break;
                }
            }
            if bytes < REPLY_BYTES {
                (next, reads) = (after.min(limit), reads + 1);
            }
            if let Some(summary) = summary.take_if(|_| next == block_end) {
                self.insert(block, summary);
            }
        }
        (next > start || start >= end).then(|| QueueReply {
            records: selected,
            offsets: vec![start],
            next_offset: next,
            ..QueueReply::ok()
        })
    }
}
