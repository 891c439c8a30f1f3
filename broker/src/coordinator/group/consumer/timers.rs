//! Member deadlines, on the monotonic clock. They are not durable: a new coordinator restarts them,
//! because members could not reach it earlier.

use super::group::ConsumerGroup;
use super::member::{Member, MemberState};
use super::settings::ConsumerGroupSettings;

/// The deadlines of one member, in milliseconds on the monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timers {
    /// The deadline for the next heartbeat.
    pub session: Option<i64>,
    /// The deadline for revoking partitions.
    pub rebalance: Option<i64>,
    /// The deadline for a classic member to rejoin.
    pub join: Option<i64>,
    /// The deadline for a classic member to fetch its assignment.
    pub sync: Option<i64>,
}

impl Timers {
    /// The earliest deadline, and the reason for removal if it passes.
    fn first(&self) -> Option<(i64, &'static str)> {
        [
            (self.session, "session timeout expired"),
            (
                self.rebalance,
                "did not revoke its partitions within the rebalance timeout",
            ),
            (self.join, "did not rejoin within the rebalance timeout"),
            (self.sync, "did not sync within the rebalance timeout"),
        ]
        .into_iter()
        .filter_map(|(deadline, why)| Some((deadline?, why)))
        .min()
    }
}

impl ConsumerGroup {
    /// The earliest deadline of any member.
    pub fn next_deadline(&self) -> Option<i64> {
        self.timers
            .values()
            .filter_map(Timers::first)
            .map(|(deadline, _)| deadline)
            .min()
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

    /// Starts the timers of all members after a replay.
    pub fn start_timers(&mut self, clock_ms: i64, settings: &ConsumerGroupSettings) {
        for (id, member) in &self.members {
            let timers = self.timers.entry(id.clone()).or_default();
            timers.session = Some(clock_ms + session_timeout(member, settings));
            timers.rebalance = rebalance_deadline(member, clock_ms);
        }
    }

    pub(super) fn renew_session(
        &mut self,
        id: &str,
        clock_ms: i64,
        settings: &ConsumerGroupSettings,
    ) {
        if let Some(member) = self.members.get(id) {
            let deadline = clock_ms + session_timeout(member, settings);
            self.timers.entry(id.to_owned()).or_default().session = Some(deadline);
        }
    }

    /// Restarts the rebalance timer after the member's assignment has changed.
    pub(super) fn renew_rebalance(&mut self, id: &str, clock_ms: i64) {
        if let Some(member) = self.members.get(id) {
            let deadline = rebalance_deadline(member, clock_ms);
            self.timers.entry(id.to_owned()).or_default().rebalance = deadline;
        }
    }
}

fn session_timeout(member: &Member, settings: &ConsumerGroupSettings) -> i64 {
    let own = member.metadata.classic.as_ref();
    i64::from(own.map_or(settings.session_timeout_ms, |c| c.session_timeout_ms))
}

/// Classic members use the `join` and `sync` timers instead.
fn rebalance_deadline(member: &Member, clock_ms: i64) -> Option<i64> {
    let revoking = member.current.state == MemberState::UnrevokedPartitions;
    (revoking && member.metadata.classic.is_none())
        .then(|| clock_ms + i64::from(member.metadata.rebalance_timeout_ms))
}
