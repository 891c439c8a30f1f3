//! Detects that the cluster permanently rejects this broker.
//!
//! A broker that was unregistered, or whose data belongs to another cluster, is rejected by all peers
//! forever. Instead of appearing to wait for them, it exits and reports why.

use super::Identity;
use crate::ids::BrokerId;
use crate::status::StatusCell;
use crate::tasks::Tasks;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidelog_proto_peer::peer::refused::Kind;

const UNREGISTERED_REMEDY: &str =
    "the cluster continues without it; to add the machine again, start it with an empty data.dir";

pub struct Rejections {
    /// The peers that permanently reject this broker, with their reasons.
    rejected_by: Mutex<BTreeMap<BrokerId, (Kind, String)>>,
    /// The last reason logged for each peer that this broker rejected.
    logged: Mutex<HashMap<i32, String>>,
    /// Whether this process has met another member of its own cluster.
    has_met_member: AtomicBool,
    status: Arc<StatusCell>,
    tasks: Tasks,
    /// The number of brokers, including this one. Until the metadata is read, that of the seeds.
    brokers: AtomicUsize,
}

impl Rejections {
    pub fn new(identity: &Identity, status: Arc<StatusCell>, tasks: Tasks) -> Rejections {
        Rejections {
            rejected_by: Mutex::default(),
            logged: Mutex::default(),
            has_met_member: AtomicBool::new(false),
            status,
            tasks,
            brokers: AtomicUsize::new(identity.seeds.split(',').count()),
        }
    }

    pub fn set_cluster_size(&self, brokers: usize) {
        self.brokers.store(brokers.max(1), Ordering::Relaxed);
    }

    /// Records that both sides accepted a connection with `peer`.
    pub fn record_accepted(&self, peer: BrokerId) {
        self.rejected_by.lock().remove(&peer);
    }

    /// Records that a peer belongs to the same cluster as this broker. Seed brokers of another
    /// cluster, which have lost their disks, can then not stop this broker.
    pub fn record_member(&self) {
        self.has_met_member.store(true, Ordering::Relaxed);
    }

    /// Records that this broker rejects `peer`. That counts against this broker only if the two
    /// belong to different clusters.
    pub fn record_rejecting(&self, peer: BrokerId, kind: Kind, reason: &str) {
        if kind == Kind::OtherCluster {
            self.record_rejected_by(peer, kind, reason);
        }
    }

    /// Records that `peer` rejects this broker or belongs to another cluster. A single peer may
    /// itself be at fault, so a majority must agree. In a cluster of two, the broker that holds the
    /// other's registration decides, but a cluster id mismatch cannot be decided.
    ///
    /// One peer is enough to report an unregistration. That is committed metadata, and the peer may
    /// be the only remaining member that this broker knows.
    pub fn record_rejected_by(&self, peer: BrokerId, kind: Kind, reason: &str) {
        let brokers = self.brokers.load(Ordering::Relaxed);
        let majority = brokers / 2 + 1;
        let needed = match kind {
            Kind::Other | Kind::NotAdmitted | Kind::Replaced => return,
            Kind::IdInUse | Kind::Conflict => return,
            Kind::Unregistered => 1,
            Kind::LostData | Kind::TooOld => majority.min(brokers - 1).max(1),
            Kind::OtherCluster if self.has_met_member.load(Ordering::Relaxed) => return,
            Kind::OtherCluster => majority,
        };
        let mut rejected_by = self.rejected_by.lock();
        rejected_by.insert(peer, (kind, reason.to_owned()));
        let same: Vec<String> = rejected_by
            .iter()
            .filter(|(_, (k, _))| *k == kind)
            .map(|(id, _)| id.to_string())
            .collect();
        if same.len() < needed {
            return;
        }
        let remedy = match kind {
            Kind::LostData => {
                "start it with its original data.dir; if that is lost, see docs/runbooks/lost-broker.md"
            }
            Kind::Unregistered => UNREGISTERED_REMEDY,
            Kind::TooOld => "see docs/guides/scaling-and-upgrades.md for how to change builds",
            _ => {
                "check data.dir and seed.brokers of this broker. If the other brokers have lost \
                 their disks and formed a new cluster, this directory holds the only copy of the \
                 data: keep it, and see docs/runbooks/lost-majority.md"
            }
        };
        self.fail(format!(
            "{reason} (handshake rejected with broker {}): {remedy}",
            same.join(", ")
        ));
    }

    pub fn fail_as_unregistered(&self, reason: &str) {
        self.fail(format!("{reason}: {UNREGISTERED_REMEDY}"));
    }

    /// Makes the broker exit with this message.
    pub fn fail(&self, message: String) {
        self.status.update(|facts| facts.is_refused = true);
        self.tasks.fail(message);
    }

    /// Whether rejecting `peer` for this reason should be logged. The peer retries several times
    /// per second.
    pub fn should_log(&self, peer: i32, reason: &str) -> bool {
        let mut logged = self.logged.lock();
        if logged.get(&peer).is_some_and(|t| t == reason) {
            return false;
        }
        logged.insert(peer, reason.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejections_with_seeds(seeds: &str) -> Rejections {
        let identity = Identity {
            broker: BrokerId(2),
            incarnation: 0,
            seeds: seeds.to_owned(),
            address: String::new(),
            metadata_version: 1,
            metadata_version_min: 1,
        };
        Rejections::new(&identity, Arc::default(), Tasks::default())
    }

    #[test]
    fn one_broker_alone_does_not_decide() {
        for kind in [Kind::LostData, Kind::TooOld, Kind::OtherCluster] {
            let rejections = rejections_with_seeds("1@a:1,2@b:1,3@c:1");
            rejections.record_rejected_by(BrokerId(1), kind, "so");
            rejections.record_rejected_by(BrokerId(1), kind, "so");
            assert!(rejections.tasks.failure().borrow().is_none());
            rejections.record_accepted(BrokerId(1));
            rejections.record_rejected_by(BrokerId(3), kind, "so");
            assert!(rejections.tasks.failure().borrow().is_none());
            rejections.record_rejected_by(BrokerId(1), kind, "so");
            assert!(
                rejections
                    .tasks
                    .failure()
                    .borrow()
                    .as_ref()
                    .is_some_and(|v| v.contains("1, 3"))
            );
        }
    }

    #[test]
    fn one_peer_reports_an_unregistration() {
        let rejections = rejections_with_seeds("1@a:1,2@b:1,3@c:1,4@d:1,5@e:1");
        rejections.record_rejected_by(BrokerId(6), Kind::Unregistered, "so");
        assert!(rejections.tasks.failure().borrow().is_some());
    }

    #[test]
    fn a_majority_is_one_of_the_members_and_not_of_the_seeds() {
        for (seeds, members, is_fatal) in [("1@a:1,2@b:1,3@c:1", 2, true), ("1@a:1", 3, false)] {
            let rejections = rejections_with_seeds(seeds);
            rejections.set_cluster_size(members);
            rejections.record_rejected_by(BrokerId(6), Kind::TooOld, "so");
            assert_eq!(rejections.tasks.failure().borrow().is_some(), is_fatal);
        }
    }

    #[test]
    fn rejecting_faulty_peers_is_not_fatal() {
        let rejections = rejections_with_seeds("1@a:1,2@b:1,3@c:1");
        for kind in [Kind::LostData, Kind::Unregistered, Kind::TooOld] {
            rejections.record_rejecting(BrokerId(1), kind, "so");
            rejections.record_rejecting(BrokerId(3), kind, "so");
            assert!(rejections.tasks.failure().borrow().is_none(), "{kind:?}");
        }
        rejections.record_rejecting(BrokerId(1), Kind::OtherCluster, "so");
        rejections.record_rejecting(BrokerId(3), Kind::OtherCluster, "so");
        assert!(rejections.tasks.failure().borrow().is_some());
    }

    #[test]
    fn in_a_cluster_of_two_the_broker_that_lost_its_data_stops() {
        let rejections = rejections_with_seeds("1@a:1,2@b:1");
        rejections.record_rejected_by(BrokerId(1), Kind::OtherCluster, "so");
        rejections.record_rejected_by(BrokerId(1), Kind::Other, "so");
        assert!(rejections.tasks.failure().borrow().is_none());
        rejections.record_rejected_by(BrokerId(1), Kind::LostData, "so");
        assert!(rejections.tasks.failure().borrow().is_some());
    }
}
