//! Samples the broker's statistics every ten seconds.

use super::Collector;
use super::ring::STEP_MS;
use super::{FIRST, Figure, Memory, lag};
use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::peer_calls::ToldLag;
use crate::topic_name::is_internal;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidelog_replication::{Partition, Role};
use tidelog_storage::log::{INDEX_STEP_MAX, PartitionLog};
use tidelog_values::clock::now_ms;
use tokio::sync::watch;
use uuid::Uuid;

/// How often to check at startup whether the replicas are open.
const OPEN_POLL: Duration = Duration::from_millis(200);

/// Samples until `stop` is set.
pub async fn run(collector: Arc<Collector>, mut stop: watch::Receiver<bool>) {
    // Replicas opened after this point count as new.
    while collector.cluster.opened_index.load(Ordering::Acquire) == 0 {
        tokio::select! {
            () = tokio::time::sleep(OPEN_POLL) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
    }
    let mut last = Last::of(&collector);
    loop {
        let until_next = STEP_MS - now_ms().rem_euclid(STEP_MS);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(until_next.unsigned_abs())) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        look(&collector, &mut last).await;
    }
}

/// The previous sample.
struct Last {
    at: Instant,
    counted: [u64; 3],
    /// Sorted by Raft group.
    replicas: Vec<Seen>,
}

/// A replica at one sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seen {
    group: u64,
    /// [`NOT_LEADER`] if another broker was the leader.
    end: i64,
    bytes: u64,
}

/// A follower may be catching up, so the records that it receives are not necessarily recent
/// writes.
const NOT_LED: i64 = -1;

impl Seen {
    /// Returns the previous sample of a partition that this broker leads, or `None` if it is
    /// unknown. A replica without a previous sample started empty, unless its records were copied
    /// from other replicas.
    fn before(self, known: Option<Seen>, is_copy: bool) -> Option<Seen> {
        match known {
            Some(seen) => Some(seen).filter(|seen| seen.end != NOT_LED),
            None if is_copy => None,
            None => Some(Seen {
                end: 0,
                bytes: 0,
                ..self
            }),
        }
    }
}

impl Last {
    fn of(collector: &Collector) -> Last {
        let replicas = blocking(|| Replicas::look(&collector.cluster, None));
        Last {
            at: Instant::now(),
            counted: counted(collector),
            replicas: replicas.seen,
        }
    }
}

fn counted(collector: &Collector) -> [u64; 3] {
    let counts = &collector.counts;
    let counted = [&counts.requests, &counts.records_read, &counts.bytes_read];
    counted.map(|count| count.load(Ordering::Relaxed))
}

async fn look(collector: &Arc<Collector>, last: &mut Last) {
    let replicas = blocking(|| Replicas::look(&collector.cluster, Some(&last.replicas)));
    let step = now_ms().div_euclid(STEP_MS);
    let seconds = last.at.elapsed().as_secs_f32().max(0.001);
    let now = counted(collector);
    let rate = |n: usize| now[n].wrapping_sub(last.counted[n]) as f32 / seconds;
    let mut figures = vec![
        (Figure::Requests, rate(0)),
        (Figure::RecordsRead, rate(1)),
        (Figure::BytesRead, rate(2)),
        (Figure::Stored, replicas.stored as f32),
        (Figure::Led, replicas.led as f32),
    ];
    let written = replicas.written.values();
    let (records, bytes) =
        written.fold((0, 0), |all, one| (all.0 + one.records, all.1 + one.bytes));
    figures.push((Figure::RecordsWritten, records as f32 / seconds));
    figures.push((Figure::BytesWritten, bytes as f32 / seconds));
    let counts = &collector.counts;
    let [half, most] = counts.produced.take().unwrap_or([f32::NAN; 2]);
    figures.extend([(Figure::ProduceP50, half), (Figure::ProduceP99, most)]);
    let [half, most] = counts.fetched.take().unwrap_or([f32::NAN; 2]);
    figures.extend([(Figure::FetchP50, half), (Figure::FetchP99, most)]);
    *last = Last {
        at: Instant::now(),
        counted: now,
        replicas: replicas.seen,
    };
    let lags = lag::of_groups(collector).await;
    figures.push((Figure::Lag, lags.values().sum::<i64>() as f32));
    let depths = blocking(|| queue_depths(collector));
    let mut memory = collector.history.memory.lock();
    for (figure, value) in figures {
        memory.own.entry(figure).or_default().push(step, value);
    }
    memory.note_topics(step, seconds, replicas.written);
    memory.note_groups(step, lags);
    memory.queues.push(step, &depths);
}

fn queue_depths(collector: &Collector) -> HashMap<String, [f32; 1]> {
    let mut depths: HashMap<String, [f32; 1]> = HashMap::new();
    for (source, status) in collector.shares.statuses() {
        depths.entry(source.group).or_default()[0] += status.lag as f32;
    }
    depths
}

impl Memory {
    fn note_topics(&mut self, step: i64, seconds: f32, written: HashMap<Uuid, Written>) {
        let rates = written.into_iter().map(|(topic, written)| {
            let rates = [written.bytes, written.records].map(|n| n as f32 / seconds);
            (topic, rates)
        });
        self.topics.push(step, &rates.collect());
    }

    fn note_groups(&mut self, step: i64, lags: HashMap<String, i64>) {
        let now = lags
            .iter()
            .map(|(group, lag)| (group.clone(), [*lag as f32]));
        self.groups.push(step, &now.collect());
        let late = lags.into_iter().filter(|(_, records)| *records > 0);
        self.latest = late
            .map(|(group, records)| ToldLag { group, records })
            .collect();
        self.latest
            .sort_by(|a, b| b.records.cmp(&a.records).then(a.group.cmp(&b.group)));
        self.latest.truncate(FIRST);
        self.latest.shrink_to_fit();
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
    seen: Vec<Seen>,
    stored: u64,
    led: usize,
    written: HashMap<Uuid, Written>,
}

impl Replicas {
    fn look(cluster: &Cluster, before: Option<&[Seen]>) -> Replicas {
        let mut replicas = Replicas::default();
        for partition in cluster.node.partitions() {
            replicas.add(&partition, before);
        }
        replicas.seen.sort_unstable_by_key(|seen| seen.group);
        replicas.seen.shrink_to_fit();
        replicas
    }

    fn add(&mut self, partition: &Partition, before: Option<&[Seen]>) {
        let (spec, log) = (partition.spec(), partition.log());
        let now = Seen {
            group: spec.group.0,
            end: log.log_end_offset(),
            bytes: log.size_bytes(),
        };
        self.stored += now.bytes;
        if !matches!(partition.role(), Role::Leader { .. }) {
            self.seen.push(Seen {
                end: NOT_LED,
                ..now
            });
            return;
        }
        self.seen.push(now);
        self.led += 1;
        let Some(before) = before.filter(|_| !is_internal(&spec.topic)) else {
            return;
        };
        let known = before.binary_search_by_key(&now.group, |seen| seen.group);
        let known = known.ok().map(|place| before[place]);
        let Some(before) = now.before(known, spec.founders.is_empty()) else {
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
fn bytes_since(log: &PartitionLog, before: Seen, now: Seen) -> u64 {
    let most = log.bytes_behind(before.end);
    let grown = now.bytes.saturating_sub(before.bytes);
    let is_likely = grown <= most && grown + INDEX_STEP_MAX >= most;
    if is_likely { grown } else { most }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_leader_has_written_counts() {
        let seen = |end, bytes| Seen {
            group: 7,
            end,
            bytes,
        };
        let now = seen(50, 5000);
        assert_eq!(
            now.before(Some(seen(40, 4000)), false),
            Some(seen(40, 4000))
        );
        assert_eq!(now.before(Some(seen(NOT_LED, 4000)), false), None);
        assert_eq!(now.before(None, false), Some(seen(0, 0)));
        assert_eq!(now.before(None, true), None);
    }
}
