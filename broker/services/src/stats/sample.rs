//! Samples the broker's statistics every ten seconds.

use super::Collector;
use super::ring::STEP_MS;
use super::{History, Metric, TOP_COUNT, lag};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::GroupLagStats;
use tidelog_broker_coordinator::group::lag::Lags;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::{Partition, Role};
use tidelog_storage::log::{INDEX_STEP_MAX, PartitionLog};
use tidelog_values::clock::now_ms;
use uuid::Uuid;

/// How often to check at startup whether the replicas have caught up.
const CATCH_UP_POLL: Duration = Duration::from_millis(200);

/// Takes a sample at every step of the history.
pub async fn run(collector: Arc<Collector>) {
    // Until then, logs grow by records that were written before the start. Replicas that are opened
    // after this point count as new.
    let cluster = &collector.cluster;
    while !blocking(|| cluster.catch_up.pending(cluster)).is_some_and(|it| it.is_empty()) {
        tokio::time::sleep(CATCH_UP_POLL).await;
    }
    let mut last = PreviousSample::capture(&collector);
    loop {
        let until_next = STEP_MS - now_ms().rem_euclid(STEP_MS);
        tokio::time::sleep(Duration::from_millis(until_next.unsigned_abs())).await;
        sample(&collector, &mut last).await;
    }
}

/// The previous sample.
struct PreviousSample {
    at: Instant,
    counters: [u64; 3],
    /// Sorted by Raft group.
    replicas: Vec<ReplicaSample>,
}

/// A replica at one sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReplicaSample {
    group: u64,
    /// [`NOT_LEADER`] if another broker was the leader.
    end: i64,
    bytes: u64,
}

/// A follower may be catching up, so the records that it receives are not necessarily recent
/// writes.
const NOT_LEADER: i64 = -1;

impl ReplicaSample {
    /// Returns the previous sample of a partition that this broker leads, or `None` if it is
    /// unknown. A replica without a previous sample started empty, unless its records were copied
    /// from other replicas.
    fn baseline(self, known: Option<ReplicaSample>, is_copy: bool) -> Option<ReplicaSample> {
        match known {
            Some(seen) => Some(seen).filter(|seen| seen.end != NOT_LEADER),
            None if is_copy => None,
            None => Some(ReplicaSample {
                end: 0,
                bytes: 0,
                ..self
            }),
        }
    }
}

impl PreviousSample {
    fn capture(collector: &Collector) -> PreviousSample {
        let replicas = blocking(|| Replicas::sample(&collector.cluster, None));
        PreviousSample {
            at: Instant::now(),
            counters: counters(collector),
            replicas: replicas.samples,
        }
    }
}

fn counters(collector: &Collector) -> [u64; 3] {
    let counts = &collector.counts;
    let counters = [&counts.requests, &counts.records_read, &counts.bytes_read];
    counters.map(|count| count.load(Ordering::Relaxed))
}

async fn sample(collector: &Arc<Collector>, last: &mut PreviousSample) {
    let replicas = blocking(|| Replicas::sample(&collector.cluster, Some(&last.replicas)));
    let step = now_ms().div_euclid(STEP_MS);
    let seconds = last.at.elapsed().as_secs_f32().max(0.001);
    let now = counters(collector);
    let rate = |n: usize| now[n].wrapping_sub(last.counters[n]) as f32 / seconds;
    let mut stats = vec![
        (Metric::Requests, rate(0)),
        (Metric::RecordsRead, rate(1)),
        (Metric::BytesRead, rate(2)),
        (Metric::StoredBytes, replicas.stored_bytes as f32),
        (Metric::LeaderCount, replicas.leader_count as f32),
    ];
    let written = replicas.written.values();
    let (records, bytes) =
        written.fold((0, 0), |all, one| (all.0 + one.records, all.1 + one.bytes));
    stats.push((Metric::RecordsWritten, records as f32 / seconds));
    stats.push((Metric::BytesWritten, bytes as f32 / seconds));
    let counts = &collector.counts;
    let [p50, upper] = counts.produce_latency.take().unwrap_or([f32::NAN; 2]);
    stats.extend([(Metric::ProduceP50, p50), (Metric::ProduceP99, upper)]);
    let [p50, upper] = counts.fetch_latency.take().unwrap_or([f32::NAN; 2]);
    stats.extend([(Metric::FetchP50, p50), (Metric::FetchP99, upper)]);
    *last = PreviousSample {
        at: Instant::now(),
        counters: now,
        replicas: replicas.samples,
    };
    let (lags, is_partial) = lag::group_lags(collector).await;
    stats.push((Metric::Lag, lags.total as f32));
    stats.push((Metric::LagIsPartial, u8::from(is_partial).into()));
    let depths = blocking(|| queue_depths(collector));
    let mut history = collector.history.history.lock();
    for (stat, value) in stats {
        history.broker.entry(stat).or_default().push(step, value);
    }
    history.record_topics(step, seconds, replicas.written);
    history.record_groups(step, lags);
    history.queues.push(step, &depths);
}

fn queue_depths(collector: &Collector) -> HashMap<String, [f32; 1]> {
    let mut depths: HashMap<String, [f32; 1]> = HashMap::new();
    for (source, status) in collector.shares.statuses() {
        depths.entry(source.group).or_default()[0] += status.lag as f32;
    }
    depths
}

impl History {
    fn record_topics(&mut self, step: i64, seconds: f32, written: HashMap<Uuid, Written>) {
        let rates = written.into_iter().map(|(topic, written)| {
            let rates = [written.bytes, written.records].map(|n| n as f32 / seconds);
            (topic, rates)
        });
        self.topics.push(step, &rates.collect());
    }

    fn record_groups(&mut self, step: i64, mut lags: Lags) {
        let now = lags
            .groups
            .iter()
            .map(|lag| (lag.group.to_string(), [lag.records as f32]));
        self.groups.push(step, &now.collect());
        lags.keep_largest(TOP_COUNT);
        let largest = lags.groups.iter().map(|lag| GroupLagStats {
            group: lag.group.to_string(),
            records: lag.records,
        });
        self.most_lagging = largest.collect();
    }
}

/// The writes to a topic since the previous sample.
#[derive(Debug, Default)]
struct Written {
    records: u64,
    bytes: u64,
}

/// All replicas of this broker at one sample.
#[derive(Default)]
struct Replicas {
    samples: Vec<ReplicaSample>,
    stored_bytes: u64,
    leader_count: usize,
    written: HashMap<Uuid, Written>,
}

impl Replicas {
    fn sample(cluster: &Cluster, before: Option<&[ReplicaSample]>) -> Replicas {
        let mut replicas = Replicas::default();
        for partition in cluster.node.partitions() {
            replicas.add(&partition, before);
        }
        replicas.samples.sort_unstable_by_key(|seen| seen.group);
        replicas.samples.shrink_to_fit();
        replicas
    }

    fn add(&mut self, partition: &Partition, before: Option<&[ReplicaSample]>) {
        let (spec, log) = (partition.spec(), partition.log());
        let now = ReplicaSample {
            group: spec.group.0,
            end: log.log_end_offset(),
            bytes: log.size_bytes(),
        };
        self.stored_bytes += now.bytes;
        if !matches!(partition.role(), Role::Leader { .. }) {
            self.samples.push(ReplicaSample {
                end: NOT_LEADER,
                ..now
            });
            return;
        }
        self.samples.push(now);
        self.leader_count += 1;
        let Some(before) = before.filter(|_| !is_internal(&spec.topic)) else {
            return;
        };
        let known = before.binary_search_by_key(&now.group, |seen| seen.group);
        let known = known.ok().map(|index| before[index]);
        let Some(before) = now.baseline(known, spec.initial_voters.is_empty()) else {
            return;
        };
        let records = now.end.saturating_sub(before.end);
        if records > 0 {
            let topic = Uuid::from_bytes(spec.topic_id);
            let written = self.written.entry(topic).or_default();
            written.records += records.unsigned_abs();
            written.bytes += bytes_since(log, before, now);
        }
    }
}

/// Returns how many bytes the log has grown by. The size difference is exact unless old records
/// were deleted meanwhile. The index always works, but is less precise.
fn bytes_since(log: &PartitionLog, before: ReplicaSample, now: ReplicaSample) -> u64 {
    let upper = log.bytes_behind(before.end);
    let grown = now.bytes.saturating_sub(before.bytes);
    let is_plausible = grown <= upper && grown + INDEX_STEP_MAX >= upper;
    if is_plausible { grown } else { upper }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_as_leader_are_counted() {
        let seen = |end, bytes| ReplicaSample {
            group: 7,
            end,
            bytes,
        };
        let now = seen(50, 5000);
        assert_eq!(
            now.baseline(Some(seen(40, 4000)), false),
            Some(seen(40, 4000))
        );
        assert_eq!(now.baseline(Some(seen(NOT_LEADER, 4000)), false), None);
        assert_eq!(now.baseline(None, false), Some(seen(0, 0)));
        assert_eq!(now.baseline(None, true), None);
    }
}
