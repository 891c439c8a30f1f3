//! The leader lease, and how a leader confirms that a majority still follows it.
//!
//! After its group has been idle, a leader must check with its followers before it serves reads,
//! because another leader may have been elected. Writes need no check: an entry that the followers
//! reject is never committed.

use crate::group::RaftGroup;
use crate::group::engine::Input;
use crate::raft::LEASE;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::backoff::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a leader relies on a follower's response. Followers refuse to vote for longer than
/// that, also after a restart ([`VoteGuard::no_vote_until`]), so no other leader can exist yet.
/// Starting a leader transfer ends the lease.
///
/// [`VoteGuard::no_vote_until`]: super::guard::VoteGuard::no_vote_until
pub const LEADER_LEASE: Duration = Duration::from_millis(250);
const _: () = assert!(LEADER_LEASE.as_millis() < LEASE.as_millis());
/// Initial delay before a leader resends a heartbeat, which may have been lost. Doubles with each
/// retry.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long a leader waits for responses when a majority of brokers appears to be dead.
const NO_MAJORITY_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a leader waits while a majority of brokers is alive, which means that they or this
/// broker are overloaded.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

impl RaftGroup {
    /// Whether the brokers of a majority appear to be alive.
    pub(crate) fn has_live_majority(&self) -> bool {
        let is_alive = |broker| self.context.transport.is_alive(broker);
        self.inspect(|raft| raft.members().majority(is_alive))
    }

    /// Confirms that a majority follows this leader, which may have been idle for a long time.
    /// Overloaded brokers respond late, so while a majority is alive this fails only on a leader
    /// change or after `max_wait`. An earlier response counts if it is younger than `max_age`.
    async fn confirm_majority(self: &Arc<Self>, max_wait: Duration, max_age: Duration) -> bool {
        let began = Instant::now();
        let is_confirmed = || {
            let acked_at = self.inspect(|raft| raft.quorum_ack_time(Instant::now()));
            let age = |at| self.context.transport.interruptions.age(at);
            acked_at.is_some_and(|at| at >= began || age(at) < max_age)
        };
        let leads = || self.is_leader() && !self.inspect(|raft| raft.is_transferring());
        let wakeup = Arc::new(Notify::new());
        let mut backoff = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX);
        while leads() {
            if is_confirmed() {
                return true;
            }
            let limit = match self.has_live_majority() {
                true => max_wait,
                false => NO_MAJORITY_TIMEOUT.min(max_wait),
            };
            let remaining = limit.saturating_sub(began.elapsed());
            if remaining.is_zero() {
                return false;
            }
            self.submit(Input::SendHeartbeats);
            let responded = async {
                loop {
                    self.response_waiters.register(&wakeup);
                    if is_confirmed() || !leads() {
                        return;
                    }
                    wakeup.notified().await;
                }
            };
            let _ = timeout(backoff.next_delay().min(remaining), responded).await;
        }
        false
    }

    /// Whether this replica leads in `epoch`, as recently confirmed by a majority.
    pub async fn confirm_leader(self: &Arc<Self>, epoch: i32) -> bool {
        self.confirm_leader_within(epoch, CONFIRMATION_TIMEOUT)
            .await
    }

    /// Like [`RaftGroup::confirm_leader`], but waits for the followers for at most `limit`.
    pub(crate) async fn confirm_leader_within(
        self: &Arc<Self>,
        epoch: i32,
        limit: Duration,
    ) -> bool {
        self.confirm_majority(limit, LEADER_LEASE).await
            && self.leader() == (Some(self.context.broker), epoch)
    }

    /// On a leader, returns a log index that covers every entry reported as committed. As a side
    /// effect, all followers learn the commit index.
    pub async fn barrier(self: &Arc<Self>, max_wait: Duration) -> Option<u64> {
        let confirmed = self.confirm_majority(max_wait, Duration::ZERO).await;
        confirmed.then(|| self.last_index())
    }
}
