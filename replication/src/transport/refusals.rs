//! Detects that the cluster permanently rejects this broker.
//!
//! A broker whose data directory was wiped, or belongs to another cluster, is rejected by all peers
//! forever. Instead of appearing to wait for them, it exits and reports why.

use super::Identity;
use crate::ids::BrokerId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use tidelog_proto_peer::peer::refused::Kind;
use tokio::sync::watch;

pub struct Refusals {
    /// The peers that permanently reject this broker, with their reasons.
    by: Mutex<BTreeMap<BrokerId, (Kind, String)>>,
    /// The last reason logged for each peer that this broker rejected.
    told: Mutex<HashMap<i32, String>>,
    verdict: watch::Sender<Option<String>>,
    /// Number of seed brokers, including this one.
    brokers: usize,
}

impl Refusals {
    pub fn new(identity: &Identity) -> Refusals {
        Refusals {
            by: Mutex::default(),
            told: Mutex::default(),
            verdict: watch::Sender::new(None),
            brokers: identity.seeds.split(',').count(),
        }
    }

    pub fn verdict(&self) -> watch::Receiver<Option<String>> {
        self.verdict.subscribe()
    }

    /// Records that both sides accepted a connection with `peer`.
    pub fn welcomed(&self, peer: BrokerId) {
        self.by.lock().remove(&peer);
    }

    /// Records that this broker rejects `peer`. That counts against this broker only if the two
    /// belong to different clusters.
    pub fn refusing(&self, peer: BrokerId, kind: Kind, reason: &str) {
        if kind == Kind::OtherCluster {
            self.refused_by(peer, kind, reason);
        }
    }

    /// Records that `peer` rejects this broker or belongs to another cluster. A single peer may
    /// itself be at fault, so a majority must agree. In a cluster of two, the broker that holds the
    /// other's registration decides, but a cluster id mismatch cannot be decided.
    pub fn refused_by(&self, peer: BrokerId, kind: Kind, reason: &str) {
        let majority = self.brokers / 2 + 1;
        let needed = match kind {
            Kind::Other => return,
            Kind::LostData | Kind::Unregistered | Kind::TooOld => {
                majority.min(self.brokers - 1).max(1)
            }
            Kind::OtherCluster => majority,
        };
        let mut by = self.by.lock();
        by.insert(peer, (kind, reason.to_owned()));
        let same: Vec<String> = by
            .iter()
            .filter(|(_, (k, _))| *k == kind)
            .map(|(id, _)| id.to_string())
            .collect();
        if same.len() < needed {
            return;
        }
        let remedy = match kind {
            Kind::LostData => {
                "start it with its original data.dir; if that is lost, see \"When a disk is \
                 replaced\" in docs/operations.md"
            }
            Kind::Unregistered => {
                "the cluster continues without it; to add the machine again, start it with an \
                 empty data.dir and a new broker.id"
            }
            Kind::TooOld => "see \"Upgrades\" in docs/operations.md for how to change builds",
            _ => "check data.dir and seed.brokers of this broker",
        };
        let verdict = format!(
            "{reason} (handshake rejected with broker {}): {remedy}",
            same.join(", ")
        );
        self.verdict.send_replace(Some(verdict));
    }

    /// Whether rejecting `peer` for this reason should be logged. The peer retries several times
    /// per second.
    pub fn is_news(&self, peer: i32, reason: &str) -> bool {
        let mut told = self.told.lock();
        if told.get(&peer).is_some_and(|t| t == reason) {
            return false;
        }
        told.insert(peer, reason.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusals(seeds: &str) -> Refusals {
        Refusals::new(&Identity {
            broker: BrokerId(2),
            incarnation: 0,
            seeds: seeds.to_owned(),
            address: String::new(),
            metadata_version: 1,
        })
    }

    #[test]
    fn one_broker_alone_does_not_decide() {
        for kind in [
            Kind::LostData,
            Kind::Unregistered,
            Kind::TooOld,
            Kind::OtherCluster,
        ] {
            let of = refusals("1@a:1,2@b:1,3@c:1");
            of.refused_by(BrokerId(1), kind, "so");
            of.refused_by(BrokerId(1), kind, "so");
            assert!(of.verdict().borrow().is_none());
            of.welcomed(BrokerId(1));
            of.refused_by(BrokerId(3), kind, "so");
            assert!(of.verdict().borrow().is_none());
            of.refused_by(BrokerId(1), kind, "so");
            assert!(
                of.verdict()
                    .borrow()
                    .as_ref()
                    .is_some_and(|v| v.contains("1, 3"))
            );
        }
    }

    #[test]
    fn whoever_refuses_the_lost_is_not_lost_itself() {
        let of = refusals("1@a:1,2@b:1,3@c:1");
        for kind in [Kind::LostData, Kind::Unregistered, Kind::TooOld] {
            of.refusing(BrokerId(1), kind, "so");
            of.refusing(BrokerId(3), kind, "so");
            assert!(of.verdict().borrow().is_none(), "{kind:?}");
        }
        of.refusing(BrokerId(1), Kind::OtherCluster, "so");
        of.refusing(BrokerId(3), Kind::OtherCluster, "so");
        assert!(of.verdict().borrow().is_some());
    }

    #[test]
    fn of_two_the_one_that_lost_its_data_is_wrong() {
        let of = refusals("1@a:1,2@b:1");
        of.refused_by(BrokerId(1), Kind::OtherCluster, "so");
        of.refused_by(BrokerId(1), Kind::Other, "so");
        assert!(of.verdict().borrow().is_none());
        of.refused_by(BrokerId(1), Kind::LostData, "so");
        assert!(of.verdict().borrow().is_some());
    }
}
