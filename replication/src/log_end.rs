//! Whether a replica may tell a consumer that its log ends where it does.
//!
//! A leader that was replaced without noticing, or a follower that was paused, lacks acknowledged
//! records. Consumers such as `kcat -e` stop at the first empty response.

use crate::boxed;
use crate::lease::COUNTED_ON;
use crate::node::Node;
use crate::partition::Partition;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_proto::peer::{self as wire, message::Body};
use tokio::time::{Instant, timeout};

/// A lease that is in use is renewed at this age, so that fetches do not wait for renewals.
const RENEW_AFTER: Duration = Duration::from_millis(125);
/// How long a fetch waits for broker leases before it asks the followers of each partition.
const RENEWAL_WAIT: Duration = Duration::from_millis(50);
/// How long a fetch waits for those followers. This also delays its records from other partitions.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);
const CHECK_LIMIT: Duration = Duration::from_secs(2);

/// What a follower has learned from its leader since its process was last interrupted.
#[derive(Default)]
pub struct EndCheck(Mutex<Checked>);

#[derive(Default)]
struct Checked {
    /// When the request was sent, the leader epoch then, and the last index of the leader's log.
    result: Option<(Instant, i32, u64)>,
    in_flight: bool,
}

impl Partition {
    /// Whether this replica leads in `epoch` and no other leader can have been elected yet. Does not
    /// wait; see [`Node::confirm_leaders`].
    pub fn holds_lease(&self, epoch: i32) -> bool {
        let age = self.lease_age(epoch);
        if (RENEW_AFTER..COUNTED_ON).contains(&age) {
            for replica in self.group.replicas().iter() {
                self.transport.renew_lease(*replica);
            }
        }
        age < COUNTED_ON
    }

    /// The time since a majority was last bound to this leader.
    fn lease_age(&self, epoch: i32) -> Duration {
        let transport = &self.transport;
        let followed = self
            .group
            .look(|raft| raft.followed_with(Instant::now(), transport.leases.extender()));
        let leads = self.group.leader() == (Some(transport.identity.broker), epoch);
        let followed = followed.filter(|_| leads);
        followed.map_or(Duration::MAX, |at| transport.interruptions.age(at))
    }

    /// Whether this follower has applied all that its leader had after the last interruption of this
    /// process. Asks the leader if that is not known: the messages that arrive first after an
    /// interruption are old.
    pub(crate) fn has_checked_end(&self) -> bool {
        let Some(resumed) = self.transport.interruptions.resumed() else {
            return true;
        };
        let mut checked = self.end_check.0.lock();
        let (leader, epoch) = self.group.leader();
        if let Some((sent, asked_in, index)) = checked.result
            && sent >= resumed
        {
            let has_applied = self.group.machine.applied_index() >= index;
            // A later leader may have truncated the log below that index, and is asked again.
            if has_applied || asked_in == epoch {
                return has_applied;
            }
        }
        let leader = leader.and_then(|id| self.transport.peer(id));
        if let Some(leader) = leader
            && !std::mem::replace(&mut checked.in_flight, true)
        {
            let (check, group) = (self.end_check.clone(), self.group.id.0);
            tokio::spawn(async move {
                let sent = Instant::now();
                let request = Body::Barrier(wire::Barrier {});
                let reply = leader.request(group, request, CHECK_LIMIT).await;
                let mut checked = check.0.lock();
                if let Ok(Body::BarrierReply(reply)) = reply {
                    checked.result = Some((sent, epoch, reply.index));
                }
                checked.in_flight = false;
            });
        }
        false
    }
}

impl Node {
    /// Confirms for each replica that it still leads in the given epoch. Renews the broker leases,
    /// and asks the followers of only those partitions that the leases do not cover.
    #[boxed]
    pub async fn confirm_leaders(&self, led: &[(&Partition, i32)]) -> Vec<bool> {
        let transport = &self.shared().transport;
        let holds =
            |(partition, epoch): &(&Partition, i32)| partition.lease_age(*epoch) < COUNTED_ON;
        let mut followers = BTreeSet::new();
        for (partition, _) in led {
            followers.extend(partition.group.replicas().iter().copied());
        }
        for follower in &followers {
            transport.renew_lease(*follower);
        }
        let renewed = async {
            loop {
                let next = transport.leases.renewed.notified();
                let waits = followers
                    .iter()
                    .any(|f| transport.leases.expects_renewal(*f));
                if !waits || led.iter().all(holds) {
                    return;
                }
                next.await;
            }
        };
        let _ = timeout(RENEWAL_WAIT, renewed).await;
        let confirm = async |one: &(&Partition, i32)| {
            let (group, epoch) = (&one.0.group, one.1);
            holds(one)
                || group.has_living_majority()
                    && group.confirm_leader_within(epoch, CONFIRMATION_WAIT).await
        };
        let mut confirmations = Vec::with_capacity(led.len());
        for one in led {
            confirmations.push(confirm(one));
        }
        join_all(confirmations).await
    }
}
