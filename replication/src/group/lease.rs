//! Whether a majority still follows a leader, and how it asks them.
//!
//! A leader whose group was quiet for a while has to ask its followers before it answers for what it
//! knows: another one may have been elected. To write it need not ask, as what the others do not take
//! is never committed.

use crate::group::Group;
use crate::raft::LEASE;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a leader counts on a follower's answer. Followers vote for nobody for longer than that,
/// also after a start ([`Guard::promised_until`]), so there is no other leader yet. A hand-over ends
/// it: from then on nothing proves that this replica still leads.
///
/// [`Guard::promised_until`]: crate::group::guard::Guard::promised_until
pub const COUNTED_ON: Duration = Duration::from_millis(250);
const _: () = assert!(COUNTED_ON.as_millis() < LEASE.as_millis());
/// After this the followers of a leader that waits for their answers are asked again; after twice
/// as long the next time, and so on: a question could be lost.
const ASK_AGAIN: Duration = Duration::from_millis(100);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(1);
/// How long a leader waits for an answer of a majority, though it may be dead.
const ANSWER_LIMIT: Duration = Duration::from_millis(400);
/// How long it waits while the brokers of a majority are alive: they are busy, or this one is.
pub const PROOF_LIMIT: Duration = Duration::from_secs(10);

impl Group {
    /// Whether the brokers of a majority seem to be alive.
    pub(crate) fn has_living_majority(&self) -> bool {
        let is_alive = |broker| self.context.transport.is_alive(broker);
        self.look(|raft| raft.members().majority(is_alive))
    }

    /// Proves that a majority follows this leader, which may have been idle for long. A machine
    /// without a moment to spare answers late: while the brokers of a majority are alive, only
    /// another leader, or the end of the caller's patience, is an answer, too. An answer from before
    /// counts when it is no older than `counts`.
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

    /// Whether this replica leads in `epoch`, as a majority has confirmed a moment ago.
    pub async fn confirm_leader(self: &Arc<Self>, epoch: i32) -> bool {
        self.confirm_leader_within(epoch, PROOF_LIMIT).await
    }

    /// As [`Group::confirm_leader`], waiting for the followers no longer than `limit`.
    pub(crate) async fn confirm_leader_within(
        self: &Arc<Self>,
        epoch: i32,
        limit: Duration,
    ) -> bool {
        self.prove_majority(limit, COUNTED_ON).await
            && self.leader() == (Some(self.context.broker), epoch)
    }

    /// On a leader: the end of a log that has everything that anybody was told is committed. All
    /// followers hear of what is committed on the way.
    pub async fn barrier(self: &Arc<Self>, patience: Duration) -> Option<u64> {
        let proven = self.prove_majority(patience, Duration::ZERO).await;
        proven.then(|| self.last_index())
    }
}
