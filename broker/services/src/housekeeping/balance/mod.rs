//! The balancer. It moves replicas off brokers that are decommissioned or dead, relieves full disks,
//! returns what it has displaced, grows the internal topics, spreads replicas after a broker joins, and chooses preferred leaders.
//!
//! Every broker keeps the `history` that the waiting periods need, and the `rates` at which its
//! replicas are written. The metadata leader takes a `survey` of all brokers, computes a `plan`, and
//! requests ordinary reassignments, which [`tidelog_broker_cluster::controller::members`] executes.
//! These are stored in the metadata, so a new leader continues where the previous one stopped.
//! Every new replica must fit the `capacity` of its disk, which the `gate` of the receiving broker checks
//! during the copy. `report` and `shortage` explain all of this to operators.

mod capacity;
mod gate;
mod history;
mod load;
mod plan;
mod rates;
mod report;
mod shortage;
mod situation;
mod survey;
mod wanted_replicas;

pub use shortage::Shortage;

use gate::SpaceGate;
use history::{History, Periods};
use parking_lot::Mutex;
use plan::{Goals, Move, Plan};
use rates::WriteRates;
use situation::Situation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use survey::Survey;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::{alter_reassignments, propose};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::command::{
    Command, FinishSpread, ReassignmentChange, ids_of,
};
use tidelog_broker_metadata::metadata::home::AutomaticMove;
use tidelog_broker_metadata::metadata::placement::DiskLimit;
use tokio::time::Instant;

/// Interval between checks, unless `balance.interval.ms` is shorter.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent partition reassignments.
const MAX_CONCURRENT_MOVES: usize = 32;
/// Maximum number of reassignments in one metadata command.
const MAX_CHANGES_PER_COMMAND: usize = 1000;
/// Minimum interval between warnings about replicas that cannot be moved.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The part of the balancer that runs on every broker.
pub struct Balancer {
    cluster: Arc<Cluster>,
    history: Mutex<History>,
    rates: Mutex<WriteRates>,
    /// [`survey::file_system_of`] the data directory.
    file_system: String,
    gate: Arc<SpaceGate>,
    unrelieved_disks: AtomicU64,
}

/// The balancer's state since this broker became the metadata leader.
#[derive(Default)]
struct LeaderState {
    /// The inputs of the last plan that had no moves. Planning is skipped until they change, or until
    /// the next interval.
    settled: Option<PlanInputs>,
    /// Whether the last plan left moves for later, which then start as soon as others end.
    has_more: bool,
    /// The last warning, which is not repeated while it holds.
    warning: String,
    warned: Option<Instant>,
}

/// The inputs of a plan, except for the survey.
#[derive(Debug, PartialEq, Eq)]
struct PlanInputs {
    applied_index: u64,
    leader_changes: u64,
    situation: Situation,
}

/// Observes the cluster, and balances it while this broker is the metadata leader.
pub async fn run(balancer: Arc<Balancer>) {
    let (cluster, node) = (&balancer.cluster, &balancer.cluster.node);
    let mut state = LeaderState::default();
    let mut next_round = node.next_tick(balancer.periods().interval);
    loop {
        let interval = balancer.periods().interval;
        next_round = next_round.min(node.next_tick(interval));
        tokio::time::sleep_until(next_round.min(node.next_tick(CHECK_INTERVAL))).await;
        let is_round = Instant::now() >= next_round;
        if is_round {
            next_round = node.next_tick(interval);
            blocking(|| balancer.rates.lock().sample(node));
        }
        balancer.observe();
        balancer.gate.refresh(cluster);
        if node.metadata_leader() == Some(cluster.id) && node.metadata_is_current() {
            balancer.check(&mut state, is_round).await;
        } else {
            state = LeaderState::default();
            balancer.history.lock().forget_leaders();
            balancer.unrelieved_disks.store(0, Ordering::Relaxed);
        }
    }
}

impl Balancer {
    pub fn new(cluster: Arc<Cluster>) -> Balancer {
        Balancer {
            file_system: survey::file_system_of(cluster.data_dir()),
            gate: SpaceGate::install(&cluster),
            cluster,
            history: Mutex::default(),
            rates: Mutex::default(),
            unrelieved_disks: AtomicU64::new(0),
        }
    }

    /// The number of disks above the limit that no move relieves, at the last plan. It is 0 unless
    /// this broker is the metadata leader.
    pub fn unrelieved_count(&self) -> u64 {
        self.unrelieved_disks.load(Ordering::Relaxed)
    }

    fn periods(&self) -> Periods {
        let interval = Duration::from_millis(self.cluster.settings().broker.balance_interval_ms);
        Periods { interval }
    }

    fn disk_limit(&self) -> DiskLimit {
        DiskLimit(self.cluster.settings().broker.balance_disk_max_percent)
    }

    async fn check(&self, state: &mut LeaderState, is_round: bool) {
        let situation = self.situation();
        let image = self.cluster.metadata.load_full();
        let is_urgent = situation.spread.is_some() || situation.needs_draining(&image);
        let has_goals = is_round && situation.has_continuous_goals(&image);
        if situation.full.is_empty() {
            self.unrelieved_disks.store(0, Ordering::Relaxed);
        }
        if !(is_urgent || state.has_more || has_goals) {
            return;
        }
        let inputs = PlanInputs {
            applied_index: image.applied_index,
            leader_changes: *self.cluster.node.watch_leaders().borrow(),
            situation,
        };
        if !is_round && state.settled.as_ref() == Some(&inputs) {
            return;
        }
        let survey = self.survey().await;
        let is_complete = survey.silent.is_empty();
        // The survey may have taken seconds.
        let situation = self.situation_after(&survey);
        let set_aside = shortage::set_aside_of(&survey);
        let plan = self.plan(&situation, survey);
        let unrelieved = plan.unrelieved.len() as u64;
        self.unrelieved_disks.store(unrelieved, Ordering::Relaxed);
        state.warn_of(&plan, &set_aside);
        if situation.is_halted {
            state.settled = Some(inputs);
            return;
        }
        state.has_more = plan.has_more;
        // A broker that cannot write gets its share when it has recovered.
        let is_spread = plan.is_balanced && is_complete && situation.unwritable.is_empty();
        let finished = situation.spread.filter(|_| is_spread);
        // Starting or finishing a reassignment changes the metadata, which triggers a new plan.
        let is_settled = plan.moves.is_empty() && finished.is_none() && is_complete;
        state.settled = is_settled.then_some(inputs);
        if !plan.moves.is_empty() {
            request_moves(&self.cluster, plan.moves).await;
        } else if let Some(id) = finished {
            match propose(&self.cluster, Command::FinishSpread(FinishSpread { id })).await {
                Ok(_) => tracing::info!("replicas and leaders are balanced"),
                Err(error) => tracing::debug!("cannot finish rebalancing: {}", error.message),
            }
        }
    }

    /// The moves that may start at this moment.
    fn plan(&self, situation: &Situation, survey: Survey) -> Plan {
        let image = self.cluster.metadata.load_full();
        let (periods, now) = (self.periods(), Instant::now());
        blocking(|| {
            let is_complete = survey.silent.is_empty();
            let mut load = self.cluster_load(&image, situation, survey);
            let may_balance = is_complete && situation.pause.is_none();
            let is_continuous = may_balance && situation.is_continuous;
            let levels = match is_continuous {
                true => plan::leader_levels(&load),
                false => Vec::new(),
            };
            let spread = is_complete && situation.spread.is_some();
            let recovered = match may_balance || spread {
                true => self.recovered(situation),
                false => BTreeMap::new(),
            };
            let mut history = self.history.lock();
            load.goals = Goals {
                spread,
                recovered,
                relieve: may_balance,
                replicas: match may_balance || spread {
                    true => situation.wanted_replicas.clone(),
                    false => BTreeMap::new(),
                },
                racks: is_continuous && situation.is_steady,
                pin: may_balance,
                overloaded: history.observe_leaders(levels, periods, now),
                resting: history.resting(),
            };
            drop(history);
            plan::plan(&load, MAX_CONCURRENT_MOVES)
        })
    }
}

impl LeaderState {
    fn warn_of(&mut self, plan: &Plan, set_aside: &shortage::SetAside) {
        let warning = report::obstacles_of(plan, set_aside).join(" ");
        if warning == self.warning || self.warned.is_some_and(|at| at.elapsed() < WARN_INTERVAL) {
            return;
        }
        if !warning.is_empty() {
            tracing::warn!("cannot balance the cluster: {warning}");
            self.warned = Some(Instant::now());
        }
        self.warning = warning;
    }
}

async fn request_moves(cluster: &Cluster, mut moves: Vec<Move>) {
    // Copies come first, so that a change of many leaders does not delay them.
    moves.sort_by_key(|planned| planned.reason);
    moves.truncate(MAX_CHANGES_PER_COMMAND);
    let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
    for planned in &moves {
        *reasons.entry(planned.reason.name()).or_default() += 1;
    }
    let count = moves.len();
    // Only a growth, or a redirected reassignment of an operator, changes the replication factor.
    let changes_factor = moves.iter().any(|m| m.original.len() != m.target.len());
    let changes = moves.into_iter().map(|planned| ReassignmentChange {
        topic_id: planned.topic_id.as_bytes().to_vec(),
        partition: planned.partition,
        target: ids_of(&planned.target),
        automatic: Some(AutomaticMove {
            kind: planned.reason.kind() as i32,
            replaces: ids_of(&planned.replaces),
        }),
    });
    let outcomes = alter_reassignments(cluster, changes.collect(), changes_factor).await;
    match outcomes.and_then(|all| all.into_iter().collect::<Result<(), _>>()) {
        Ok(()) => tracing::info!(
            "reassigning replicas or preferred leaders of {count} partitions, by reason: {reasons:?}"
        ),
        // The next check retries with newer metadata.
        Err(error) => tracing::debug!("a reassignment was rejected: {}", error.message),
    }
}
