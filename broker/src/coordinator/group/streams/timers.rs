//! Sets the deadlines of the members of a streams group.

use super::group::StreamsGroup;
use super::member::{Member, MemberState};
use super::settings::StreamsGroupSettings;

/// How long news of topics may take to reach a coordinator that has just taken over.
const CATCH_UP_MS: i64 = 10_000;

impl StreamsGroup {
    /// Begins what is not durable, after a replay.
    pub fn start(&mut self, clock_ms: i64, leader_epoch: i32, settings: &StreamsGroupSettings) {
        // Members compare it with what an earlier coordinator has told them.
        self.endpoints_epoch = leader_epoch.wrapping_shl(16);
        self.trusts_from_ms = Some(clock_ms + CATCH_UP_MS);
        for (id, member) in &self.members {
            let timers = self.timers.of(id);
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
        self.timers.of(id).session = Some(deadline);
    }

    /// After what the member has to give up has changed.
    pub(super) fn renew_rebalance(&mut self, id: &str, clock_ms: i64) {
        if let Some(member) = self.members.get(id) {
            let deadline = rebalance_deadline(member, clock_ms);
            self.timers.of(id).rebalance = deadline;
        }
    }
}

fn rebalance_deadline(member: &Member, clock_ms: i64) -> Option<i64> {
    let revoking = member.current.state == MemberState::UnrevokedTasks;
    revoking.then(|| clock_ms + i64::from(member.metadata.rebalance_timeout_ms))
}
