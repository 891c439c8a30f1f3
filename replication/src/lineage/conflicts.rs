//! The peers whose history conflicts with this broker's, and why this broker has halted.

use crate::ids::BrokerId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A conflict that no handshake has confirmed for this long has ended. A running broker repeats its
/// handshake several times per second.
const LIFETIME: Duration = Duration::from_secs(10);
/// Any host that reaches the peer port can cause a report.
const REPORTS_MAX: usize = 256;

/// Why a broker has stopped taking part and serving, until it is restarted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    /// The directory is an older copy, on which the broker has not worked with a majority.
    OlderCopy,
    /// The directory has another history than the cluster. The text says how that has shown.
    Conflict(String),
}

/// A process that this broker does not work with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    pub broker: BrokerId,
    /// One sentence without its full stop. It may contain text from the peer.
    pub reason: String,
}

struct Report {
    reason: String,
    confirmed: Instant,
    /// When the process was last found at the peer's address, with a history that it has worked on.
    rival_at: Option<Instant>,
}

#[derive(Default)]
pub struct Conflicts {
    /// By broker and peer address, because two processes may have one id.
    reports: Mutex<BTreeMap<(BrokerId, String), Report>>,
    on_rival: Notify,
    /// The peers that have seen a later state of this directory.
    witnesses: Mutex<BTreeSet<BrokerId>>,
    /// The first cause for which this broker has halted.
    pub halt: OnceLock<Halt>,
}

impl Conflicts {
    /// Records or confirms a conflict with the process at `address`, and logs a new one.
    pub fn report(&self, (broker, address): (BrokerId, &str), reason: &str, is_rival: bool) {
        let (key, now) = ((broker, address.to_owned()), Instant::now());
        let mut reports = self.reports.lock();
        reports.retain(|_, report| now - report.confirmed < LIFETIME);
        let earlier = reports.remove(&key);
        if reports.len() >= REPORTS_MAX {
            return;
        }
        if earlier.is_none() {
            tracing::error!("{reason}; see docs/runbooks/conflicting-copies.md");
        }
        let report = Report {
            reason: reason.to_owned(),
            confirmed: now,
            rival_at: is_rival.then_some(now).or(earlier.and_then(|r| r.rival_at)),
        };
        reports.insert(key, report);
        if is_rival {
            self.on_rival.notify_one();
        }
    }

    /// Records that the process at `address` has been accepted.
    pub fn resolve(&self, broker: BrokerId, address: &str) {
        self.reports.lock().remove(&(broker, address.to_owned()));
    }

    pub fn current(&self) -> Vec<Conflict> {
        let reports = self.reports.lock();
        let current = reports
            .iter()
            .filter(|(_, r)| r.confirmed.elapsed() < LIFETIME);
        let conflict = |((broker, _), report): (&(BrokerId, String), &Report)| Conflict {
            broker: *broker,
            reason: report.reason.clone(),
        };
        current.map(conflict).collect()
    }

    /// The peers at whose addresses brokers continue another history.
    pub fn rivals(&self) -> BTreeSet<BrokerId> {
        let is_rival = |report: &Report| report.rival_at.is_some_and(|at| at.elapsed() < LIFETIME);
        let reports = self.reports.lock();
        let rivals = reports.iter().filter(|(_, report)| is_rival(report));
        rivals.map(|((broker, _), _)| *broker).collect()
    }

    /// Waits until a rival is found or confirmed. Only one task may wait.
    pub async fn rival_found(&self) {
        self.on_rival.notified().await;
    }

    pub fn add_witness(&self, witness: BrokerId) {
        let mut witnesses = self.witnesses.lock();
        if witnesses.len() < REPORTS_MAX {
            witnesses.insert(witness);
        }
    }

    pub fn witnesses(&self) -> Vec<BrokerId> {
        self.witnesses.lock().iter().copied().collect()
    }
}
