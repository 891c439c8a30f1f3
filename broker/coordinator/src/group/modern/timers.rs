//! The deadlines of members, on the monotonic clock. They are not durable: a new coordinator
//! restarts them, because members cannot have reached it earlier.

use std::collections::BTreeMap;

/// The deadlines of one member. It is fenced when one of them passes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timers {
    /// For its next heartbeat.
    pub session: Option<i64>,
    /// For revoking the partitions or tasks that it has lost.
    pub rebalance: Option<i64>,
    /// For the JoinGroup request of a member that uses the classic protocol.
    pub join: Option<i64>,
    /// For the SyncGroup request of such a member.
    pub sync: Option<i64>,
}

impl Timers {
    /// The earliest deadline, and the reason to log when it passes.
    fn first(&self) -> Option<(i64, &'static str)> {
        [
            (self.session, "session timeout expired"),
            (self.rebalance, "it did not revoke its assignment in time"),
            (self.join, "it did not rejoin in time"),
            (self.sync, "did not sync within the rebalance timeout"),
        ]
        .into_iter()
        .filter_map(|(deadline, reason)| Some((deadline?, reason)))
        .min()
    }
}

/// The deadlines of a group, by member id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberTimers(BTreeMap<String, Timers>);

impl MemberTimers {
    pub fn requested(&mut self, member_id: &str) -> &mut Timers {
        self.0.entry(member_id.to_owned()).or_default()
    }

    pub fn remove(&mut self, member_id: &str) {
        self.0.remove(member_id);
    }

    pub fn next_deadline(&self) -> Option<i64> {
        let deadlines = self.0.values().filter_map(Timers::first);
        deadlines.map(|(deadline, _)| deadline).min()
    }

    /// The members that have missed a deadline, each with the reason.
    pub fn expired(&self, clock_ms: i64) -> Vec<(String, &'static str)> {
        let expired = self.0.iter().filter_map(|(id, timers)| {
            let (deadline, reason) = timers.first()?;
            (deadline <= clock_ms).then(|| (id.clone(), reason))
        });
        expired.collect()
    }

    /// Returns the ids of the members that the group must remove, and logs the reason for each.
    pub fn report_expired(&self, group: &str, clock_ms: i64) -> Vec<String> {
        let mut ids = Vec::new();
        for (member, reason) in self.expired(clock_ms) {
            tracing::info!(group, member, "removed from the group: {reason}");
            ids.push(member);
        }
        ids
    }
}
