//! The cluster-wide leader table. Each leader announces itself and its in-sync replicas to all
//! brokers.

use super::in_sync_checks::CheckQueue;
use crate::ids::BrokerId;

use crate::transport::{Peer, Transport};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::sync::watch;

/// The groups that one peer claims to lead, with their epochs.
type Claimed = HashMap<GroupId, i32>;

/// The leader of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderInfo {
    pub leader: BrokerId,
    /// Raft term = Kafka's leader epoch.
    pub epoch: i32,
}

/// The newest known leader of a group.
struct KnownLeader {
    info: LeaderInfo,
    /// The leader has since reported that it no longer leads, as happens after a restart.
    has_stepped_down: bool,
    /// As last reported by that leader.
    in_sync: Option<Arc<[BrokerId]>>,
}

/// The newest known leader of each group.
pub struct LeaderTable {
    broker: BrokerId,
    transport: Weak<Transport>,
    leaders: RwLock<HashMap<GroupId, KnownLeader>>,
    /// The leaderships that each peer has claimed since it last connected.
    claims: RwLock<HashMap<BrokerId, Claimed>>,
    changes: AtomicU64,
    /// Incremented on every change, so that tasks can wait for one.
    version: watch::Sender<u64>,
    /// Partitions whose in-sync replicas may differ from what was reported.
    pub in_sync_checks: CheckQueue,
}

impl LeaderTable {
    pub fn new(broker: BrokerId, transport: Weak<Transport>) -> Arc<LeaderTable> {
        Arc::new(LeaderTable {
            broker,
            transport,
            leaders: RwLock::default(),
            claims: RwLock::default(),
            changes: AtomicU64::new(0),
            version: watch::Sender::new(0),
            in_sync_checks: CheckQueue::default(),
        })
    }

    /// The leader of `group`, unless it is known to have stepped down. A client that is given a
    /// stale leader after another broker has named the successor goes back to the stale one, and
    /// librdkafka may then stay there permanently.
    pub fn get(&self, group: GroupId) -> Option<LeaderInfo> {
        let leaders = self.leaders.read();
        let known = leaders.get(&group)?;
        (!known.has_stepped_down).then_some(known.info)
    }

    /// The in-sync replicas that the newest known leader has reported.
    pub fn in_sync(&self, group: GroupId) -> Option<Arc<[BrokerId]>> {
        self.leaders.read().get(&group)?.in_sync.clone()
    }

    /// Whether `leader` has reported exactly these in-sync replicas.
    pub fn has_in_sync(&self, group: GroupId, leader: LeaderInfo, in_sync: &[BrokerId]) -> bool {
        let leaders = self.leaders.read();
        let known = leaders.get(&group).filter(|known| known.info == leader);
        known.is_some_and(|known| known.in_sync.as_deref() == Some(in_sync))
    }

    /// Stores new in-sync replicas of groups that this broker leads, and sends them to all peers.
    pub fn report_in_sync(&self, changes: Vec<(GroupId, LeaderInfo, Vec<BrokerId>)>) {
        if changes.is_empty() {
            return;
        }
        let peers = self.peers();
        // Hold the lock until the changes are sent, so that they cannot overtake a newer full list.
        let mut leaders = self.leaders.write();
        let mut update = wire::Leaders::default();
        for (group, leader, in_sync) in changes {
            if let Some(known) = leaders.get_mut(&group).filter(|k| k.info == leader) {
                known.in_sync = Some(in_sync.into());
                update.leaders.push(to_wire(group, known));
            }
        }
        for peer in peers {
            peer.send(0, Body::Leaders(update.clone()));
        }
    }

    fn peers(&self) -> Vec<Arc<Peer>> {
        let transport = self.transport.upgrade();
        transport.map_or_else(Vec::new, |transport| transport.peers())
    }

    /// Whether `peer` has sent the full list of the groups that it leads.
    pub fn has_list_of(&self, peer: BrokerId) -> bool {
        self.claims.read().contains_key(&peer)
    }

    /// Records the leader that a newly opened local replica found on disk.
    pub fn record_recovered(&self, group: GroupId, leader: LeaderInfo) {
        // Hold the lock, so that a concurrent update from that leader finds the entry in the table.
        let claims = self.claims.read();
        if may_lead(claims.get(&leader.leader), group, leader.epoch) {
            self.learn(group, leader, None);
        }
    }

    /// Records a leader change seen by a local replica. If this broker is the new leader, announces
    /// that to all peers.
    pub fn record_observed(&self, group: GroupId, leader: Option<LeaderInfo>) {
        let Some(leader) = leader else {
            // An election may be needed.
            self.version.send_modify(|v| *v += 1);
            return;
        };
        let is_own = leader.leader == self.broker;
        // A new leader starts from its predecessor's in-sync replicas.
        let inherited = is_own.then(|| self.in_sync(group)).flatten();
        if self.learn(group, leader, inherited) && is_own {
            self.changes.fetch_add(1, Ordering::Relaxed);
            let own = self.leaders.read().get(&group).map(|k| to_wire(group, k));
            let own = own.filter(|own| own.leader == self.broker.0);
            let update = Body::Leaders(wire::Leaders {
                leaders: own.into_iter().collect(),
                whole: false,
            });
            for peer in self.peers() {
                peer.send(0, update.clone());
            }
            self.in_sync_checks.add(group);
        }
    }

    /// Records that the local replica neither leads nor follows any more. Peers receive this
    /// broker's remaining leaderships and elect a new leader.
    pub fn record_resignation(&self, group: GroupId) {
        {
            let mut leaders = self.leaders.write();
            if leaders
                .get(&group)
                .is_none_or(|known| known.info.leader != self.broker)
            {
                return;
            }
            leaders.remove(&group);
        }
        self.version.send_modify(|v| *v += 1);
        for peer in self.peers() {
            self.send_full_list(&peer);
        }
    }

    /// Whether `peer` still holds the leadership of `epoch`; true until it has sent its list. A
    /// restarted leader is a follower, but no replica campaigns until that is known, and the old
    /// leader cannot win itself if it lost entries that were not yet durable.
    pub fn still_leads(&self, peer: BrokerId, group: GroupId, epoch: i32) -> bool {
        may_lead(self.claims.read().get(&peer), group, epoch)
    }

    /// Applies a leader update from a peer.
    pub fn apply_update(&self, from: BrokerId, update: &wire::Leaders) {
        {
            let mut claims = self.claims.write();
            if update.whole {
                claims.insert(from, HashMap::with_capacity(update.leaders.len()));
            }
            // The peer's other leaderships are unknown until its full list arrives.
            if let Some(claimed) = claims.get_mut(&from) {
                let own = update.leaders.iter().filter(|l| l.leader == from.0);
                claimed.extend(own.map(|l| (GroupId(l.group), l.epoch)));
                if update.whole {
                    self.mark_stepped_down(from, claimed);
                }
            }
        }
        for leader in &update.leaders {
            let in_sync = leader.in_sync.iter().copied().map(BrokerId);
            self.learn(
                GroupId(leader.group),
                LeaderInfo {
                    leader: BrokerId(leader.leader),
                    epoch: leader.epoch,
                },
                (!leader.in_sync.is_empty()).then(|| in_sync.collect()),
            );
        }
    }

    /// Marks `peer` as having stepped down in every group that it has not `claimed`.
    fn mark_stepped_down(&self, peer: BrokerId, claimed: &Claimed) {
        for (group, known) in self.leaders.write().iter_mut() {
            if known.info.leader == peer {
                known.has_stepped_down = !may_lead(Some(claimed), *group, known.info.epoch);
            }
        }
        self.version.send_modify(|v| *v += 1);
    }

    /// Returns whether the leader is new to the table.
    fn learn(&self, group: GroupId, leader: LeaderInfo, in_sync: Option<Arc<[BrokerId]>>) -> bool {
        let mut leaders = self.leaders.write();
        // An epoch has one leader, so an equal or older epoch is not new. The exception: a replica
        // may hear of a new leader before an older list from that leader arrives and marks it as
        // stepped down.
        let is_newer = |known: &KnownLeader| {
            known.info.epoch < leader.epoch || known.has_stepped_down && known.info == leader
        };
        if !leaders.get(&group).is_none_or(is_newer) {
            let same = leaders.get_mut(&group).filter(|known| known.info == leader);
            if let Some(known) = same.filter(|_| in_sync.is_some()) {
                known.in_sync = in_sync;
            }
            return false;
        }
        let known = KnownLeader {
            info: leader,
            has_stepped_down: false,
            in_sync,
        };
        leaders.insert(group, known);
        drop(leaders);
        self.version.send_modify(|v| *v += 1);
        true
    }

    pub fn remove(&self, group: GroupId) {
        self.leaders.write().remove(&group);
        for claimed in self.claims.write().values_mut() {
            claimed.remove(&group);
        }
    }

    /// Sends `peer` the full list of the groups that this broker leads.
    pub fn send_full_list(&self, peer: &Peer) {
        // Hold the lock until the list is sent, or it could undo the announcement of a newly gained
        // leadership.
        let leaders = self.leaders.read();
        let own = leaders.iter().filter(|(_, k)| k.info.leader == self.broker);
        let own = wire::Leaders {
            leaders: own.map(|(group, k)| to_wire(*group, k)).collect(),
            whole: true,
        };
        peer.send(0, Body::Leaders(own));
    }

    /// Number of leaderships that this broker has gained.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// A receiver that is notified whenever any leader changes.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }
}

/// `claimed` is `None` until the peer has sent its list.
fn may_lead(claimed: Option<&Claimed>, group: GroupId, epoch: i32) -> bool {
    claimed.is_none_or(|claimed| claimed.get(&group).is_some_and(|e| *e >= epoch))
}

fn to_wire(group: GroupId, known: &KnownLeader) -> wire::Leader {
    let in_sync = known.in_sync.as_deref().unwrap_or_default();
    wire::Leader {
        group: group.0,
        leader: known.info.leader.0,
        epoch: known.info.epoch,
        in_sync: in_sync.iter().map(|broker| broker.0).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(7);
    const LED: LeaderInfo = LeaderInfo {
        leader: BrokerId(2),
        epoch: 5,
    };

    fn table() -> Arc<LeaderTable> {
        LeaderTable::new(BrokerId(1), Weak::new())
    }

    fn receive(table: &LeaderTable, from: BrokerId, led: Option<LeaderInfo>, is_full_list: bool) {
        let leaders = led.map(|led| report(led, &[])).into_iter().collect();
        table.apply_update(
            from,
            &wire::Leaders {
                leaders,
                whole: is_full_list,
            },
        );
    }

    fn report(led: LeaderInfo, in_sync: &[i32]) -> wire::Leader {
        wire::Leader {
            group: GROUP.0,
            leader: led.leader.0,
            epoch: led.epoch,
            in_sync: in_sync.to_vec(),
        }
    }

    #[test]
    fn in_sync_replicas_are_those_of_the_newest_leader() {
        let table = table();
        let led = |leader, epoch| LeaderInfo {
            leader: BrokerId(leader),
            epoch,
        };
        let in_sync = || Some(table.in_sync(GROUP)?.iter().map(|b| b.0).collect());
        let receive = |led: LeaderInfo, ids: &[i32]| -> Option<Vec<i32>> {
            let (leaders, is_full_list) = (vec![report(led, ids)], false);
            table.apply_update(
                led.leader,
                &wire::Leaders {
                    leaders,
                    whole: is_full_list,
                },
            );
            in_sync()
        };
        assert_eq!(receive(led(2, 5), &[2, 1, 3]), Some(vec![2, 1, 3]));
        assert_eq!(receive(led(2, 5), &[2, 1]), Some(vec![2, 1]));
        assert_eq!(receive(led(3, 4), &[3]), Some(vec![2, 1]), "an older epoch");
        table.record_observed(GROUP, Some(led(1, 6)));
        assert_eq!(in_sync(), Some(vec![2, 1]), "inherited by this broker");
        assert_eq!(receive(led(3, 7), &[]), None, "a new leader reports none");
    }

    #[test]
    fn a_recovered_leader_is_used_until_it_reports_stepping_down() {
        let table = table();
        table.record_recovered(GROUP, LED);
        receive(&table, BrokerId(3), None, true);
        receive(&table, LED.leader, Some(LED), true);
        assert_eq!(table.get(GROUP), Some(LED));
        receive(&table, LED.leader, None, true);
        assert_eq!(table.get(GROUP), None);
        // The leader of an older epoch is not used either.
        let before = LeaderInfo {
            leader: BrokerId(3),
            epoch: 4,
        };
        receive(&table, before.leader, Some(before), false);
        assert_eq!(table.get(GROUP), None);
    }

    #[test]
    fn a_recovered_leader_that_already_stepped_down_is_ignored() {
        let table = table();
        receive(&table, LED.leader, None, true);
        table.record_recovered(GROUP, LED);
        assert_eq!(table.get(GROUP), None);
    }

    #[test]
    fn an_announcement_corrects_a_stale_full_list() {
        let table = table();
        table.record_observed(GROUP, Some(LED));
        receive(&table, LED.leader, None, true);
        receive(&table, LED.leader, Some(LED), false);
        assert_eq!(table.get(GROUP), Some(LED));
    }
}
