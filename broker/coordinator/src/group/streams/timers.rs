//! Sets the deadlines of the members of a streams group.

use super::group::StreamsGroup;
use super::member::Member;
use super::settings::StreamsGroupSettings;
use crate::group::modern::state::MemberState;

/// How long topic metadata may take to reach a new coordinator.
const CATCH_UP_MS: i64 = 10_000;

impl StreamsGroup {
    /// Initializes the non-durable state after a replay.
    pub fn start(&mut self, clock_ms: i64, leader_epoch: i32, settings: &StreamsGroupSettings) {
        // Members compare this with the epoch that they got from an earlier coordinator.
        self.endpoints_epoch = leader_epoch.wrapping_shl(16);
        self.metadata_trusted_from_ms = Some(clock_ms + CATCH_UP_MS);
        for (id, member) in &self.members {
            let timers = self.timers.requested(id);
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
        self.timers.requested(id).session = Some(deadline);
    }

    /// Restarts the rebalance timer after the member's tasks pending revocation have changed.
    pub(super) fn renew_rebalance(&mut self, id: &str, clock_ms: i64) {
        if let Some(member) = self.members.get(id) {
            let deadline = rebalance_deadline(member, clock_ms);
            self.timers.requested(id).rebalance = deadline;
        }
    }
}

fn rebalance_deadline(member: &Member, clock_ms: i64) -> Option<i64> {
    let revoking = member.current.state == MemberState::Unrevoked;
    revoking.then(|| clock_ms + i64::from(member.metadata.rebalance_timeout_ms))
}
