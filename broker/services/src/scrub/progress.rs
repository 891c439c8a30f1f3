//! The state of a broker's scrubbing, as it is stored in `scrub.json`, and the schedule of its passes.
//!
//! A pass begins half an interval after the previous one began, and has the other half to finish. No
//! record then stays unverified for a whole interval, wherever it comes in the two passes.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_proto_recovery::scrub as wire;
use tidelog_replication::{Partition, RepairSummary};
use tidelog_storage::log::CLOCK_SKEW_MAX_MS;

/// The first pass of a data directory, and the repetition of an incomplete one, begin after this time.
const RETRY_DELAY_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// When the last complete pass began, or else when this state was created.
    verified_ms: i64,
    pub running: Option<Pass>,
    pub ended: Option<Pass>,
    /// The number of repairs, and the time of the last one.
    pub repaired: u64,
    pub repaired_ms: Option<i64>,
    /// The damage for which no repair has succeeded yet. The broker keeps trying.
    pub unrepaired: Vec<Damaged>,
    /// The damage that a repair has not removed. The next pass checks it again.
    pub lasting: Vec<Damaged>,
    /// The repairs of this process that `repaired` includes.
    #[serde(skip)]
    counted: u64,
    /// Whether `unrepaired` is that of this process.
    #[serde(skip)]
    pub is_rechecked: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pass {
    /// Distinguishes the passes of a data directory.
    pub number: u64,
    pub began_ms: i64,
    pub ended_ms: Option<i64>,
    pub is_requested: bool,
    /// The Raft group and the offset with which the pass continues. It takes the groups in order.
    pub next: (u64, i64),
    pub verified_bytes: u64,
    pub remaining_bytes: u64,
    pub skipped_replicas: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Damaged {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

impl Progress {
    pub fn first(now_ms: i64) -> Progress {
        Progress {
            verified_ms: now_ms,
            ..Progress::default()
        }
    }

    /// Returns whether a pass is running.
    pub fn begin_if_due(&mut self, now_ms: i64, interval_ms: i64) -> bool {
        let retry_ms = RETRY_DELAY_MS.min(interval_ms / 2);
        let (since_ms, delay_ms) = match &self.ended {
            None => (self.verified_ms, retry_ms),
            Some(pass) if pass.skipped_replicas > 0 => (pass.ended_ms.unwrap_or(0), retry_ms),
            Some(pass) => (pass.began_ms, interval_ms / 2),
        };
        // After a time from the future, the age of the last pass is unknown.
        let is_due = !(-CLOCK_SKEW_MAX_MS..delay_ms).contains(&now_ms.saturating_sub(since_ms));
        if is_due && self.running.is_none() {
            self.begin(now_ms, false);
        }
        self.running.is_some()
    }

    pub fn begin(&mut self, now_ms: i64, is_requested: bool) {
        let last = self.running.as_ref().or(self.ended.as_ref());
        self.running = Some(Pass {
            number: last.map_or(1, |last| last.number.wrapping_add(1)),
            began_ms: now_ms,
            is_requested,
            ..Pass::default()
        });
    }

    /// A requested pass is left running, so that repeating the command never keeps it from ending.
    pub fn request(&mut self, now_ms: i64) {
        if !self.running.as_ref().is_some_and(|pass| pass.is_requested) {
            self.begin(now_ms, true);
        }
    }

    pub fn slow_down(&mut self) {
        self.running.iter_mut().for_each(|p| p.is_requested = false);
    }

    pub fn finish(&mut self, now_ms: i64) {
        if let Some(mut pass) = self.running.take() {
            (pass.ended_ms, pass.remaining_bytes) = (Some(now_ms), 0);
            if pass.skipped_replicas == 0 {
                self.verified_ms = pass.began_ms;
            }
            self.ended = Some(pass);
        }
    }

    /// The time until the running pass should have ended.
    pub fn time_left_ms(&self, now_ms: i64, interval_ms: i64) -> i64 {
        let began_ms = self.running.as_ref().map_or(now_ms, |pass| pass.began_ms);
        let own = began_ms.saturating_add(interval_ms / 2);
        (own.min(self.verified_ms.saturating_add(interval_ms))).saturating_sub(now_ms)
    }

    pub fn is_overdue(&self, now_ms: i64, interval_ms: i64) -> bool {
        now_ms.saturating_sub(self.verified_ms) > interval_ms
    }

    /// Takes over the results of this process's repairs.
    pub fn count_repairs(&mut self, summary: RepairSummary, now_ms: i64) {
        if summary.repaired > self.counted {
            self.repaired = self
                .repaired
                .saturating_add(summary.repaired - self.counted);
            (self.counted, self.repaired_ms) = (summary.repaired, Some(now_ms));
        }
        if self.is_rechecked {
            let damaged = summary.unrepaired.into_iter().map(|it| Damaged {
                topic: it.topic,
                partition: it.partition,
                offset: it.offset,
            });
            self.unrepaired = damaged.collect();
        }
    }

    pub fn damage(&self) -> impl Iterator<Item = &Damaged> {
        self.unrepaired.iter().chain(&self.lasting)
    }
}

impl Pass {
    pub fn describe(&self) -> wire::Pass {
        wire::Pass {
            began_ms: self.began_ms,
            ended_ms: self.ended_ms,
            is_requested: self.is_requested,
            verified_bytes: self.verified_bytes,
            remaining_bytes: self.remaining_bytes,
            skipped_replicas: self.skipped_replicas,
        }
    }
}

impl Damaged {
    fn meta<'a>(&self, image: &'a MetadataImage) -> Option<&'a PartitionMeta> {
        let partitions = &image.topic(&self.topic)?.partitions;
        partitions.get(usize::try_from(self.partition).ok()?)
    }

    pub fn replica(&self, cluster: &Cluster, image: &MetadataImage) -> Option<Arc<Partition>> {
        cluster.node.partition(self.meta(image)?.group)
    }

    /// Whether this broker may still have the replica.
    pub fn is_assigned(&self, cluster: &Cluster, image: &MetadataImage) -> bool {
        let is_listed = |meta: &PartitionMeta| meta.replicas.contains(&cluster.id);
        !cluster.node.metadata_is_current() || self.meta(image).is_some_and(is_listed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HOUR_MS: i64 = 3_600_000;
    const INTERVAL_MS: i64 = 14 * 24 * HOUR_MS;

    proptest! {
        #[test]
        fn passes_that_end_in_time_are_never_overdue(
            shares in prop::collection::vec(0.0..1.0_f64, 1..6),
        ) {
            let (mut progress, mut now_ms) = (Progress::first(0), 0);
            for share in shares {
                while !progress.begin_if_due(now_ms, INTERVAL_MS) {
                    now_ms += HOUR_MS;
                }
                // A restart changes nothing.
                progress = serde_json::from_value(serde_json::to_value(&progress).unwrap()).unwrap();
                let left_ms = progress.time_left_ms(now_ms, INTERVAL_MS);
                prop_assert!(left_ms >= INTERVAL_MS / 2 - HOUR_MS);
                now_ms += (share * left_ms as f64) as i64;
                prop_assert!(!progress.is_overdue(now_ms, INTERVAL_MS));
                progress.finish(now_ms);
            }
        }
    }

    #[test]
    fn a_pass_that_skips_a_replica_is_repeated_and_does_not_count() {
        let mut progress = Progress::first(0);
        progress.request(INTERVAL_MS);
        progress.running.as_mut().unwrap().skipped_replicas = 1;
        progress.finish(INTERVAL_MS);
        assert!(progress.is_overdue(INTERVAL_MS + 1, INTERVAL_MS));
        assert!(!progress.begin_if_due(INTERVAL_MS + HOUR_MS - 1, INTERVAL_MS));
        assert!(progress.begin_if_due(INTERVAL_MS + HOUR_MS, INTERVAL_MS));
    }

    #[test]
    fn a_request_restarts_only_a_scheduled_pass() {
        let mut progress = Progress::first(0);
        assert!(progress.begin_if_due(HOUR_MS, INTERVAL_MS));
        for now_ms in [2 * HOUR_MS, 3 * HOUR_MS] {
            progress.request(now_ms);
            let pass = progress.running.as_ref().unwrap();
            assert_eq!((pass.number, pass.began_ms), (2, 2 * HOUR_MS));
        }
    }

    #[test]
    fn a_pass_from_the_future_does_not_postpone_the_next_one() {
        let mut progress = Progress::first(0);
        progress.request(100 * INTERVAL_MS);
        progress.finish(100 * INTERVAL_MS);
        assert!(progress.begin_if_due(0, INTERVAL_MS));
    }
}
