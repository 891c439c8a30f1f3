//! Remembers authenticators for as long as their times would be accepted.

use crate::principal::Principal;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};

/// By how much the clocks of a client, the KDC and the server may differ.
pub(crate) const SKEW_SECONDS: i64 = 300;
const SWEEP_SECONDS: u64 = 10;

/// An authenticator's time, and the end of its verified checksum.
pub(crate) type Stamp = (i64, [u8; 12]);

#[derive(Debug, Default)]
struct Client {
    seen: BTreeSet<Stamp>,
    /// The time of the newest authenticator that was evicted. None up to that time is accepted.
    floor: i64,
}

#[derive(Debug, Default)]
struct State {
    clients: HashMap<Principal, Client>,
    count: usize,
    swept_at: i64,
}

/// A full cache accepts no replay either. It narrows the accepted times of the client that has the most
/// entries, so that one client cannot lock the others out.
#[derive(Debug)]
pub struct ReplayCache {
    capacity: usize,
    state: Mutex<State>,
}

impl ReplayCache {
    /// An entry takes about 50 bytes.
    pub fn new(capacity: usize) -> ReplayCache {
        ReplayCache {
            capacity,
            state: Mutex::default(),
        }
    }

    /// Returns whether the authenticator is certain to be new.
    pub(crate) fn insert(&self, client: &Principal, stamp: Stamp, now: i64) -> bool {
        let state = &mut *self.state.lock();
        if now.abs_diff(state.swept_at) >= SWEEP_SECONDS {
            // The margin is for a concurrent call that has read the clock a little earlier.
            let oldest = now - SKEW_SECONDS - SWEEP_SECONDS as i64;
            state.clients.retain(|_, client| {
                client.seen = client.seen.split_off(&(oldest, [0; 12]));
                !client.seen.is_empty() || client.floor >= oldest
            });
            state.count = state.clients.values().map(|client| client.seen.len()).sum();
            state.swept_at = now;
        }
        let own = state.clients.entry(client.clone()).or_default();
        if stamp.0 <= own.floor || !own.seen.insert(stamp) {
            return false;
        }
        state.count += 1;
        if state.count > self.capacity
            && let Some(largest) = state
                .clients
                .values_mut()
                .max_by_key(|client| client.seen.len())
            && let Some((time, _)) = largest.seen.pop_first()
        {
            largest.floor = time;
            state.count -= 1;
        }
        true
    }
}
