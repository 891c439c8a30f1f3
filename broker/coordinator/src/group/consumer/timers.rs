//! Sets the deadlines of the members of a consumer group.

use super::group::ConsumerGroup;
use super::member::Member;
use super::settings::ConsumerGroupSettings;
use crate::group::modern::state::MemberState;

impl ConsumerGroup {
    /// Starts the timers of all members after a replay.
    pub fn start_timers(&mut self, clock_ms: i64, settings: &ConsumerGroupSettings) {
        for (id, member) in &self.members {
            let timers = self.timers.requested(id);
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
            self.timers.requested(id).session = Some(deadline);
        }
    }

    /// Restarts the rebalance timer after the member's assignment has changed.
    pub(super) fn renew_rebalance(&mut self, id: &str, clock_ms: i64) {
        if let Some(member) = self.members.get(id) {
            let deadline = rebalance_deadline(member, clock_ms);
            self.timers.requested(id).rebalance = deadline;
        }
    }
}

fn session_timeout(member: &Member, settings: &ConsumerGroupSettings) -> i64 {
    let own = member.metadata.classic.as_ref();
    i64::from(own.map_or(settings.session_timeout_ms, |c| c.session_timeout_ms))
}

/// Classic members use the `join` and `sync` timers instead.
fn rebalance_deadline(member: &Member, clock_ms: i64) -> Option<i64> {
    let revoking = member.current.state == MemberState::Unrevoked;
    (revoking && member.metadata.classic.is_none())
        .then(|| clock_ms + i64::from(member.metadata.rebalance_timeout_ms))
}
