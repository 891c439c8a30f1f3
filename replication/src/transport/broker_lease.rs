//! One lease between two brokers that covers all idle partitions which one leads and the other follows.
//!
//! A leader needs a lease to tell a consumer that there are no new records. Renewing it partition by
//! partition would cost a round of messages for every idle partition that a consumer polls.
//!
//! The leader's broker sends `RenewLease`. The follower's broker responds with a *generation*, and
//! from then on each of its replicas that follows that leader refuses votes for [`LEASE`], as if the
//! leader had sent it a message. A replica that is asked to vote, or wants to campaign, first *revokes*
//! its part: it waits out the last renewal, and the generation changes. A renewal therefore covers a
//! replica only if that replica has responded to the leader since the generation last changed. Elections
//! are delayed by one lease at most, however often the lease is renewed.
//!
//! [`LEASE`]: crate::raft::LEASE

use crate::ids::BrokerId;
use crate::tasks;
use crate::transport::Transport;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::sync::Notify;
use tokio::time::Instant;

/// No second request goes to a peer within this time.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The leases that this broker grants and holds.
pub struct BrokerLeases {
    /// Differs between the processes of a broker, which do not know each other's revocations.
    first_generation: u64,
    granted: Mutex<BTreeMap<BrokerId, Granted>>,
    held: Mutex<BTreeMap<BrokerId, Held>>,
    /// Notified when a renewal has succeeded or failed.
    pub renewed: Notify,
}

#[derive(Clone, Copy)]
struct Granted {
    generation: u64,
    renewed: Instant,
}

#[derive(Clone, Copy, Default)]
struct Held {
    period: Option<Period>,
    is_renewing: bool,
    /// The last renewal failed.
    has_failed: bool,
}

/// A period during which no replica has revoked the lease.
#[derive(Clone, Copy)]
struct Period {
    generation: u64,
    /// When the first response with this generation was received.
    since: Instant,
    /// When the request for the last such response was sent.
    until: Instant,
}

impl BrokerLeases {
    pub fn new(first_generation: u64) -> BrokerLeases {
        BrokerLeases {
            first_generation,
            granted: Mutex::default(),
            held: Mutex::default(),
            renewed: Notify::new(),
        }
    }

    /// Renews the lease of `leader`, and returns its generation.
    pub fn grant(&self, leader: BrokerId, now: Instant) -> u64 {
        let mut granted = self.granted.lock();
        let granted = granted.entry(leader).or_insert(Granted {
            generation: self.first_generation,
            renewed: now,
        });
        granted.renewed = granted.renewed.max(now);
        granted.generation
    }

    /// Withdraws one replica from the lease of `leader`. Returns the time of the last renewal that
    /// binds the replica.
    pub fn revoke(&self, leader: BrokerId) -> Option<Instant> {
        let mut granted = self.granted.lock();
        let granted = granted.get_mut(&leader)?;
        granted.generation = granted.generation.wrapping_add(1);
        Some(granted.renewed)
    }

    /// Records the response of `follower` to a renewal that was `sent`.
    pub fn record(&self, follower: BrokerId, generation: u64, sent: Instant, now: Instant) {
        let mut held = self.held.lock();
        let held = held.entry(follower).or_default();
        let same = held.period.filter(|period| period.generation == generation);
        held.period = Some(Period {
            generation,
            since: same.map_or(now, |period| period.since),
            until: sent,
        });
    }

    /// Returns a function that takes a follower and the send time of a message that its replica has
    /// acknowledged, and returns the latest time at which that replica was bound to this leader.
    /// The function holds a lock.
    pub fn extender(&self) -> impl Fn(BrokerId, Instant) -> Instant {
        let held = self.held.lock();
        move |follower, acked_at| {
            let period = held.get(&follower).and_then(|held| held.period);
            let covering = period.filter(|period| period.since < acked_at);
            covering.map_or(acked_at, |period| period.until.max(acked_at))
        }
    }

    /// Whether a renewal by `follower` is in flight and likely to succeed.
    pub fn expects_renewal(&self, follower: BrokerId) -> bool {
        let held = self.held.lock().get(&follower).copied();
        held.is_some_and(|held| held.is_renewing && !held.has_failed)
    }

    /// Returns false if a renewal is in flight already.
    fn begin_renewal(&self, follower: BrokerId) -> bool {
        let mut held = self.held.lock();
        !std::mem::replace(&mut held.entry(follower).or_default().is_renewing, true)
    }

    fn end_renewal(&self, follower: BrokerId, has_failed: bool) {
        if let Some(held) = self.held.lock().get_mut(&follower) {
            (held.is_renewing, held.has_failed) = (false, has_failed);
        }
        self.renewed.notify_waiters();
    }
}

impl Transport {
    /// Asks `follower` to renew its lease, unless a renewal is in flight or the peer is unreachable.
    pub fn renew_lease(self: &Arc<Self>, follower: BrokerId) {
        let Some(peer) = self.peer(follower).filter(|peer| peer.is_alive()) else {
            return;
        };
        if !self.leases.begin_renewal(follower) {
            return;
        }
        let transport = self.clone();
        tasks::spawn(async move {
            let sent = Instant::now();
            let request = Body::RenewLease(wire::RenewLease {});
            let reply = peer.request(0, request, RENEWAL_TIMEOUT).await;
            let leases = &transport.leases;
            if let Ok(Body::RenewLeaseReply(reply)) = &reply {
                leases.record(follower, reply.generation, sent, Instant::now());
            }
            leases.end_renewal(follower, reply.is_err());
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: BrokerId = BrokerId(1);
    const FOLLOWER: BrokerId = BrokerId(2);

    #[test]
    fn a_renewal_covers_only_replicas_that_responded_in_its_generation() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (leader, follower) = (BrokerLeases::new(0), BrokerLeases::new(70));
        let renew = |follower: &BrokerLeases, ms| {
            let generation = follower.grant(LEADER, at(ms + 1));
            leader.record(FOLLOWER, generation, at(ms), at(ms + 2));
        };
        assert_eq!(follower.revoke(LEADER), None);
        renew(&follower, 100);
        renew(&follower, 200);
        assert_eq!(leader.extender()(FOLLOWER, at(101)), at(101));
        assert_eq!(leader.extender()(FOLLOWER, at(150)), at(200));
        assert_eq!(follower.revoke(LEADER), Some(at(201)));
        renew(&follower, 300);
        renew(&follower, 400);
        assert_eq!(leader.extender()(FOLLOWER, at(150)), at(150));
        assert_eq!(leader.extender()(FOLLOWER, at(350)), at(400));
        let restarted = BrokerLeases::new(900);
        renew(&restarted, 500);
        assert_eq!(leader.extender()(FOLLOWER, at(350)), at(350));
    }

    #[test]
    fn fetches_do_not_wait_for_a_peer_that_ignores_renewals() {
        let leases = BrokerLeases::new(0);
        for (has_failed, expects_next) in [(true, false), (false, true)] {
            leases.begin_renewal(FOLLOWER);
            leases.end_renewal(FOLLOWER, has_failed);
            assert!(leases.begin_renewal(FOLLOWER) && !leases.begin_renewal(FOLLOWER));
            assert_eq!(leases.expects_renewal(FOLLOWER), expects_next);
        }
    }
}
