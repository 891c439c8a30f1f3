//! Replicas that may have lost votes and entries: those of a broker whose journal or data directory
//! was lost, and those added to a partition (`join`). A [`VoteGuard`](crate::group::guard::VoteGuard)
//! restricts them until they are safe.
//!
//! A replica that has lost its state must honour any promise that it may have made: it must not
//! vote for a candidate that lacks an entry it acknowledged, nor acknowledge a leader after having
//! voted in a later term. For each group:
//!
//! 1. It asks every other member for its term and the end of its log (`survey`). The candidate that
//!    it voted for may be any of them, and has that term. From then on it rejects leaders of
//!    earlier terms. A member that responds has also fenced the process that had the lost state,
//!    in case that still runs (`lineage/fence.rs`).
//! 2. It follows the leader like an empty replica. If there is no leader, because a majority needs
//!    this replica's vote, it votes for a candidate of a later term whose log is at least as long
//!    as the longest that was reported. Every entry that it helped to commit is on another voter,
//!    and so in the longest log. It campaigns by the same rule, because after an interrupted
//!    rebuild its own log may be the longest.
//! 3. A leader confirms its leadership with a majority and reports the end of its log. By leader
//!    completeness that log has every entry that this replica helped to commit. Once the replica
//!    has that many entries in its log and has applied them, it is an ordinary member again.

mod barrier;
mod join;
mod requests;

#[cfg(test)]
pub use barrier::Barrier;
#[cfg(test)]
pub use join::floor_of;

use crate::group::RaftGroup;
use crate::group::engine::Input;
use crate::group::guard::Phase;
use crate::group::lease::LEADER_LEASE;
use crate::group::survey::{Bounds, Conclusion, ReplicaSource, Survey};
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::leadership::detector::is_leader_alive;
use crate::registry::{NodeShared, rebuild_marker};
use requests::{Reporter, find_leader, request_state};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SURVEY_PAUSE: Duration = Duration::from_millis(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Requests are repeated at this interval, because memberships change and a leader's probe can be
/// lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the rebuild of a broker whose marker has been written, with its `metadata` replica. The
/// other replicas follow when they are opened.
pub fn start(shared: &Arc<NodeShared>, metadata: &Arc<RaftGroup>) {
    start_replica(shared, metadata.clone());
    let tasks = &shared.transport.tasks;
    tasks.periodic("rebuild-marker", shared, rebuild_marker::watch_end);
}

/// Takes a new or lost replica through the steps that make it an ordinary member.
pub fn start_replica(shared: &Arc<NodeShared>, group: Arc<RaftGroup>) {
    let steps = run(shared.clone(), group);
    shared.transport.tasks.essential("replica-rebuild", steps);
}

async fn run(shared: Arc<NodeShared>, group: Arc<RaftGroup>) {
    if group.guard.phase() == Phase::New {
        join::learn_floor(&shared, &group).await;
    }
    if group.guard.is_lost() {
        Rebuilding::new(&shared, &group).run().await;
    }
}

/// The rebuild of one replica.
struct Rebuilding<'a> {
    shared: &'a NodeShared,
    group: &'a Arc<RaftGroup>,
    survey: Survey,
    reporter: Reporter,
}

impl<'a> Rebuilding<'a> {
    fn new(shared: &'a NodeShared, group: &'a Arc<RaftGroup>) -> Rebuilding<'a> {
        let known = match group.id {
            METADATA_GROUP => ReplicaSource::Seeds,
            _ => ReplicaSource::Replicas,
        };
        Rebuilding {
            shared,
            group,
            survey: Survey::new(shared.transport.identity.broker, known),
            reporter: Reporter::new(group, "still being rebuilt"),
        }
    }

    async fn run(mut self) {
        let mut refreshed = Instant::now();
        while !self.group.is_stopping() {
            let refresh = refreshed.elapsed() >= REFRESH_INTERVAL;
            if refresh {
                refreshed = Instant::now();
            }
            match self.survey_members(refresh).await {
                Some(Conclusion::NotBootstrapped) => return self.bootstrap(),
                Some(Conclusion::Bounded(bounds)) => {
                    return self.catch_up(bounds).await;
                }
                Some(Conclusion::TooFewIntact) => {
                    self.reporter.report(
                        "too few voters have kept their state; see \
                         docs/runbooks/lost-majority.md",
                    );
                    sleep(CHECK_INTERVAL).await;
                }
                None => sleep(SURVEY_PAUSE).await,
            }
        }
    }

    /// Requests the state of the members that have not responded in this round, or of all with
    /// `refresh`.
    async fn survey_members(&mut self, refresh: bool) -> Option<Conclusion> {
        let known = self.group.replicas();
        for member in self.survey.required(&known) {
            if refresh || !self.survey.has_responded(member) {
                match request_state(self.shared, self.group, member).await {
                    Ok(state) => self.survey.record(member, state),
                    Err(reason) => {
                        let remedy = self.remedy_for(member, &known);
                        self.reporter.report(&format!("{reason}{remedy}"));
                    }
                }
            }
        }
        self.survey.conclude(&self.group.replicas())
    }

    /// What an operator can do about a member that has not responded. The survey never skips one.
    fn remedy_for(&self, member: BrokerId, known: &[BrokerId]) -> String {
        if self.shared.transport.is_alive(member) {
            return String::new();
        }
        let if_lost = match self.survey.has_intact_majority(known) {
            true => format!("run `tidelog broker decommission {member}`"),
            false => "the others are no majority: see \
                      docs/runbooks/lost-majority.md"
                .to_owned(),
        };
        format!("; start broker {member}, or, if it is lost for good, {if_lost}")
    }

    /// Handles a group that was still bootstrapping, so that at most its first entry was lost.
    fn bootstrap(&self) {
        self.group.guard.enter(Phase::Member);
        if self.group.bootstrap_broker() == Some(self.shared.transport.identity.broker) {
            self.group.bootstrap();
        }
        self.shared.request_election_check();
    }

    async fn catch_up(&mut self, mut bounds: Bounds) {
        let (shared, group) = (self.shared, self.group);
        let mut barrier = barrier::Barrier::default();
        let mut last_request = Instant::now();
        if let (_, Some(floor)) = group.log.floor() {
            group.log.set_floor(bounds.raise(floor));
        }
        group.guard.end_survey(bounds, LEADER_LEASE);
        while !group.is_stopping() {
            let (term, applied_end) = (group.term(), group.machine.applied_end());
            let is_passed = group.inspect(|raft| barrier.is_passed(bounds, raft, applied_end));
            // A leader has applied all committed entries when it is ready.
            if is_passed || group.is_ready_leader() {
                group.guard.enter(Phase::Member);
                tracing::info!(group = group.id.0, "rebuilt from the other replicas");
                return shared.request_election_check();
            }
            if bounds.require_term(term, group.inspect(|raft| raft.last())) {
                group.submit(Input::AdvanceTerm(bounds.term));
                shared.request_election_check();
            }
            let refresh = last_request.elapsed() >= REFRESH_INTERVAL;
            if refresh {
                last_request = Instant::now();
            }
            if refresh
                && (term < bounds.term || !is_leader_alive(shared, group))
                && let Some(Conclusion::Bounded(fresh)) = self.survey_members(false).await
            {
                bounds = bounds.lowest(fresh);
                group.guard.enter(Phase::CatchingUp(bounds));
            }
            // Thousands of replicas may wait for their turn, and the copy ends with a reply to the leader.
            if group.is_copying() {
                sleep(CHECK_INTERVAL).await;
                continue;
            }
            if refresh || !barrier.is_known() {
                match find_leader(shared, group, &self.possible_leaders()).await {
                    Ok((_, index)) => barrier.record(index),
                    Err(reason) => self.reporter.report(&reason),
                }
            }
            self.reporter.report("copying the leader's log");
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn possible_leaders(&self) -> Vec<BrokerId> {
        let mut all = self.survey.required(&self.group.replicas());
        all.extend(self.group.replicas().iter().chain(&self.group.leader().0));
        all.remove(&self.shared.transport.identity.broker);
        all.into_iter().collect()
    }
}
