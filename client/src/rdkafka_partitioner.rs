//! The hashes with which librdkafka maps keys to partitions.

use crc_fast::{CrcAlgorithm, checksum};
use tidelog_records::partitioning::partition_of_key;

/// A value of librdkafka's setting `partitioner`. A program that replaces one that uses rdkafka needs the
/// same value, or its keys move to other partitions and lose their order.
///
/// The records that librdkafka spreads at random are spread as by
/// [`Partitioner::Sticky`](crate::Partitioner::Sticky).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum RdkafkaPartitioner {
    /// `random`: spreads all records.
    Random,
    /// `consistent`: the CRC-32 of the key. A missing key counts as empty.
    Consistent,
    /// `consistent_random`, librdkafka's default: the same, but spreads records with a missing or empty key.
    #[default]
    ConsistentRandom,
    /// `murmur2`: the hash of Kafka's Java client. A missing key counts as empty.
    Murmur2,
    /// `murmur2_random`: the same, but spreads records without a key.
    Murmur2Random,
    /// `fnv1a`: the hash of Sarama. A missing key counts as empty.
    Fnv1a,
    /// `fnv1a_random`: the same, but spreads records without a key.
    Fnv1aRandom,
}

impl RdkafkaPartitioner {
    /// The partitioner with this name in librdkafka.
    pub fn from_name(name: &str) -> Option<RdkafkaPartitioner> {
        Some(match name {
            "random" => Self::Random,
            "consistent" => Self::Consistent,
            "consistent_random" => Self::ConsistentRandom,
            "murmur2" => Self::Murmur2,
            "murmur2_random" => Self::Murmur2Random,
            "fnv1a" => Self::Fnv1a,
            "fnv1a_random" => Self::Fnv1aRandom,
            _ => return None,
        })
    }

    /// Returns `None` for a record that may go to any partition.
    pub(crate) fn partition_of(self, key: Option<&[u8]>, partitions: usize) -> Option<i32> {
        let hash = match (self, key.unwrap_or_default()) {
            (Self::Random, _) | (Self::ConsistentRandom, []) => return None,
            (Self::Murmur2Random | Self::Fnv1aRandom, _) if key.is_none() => return None,
            (Self::Murmur2 | Self::Murmur2Random, key) => {
                return Some(partition_of_key(key, partitions));
            }
            (Self::Consistent | Self::ConsistentRandom, key) => {
                checksum(CrcAlgorithm::Crc32IsoHdlc, key) as u32
            }
            (Self::Fnv1a | Self::Fnv1aRandom, key) => fnv1a(key).cast_signed().unsigned_abs(),
        };
        Some((hash as usize % partitions) as i32)
    }
}

fn fnv1a(bytes: &[u8]) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(PRIME);
    bytes.iter().fold(OFFSET_BASIS, add)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The partitions that librdkafka 2.16 has chosen among 31, with -1 where they varied.
    #[test]
    fn keys_go_where_librdkafka_sends_them() {
        let keys: [&[u8]; 6] = [
            b"",
            b"21",
            b"foobar",
            b"a-little-bit-long-string",
            b"\xff\x00\x80",
            b"c7",
        ];
        for (name, expected) in [
            ("random", [-1; 7]),
            ("consistent", [0, 0, 4, 7, 6, 19, 23]),
            ("consistent_random", [-1, -1, 4, 7, 6, 19, 23]),
            ("murmur2", [13, 13, 26, 27, 2, 22, 12]),
            ("murmur2_random", [-1, 13, 26, 27, 2, 22, 12]),
            ("fnv1a", [27, 27, 21, 27, 6, 8, 22]),
            ("fnv1a_random", [-1, 27, 21, 27, 6, 8, 22]),
        ] {
            let partitioner = RdkafkaPartitioner::from_name(name).unwrap();
            let keys = [None].into_iter().chain(keys.map(Some));
            let chosen = keys.map(|key| partitioner.partition_of(key, 31).unwrap_or(-1));
            assert_eq!(Vec::from_iter(chosen), expected, "{name}");
        }
    }
}
