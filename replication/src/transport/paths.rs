//! Exchanges the brokers' reports of their paths, and keeps the [`Connectivity`] that follows from them.

use super::{Peer, Transport};
use crate::connectivity::{Connectivity, NetworkFault, PathState, Report};
use crate::ids::BrokerId;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body, path::State};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Brokers notice the start or the failure of a peer at different times, which looks like a broken pair.
/// A fault is reported once it has lasted for the suspicion timeout and this long.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// Far more than a cluster has brokers. It bounds the work that a corrupt report causes.
const PATHS_MAX: usize = 2_000;

#[derive(Default)]
pub struct Paths {
    /// The last report of each peer. It counts only while that peer is alive.
    received: Mutex<BTreeMap<BrokerId, Arc<Report>>>,
    /// The lock keeps the reports on each connection in order.
    sent: Mutex<Arc<Report>>,
    current: ArcSwap<Connectivity>,
    fault_times: Mutex<BTreeMap<NetworkFault, Instant>>,
    /// Notified when any broker has lost a peer. Elections wait for that, so it is not left to the
    /// next heartbeat.
    pub lost_peer: Notify,
}

impl Transport {
    pub fn connectivity(&self) -> arc_swap::Guard<Arc<Connectivity>> {
        self.paths.current.load()
    }

    /// Whether this broker or one of its live peers reaches `id`.
    pub fn is_up(&self, id: BrokerId) -> bool {
        let vouches = |(peer, report): (&BrokerId, &Arc<Report>)| {
            *peer != self.identity.broker && report.contains_key(&id) && self.is_alive(*peer)
        };
        self.is_alive(id) || {
            let all = self.connectivity();
            all.up().contains(&id) && all.reports().iter().any(vouches)
        }
    }

    /// The faults of the network that have lasted long enough to be reported.
    pub fn network_faults(&self) -> Vec<NetworkFault> {
        let times = self.paths.fault_times.lock();
        let settled = times
            .iter()
            .filter(|(_, since)| since.elapsed() >= self.timing.suspicion + SETTLING_TIME);
        settled.map(|(fault, _)| *fault).collect()
    }

    /// The peers that have sound paths to this broker and to `target`.
    pub(super) fn intermediaries(&self, target: BrokerId) -> Vec<BrokerId> {
        self.connectivity()
            .intermediaries(self.identity.broker, target)
    }

    /// Sends this broker's report if it has changed, and combines it with those of the live peers.
    /// Returns whether any report has changed. Only one task may call this.
    pub(crate) fn refresh_connectivity(&self) -> bool {
        let peers = self.peers();
        let states = peers.iter().map(|peer| (peer.id, peer.path_state()));
        let own = Arc::new(Report::from_iter(
            states.filter(|(_, state)| *state != PathState::Down),
        ));
        if std::mem::replace(&mut *self.paths.sent.lock(), own.clone()) != own {
            peers.iter().for_each(|peer| self.send_report(peer));
        }
        let mut reports = {
            let received = self.paths.received.lock();
            let reporting = peers
                .iter()
                .filter(|peer| own.contains_key(&peer.id) && peer.has_sent_hello());
            BTreeMap::from_iter(
                reporting.filter_map(|peer| Some((peer.id, received.get(&peer.id)?.clone()))),
            )
        };
        reports.insert(self.identity.broker, own);
        if *self.connectivity().reports() == reports {
            return false;
        }
        let all = Connectivity::of(reports);
        let mut times = self.paths.fault_times.lock();
        let since = |fault: &NetworkFault| {
            (
                *fault,
                times.get(fault).copied().unwrap_or_else(Instant::now),
            )
        };
        *times = all.faults().iter().map(since).collect();
        self.paths.current.store(Arc::new(all));
        true
    }

    pub(super) fn send_report(&self, peer: &Peer) {
        let report = self.paths.sent.lock();
        peer.send(0, Body::Paths(to_wire(&report)));
    }

    pub(super) fn receive_report(&self, from: BrokerId, paths: &wire::Paths) {
        let report = Arc::new(from_wire(paths));
        let before = self.paths.received.lock().insert(from, report.clone());
        if before.is_some_and(|before| before.keys().any(|peer| !report.contains_key(peer))) {
            self.paths.lost_peer.notify_one();
        }
    }
}

fn to_wire(report: &Report) -> wire::Paths {
    let path = |(peer, state): (&BrokerId, &PathState)| {
        let state = match state {
            PathState::Down => return None,
            PathState::Tunnelled => State::Tunnelled,
            PathState::Lossy => State::Lossy,
            PathState::Doubtful => State::Doubtful,
            PathState::Good => State::Good,
        };
        Some(wire::Path {
            peer: peer.0,
            state: state.into(),
        })
    };
    wire::Paths {
        paths: report.iter().filter_map(path).collect(),
    }
}

fn from_wire(paths: &wire::Paths) -> Report {
    let state = |path: &wire::Path| match path.state() {
        State::Tunnelled => PathState::Tunnelled,
        State::Lossy => PathState::Lossy,
        State::Doubtful => PathState::Doubtful,
        State::Good => PathState::Good,
    };
    paths
        .paths
        .iter()
        .take(PATHS_MAX)
        .map(|path| (BrokerId(path.peer), state(path)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::PathState::*;
    use super::*;

    #[test]
    fn a_report_survives_its_message() {
        let report = Report::from_iter((0..).map(BrokerId).zip([Tunnelled, Lossy, Doubtful, Good]));
        assert_eq!(from_wire(&to_wire(&report)), report);
    }
}
