//! Counts on the controller how long each broker has been unreachable, which decides when it is dead.
//! A broker that any peer of the controller reaches is not unreachable.
//!
//! Only observed time counts, so neither an outage of the whole cluster nor a wrong clock declares a
//! broker dead. The counts are stored in the metadata in steps, where the next controller finds them.

use super::changes::propose;
use crate::cluster::Cluster;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::downtimes::{self, Downtimes, RecordDowntimes};
use tidelog_replication::{BrokerId, METADATA_GROUP};
use tokio::time::{Instant, sleep_until};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer gaps between two checks were not observed: this process may have been suspended.
const COUNTED_MAX: Duration = Duration::from_secs(2);
/// A count is stored when it has grown by this fraction of the timeout, or by [`STEP_MS_MAX`].
const STEPS_PER_TIMEOUT: u64 = 10;
const STEP_MS_MAX: u64 = 60_000;

pub async fn run(cluster: Arc<Cluster>) {
    let mut last_check = Instant::now();
    loop {
        sleep_until(cluster.node.next_tick(CHECK_INTERVAL)).await;
        let elapsed = std::mem::replace(&mut last_check, Instant::now()).elapsed();
        check(&cluster, elapsed.min(COUNTED_MAX).as_millis() as u64).await;
    }
}

async fn check(cluster: &Cluster, elapsed_ms: u64) {
    let alive = cluster.node.alive_brokers();
    if !is_observer(cluster, &alive) {
        *cluster.downtimes.lock() = None;
        return;
    }
    let image = cluster.metadata.load_full();
    let timeout_ms = cluster.settings().broker.broker_dead_timeout_ms;
    let down = image.brokers.keys().filter(|id| !alive.contains(id));
    let counted = {
        let mut own = cluster.downtimes.lock();
        let before = own.as_ref().unwrap_or(&image.downtimes);
        let counted = advance(before, down.copied(), elapsed_ms, timeout_ms);
        own.insert(counted).clone()
    };
    if !needs_storing(&counted, &image.downtimes, timeout_ms) {
        return;
    }
    let downtimes_ms = downtimes::encode(&counted);
    let command = Command::RecordDowntimes(RecordDowntimes { downtimes_ms });
    if let Err(error) = propose(cluster, command).await {
        tracing::debug!("cannot store the downtimes of brokers: {}", error.message);
    }
}

/// Whether this broker is the controller and reaches a majority. Without one, it may be this broker
/// that is cut off.
fn is_observer(cluster: &Cluster, alive: &[BrokerId]) -> bool {
    let node = &cluster.node;
    let has_majority = |voters: &std::collections::BTreeSet<BrokerId>| {
        voters.iter().filter(|id| alive.contains(id)).count() * 2 > voters.len()
    };
    node.metadata_leader() == Some(cluster.id)
        && node.metadata_is_current()
        && (node.members(METADATA_GROUP)).is_some_and(|all| all.configs.iter().all(has_majority))
}

/// The counts after a check that finds the brokers `down`. A count begins at 0, and ends at the
/// timeout.
fn advance(
    before: &Downtimes,
    down: impl Iterator<Item = BrokerId>,
    elapsed_ms: u64,
    timeout_ms: u64,
) -> Downtimes {
    let count = |id: BrokerId| {
        let before_ms = before.get(&id).copied();
        let count_ms = before_ms.map_or(0, |ms| ms.saturating_add(elapsed_ms).min(timeout_ms));
        if count_ms == timeout_ms && before_ms < Some(timeout_ms) {
            tracing::warn!(
                "broker {id} has been unreachable for broker.dead.timeout.ms, so its replicas and its \
                 seat in the metadata quorum go to other brokers where possible"
            );
        }
        (id, count_ms)
    };
    down.map(count).collect()
}

/// Whether a broker has returned or died since the counts were `stored`, or a count has grown by a step.
fn needs_storing(counted: &Downtimes, stored: &Downtimes, timeout_ms: u64) -> bool {
    let step_ms = (timeout_ms / STEPS_PER_TIMEOUT).clamp(1, STEP_MS_MAX);
    let has_changed = |(id, count_ms): (&BrokerId, &u64)| {
        let stored_ms = stored.get(id).copied().unwrap_or(0);
        *count_ms < stored_ms
            || *count_ms - stored_ms >= step_ms
            || *count_ms == timeout_ms && stored_ms < timeout_ms
    };
    stored.keys().any(|id| !counted.contains_key(id)) || counted.iter().any(has_changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TIMEOUT_MS: u64 = 900_000;
    const CHECK_MS: u64 = 500;
    const DOWN: BrokerId = BrokerId(2);

    /// Runs one controller for `checks`, and returns its own counts.
    fn control(stored: &mut Downtimes, down: &[BrokerId], checks: u64) -> Downtimes {
        let mut counted = stored.clone();
        for _ in 0..checks {
            counted = advance(&counted, down.iter().copied(), CHECK_MS, TIMEOUT_MS);
            if needs_storing(&counted, stored, TIMEOUT_MS) {
                stored.clone_from(&counted);
            }
        }
        counted
    }

    #[test]
    fn a_broker_that_returns_begins_again() {
        let mut stored = Downtimes::new();
        control(&mut stored, &[DOWN], 1_000);
        assert!(stored[&DOWN] > 0);
        control(&mut stored, &[], 1);
        assert!(stored.is_empty());
        control(&mut stored, &[DOWN], 100);
        assert!(stored.is_empty(), "a short restart changes no metadata");
    }

    proptest! {
        #[test]
        fn a_new_controller_loses_at_most_one_step_and_counts_only_what_was_observed(
            terms in prop::collection::vec(1..600_u64, 1..20),
        ) {
            let mut stored = Downtimes::new();
            let (mut observed_ms, mut certain_ms) = (0, 0);
            for checks in terms {
                let counted = control(&mut stored, &[DOWN], checks);
                observed_ms += checks * CHECK_MS;
                certain_ms += (checks * CHECK_MS).saturating_sub(STEP_MS_MAX + CHECK_MS);
                prop_assert!(counted[&DOWN] <= observed_ms);
                let stored_ms = stored.get(&DOWN).copied().unwrap_or(0);
                prop_assert!(stored_ms >= certain_ms.min(TIMEOUT_MS));
            }
        }
    }
}
