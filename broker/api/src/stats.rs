//! Broker status and the metrics of the last hour, as the console receives them.

use crate::health::HealthLine;
use std::collections::BTreeMap;
pub use tidelog_proto_inspection::{CopyReport, Outlook};
use tidelog_proto_kafka::TopicPartition;

/// A broker-wide statistic. The numbers are sent to other brokers and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Metric {
    /// Records written per second to the partitions that the broker leads.
    RecordsWritten = 0,
    BytesWritten = 1,
    /// Records sent to consumers per second.
    RecordsRead = 2,
    BytesRead = 3,
    /// Requests completed per second.
    Requests = 4,
    /// Milliseconds from a produce request to its response.
    ProduceP50 = 5,
    ProduceP99 = 6,
    /// Milliseconds to read records for a consumer, excluding the wait for new records.
    FetchP50 = 7,
    FetchP99 = 8,
    /// Total size of the broker's replicas in bytes.
    StoredBytes = 9,
    /// Number of partitions that the broker leads.
    LeaderCount = 10,
    /// Total lag of the groups that the broker coordinates, in records.
    Lag = 11,
    /// 1 if [`Metric::Lag`] may lack some groups or partitions, and otherwise 0.
    LagIsPartial = 13,
}

/// The state of the cluster, from the brokers' memory.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    pub id: String,
    /// The metadata leader.
    pub controller: Option<i32>,
    /// Whether the reachable voters of the metadata quorum are no majority.
    pub has_lost_majority: bool,
    /// The number of topics, excluding internal ones.
    pub topics: usize,
    /// The number of partitions, including those of internal topics.
    pub partitions: usize,
    /// The number of partitions whose reachable replicas are no majority.
    pub without_majority: usize,
    /// The number of leaderless partitions, and the first few.
    pub leaderless: (usize, Vec<TopicPartition>),
    /// The number of partitions being reassigned.
    pub reassigning: usize,
    /// All registered brokers, by id.
    pub brokers: Vec<Broker>,
    /// The brokers and the pairs of brokers whose network is faulty.
    pub network: Vec<Finding>,
}

/// Something that an operator must know before the cluster is used in production.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, which never changes.
    pub check: String,
    /// One or more whole sentences.
    pub problem: String,
    pub remedy: String,
    /// The affected brokers, sorted.
    pub brokers: Vec<i32>,
    /// The affected topics that the user may describe, sorted.
    pub topics: Vec<String>,
}

/// One broker, as the cluster sees it.
#[derive(Debug, Clone, Default)]
pub struct Broker {
    pub id: i32,
    /// The address advertised to clients.
    pub address: String,
    pub rack: Option<String>,
    /// Why other brokers cannot reach it.
    pub error: Option<String>,
    /// Whether it is in maintenance, and so must not lead partitions.
    pub in_maintenance: bool,
    /// Whether it is being drained.
    pub is_decommissioning: bool,
    pub leader_count: usize,
    pub replicas: usize,
    /// `None` if the broker did not respond or its version does not support the request.
    pub report: Option<BrokerReport>,
}

/// A broker's report on its own state.
#[derive(Debug, Clone, Default)]
pub struct BrokerReport {
    pub version: String,
    pub started_ms: i64,
    pub stored_bytes: i64,
    pub disk_total_bytes: i64,
    pub disk_free_bytes: i64,
    /// Why the broker is not serving clients.
    pub reasons: Vec<HealthLine>,
    /// Other problems.
    pub notes: Vec<HealthLine>,
    /// The number of under-replicated partitions that the broker leads, and the first few.
    pub under_replicated: (usize, Vec<TopicPartition>),
    /// The number of partitions for which this broker has the only in-sync replica.
    pub sole_in_sync: usize,
    pub series: BTreeMap<Metric, Series>,
    /// The topics with the most writes to this broker's leader partitions, busiest first.
    pub busiest: Vec<BusyTopic>,
    /// The groups that this broker coordinates, highest lag first.
    pub most_lagging: Vec<LaggingGroup>,
    pub blocked_dead_letters: Vec<BlockedDeadLetters>,
    /// `None` if the broker's version has no budget.
    pub client_memory: Option<ClientMemory>,
    /// `None` if the broker's version does not report its copies.
    pub copies: Option<CopyReport>,
}

/// The use of a broker's `client.memory.max.bytes`. Brokers send it to each other.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClientMemory {
    #[prost(int64, tag = "1")]
    pub limit_bytes: i64,
    #[prost(int64, tag = "2")]
    pub used_bytes: i64,
    /// The largest first.
    #[prost(message, repeated, tag = "3")]
    pub by_protocol: Vec<MemoryUse>,
    /// The few largest users and addresses, the largest first.
    #[prost(message, repeated, tag = "4")]
    pub by_owner: Vec<MemoryUse>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MemoryUse {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "2")]
    pub bytes: i64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct BusyTopic {
    pub topic: String,
    pub records_per_second: f64,
    pub bytes_per_second: f64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaggingGroup {
    pub group: String,
    pub lag_records: i64,
}

/// A queue's dead letters that cannot be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedDeadLetters {
    pub group: String,
    pub partition: TopicPartition,
    /// A lower bound on the number of blocked records.
    pub records: i64,
    pub error: String,
}

/// The write rate of a topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TopicTraffic {
    /// Per second.
    pub records: Series,
    /// Per second.
    pub bytes: Series,
}

/// One replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub broker: i32,
    pub partition: TopicPartition,
    pub bytes: i64,
}

/// One metric over time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    /// The time of the last value, in milliseconds since the Unix epoch. Values are `step_ms`
    /// apart.
    pub end_ms: i64,
    pub step_ms: i64,
    /// `None` where no sample was taken.
    pub values: Vec<Option<f64>>,
    /// The values before this time are lower bounds, because a broker's share may be missing.
    pub complete_from_ms: i64,
}

impl Series {
    #[must_use]
    pub fn last(&self) -> Option<f64> {
        self.values.last().copied().flatten()
    }

    /// The time of the first value.
    #[must_use]
    pub fn begin_ms(&self) -> i64 {
        self.end_ms - self.step_ms * (self.values.len() as i64 - 1).max(0)
    }

    /// The sum of all series. It ends at the earliest end among the live series, because brokers
    /// sample at different moments and a partial sum would look like a drop.
    #[must_use]
    pub fn sum(all: &[&Series]) -> Series {
        Series::join(all, |a, b| a + b)
    }

    /// The maximum of all series at each time.
    #[must_use]
    pub fn max(all: &[&Series]) -> Series {
        Series::join(all, f64::max)
    }

    fn join(all: &[&Series], with: impl Fn(f64, f64) -> f64) -> Series {
        /// A series that is more than this many steps behind is no longer live.
        const MAX_STEPS_BEHIND: i64 = 3;
        let all = all.iter().filter(|series| !series.values.is_empty());
        let all: Vec<_> = all.copied().collect();
        let Some(newest) = all.iter().max_by_key(|series| series.end_ms) else {
            return Series::default();
        };
        let step_ms = newest.step_ms.max(1);
        let oldest = newest.end_ms - MAX_STEPS_BEHIND * step_ms;
        let live_ends = all.iter().map(|series| series.end_ms);
        let live_ends = live_ends.filter(|end_ms| *end_ms >= oldest);
        let end_ms = live_ends.min().unwrap_or(newest.end_ms);
        let length = all.iter().map(|series| series.values.len()).max();
        let mut values = vec![None; length.unwrap_or(0)];
        let complete_from_ms = all.iter().map(|series| series.complete_from_ms).max();
        for series in all {
            // The index shift between the joined series' last value and this series' last value.
            let shift = (end_ms - series.end_ms) / step_ms;
            for (before_end, value) in values.iter_mut().rev().enumerate() {
                let index = series.values.len() as i64 - 1 + shift - before_end as i64;
                let of_series = usize::try_from(index).ok();
                let of_series = of_series.and_then(|index| series.values.get(index));
                if let Some(new) = of_series.copied().flatten() {
                    *value = Some(value.map_or(new, |old| with(old, new)));
                }
            }
        }
        Series {
            end_ms,
            step_ms,
            values,
            complete_from_ms: complete_from_ms.unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(end_ms: i64, values: &[f64]) -> Series {
        let known = |value: &f64| Some(*value).filter(|value| !value.is_nan());
        Series {
            end_ms,
            step_ms: 10,
            values: values.iter().map(known).collect(),
            complete_from_ms: 0,
        }
    }

    #[test]
    fn a_sum_ends_at_the_last_sample_of_all_live_series() {
        const NONE: f64 = f64::NAN;
        let one = series(100, &[1.0, 2.0, NONE, 4.0]);
        let late = series(90, &[10.0, 20.0, 30.0, 40.0]);
        assert_eq!(
            Series::sum(&[&one, &late]),
            series(90, &[10.0, 21.0, 32.0, 40.0])
        );
        assert_eq!(
            Series::max(&[&one, &late]),
            series(90, &[10.0, 20.0, 30.0, 40.0])
        );
        // A series that ended long ago does not shorten the sum.
        let ended = series(60, &[5.0]);
        assert_eq!(
            Series::sum(&[&one, &ended]),
            series(100, &[1.0, 2.0, NONE, 4.0])
        );
        assert_eq!(Series::sum(&[]), Series::default());
    }

    #[test]
    fn a_series_knows_its_span() {
        let one = series(100, &[1.0, 2.0, 3.0]);
        assert_eq!((one.begin_ms(), one.last()), (80, Some(3.0)));
        assert_eq!(Series::default().begin_ms(), 0);
    }
}
