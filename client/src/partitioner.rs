//! Chooses a record's partition: by key hash like Kafka's clients, or without a key by sticking to
//! one partition for a batch's worth of bytes (KIP-794).

use crate::metadata::PartitionInfo;
use crate::rdkafka_partitioner::RdkafkaPartitioner;
use crate::record::Record;
use crate::retry::{next_random, random_seed};
use std::fmt;
use std::sync::Arc;

/// Returns the partition for a key, matching Kafka's default partitioner.
///
/// # Panics
/// Panics if `partitions` is 0.
pub fn partition_of_key(key: &[u8], partitions: usize) -> i32 {
    tidelog_records::partitioning::partition_of_key(key, partitions)
}

type Choose = dyn Fn(&Record, usize) -> i32 + Send + Sync;

/// Chooses the partition for records that do not specify one.
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Partitioner {
    /// Hashes the key like Kafka's clients ([`partition_of_key`]). Records without a key use
    /// [`Partitioner::Sticky`].
    #[default]
    ByKey,
    /// Sticks to one partition for a batch's worth of bytes, then switches (KIP-794). Ignores keys,
    /// and avoids leaderless partitions as long as any partition has a leader.
    Sticky,
    /// Rotates through the partitions, which yields smaller batches. Ignores keys, and avoids
    /// leaderless partitions as long as any partition has a leader.
    RoundRobin,
    /// Hashes the key like librdkafka, and the clients that are built on it, such as rdkafka.
    Rdkafka(RdkafkaPartitioner),
    /// A custom function of the record and the partition count. It is called under a lock that
    /// every send of the producer needs, so it should do nothing else. A result outside the range
    /// fails the send with [`Error::UnknownPartition`](crate::Error::UnknownPartition).
    Own(Arc<Choose>),
}

impl Partitioner {
    /// Creates a partitioner from a custom function.
    pub fn own(choose: impl Fn(&Record, usize) -> i32 + Send + Sync + 'static) -> Partitioner {
        Partitioner::Own(Arc::new(choose))
    }
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Partitioner::ByKey => "ByKey",
            Partitioner::Sticky => "Sticky",
            Partitioner::RoundRobin => "RoundRobin",
            Partitioner::Rdkafka(kind) => return write!(f, "Rdkafka({kind:?})"),
            Partitioner::Own(_) => "Own",
        })
    }
}

/// Chooses partitions for the records of one topic.
#[derive(Debug)]
pub(crate) struct Chooser {
    sticky: Sticky,
    /// The next round-robin position.
    cursor: usize,
}

impl Chooser {
    pub(crate) fn new() -> Chooser {
        Chooser {
            sticky: Sticky::new(),
            cursor: 0,
        }
    }

    /// The partition for the next record, of `bytes` bytes.
    pub(crate) fn choose(
        &mut self,
        partitioner: &Partitioner,
        record: &Record,
        partitions: &[PartitionInfo],
        bytes: usize,
        batch_bytes: usize,
    ) -> i32 {
        if let Some(partition) = record.partition {
            return partition;
        }
        match (partitioner, &record.key) {
            (Partitioner::ByKey, Some(key)) => partition_of_key(key, partitions.len()),
            (Partitioner::ByKey | Partitioner::Sticky, _) => {
                self.sticky.choose(partitions, bytes, batch_bytes)
            }
            (Partitioner::RoundRobin, _) => {
                let count = partitions.len();
                let mut next = (0..count).map(|step| (self.cursor + step) % count);
                let led = next.find(|&at| partitions[at].leader.is_some());
                let chosen = led.unwrap_or(self.cursor % count);
                self.cursor = chosen + 1;
                chosen as i32
            }
            (Partitioner::Rdkafka(kind), key) => kind
                .partition_of(key.as_deref(), partitions.len())
                .unwrap_or_else(|| self.sticky.choose(partitions, bytes, batch_bytes)),
            (Partitioner::Own(choose), _) => choose(record, partitions.len()),
        }
    }
}

/// Chooses partitions for records of one topic that have no key.
#[derive(Debug)]
struct Sticky {
    current: usize,
    bytes: usize,
    random: u64,
}

impl Sticky {
    fn new() -> Sticky {
        let mut random = random_seed();
        Sticky {
            // The first `choose` reduces this modulo the partition count.
            current: next_random(&mut random) as usize,
            bytes: 0,
            random,
        }
    }

    /// The partition for the next record of `bytes` bytes.
    fn choose(&mut self, partitions: &[PartitionInfo], bytes: usize, batch_bytes: usize) -> i32 {
        self.current %= partitions.len();
        if self.bytes >= batch_bytes || partitions[self.current].leader.is_none() {
            self.switch_partition(partitions);
        }
        self.bytes += bytes;
        self.current as i32
    }

    /// Switches to a random other partition that has a leader, if there is one.
    fn switch_partition(&mut self, partitions: &[PartitionInfo]) {
        let current = self.current;
        let led = partitions.iter().enumerate();
        let mut others = led.filter(|&(at, p)| at != current && p.leader.is_some());
        let count = others.clone().count() as u64;
        if count > 0 {
            let chosen = next_random(&mut self.random) % count;
            let chosen = others.nth(chosen as usize);
            self.current = chosen.map_or(current, |(at, _)| at);
        }
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::partitions as led;
    use tidelog_records::partitioning::murmur2;

    /// The values of Kafka's own `UtilsTest.testMurmur2`.
    #[test]
    fn hashes_match_kafka() {
        let cases: [(&[u8], i32); 7] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (
                b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            (b"abc", 479_470_107),
            // Not in Kafka's test: empty input.
            (b"", 275_646_681),
        ];
        for (key, hash) in cases {
            assert_eq!(murmur2(key) as i32, hash, "{}", key.escape_ascii());
        }
    }

    #[test]
    fn keys_keep_their_partition_within_range() {
        for partitions in 1..20 {
            for key in 0..100u32 {
                let partition = partition_of_key(&key.to_be_bytes(), partitions);
                assert!((0..partitions as i32).contains(&partition));
            }
        }
        // -973932308 & 0x7fffffff = 1173551340.
        assert_eq!(partition_of_key(b"21", 7), (1_173_551_340u32 % 7) as i32);
    }

    #[test]
    fn each_partitioner_chooses_as_documented() {
        let plain = Record::new("t", "v");
        let keyed = Record::new("t", "v").with_key("21");
        let choose = |partitioner: &Partitioner, record: &Record| {
            let mut chooser = Chooser::new();
            [(); 3].map(|()| chooser.choose(partitioner, record, &led(&[true; 7]), 10, 1000))
        };
        let of_key = partition_of_key(b"21", 7);
        assert_eq!(choose(&Partitioner::ByKey, &keyed), [of_key; 3]);
        let [first, second, third] = choose(&Partitioner::ByKey, &plain);
        assert!(first == second && second == third);
        assert_eq!(choose(&Partitioner::RoundRobin, &keyed), [0, 1, 2]);
        let last = Partitioner::own(|_, partitions| partitions as i32 - 1);
        assert_eq!(choose(&last, &keyed), [6; 3]);
        let named = plain.with_partition(5);
        assert_eq!(choose(&Partitioner::RoundRobin, &named), [5; 3]);
    }

    #[test]
    fn keyless_records_stay_until_a_batch_is_full_and_reach_every_partition() {
        let mut sticky = Sticky::new();
        let mut seen = [0usize; 5];
        for _ in 0..200 {
            let partition = sticky.choose(&led(&[true; 5]), 50, 100);
            assert_eq!(sticky.choose(&led(&[true; 5]), 50, 100), partition);
            seen[partition as usize] += 1;
        }
        assert!(seen.iter().all(|&n| n > 0), "{seen:?}");
        assert_eq!(sticky.choose(&led(&[true]), 50, 100), 0);
    }

    /// Such records would fill the buffer and then block every topic.
    #[test]
    fn keyless_records_avoid_leaderless_partitions() {
        let plain = Record::new("t", "v");
        for partitioner in [Partitioner::Sticky, Partitioner::RoundRobin] {
            let mut chooser = Chooser::new();
            let mut seen = [0usize; 4];
            for _ in 0..200 {
                let partitions = led(&[false, true, false, true]);
                let chosen = chooser.choose(&partitioner, &plain, &partitions, 50, 100);
                seen[chosen as usize] += 1;
            }
            assert!(seen[1] > 0 && seen[3] > 0, "{partitioner:?}: {seen:?}");
            assert_eq!((seen[0], seen[2]), (0, 0), "{partitioner:?}");
        }
        let mut sticky = Sticky::new();
        let first = sticky.choose(&led(&[true, true]), 1, 100);
        let lost = [first != 0, first != 1];
        assert_eq!(
            sticky.choose(&led(&lost), 1, 100),
            1 - first,
            "switches immediately"
        );
        let none = sticky.choose(&led(&[false; 3]), 1, 100);
        assert!((0..3).contains(&none));
    }
}
