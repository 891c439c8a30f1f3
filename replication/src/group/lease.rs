//! The leader lease, and how a leader confirms that a majority still follows it.
//!
//! After its group has been idle, a leader must check with its followers before it serves reads,
//! because another leader may have been elected. Writes need no check: an entry that the followers
//! reject is never committed.

use crate::group::Group;
use crate::raft::LEASE;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a leader relies on a follower's response. Followers refuse to vote for longer than
/// that, also after a restart ([`Guard::promised_until`]), so no other leader can exist yet.
/// Starting a leader transfer ends the lease.
///
/// [`Guard::promised_until`]: crate::rebuild::Guard::promised_until
pub const COUNTED_ON: Duration = Duration::from_millis(250);
const _: () = assert!(COUNTED_ON.as_millis() < LEASE.as_millis());
/// Initial delay before a leader resends a heartbeat, which may have been lost. Doubles with each
/// retry.
const ASK_AGAIN: Duration = Duration::from_millis(100);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(1);
/// How long a leader waits for responses when a majority of brokers appears to be dead.
const ANSWER_LIMIT: Duration = Duration::from_millis(400);
/// How long a leader waits while a majority of brokers is alive, which means that they or this
/// broker are overloaded.
pub const PROOF_LIMIT: Duration = Duration::from_secs(10);

impl Group {
    /// Whether the brokers of a majority appear to be alive.
    pub(crate) fn has_living_majority(&self) -> bool {
        let is_alive = |broker| self.context.transport.is_alive(broker);
        self.look(|raft| raft.members().majority(is_alive))
    }

    /// Confirms that a majority follows this leader, which may have been idle for a long time.
    /// Overloaded brokers respond late, so while a majority is alive this fails only on a leader
    /// change or after `max_wait`. An earlier response counts if it is younger than `max_age`.
    async fn prove_majority(self: &Arc<Self>, patience: Duration, counts: Duration) -> bool {
        let began = Instant::now();
        let is_proven = || {
            let followed = self.look(|raft| raft.followed(Instant::now()));
            let age = |at| self.context.transport.interruptions.age(at);
            followed.is_some_and(|at| at >= began || age(at) < counts)
        };
        let leads = || self.is_leader() && !self.look(|raft| raft.gives_up());
        let heard = Arc::new(Notify::new());
        let mut pause = ASK_AGAIN;
        while leads() {
            if is_proven() {
                return true;
            }
            let limit = match self.has_living_majority() {
                true => patience,
                false => ANSWER_LIMIT.min(patience),
            };
            let left = limit.saturating_sub(began.elapsed());
            if left.is_zero() {
                return false;
            }
            self.have(|raft, hands| raft.ask_followers(hands.now, hands));
            let answered = async {
                loop {
                    self.answered.register(&heard);
                    if is_proven() || !leads() {
                        return;
                    }
                    heard.notified().await;
                }
            };
            let _ = timeout(pause.min(left), answered).await;
            pause = (pause * 2).min(ASK_AGAIN_MAX);
        }
        false
    }

    /// Whether this replica leads in `epoch`, as recently confirmed by a majority.
    pub async fn confirm_leader(self: &Arc<Self>, epoch: i32) -> bool {
        self.confirm_leader_within(epoch, PROOF_LIMIT).await
    }

    /// Like [`Group::confirm_leader`], but waits for the followers for at most `limit`.
    pub(crate) async fn confirm_leader_within(
        self: &Arc<Self>,
        epoch: i32,
        limit: Duration,
    ) -> bool {
        self.prove_majority(limit, COUNTED_ON).await
            && self.leader() == (Some(self.context.broker), epoch)
    }

    /// On a leader, returns a log index that covers every entry reported as committed. As a side
    /// effect, all followers learn the commit index.
    pub async fn barrier(self: &Arc<Self>, patience: Duration) -> Option<u64> {
        let proven = self.prove_majority(patience, Duration::ZERO).await;
        proven.then(|| self.last_index())
    }
}
