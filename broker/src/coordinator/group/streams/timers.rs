//! Member deadlines, on the monotonic clock. They are not durable: a new coordinator restarts them,
//! because members could not reach it earlier.

use super::group::StreamsGroup;
use super::member::{Member, MemberState};
use super::settings::StreamsGroupSettings;

/// How long topic metadata may take to reach a new coordinator.
const CATCH_UP_MS: i64 = 10_000;

/// The deadlines of one member, in milliseconds on the monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timers {
    /// The deadline for the next heartbeat.
    pub session: Option<i64>,
    /// The deadline for revoking tasks.
    pub rebalance: Option<i64>,
}

impl Timers {
    /// The earliest deadline, and the reason for removal if it passes.
    fn first(&self) -> Option<(i64, &'static str)> {
        [
            (self.session, "session timeout expired"),
            (
                self.rebalance,
                "did not revoke its tasks within the rebalance timeout",
            ),
        ]
        .into_iter()
        .filter_map(|(deadline, why)| Some((deadline?, why)))
        .min()
    }
}

impl StreamsGroup {
    /// The earliest deadline of any member.
    pub fn next_deadline(&self) -> Option<i64> {
        let first = self.timers.values().filter_map(Timers::first);
        first.map(|(deadline, _)| deadline).min()
    }

    /// The members whose deadlines have passed at `clock_ms`, with the reasons.
    pub fn expired(&self, clock_ms: i64) -> Vec<(String, &'static str)> {
        self.timers
            .iter()
            .filter_map(|(id, timers)| Some((id, timers.first()?)))
            .filter(|(_, (deadline, _))| *deadline <= clock_ms)
            .map(|(id, (_, why))| (id.clone(), why))
            .collect()
    }

    /// Initializes the non-durable state after a replay.
    pub fn start(&mut self, clock_ms: i64, leader_epoch: i32, settings: &StreamsGroupSettings) {
        // Members compare this with the epoch that they got from an earlier coordinator.
        self.endpoints_epoch = leader_epoch.wrapping_shl(16);
        self.trusts_from_ms = Some(clock_ms + CATCH_UP_MS);
        for (id, member) in &self.members {
            let timers = self.timers.entry(id.clone()).or_default();
            timers.session = Some(clock_ms + i64::from(settings.session_timeout_ms));
            timers.rebalance = rebalance_deadline(member, clock_ms);
        }
    }

    pub(super) fn renew_session(
        &mut self,
        id: &str,
        clock_ms: i64,
        settings: &StreamsGroupSettings,
    ) {
        let deadline = clock_ms + i64::from(settings.session_timeout_ms);
        self.timers.entry(id.to_owned()).or_default().session = Some(deadline);
    }

    /// Restarts the rebalance timer after the member's tasks pending revocation have changed.
    pub(super) fn renew_rebalance(&mut self, id: &str, clock_ms: i64) {
        if let Some(member) = self.members.get(id) {
            let deadline = rebalance_deadline(member, clock_ms);
            self.timers.entry(id.to_owned()).or_default().rebalance = deadline;
        }
    }
}

fn rebalance_deadline(member: &Member, clock_ms: i64) -> Option<i64> {
    let revoking = member.current.state == MemberState::UnrevokedTasks;
    revoking.then(|| clock_ms + i64::from(member.metadata.rebalance_timeout_ms))
}
