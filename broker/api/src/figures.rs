//! What brokers know of themselves and remember of the last hour, as pages get it.

use std::collections::BTreeMap;
use tidelog_proto_kafka::TopicPartition;

/// What is remembered of a broker as a whole. Others are told the numbers, which never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Figure {
    /// Written to partitions that it leads, a second.
    RecordsWritten = 0,
    BytesWritten = 1,
    /// Sent to consumers, a second.
    RecordsRead = 2,
    BytesRead = 3,
    /// Answered, a second.
    Requests = 4,
    /// Milliseconds from a produce request to its answer.
    ProduceP50 = 5,
    ProduceP99 = 6,
    /// Milliseconds to find records for a consumer, without the wait for new ones.
    FetchP50 = 7,
    FetchP99 = 8,
    /// Bytes of its replicas.
    Stored = 9,
    /// Partitions that it leads.
    Led = 10,
    /// Records that the groups it coordinates have not read.
    Lag = 11,
}

/// The cluster from the memory of its brokers.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    pub id: String,
    /// Who decides about topics and settings.
    pub controller: Option<i32>,
    /// Without those that the cluster has made for itself.
    pub topics: usize,
    /// Of those topics.
    pub partitions: usize,
    /// How many partitions have no leader, and the first of them.
    pub leaderless: (usize, Vec<TopicPartition>),
    /// Partitions on their way to other brokers.
    pub moving: usize,
    /// All that belong to it, by id.
    pub brokers: Vec<Broker>,
}

/// One broker as the others know it.
#[derive(Debug, Clone, Default)]
pub struct Broker {
    pub id: i32,
    /// Where clients reach it.
    pub address: String,
    pub rack: Option<String>,
    /// Why the others cannot speak to it.
    pub trouble: Option<String>,
    /// It is to lead nothing for now.
    pub in_maintenance: bool,
    /// It is to hold nothing any more.
    pub is_leaving: bool,
    pub leads: usize,
    pub replicas: usize,
    /// `None` where it does not answer, or is too old to know the question.
    pub told: Option<Told>,
}

/// What a broker says of itself.
#[derive(Debug, Clone, Default)]
pub struct Told {
    pub version: String,
    pub started_ms: i64,
    pub stored_bytes: i64,
    pub disk_total_bytes: i64,
    pub disk_free_bytes: i64,
    /// Why it does not serve clients.
    pub reasons: Vec<String>,
    /// What else is wrong.
    pub notes: Vec<String>,
    /// Partitions that it leads and that lack a replica in sync: how many, and the first of them.
    pub behind: (usize, Vec<TopicPartition>),
    /// Partitions that only it can lead, as no other copy is in sync.
    pub alone: usize,
    pub series: BTreeMap<Figure, Series>,
    /// Topics that most is written to in partitions that it leads, the busiest first.
    pub busiest: Vec<Busy>,
    /// Groups whose offsets it keeps, the one with most to read first.
    pub latest: Vec<Late>,
    pub stuck: Vec<Stuck>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Busy {
    pub topic: String,
    pub records_per_second: f64,
    pub bytes_per_second: f64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Late {
    pub group: String,
    pub lag_records: i64,
}

/// Dead letters of a queue that cannot be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stuck {
    pub group: String,
    pub partition: TopicPartition,
    /// Records that wait for it, at least.
    pub records: i64,
    pub trouble: String,
}

/// What is written to a topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TopicTraffic {
    /// A second.
    pub records: Series,
    /// A second.
    pub bytes: Series,
}

/// One replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub broker: i32,
    pub partition: TopicPartition,
    pub bytes: i64,
}

/// One figure over time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    /// Of the last value, in milliseconds since 1970. Those before it are `step_ms` apart.
    pub end_ms: i64,
    pub step_ms: i64,
    /// `None` where nobody was there to look.
    pub values: Vec<Option<f64>>,
}

impl Series {
    #[must_use]
    pub fn last(&self) -> Option<f64> {
        self.values.last().copied().flatten()
    }

    /// When its first value was taken.
    #[must_use]
    pub fn begin_ms(&self) -> i64 {
        self.end_ms - self.step_ms * (self.values.len() as i64 - 1).max(0)
    }

    /// All of them together. It ends where the last one ends that is still going on: brokers do not
    /// look in the same moment, and what only some have told would seem to fall.
    #[must_use]
    pub fn sum(all: &[&Series]) -> Series {
        Series::join(all, |a, b| a + b)
    }

    /// The largest of them at each time.
    #[must_use]
    pub fn max(all: &[&Series]) -> Series {
        Series::join(all, f64::max)
    }

    fn join(all: &[&Series], with: impl Fn(f64, f64) -> f64) -> Series {
        /// A series that is so much older has ended.
        const STEPS_BEHIND_MAX: i64 = 3;
        let all = all.iter().filter(|series| !series.values.is_empty());
        let all: Vec<_> = all.copied().collect();
        let Some(newest) = all.iter().max_by_key(|series| series.end_ms) else {
            return Series::default();
        };
        let step_ms = newest.step_ms.max(1);
        let oldest = newest.end_ms - STEPS_BEHIND_MAX * step_ms;
        let going_on = all.iter().map(|series| series.end_ms);
        let going_on = going_on.filter(|end_ms| *end_ms >= oldest);
        let end_ms = going_on.min().unwrap_or(newest.end_ms);
        let length = all.iter().map(|series| series.values.len()).max();
        let mut values = vec![None; length.unwrap_or(0)];
        for series in all {
            // Of the joined series' last value in this one.
            let shift = (end_ms - series.end_ms) / step_ms;
            for (before_end, value) in values.iter_mut().rev().enumerate() {
                let place = series.values.len() as i64 - 1 + shift - before_end as i64;
                let of_series = usize::try_from(place).ok();
                let of_series = of_series.and_then(|place| series.values.get(place));
                if let Some(new) = of_series.copied().flatten() {
                    *value = Some(value.map_or(new, |old| with(old, new)));
                }
            }
        }
        Series {
            end_ms,
            step_ms,
            values,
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
        }
    }

    #[test]
    fn a_sum_ends_where_all_that_go_on_have_told() {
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
        // One that ended long ago holds up nobody.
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
