//! Confirms that replicas still lead, for example before they report the ends of their logs.

use super::Node;
use crate::boxed;
use crate::group::lease::LEADER_LEASE;
use crate::partition::Partition;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_proto_peer::peer::{Barrier, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::time::timeout;

/// How long a fetch waits for broker leases before it asks the followers of each partition.
const RENEWAL_WAIT: Duration = Duration::from_millis(50);
/// How long a fetch waits for those followers. This also delays its records from other partitions.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);

impl Node {
    /// Whether another broker leads `group`, and a majority confirms that now.
    #[boxed]
    pub async fn confirm_other_leader(&self, group: GroupId) -> bool {
        let leader = self.leader_of(group);
        let Some(peer) = leader.and_then(|info| self.shared().transport.peer(info.leader)) else {
            return false;
        };
        let request = Body::Barrier(Barrier {});
        let reply = peer.request(group.0, request, CONFIRMATION_WAIT).await;
        matches!(reply, Ok(Body::BarrierReply(_)))
    }

    /// Confirms for each replica that it still leads in the given epoch. Renews the broker leases,
    /// and asks the followers of only those partitions that the leases do not cover.
    #[boxed]
    pub async fn confirm_leaders(&self, led: &[(&Partition, i32)]) -> Vec<bool> {
        let transport = &self.shared().transport;
        let holds =
            |(partition, epoch): &(&Partition, i32)| partition.lease_age(*epoch) < LEADER_LEASE;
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
                || group.has_live_majority()
                    && group.confirm_leader_within(epoch, CONFIRMATION_WAIT).await
        };
        let mut confirmations = Vec::with_capacity(led.len());
        for one in led {
            confirmations.push(confirm(one));
        }
        join_all(confirmations).await
    }
}
