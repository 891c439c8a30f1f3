//! The replica balancer. It moves replicas off brokers that are decommissioned or have been dead
//! for long, and spreads them evenly after a broker joins. The metadata leader computes a [`plan`]
//! and requests ordinary reassignments, which [`crate::metadata::members`] executes.
//!
//! The reassignments are stored in the metadata, so a new leader continues where the previous one
//! stopped.

mod load;
mod plan;
mod sizes;

use crate::cluster::Cluster;
use crate::controller::changes::{alter_reassignments, propose};
use crate::metadata::MetadataImage;
use crate::metadata::command::{Command, FinishSpread, ReassignmentChange, ids_of};
use plan::{Move, Picture};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_replication::BrokerId;
use tokio::sync::watch;

pub use sizes::here as sizes_here;

/// Interval between checks.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent partition reassignments.
const MOVES_MAX: usize = 32;
/// Maximum number of reassignments in one metadata command.
const CHANGES_MAX: usize = 1000;
/// Minimum interval between warnings about replicas that cannot be placed.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The balancer's state since this broker became the metadata leader.
#[derive(Default)]
struct Watch {
    /// Since when each unreachable broker has been unreachable.
    silent: HashMap<BrokerId, Instant>,
    /// The inputs of the last plan that had no moves. Planning is skipped until they change.
    settled: Option<Seen>,
    warned: Option<Instant>,
}

/// The inputs of a plan, except for partition sizes.
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    applied_index: u64,
    alive: BTreeSet<BrokerId>,
    leaving: BTreeSet<BrokerId>,
}

/// Plans and requests reassignments while this broker is the metadata leader, until `stop` is set.
pub async fn run(cluster: Arc<Cluster>, mut stop: watch::Receiver<bool>) {
    let mut seen = Watch::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(cluster.node.next_beat(LOOK_INTERVAL)) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        if cluster.node.metadata_leader() == Some(cluster.id) && cluster.node.metadata_is_current()
        {
            look(&cluster, &mut seen).await;
        } else {
            seen = Watch::default();
        }
    }
}

async fn look(cluster: &Cluster, seen: &mut Watch) {
    let image = cluster.metadata.load_full();
    let alive: BTreeSet<BrokerId> = cluster.node.alive_brokers().into_iter().collect();
    let settings = cluster.settings();
    let dead_ms = settings.broker.broker_dead_timeout_ms;
    let dead = seen.dead(
        &image,
        &alive,
        Duration::from_millis(dead_ms),
        Instant::now(),
    );
    let leaving: BTreeSet<BrokerId> = image.leaving().union(&dead).copied().collect();
    let stays = |id: &&BrokerId| !leaving.contains(*id);
    let all_there = image
        .brokers
        .keys()
        .filter(stays)
        .all(|id| alive.contains(id));
    let enabled = settings.broker.balance_enable;
    let spread = image.spread.filter(|_| enabled && all_there);
    if spread.is_none() && !holds_any(&image, &leaving) {
        return;
    }
    let now = Seen {
        applied_index: image.applied_index,
        alive: alive.clone(),
        leaving: leaving.clone(),
    };
    if seen.settled.as_ref() == Some(&now) {
        return;
    }
    let taking = image
        .brokers
        .keys()
        .filter(stays)
        .filter(|id| alive.contains(id));
    let picture = Picture {
        takers: taking.copied().collect(),
        leaving,
        bytes: sizes::of_all(cluster, &alive).await,
        spread: spread.is_some(),
        image: &image,
    };
    let plan = plan::plan(&picture, MOVES_MAX);
    if plan.stuck > 0 && seen.may_warn() {
        tracing::warn!(
            "cannot move {} replicas off brokers {:?} because no other broker can take them: \
             add a broker or lower the replication factor",
            plan.stuck,
            ids_of(&picture.leaving.iter().copied().collect::<Vec<_>>())
        );
    }
    // Starting or finishing a reassignment changes the metadata, which triggers a new plan.
    seen.settled = Some(now).filter(|_| plan.moves.is_empty() && !(spread.is_some() && plan.even));
    if !plan.moves.is_empty() {
        begin(cluster, plan.moves).await;
    } else if let Some(id) = spread.filter(|_| plan.even) {
        let done = Command::FinishSpread(FinishSpread { id });
        match propose(cluster, done).await {
            Ok(_) => tracing::info!("replicas and leaders are balanced"),
            Err(refused) => tracing::debug!("cannot finish rebalancing: {}", refused.message),
        }
    }
}

async fn begin(cluster: &Cluster, moves: Vec<Move>) {
    let changes: Vec<ReassignmentChange> = moves
        .into_iter()
        .take(CHANGES_MAX)
        .map(|one| ReassignmentChange {
            topic_id: one.topic_id.as_bytes().to_vec(),
            partition: one.partition,
            target: ids_of(&one.target),
        })
        .collect();
    let count = changes.len();
    match alter_reassignments(cluster, changes, false).await {
        Ok(outcomes) => {
            let refused = outcomes.into_iter().filter_map(Result::err).next();
            match refused {
                // The next check retries with newer metadata.
                Some(refused) => {
                    tracing::debug!("a reassignment was rejected: {}", refused.message)
                }
                None => tracing::info!(
                    "reassigning replicas or preferred leaders of {count} partitions"
                ),
            }
        }
        Err(refused) => tracing::debug!("cannot request reassignments: {}", refused.message),
    }
}

fn holds_any(image: &MetadataImage, leaving: &BTreeSet<BrokerId>) -> bool {
    if leaving.is_empty() {
        return false;
    }
    let mut partitions = image.topics.values().flat_map(|t| &t.partitions);
    partitions.any(|p| p.target().iter().any(|b| leaving.contains(b)))
}

impl Watch {
    /// The registered brokers that have been unreachable for at least `limit`.
    fn dead(
        &mut self,
        image: &MetadataImage,
        alive: &BTreeSet<BrokerId>,
        limit: Duration,
        now: Instant,
    ) -> BTreeSet<BrokerId> {
        let registered = |id: &BrokerId| image.brokers.contains_key(id);
        self.silent
            .retain(|id, _| !alive.contains(id) && registered(id));
        let silent = image.brokers.keys().filter(|id| !alive.contains(id));
        let since = silent.map(|id| (*id, *self.silent.entry(*id).or_insert(now)));
        let dead = since.filter(|(_, since)| now.duration_since(*since) >= limit);
        dead.map(|(id, _)| id).collect()
    }

    fn may_warn(&mut self) -> bool {
        let now = Instant::now();
        let due = self
            .warned
            .is_none_or(|last| now.duration_since(last) >= WARN_INTERVAL);
        if due {
            self.warned = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::RegisterBroker;

    #[test]
    fn only_a_broker_that_was_silent_for_long_is_dead() {
        let mut image = MetadataImage::default();
        for id in 1..=2 {
            let registered = RegisterBroker {
                id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(id), registered.meta());
        }
        let mut seen = Watch::default();
        let both = BTreeSet::from([BrokerId(1), BrokerId(2)]);
        let one = BTreeSet::from([BrokerId(1)]);
        let none = BTreeSet::new();
        let limit = Duration::from_secs(10);
        let start = Instant::now();
        let mut dead = |alive: &BTreeSet<BrokerId>, at: u64| {
            seen.dead(&image, alive, limit, start + Duration::from_secs(at))
        };
        assert_eq!(dead(&both, 0), none);
        assert_eq!(dead(&one, 1), none);
        assert_eq!(dead(&one, 10), none);
        assert_eq!(dead(&one, 11), BTreeSet::from([BrokerId(2)]));
        // The broker was briefly reachable, which restarts the timeout.
        assert_eq!(dead(&both, 12), none);
        assert_eq!(dead(&one, 13), none);
        assert_eq!(dead(&one, 22), none);
        assert_eq!(dead(&one, 23), BTreeSet::from([BrokerId(2)]));
    }
}
