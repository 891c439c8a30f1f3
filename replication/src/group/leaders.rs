//! Who leads which group, in the whole cluster: leaders tell all brokers of themselves, and of
//! their in-sync replicas.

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

/// The epochs in which one peer says it leads.
type Claimed = HashMap<GroupId, i32>;

/// Who leads a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderInfo {
    pub leader: BrokerId,
    /// Raft term = Kafka's leader epoch.
    pub epoch: i32,
}

/// The newest leader that is known of a group.
struct Known {
    info: LeaderInfo,
    /// It has said since that it leads no more, as one does that was started again.
    has_left: bool,
    /// As that leader has last reported them.
    in_sync: Option<Arc<[BrokerId]>>,
}

/// The newest known leader of each group.
pub struct LeaderTable {
    broker: BrokerId,
    transport: Weak<Transport>,
    leaders: RwLock<HashMap<GroupId, Known>>,
    /// What each peer says it leads, and in which epoch, since it last connected.
    claims: RwLock<HashMap<BrokerId, Claimed>>,
    changes: AtomicU64,
    /// Counts up at every change, so that tasks can wait for one.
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

    /// None that is known to have left. A client that is told of it after another broker has told of
    /// its successor goes back to it, and librdkafka may then stay there for good.
    pub fn get(&self, group: GroupId) -> Option<LeaderInfo> {
        let leaders = self.leaders.read();
        let known = leaders.get(&group)?;
        (!known.has_left).then_some(known.info)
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
        // Held until they are sent, so that they do not overtake a newer whole list.
        let mut leaders = self.leaders.write();
        let mut news = wire::Leaders::default();
        for (group, leader, in_sync) in changes {
            if let Some(known) = leaders.get_mut(&group).filter(|k| k.info == leader) {
                known.in_sync = Some(in_sync.into());
                news.leaders.push(to_wire(group, known));
            }
        }
        for peer in peers {
            peer.send(0, Body::Leaders(news.clone()));
        }
    }

    fn peers(&self) -> Vec<Arc<Peer>> {
        let transport = self.transport.upgrade();
        transport.map_or_else(Vec::new, |transport| transport.peers())
    }

    /// Whether `peer` has sent the whole list of the groups that it leads.
    pub fn has_list_of(&self, peer: BrokerId) -> bool {
        self.claims.read().contains_key(&peer)
    }

    /// A local replica was opened, and has this leader on its disk.
    pub fn remembered(&self, group: GroupId, leader: LeaderInfo) {
        // Held, so that what the leader says meanwhile finds it in the table.
        let claims = self.claims.read();
        if may_lead(claims.get(&leader.leader), group, leader.epoch) {
            self.learn(group, leader, None);
        }
    }

    /// A local replica saw its leader change. When it is this broker, the others are told.
    pub fn observed(&self, group: GroupId, leader: Option<LeaderInfo>) {
        let Some(leader) = leader else {
            // Somebody may have to be elected.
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
            let news = Body::Leaders(wire::Leaders {
                leaders: own.into_iter().collect(),
                whole: false,
            });
            for peer in self.peers() {
                peer.send(0, news.clone());
            }
            self.in_sync_checks.add(group);
        }
    }

    /// The replica of this broker leads no more, and does not follow either: the others are told
    /// what this broker still leads, and elect another.
    pub fn resigned(&self, group: GroupId) {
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
            self.tell_own(&peer);
        }
    }

    /// Whether `peer` still is the leader it was in `epoch`. A leader that was restarted follows,
    /// and while nobody knows that, nobody stands for election: it may have lost entries that were
    /// only on its way to its disk, and then cannot win one itself. True until the peer has spoken.
    pub fn still_leads(&self, peer: BrokerId, group: GroupId, epoch: i32) -> bool {
        may_lead(self.claims.read().get(&peer), group, epoch)
    }

    /// News from a peer.
    pub fn received(&self, from: BrokerId, news: &wire::Leaders) {
        {
            let mut claims = self.claims.write();
            if news.whole {
                claims.insert(from, HashMap::with_capacity(news.leaders.len()));
            }
            // Before the whole list nothing is known of what else it leads.
            if let Some(claimed) = claims.get_mut(&from) {
                let own = news.leaders.iter().filter(|l| l.leader == from.0);
                claimed.extend(own.map(|l| (GroupId(l.group), l.epoch)));
                if news.whole {
                    self.note_left(from, claimed);
                }
            }
        }
        for leader in &news.leaders {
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

    /// `peer` leads no more than it has `claimed`.
    fn note_left(&self, peer: BrokerId, claimed: &Claimed) {
        for (group, known) in self.leaders.write().iter_mut() {
            if known.info.leader == peer {
                known.has_left = !may_lead(Some(claimed), *group, known.info.epoch);
            }
        }
        self.version.send_modify(|v| *v += 1);
    }

    /// Returns whether the leader is news.
    fn learn(&self, group: GroupId, leader: LeaderInfo, in_sync: Option<Arc<[BrokerId]>>) -> bool {
        let mut leaders = self.leaders.write();
        // One leader an epoch: an equal or older epoch is no news. But a replica may hear of a new
        // leader before that one's list comes, which was made before it led.
        let is_news = |known: &Known| {
            known.info.epoch < leader.epoch || known.has_left && known.info == leader
        };
        if !leaders.get(&group).is_none_or(is_news) {
            let same = leaders.get_mut(&group).filter(|known| known.info == leader);
            if let Some(known) = same.filter(|_| in_sync.is_some()) {
                known.in_sync = in_sync;
            }
            return false;
        }
        let known = Known {
            info: leader,
            has_left: false,
            in_sync,
        };
        leaders.insert(group, known);
        drop(leaders);
        self.version.send_modify(|v| *v += 1);
        true
    }

    pub fn forget(&self, group: GroupId) {
        self.leaders.write().remove(&group);
        for claimed in self.claims.write().values_mut() {
            claimed.remove(&group);
        }
    }

    /// Tells `peer` all that this broker leads.
    pub fn tell_own(&self, peer: &Peer) {
        // Held until it is sent, or it might undo the news of what is gained meanwhile.
        let leaders = self.leaders.read();
        let own = leaders.iter().filter(|(_, k)| k.info.leader == self.broker);
        let own = wire::Leaders {
            leaders: own.map(|(group, k)| to_wire(*group, k)).collect(),
            whole: true,
        };
        peer.send(0, Body::Leaders(own));
    }

    /// Leaderships this broker has gained.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Changes whenever any leader does.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }
}

/// `claimed` is none until the peer has spoken.
fn may_lead(claimed: Option<&Claimed>, group: GroupId, epoch: i32) -> bool {
    claimed.is_none_or(|claimed| claimed.get(&group).is_some_and(|e| *e >= epoch))
}

fn to_wire(group: GroupId, known: &Known) -> wire::Leader {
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

    fn hear(table: &LeaderTable, from: BrokerId, led: Option<LeaderInfo>, whole: bool) {
        let leaders = led.map(|led| report(led, &[])).into_iter().collect();
        table.received(from, &wire::Leaders { leaders, whole });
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
        let hear = |led: LeaderInfo, ids: &[i32]| -> Option<Vec<i32>> {
            let (leaders, whole) = (vec![report(led, ids)], false);
            table.received(led.leader, &wire::Leaders { leaders, whole });
            in_sync()
        };
        assert_eq!(hear(led(2, 5), &[2, 1, 3]), Some(vec![2, 1, 3]));
        assert_eq!(hear(led(2, 5), &[2, 1]), Some(vec![2, 1]));
        assert_eq!(hear(led(3, 4), &[3]), Some(vec![2, 1]), "an older epoch");
        table.observed(GROUP, Some(led(1, 6)));
        assert_eq!(in_sync(), Some(vec![2, 1]), "inherited by this broker");
        assert_eq!(hear(led(3, 7), &[]), None, "an older build reports none");
    }

    #[test]
    fn a_leader_on_the_disk_counts_until_it_says_that_it_leads_no_more() {
        let table = table();
        table.remembered(GROUP, LED);
        hear(&table, BrokerId(3), None, true);
        hear(&table, LED.leader, Some(LED), true);
        assert_eq!(table.get(GROUP), Some(LED));
        hear(&table, LED.leader, None, true);
        assert_eq!(table.get(GROUP), None);
        // Nor does one of before count then.
        let before = LeaderInfo {
            leader: BrokerId(3),
            epoch: 4,
        };
        hear(&table, before.leader, Some(before), false);
        assert_eq!(table.get(GROUP), None);
    }

    #[test]
    fn a_leader_may_have_said_so_before_the_replica_is_opened() {
        let table = table();
        hear(&table, LED.leader, None, true);
        table.remembered(GROUP, LED);
        assert_eq!(table.get(GROUP), None);
    }

    #[test]
    fn a_list_that_is_older_than_a_leadership_is_made_up_for() {
        let table = table();
        table.observed(GROUP, Some(LED));
        hear(&table, LED.leader, None, true);
        hear(&table, LED.leader, Some(LED), false);
        assert_eq!(table.get(GROUP), Some(LED));
    }
}
