//! Who leads which group, in the whole cluster: leaders tell all brokers of themselves.

use crate::ids::BrokerId;
use crate::node::LeaderInfo;
use crate::transport::{Peer, Transport};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tidelog_proto::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::sync::watch;

/// The epochs in which one peer says it leads.
type Claimed = HashMap<GroupId, i32>;

/// The newest leader that is known of a group.
#[derive(Clone, Copy)]
struct Known {
    info: LeaderInfo,
    /// It has said since that it leads no more, as one does that was started again.
    has_left: bool,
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
        })
    }

    /// None that is known to have left. A client that is told of it after another broker has told of
    /// its successor goes back to it, and librdkafka may then stay there for good.
    pub fn get(&self, group: GroupId) -> Option<LeaderInfo> {
        let known = self.leaders.read().get(&group).copied()?;
        (!known.has_left).then_some(known.info)
    }

    /// A local replica was opened, and has this leader on its disk.
    pub fn remembered(&self, group: GroupId, leader: LeaderInfo) {
        // Held, so that what the leader says meanwhile finds it in the table.
        let claims = self.claims.read();
        if may_lead(claims.get(&leader.leader), group, leader.epoch) {
            self.learn(group, leader);
        }
    }

    /// A local replica saw its leader change. When it is this broker, the others are told.
    pub fn observed(&self, group: GroupId, leader: Option<LeaderInfo>) {
        let Some(leader) = leader else {
            // Somebody may have to be elected.
            self.version.send_modify(|v| *v += 1);
            return;
        };
        if self.learn(group, leader) && leader.leader == self.broker {
            self.changes.fetch_add(1, Ordering::Relaxed);
            let news = Body::Leaders(wire::Leaders {
                leaders: vec![to_wire(group, leader)],
                whole: false,
            });
            if let Some(transport) = self.transport.upgrade() {
                for peer in transport.peers() {
                    peer.send(0, news.clone());
                }
            }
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
        if let Some(transport) = self.transport.upgrade() {
            for peer in transport.peers() {
                self.tell_own(&peer);
            }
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
            self.learn(
                GroupId(leader.group),
                LeaderInfo {
                    leader: BrokerId(leader.leader),
                    epoch: leader.epoch,
                },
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

    fn learn(&self, group: GroupId, leader: LeaderInfo) -> bool {
        let mut leaders = self.leaders.write();
        // One leader an epoch: an equal or older epoch is no news. But a replica may hear of a new
        // leader before that one's list comes, which was made before it led.
        let is_news = |known: &Known| {
            known.info.epoch < leader.epoch || known.has_left && known.info == leader
        };
        if !leaders.get(&group).is_none_or(is_news) {
            return false;
        }
        let known = Known {
            info: leader,
            has_left: false,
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
            leaders: own.map(|(group, k)| to_wire(*group, k.info)).collect(),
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

fn to_wire(group: GroupId, leader: LeaderInfo) -> wire::Leader {
    wire::Leader {
        group: group.0,
        leader: leader.leader.0,
        epoch: leader.epoch,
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
        let leaders = led.map(|led| to_wire(GROUP, led)).into_iter().collect();
        table.received(from, &wire::Leaders { leaders, whole });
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
