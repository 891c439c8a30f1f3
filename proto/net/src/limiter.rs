//! Limits the number of a port's connections, and the time for which each may be idle.
//!
//! A connection is idle unless its owner has marked it [busy](Activity::busy), which it does only
//! once the other side has sent something complete and acceptable. So the idle timeout also bounds
//! handshakes and slowly sent requests.
//!
//! At the limit, a new connection replaces an idle one. If new connections were rejected instead,
//! a few silent ones would lock out health checks and brokers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// How long a new connection waits until the one that it replaces has released its descriptor.
const EVICTION_WAIT: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    IdleSince(Instant),
    /// With the number of [`Busy`] guards.
    Busy(usize),
    Evicted,
}

/// The connections of one port. The task that accepts them owns it.
pub struct ConnectionLimiter {
    /// The name of the limit in log messages.
    name: &'static str,
    idle_timeout: Duration,
    connections: Vec<(IpAddr, watch::Sender<State>)>,
    warned_at: Option<Instant>,
    preempts: bool,
}

/// Counts one connection until it is dropped.
pub struct Slot {
    state: watch::Receiver<State>,
    activity: Activity,
    idle_timeout: Duration,
}

/// A handle for reporting a connection's activity.
#[derive(Clone)]
pub struct Activity(watch::Sender<State>);

/// While it exists, its connection does not time out, and is evicted only by preemption.
pub struct Busy(Activity);

/// While it exists, its connection is idle although it has [`Busy`] guards.
pub struct Suspended {
    activity: Activity,
    guards: usize,
}

impl ConnectionLimiter {
    pub fn new(name: &'static str, idle_timeout: Duration) -> ConnectionLimiter {
        ConnectionLimiter {
            name,
            idle_timeout,
            connections: Vec::new(),
            warned_at: None,
            preempts: false,
        }
    }

    /// For a port where unauthenticated clients can stay busy: if no connection is idle, an address
    /// that holds more than half of them loses one to another address.
    #[must_use]
    pub fn with_preemption(mut self) -> ConnectionLimiter {
        self.preempts = true;
        self
    }

    /// Counts a new connection. If there are `max` already, an idle one is evicted first. Returns
    /// `None` if none can be evicted.
    pub async fn admit(&mut self, address: IpAddr, max: usize) -> Option<Slot> {
        self.connections.retain(|(_, state)| !state.is_closed());
        let address = address.to_canonical();
        if self.connections.len() >= max {
            self.warn(max);
            let evicted = self.evict().or_else(|| self.preempt(address))?;
            let _ = timeout(EVICTION_WAIT, evicted.closed()).await;
        }
        let (sender, state) = watch::channel(State::IdleSince(Instant::now()));
        self.connections.push((address, sender.clone()));
        Some(Slot {
            state,
            activity: Activity(sender),
            idle_timeout: self.idle_timeout,
        })
    }

    /// Evicts the longest-idle connection of the address that has the most idle ones, so that a
    /// flood from one address displaces only its own connections.
    fn evict(&self) -> Option<&watch::Sender<State>> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        let mut idle = Vec::new();
        for (address, state) in &self.connections {
            if let State::IdleSince(since) = *state.borrow() {
                *counts.entry(*address).or_default() += 1;
                idle.push((address, since, state));
            }
        }
        idle.sort_by_key(|(address, since, _)| (Reverse(counts[*address]), *since));
        // A connection may have become busy meanwhile.
        idle.into_iter().map(|(.., state)| state).find(|state| {
            state.send_if_modified(|state| {
                let is_idle = matches!(state, State::IdleSince(_));
                if is_idle {
                    *state = State::Evicted;
                }
                is_idle
            })
        })
    }

    /// Evicts the newest connection of an address, other than `newcomer`, that holds a majority.
    fn preempt(&self, newcomer: IpAddr) -> Option<&watch::Sender<State>> {
        if !self.preempts {
            return None;
        }
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for (address, _) in &self.connections {
            *counts.entry(*address).or_default() += 1;
        }
        let (_, state) = self.connections.iter().rfind(|(address, _)| {
            *address != newcomer && counts[address] * 2 > self.connections.len()
        })?;
        state.send_replace(State::Evicted);
        Some(state)
    }

    fn warn(&mut self, max: usize) {
        if self
            .warned_at
            .is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
        {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                "{} is reached with {max} connections; new connections replace idle ones, or are \
                 closed if none is idle",
                self.name
            );
        }
    }
}

impl Slot {
    pub fn activity(&self) -> Activity {
        self.activity.clone()
    }

    /// Says why [`Slot::expired`] has returned.
    pub fn expiry_reason(&self) -> String {
        match *self.state.borrow() {
            State::Evicted => "the port has reached its limit of connections".to_owned(),
            _ => format!(
                "the client has completed no request for {:?}",
                self.idle_timeout
            ),
        }
    }

    /// Waits until the connection must be closed because it timed out or was evicted. Cancel-safe.
    pub async fn expired(&mut self) {
        loop {
            let state = *self.state.borrow_and_update();
            // The slot holds a sender, so waiting for a change cannot fail.
            let changed = self.state.changed();
            match state {
                State::Evicted => return,
                State::Busy(_) => drop(changed.await),
                State::IdleSince(since) => tokio::select! {
                    biased;
                    _ = changed => {}
                    () = sleep_until(since + self.idle_timeout) => return,
                },
            }
        }
    }
}

impl Activity {
    /// Marks the connection busy. The idle timeout starts again when the last guard is dropped.
    #[must_use]
    pub fn busy(&self) -> Busy {
        self.0.send_modify(|state| match state {
            State::IdleSince(_) => *state = State::Busy(1),
            State::Busy(guards) => *guards += 1,
            State::Evicted => {}
        });
        Busy(self.clone())
    }

    /// The guards must outlive the result, unless the connection ends.
    #[must_use]
    pub fn suspend(&self) -> Suspended {
        let mut guards = 0;
        self.0.send_modify(|state| {
            if let State::Busy(count) = *state {
                (guards, *state) = (count, State::IdleSince(Instant::now()));
            }
        });
        let activity = self.clone();
        Suspended { activity, guards }
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        self.activity.0.send_modify(|state| match state {
            State::IdleSince(_) if self.guards > 0 => *state = State::Busy(self.guards),
            State::Busy(guards) => *guards += self.guards,
            State::IdleSince(_) | State::Evicted => {}
        });
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| match state {
            State::Busy(1) => *state = State::IdleSince(Instant::now()),
            State::Busy(guards) => *guards -= 1,
            State::IdleSince(_) | State::Evicted => {}
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const IDLE: Duration = Duration::from_secs(30);

    async fn admit(limiter: &mut ConnectionLimiter, host: u8, max: usize) -> Option<Slot> {
        limiter.admit([127, 0, 0, host].into(), max).await
    }

    fn is_expired(slot: &mut Slot) -> bool {
        slot.expired().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn only_idle_time_counts() {
        let mut limiter = ConnectionLimiter::new("a limit", IDLE);
        let mut slot = admit(&mut limiter, 1, 1).await.expect("a free slot");
        let (first, second) = (slot.activity().busy(), slot.activity().busy());
        drop(first);
        assert!(timeout(IDLE * 100, slot.expired()).await.is_err());
        drop(second);
        let idle_since = Instant::now();
        slot.expired().await;
        assert_eq!(idle_since.elapsed(), IDLE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_evicts_its_own_idle_connections() {
        let mut limiter = ConnectionLimiter::new("a limit", IDLE);
        let mut slots = Vec::new();
        for host in [1, 2, 2, 2, 2] {
            slots.push(admit(&mut limiter, host, 5).await.expect("a free slot"));
        }
        let _busy = slots[1].activity().busy();
        let _new = admit(&mut limiter, 2, 5).await.expect("a replacement");
        let expired: Vec<bool> = slots.iter_mut().map(is_expired).collect();
        assert_eq!(expired, [false, false, true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_cannot_keep_others_out_by_staying_busy() {
        let mut limiter = ConnectionLimiter::new("a limit", IDLE).with_preemption();
        let mut slots = Vec::new();
        for host in [1, 1, 2] {
            slots.push(admit(&mut limiter, host, 3).await.expect("a free slot"));
        }
        let _busy: Vec<Busy> = slots.iter().map(|slot| slot.activity().busy()).collect();
        assert!(admit(&mut limiter, 1, 3).await.is_none());
        assert!(admit(&mut limiter, 3, 3).await.is_some());
        let expired: Vec<bool> = slots.iter_mut().map(is_expired).collect();
        assert_eq!(expired, [false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_is_rejected_while_all_are_busy() {
        let mut limiter = ConnectionLimiter::new("a limit", IDLE);
        let slot = admit(&mut limiter, 1, 1).await.expect("a free slot");
        let _busy = slot.activity().busy();
        assert!(admit(&mut limiter, 2, 1).await.is_none());
        drop(slot);
        assert!(admit(&mut limiter, 2, 1).await.is_some());
    }
}
