//! How a new data directory becomes part of a cluster: it helps to form one, or it is admitted.
//!
//! Until then it handles no request of the metadata group, and its broker opens no other replica,
//! because an earlier directory of the same broker may have made promises that this one does not
//! know. Only if no seed broker has met a cluster can there be no such promises.

use crate::ids::BrokerId;
use crate::status::StatusCell;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An operator's command repeats its request, so one that has failed or was interrupted leaves no
/// consent behind.
const REQUEST_LIFETIME: Duration = Duration::from_secs(1);

/// The standing of this broker's data directory.
pub struct Formation {
    status: Arc<StatusCell>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The other seed brokers; `None` if this broker may not help to form a cluster.
    other_seeds: Option<BTreeSet<BrokerId>>,
    has_met_cluster: bool,
    /// The peers whose latest hello allowed the formation of a cluster.
    willing: BTreeSet<BrokerId>,
    /// The members of a cluster that can admit this directory.
    sponsors: BTreeSet<BrokerId>,
    /// When an operator last requested a formation.
    requested: Option<Instant>,
}

/// What a peer has said about itself in a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerStanding {
    /// It belongs to no cluster, and would help to form one.
    Willing,
    /// It belongs to no cluster, and does not help to form one.
    Unwilling,
    /// It belongs to a cluster.
    Member,
}

impl Formation {
    /// The standing of a directory that is not new.
    pub fn new(status: Arc<StatusCell>) -> Formation {
        Formation {
            status,
            state: Mutex::default(),
        }
    }

    /// Marks the directory as new. Call before any connection is made. `other_seeds` is `None` if
    /// this broker may not help to form a cluster.
    pub fn begin(&self, other_seeds: Option<BTreeSet<BrokerId>>) {
        let mut state = self.state.lock();
        state.other_seeds = other_seeds;
        let may_form = state.missing_seeds().is_some();
        self.status
            .update(|facts| (facts.is_new, facts.may_form) = (true, may_form));
    }

    /// The directory has been admitted.
    pub fn end(&self) {
        self.status.update(|facts| facts.is_new = false);
    }

    fn is_new(&self) -> bool {
        self.status.facts().is_new
    }

    /// Records that an earlier run has met a cluster. Call before [`Formation::begin`].
    pub fn record_cluster(&self) {
        self.state.lock().has_met_cluster = true;
    }

    pub fn has_met_cluster(&self) -> bool {
        self.state.lock().has_met_cluster
    }

    /// Whether this broker tells its peers not to form a cluster.
    pub fn forbids_formation(&self) -> bool {
        let state = self.state.lock();
        state.has_met_cluster || self.is_new() && state.other_seeds.is_none()
    }

    pub fn record_peer(&self, peer: BrokerId, standing: PeerStanding) {
        let mut state = self.state.lock();
        state.willing.remove(&peer);
        state.sponsors.remove(&peer);
        match standing {
            PeerStanding::Willing => drop(state.willing.insert(peer)),
            PeerStanding::Unwilling => {}
            PeerStanding::Member => {
                state.has_met_cluster = true;
                self.status.update(|facts| facts.may_form = false);
                state.sponsors.insert(peer);
            }
        }
    }

    /// Records an operator's request for a formation.
    pub fn request(&self) {
        self.state.lock().requested = Some(Instant::now());
    }

    pub fn is_requested(&self) -> bool {
        let requested = self.state.lock().requested;
        requested.is_some_and(|at| at.elapsed() < REQUEST_LIFETIME)
    }

    pub fn other_seeds(&self) -> BTreeSet<BrokerId> {
        self.state.lock().other_seeds.clone().unwrap_or_default()
    }

    pub fn sponsors(&self) -> Vec<BrokerId> {
        self.state.lock().sponsors.iter().copied().collect()
    }

    /// The other seed brokers that have not agreed to form a cluster; `None` if this broker does
    /// not help to form one.
    pub fn missing_seeds(&self) -> Option<Vec<BrokerId>> {
        self.state.lock().missing_seeds()
    }

    /// Makes the new directory a founder of a cluster, if all seed brokers agree. `enter` then runs
    /// before the directory stops being new. Returns false if the directory is still new.
    pub fn try_found(&self, enter: impl FnOnce()) -> bool {
        let state = self.state.lock();
        if self.is_new() && state.missing_seeds().is_some_and(|seeds| seeds.is_empty()) {
            enter();
            self.end();
        }
        !self.is_new()
    }
}

impl State {
    fn missing_seeds(&self) -> Option<Vec<BrokerId>> {
        let seeds = self
            .other_seeds
            .as_ref()
            .filter(|_| !self.has_met_cluster)?;
        Some(seeds.difference(&self.willing).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_seed() -> Formation {
        let formation = Formation::new(Arc::default());
        formation.begin(Some([BrokerId(2), BrokerId(3)].into()));
        formation.record_peer(BrokerId(2), PeerStanding::Willing);
        formation
    }

    #[test]
    fn a_cluster_is_founded_only_if_every_seed_is_willing() {
        let formation = new_seed();
        assert!(!formation.try_found(|| unreachable!()));
        formation.record_peer(BrokerId(3), PeerStanding::Unwilling);
        assert!(!formation.try_found(|| unreachable!()));
        formation.record_peer(BrokerId(3), PeerStanding::Willing);
        assert!(formation.try_found(|| {}) && !formation.is_new());
    }

    #[test]
    fn a_directory_that_has_met_any_member_founds_no_cluster() {
        let formation = new_seed();
        formation.record_peer(BrokerId(3), PeerStanding::Willing);
        formation.record_peer(BrokerId(4), PeerStanding::Member);
        assert!(!formation.try_found(|| unreachable!()) && formation.forbids_formation());
        assert_eq!(formation.sponsors(), [BrokerId(4)]);
    }
}
