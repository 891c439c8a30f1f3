//! Whether a replica may tell a consumer that its log ends where it does.
//!
//! A leader that was replaced without noticing, or a follower that was paused, lacks acknowledged
//! records. Consumers such as `kcat -e` stop at the first empty response.

use crate::group::lease::LEADER_LEASE;
use crate::partition::Partition;
use crate::tasks;
use parking_lot::Mutex;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::time::Instant;

/// A lease that is in use is renewed at this age, so that fetches do not wait for renewals.
const RENEW_AFTER: Duration = Duration::from_millis(125);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// What a follower has learned from its leader since its process was last interrupted.
#[derive(Default)]
pub struct EndCheck(Mutex<CheckState>);

#[derive(Default)]
struct CheckState {
    /// When the request was sent, the leader epoch then, and the last index of the leader's log.
    result: Option<(Instant, i32, u64)>,
    in_flight: bool,
}

impl Partition {
    /// Whether this replica leads in `epoch` and no other leader can have been elected yet. Does not
    /// wait; see [`crate::Node::confirm_leaders`].
    pub fn holds_lease(&self, epoch: i32) -> bool {
        let age = self.lease_age(epoch);
        if (RENEW_AFTER..LEADER_LEASE).contains(&age) {
            for replica in self.group.replicas().iter() {
                self.transport.renew_lease(*replica);
            }
        }
        age < LEADER_LEASE
    }

    /// The time since a majority was last bound to this leader.
    pub(crate) fn lease_age(&self, epoch: i32) -> Duration {
        let transport = &self.transport;
        let acked_at = self.group.inspect_partition(|raft| {
            raft.quorum_ack_time_with(Instant::now(), transport.leases.extender())
        });
        let leads = self.group.leader() == (Some(transport.identity.broker), epoch);
        let acked_at = acked_at.filter(|_| leads);
        acked_at.map_or(Duration::MAX, |at| transport.interruptions.age(at))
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
        if let Some((sent, request_epoch, index)) = checked.result
            && sent >= resumed
        {
            let has_applied = self.group.machine.applied_index() >= index;
            // A later leader may have truncated the log below that index, and is asked again.
            if has_applied || request_epoch == epoch {
                return has_applied;
            }
        }
        let leader = leader.and_then(|id| self.transport.peer(id));
        if let Some(leader) = leader
            && !std::mem::replace(&mut checked.in_flight, true)
        {
            let (check, group) = (self.end_check.clone(), self.group.id.0);
            tasks::spawn(async move {
                let sent = Instant::now();
                let request = Body::Barrier(wire::Barrier {});
                let reply = leader.request(group, request, CHECK_TIMEOUT).await;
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
