//! Which replicas of a partition are in sync, that is, caught up with its leader.
//!
//! The leader decides (`tracker`) and reports each change to all brokers, which keep it in their
//! leader table. The set plays no part in commits or elections. It is what Metadata responses,
//! metrics and readiness report, and what `min.insync.replicas` is compared with.
//!
//! One task checks the partitions whose set may change: those that were written to, changed leader
//! or replicas, or have a follower that is behind, and all of them when a connection to a broker
//! opens or fails (`schedule`). Idle partitions cost nothing.

use super::Node;
use crate::group::RaftGroup;
use crate::group::leaders::LeaderInfo;
use crate::ids::BrokerId;
use crate::partition::Partition;
use crate::partition::in_sync::FollowerProgress;
use crate::partition::in_sync::Tracker;
use crate::registry::NodeShared;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

/// Interval between rounds of checks, per [`PARTITIONS_PER_INTERVAL`] partitions in a round.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const PARTITIONS_PER_INTERVAL: usize = 1000;
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// A log this short was just created: it holds only the configuration and the leaders' blank
/// entries.
const NEW_LOG_END: u64 = 3;

/// The result of one check on the leader.
struct Check {
    leader: LeaderInfo,
    /// In order of preference, with the leader.
    in_sync: Vec<BrokerId>,
    /// A voter is not in sync.
    lacks_voter: bool,
    /// The set cannot change before the next write, or change of replicas or connections.
    is_stable: bool,
}

/// Checks partitions when they are due and reports changes.
pub async fn report_changes(shared: Arc<NodeShared>) {
    let queue = &shared.leaders.in_sync_checks;
    // After a panic, the partitions that were being watched are unknown.
    queue.add_all();
    let mut watched: BTreeSet<GroupId> = BTreeSet::new();
    loop {
        if watched.is_empty() {
            queue.filled().await;
        }
        let rounds = 1 + (watched.len() / PARTITIONS_PER_INTERVAL) as u32;
        let interval = (CHECK_INTERVAL * rounds).min(CHECK_INTERVAL_MAX);
        tokio::time::sleep_until(shared.transport.next_tick(interval)).await;
        let due = queue.take();
        if due.all {
            let led = shared.filter_groups(RaftGroup::is_leader);
            watched.extend(led.iter().map(|group| group.id));
        }
        watched.extend(&due.groups);
        let mut changes = Vec::new();
        for id in std::mem::take(&mut watched) {
            let Some(partition) = shared.partition(id) else {
                continue;
            };
            let is_due = due.groups.contains(&id);
            if is_due {
                partition.is_check_queued.store(false, Ordering::SeqCst);
            }
            let Some(check) = partition.check_in_sync() else {
                continue;
            };
            // The write that queued the partition may not be in its log yet, so check once more.
            if is_due || !check.is_stable {
                watched.insert(id);
            }
            if !shared.leaders.has_in_sync(id, check.leader, &check.in_sync) {
                changes.push((id, check.leader, check.in_sync));
            }
            tokio::task::consume_budget().await;
        }
        shared.leaders.report_in_sync(changes);
    }
}

impl Partition {
    /// Schedules an ISR check. Cheap enough to call on every write.
    pub(crate) fn queue_in_sync_check(&self) {
        let queued = &self.is_check_queued;
        if !queued.load(Ordering::SeqCst) && !queued.swap(true, Ordering::SeqCst) {
            self.group.context.leaders.in_sync_checks.add(self.group.id);
        }
    }

    /// `None` unless this replica leads.
    fn check_in_sync(&self) -> Option<Check> {
        let (group, me) = (&self.group, self.transport.identity.broker);
        if !group.is_leader() {
            return None;
        }
        let replicas = group.replicas();
        let others = replicas.iter().filter(|replica| **replica != me);
        let mut followers: Vec<_> = others
            .map(|id| {
                let peer = self.transport.peer(*id);
                FollowerProgress::new(*id, peer.and_then(|peer| peer.connected_since()))
            })
            .collect();
        let mut tracker = self.in_sync.lock();
        let (epoch, log_end, is_new, is_voter) = group.inspect_partition(|raft| {
            for follower in &mut followers {
                follower.is_voter = raft.members().is_voter(follower.id);
                if let Some(known) = raft.followers().iter().find(|f| f.id == follower.id) {
                    (follower.matched, follower.acked_at) = (known.matched, known.acked_at);
                }
            }
            let is_new = raft.term() <= 1 || raft.end() <= NEW_LOG_END;
            let state = (
                group.leader().1,
                raft.end(),
                is_new,
                raft.members().is_voter(me),
            );
            raft.is_leader().then_some(state)
        })?;
        if tracker.epoch() != Some(epoch) {
            let inherited = match group.context.leaders.in_sync(group.id) {
                Some(reported) => reported,
                None if is_new => replicas.clone(),
                None => Arc::default(),
            };
            *tracker = Tracker::new(epoch, &followers, &inherited);
        }
        let is_stable = tracker.update(Instant::now(), log_end, &followers);
        let is_in_sync = |id: &BrokerId| (*id == me && is_voter) || tracker.contains(*id);
        Some(Check {
            leader: LeaderInfo { leader: me, epoch },
            in_sync: replicas.iter().copied().filter(is_in_sync).collect(),
            lacks_voter: followers.iter().any(|f| f.is_voter && !is_in_sync(&f.id)),
            is_stable,
        })
    }

    /// Checks immediately, and leaves reporting to the next round.
    fn check_in_sync_now(&self) -> Option<Check> {
        let check = self.check_in_sync()?;
        let leaders = &self.group.context.leaders;
        if !check.is_stable || !leaders.has_in_sync(self.group.id, check.leader, &check.in_sync) {
            self.queue_in_sync_check();
        }
        Some(check)
    }

    /// The in-sync replicas, in order of preference: the current set on the leader, and the
    /// leader's last report elsewhere.
    pub fn in_sync_replicas(&self) -> Vec<BrokerId> {
        if let Some(check) = self.check_in_sync_now() {
            return check.in_sync;
        }
        let (group, me) = (&self.group, self.transport.identity.broker);
        let reported = group.context.leaders.in_sync(group.id);
        let is_in_sync = |id: &BrokerId| match &reported {
            Some(reported) => reported.contains(id),
            // The leader has only just been elected.
            None => group.is_voter(*id) && (*id != me || !self.is_catching_up()),
        };
        let replicas = group.replicas();
        let live = replicas.iter().filter(|id| self.transport.is_alive(**id));
        live.copied().filter(is_in_sync).collect()
    }

    /// Whether this follower knows that it lacks entries of a partition that is not new.
    fn is_catching_up(&self) -> bool {
        let is_new = self.group.term() <= 1 && self.group.log_end() <= NEW_LOG_END;
        !is_new && self.group.leader().0.is_some() && !self.is_caught_up_follower()
    }

    /// Whether this replica leads, or is in sync according to both itself and its leader. The
    /// leader's last report alone could predate this broker's restart.
    pub fn is_caught_up(&self) -> bool {
        let me = self.transport.identity.broker;
        self.group.is_leader()
            || self.is_caught_up_follower() && self.in_sync_replicas().contains(&me)
    }

    /// Whether this replica leads and a voter is not in sync. Replicas that a reassignment is still
    /// adding do not count.
    pub(crate) fn is_under_replicated(&self) -> bool {
        self.check_in_sync_now().is_some_and(|c| c.lacks_voter)
    }
}

impl Node {
    /// The in-sync replicas of any partition, as its leader has last reported them. `None` if it has
    /// not done so yet.
    pub fn reported_in_sync(&self, group: GroupId) -> Option<Arc<[BrokerId]>> {
        self.shared().leaders.in_sync(group)
    }

    /// Whether `broker` has listed the groups that it leads since this node started.
    pub fn knows_groups_led_by(&self, broker: BrokerId) -> bool {
        broker == self.broker() || self.shared().leaders.has_list_of(broker)
    }
}
