//! The replica balancer. It moves replicas off brokers that are decommissioned or have been dead
//! for long, and spreads them evenly after a broker joins. The metadata leader computes a [`plan`]
//! and requests ordinary reassignments, which [`tidelog_broker_cluster::controller::members`] executes.
//!
//! The reassignments are stored in the metadata, so a new leader continues where the previous one
//! stopped.

mod load;
mod plan;
mod sizes;

use plan::{ClusterLoad, Move};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::{alter_reassignments, propose};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::{
    Command, FinishSpread, ReassignmentChange, ids_of,
};
use tidelog_replication::BrokerId;
use tokio::sync::watch;

pub use sizes::local_sizes as sizes_here;

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent partition reassignments.
const MAX_CONCURRENT_MOVES: usize = 32;
/// Maximum number of reassignments in one metadata command.
const MAX_CHANGES_PER_COMMAND: usize = 1000;
/// Minimum interval between warnings about replicas that cannot be placed.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The balancer's state since this broker became the metadata leader.
#[derive(Default)]
struct BalancerState {
    /// Since when each unreachable broker has been unreachable.
    unreachable: HashMap<BrokerId, Instant>,
    /// The inputs of the last plan that had no moves. Planning is skipped until they change.
    settled: Option<PlanInputs>,
    warned: Option<Instant>,
}

/// The inputs of a plan, except for partition sizes.
#[derive(Debug, PartialEq, Eq)]
struct PlanInputs {
    applied_index: u64,
    alive: BTreeSet<BrokerId>,
    leaving: BTreeSet<BrokerId>,
}

/// Plans and requests reassignments while this broker is the metadata leader, until `stop` is set.
pub async fn run(cluster: Arc<Cluster>, mut stop: watch::Receiver<bool>) {
    let mut state = BalancerState::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(cluster.node.next_tick(CHECK_INTERVAL)) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        if cluster.node.metadata_leader() == Some(cluster.id) && cluster.node.metadata_is_current()
        {
            check(&cluster, &mut state).await;
        } else {
            state = BalancerState::default();
        }
    }
}

async fn check(cluster: &Cluster, state: &mut BalancerState) {
    let image = cluster.metadata.load_full();
    let alive: BTreeSet<BrokerId> = cluster.node.alive_brokers().into_iter().collect();
    let settings = cluster.settings();
    let dead_ms = settings.broker.broker_dead_timeout_ms;
    let dead = state.dead(
        &image,
        &alive,
        Duration::from_millis(dead_ms),
        Instant::now(),
    );
    let leaving: BTreeSet<BrokerId> = image.decommissioning().union(&dead).copied().collect();
    let stays = |id: &&BrokerId| !leaving.contains(*id);
    let all_alive = image
        .brokers
        .keys()
        .filter(stays)
        .all(|id| alive.contains(id));
    let enabled = settings.broker.balance_enable;
    let spread = image.spread.filter(|_| enabled && all_alive);
    if spread.is_none() && !has_replicas_on(&image, &leaving) {
        return;
    }
    let now = PlanInputs {
        applied_index: image.applied_index,
        alive: alive.clone(),
        leaving: leaving.clone(),
    };
    if state.settled.as_ref() == Some(&now) {
        return;
    }
    let eligible = image
        .brokers
        .keys()
        .filter(stays)
        .filter(|id| alive.contains(id));
    let cluster_load = ClusterLoad {
        eligible: eligible.copied().collect(),
        leaving,
        bytes: sizes::of_all(cluster, &alive).await,
        spread: spread.is_some(),
        image: &image,
    };
    let plan = plan::plan(&cluster_load, MAX_CONCURRENT_MOVES);
    if plan.unplaceable > 0 && state.may_warn() {
        tracing::warn!(
            "cannot move {} replicas off brokers {:?} because no other broker can take them: \
             add a broker or lower the replication factor",
            plan.unplaceable,
            ids_of(&cluster_load.leaving.iter().copied().collect::<Vec<_>>())
        );
    }
    // Starting or finishing a reassignment changes the metadata, which triggers a new plan.
    state.settled =
        Some(now).filter(|_| plan.moves.is_empty() && !(spread.is_some() && plan.is_balanced));
    if !plan.moves.is_empty() {
        request_moves(cluster, plan.moves).await;
    } else if let Some(id) = spread.filter(|_| plan.is_balanced) {
        let done = Command::FinishSpread(FinishSpread { id });
        match propose(cluster, done).await {
            Ok(_) => tracing::info!("replicas and leaders are balanced"),
            Err(rejection) => tracing::debug!("cannot finish rebalancing: {}", rejection.message),
        }
    }
}

async fn request_moves(cluster: &Cluster, moves: Vec<Move>) {
    let changes: Vec<ReassignmentChange> = moves
        .into_iter()
        .take(MAX_CHANGES_PER_COMMAND)
        .map(|planned| ReassignmentChange {
            topic_id: planned.topic_id.as_bytes().to_vec(),
            partition: planned.partition,
            target: ids_of(&planned.target),
        })
        .collect();
    let count = changes.len();
    match alter_reassignments(cluster, changes, false).await {
        Ok(outcomes) => {
            let rejection = outcomes.into_iter().filter_map(Result::err).next();
            match rejection {
                // The next check retries with newer metadata.
                Some(rejection) => {
                    tracing::debug!("a reassignment was rejected: {}", rejection.message)
                }
                None => tracing::info!(
                    "reassigning replicas or preferred leaders of {count} partitions"
                ),
            }
        }
        Err(rejection) => tracing::debug!("cannot request reassignments: {}", rejection.message),
    }
}

fn has_replicas_on(image: &MetadataImage, leaving: &BTreeSet<BrokerId>) -> bool {
    if leaving.is_empty() {
        return false;
    }
    let mut partitions = image.topics.values().flat_map(|t| &t.partitions);
    partitions.any(|p| p.target().iter().any(|b| leaving.contains(b)))
}

impl BalancerState {
    /// The registered brokers that have been unreachable for at least `limit`.
    fn dead(
        &mut self,
        image: &MetadataImage,
        alive: &BTreeSet<BrokerId>,
        limit: Duration,
        now: Instant,
    ) -> BTreeSet<BrokerId> {
        let registered = |id: &BrokerId| image.brokers.contains_key(id);
        self.unreachable
            .retain(|id, _| !alive.contains(id) && registered(id));
        let unreachable = image.brokers.keys().filter(|id| !alive.contains(id));
        let since = unreachable.map(|id| (*id, *self.unreachable.entry(*id).or_insert(now)));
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
    use tidelog_broker_metadata::metadata::command::RegisterBroker;

    #[test]
    fn a_broker_is_dead_only_after_the_timeout() {
        let mut image = MetadataImage::default();
        for id in 1..=2 {
            let registered = RegisterBroker {
                id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(id), registered.meta());
        }
        let mut state = BalancerState::default();
        let both = BTreeSet::from([BrokerId(1), BrokerId(2)]);
        let planned = BTreeSet::from([BrokerId(1)]);
        let none = BTreeSet::new();
        let limit = Duration::from_secs(10);
        let start = Instant::now();
        let mut dead = |alive: &BTreeSet<BrokerId>, at: u64| {
            state.dead(&image, alive, limit, start + Duration::from_secs(at))
        };
        assert_eq!(dead(&both, 0), none);
        assert_eq!(dead(&planned, 1), none);
        assert_eq!(dead(&planned, 10), none);
        assert_eq!(dead(&planned, 11), BTreeSet::from([BrokerId(2)]));
        // The broker was briefly reachable, which restarts the timeout.
        assert_eq!(dead(&both, 12), none);
        assert_eq!(dead(&planned, 13), none);
        assert_eq!(dead(&planned, 22), none);
        assert_eq!(dead(&planned, 23), BTreeSet::from([BrokerId(2)]));
    }
}
