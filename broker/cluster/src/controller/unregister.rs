//! Unregisters a broker once it is no voter of the metadata group.
//!
//! An unregistered broker exits, and its peers reject it, so its vote would be missing for its own
//! removal. The broker is therefore decommissioned first. That is recorded in the metadata, so any
//! controller removes the voter, and a crash leaves a registered broker and a request to repeat.

use super::changes::{CATCH_UP_TIMEOUT, accepted, propose};
use super::seats::target_members;
use crate::cluster::Cluster;
use crate::rpc::{self, PeerCall};
use async_recursion::async_recursion as boxed;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::config::DECOMMISSION;
use tidelog_broker_metadata::metadata::command::{
    AlterConfigs, Command, ConfigChange, Envelope, UnregisterBroker,
};
use tidelog_broker_metadata::metadata::{MetadataImage, state_machine};
use tidelog_replication::{BrokerId, METADATA_GROUP, Members};
use tokio::time::Instant;

/// How long a request waits for a controller and for the removal of the voter.
const TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Unregisters a broker that has no replicas. Its process exits, and its data directory can never
/// take part again.
///
/// # Errors
/// Fails if the broker has replicas, or the other voters would have no live majority. After
/// `REQUEST_TIMED_OUT`, the broker may remain decommissioned.
#[boxed]
pub async fn unregister_broker(cluster: &Cluster, id: BrokerId) -> Result<(), ApiError> {
    let mut removal = Removal {
        cluster,
        id,
        has_decommissioned: false,
        index: None,
    };
    let result = removal.run().await;
    let is_refused = |error: &ApiError| error.error == ResponseError::InvalidRequest;
    if removal.has_decommissioned && result.as_ref().is_err_and(is_refused) {
        // The refusal is the more useful error.
        let _ = propose(cluster, decommission(id, false)).await;
    }
    result
}

struct Removal<'a> {
    cluster: &'a Cluster,
    id: BrokerId,
    /// Whether this request has begun the decommission.
    has_decommissioned: bool,
    /// An index of the metadata at which the broker is being decommissioned.
    index: Option<u64>,
}

impl Removal<'_> {
    async fn run(&mut self) -> Result<(), ApiError> {
        let (id, deadline) = (self.id, Instant::now() + TIMEOUT);
        while let Some(awaited) = self.advance().await? {
            if Instant::now() >= deadline {
                let state = match self.index {
                    Some(_) => "registered, and is being decommissioned",
                    None => "registered",
                };
                let reason = format!(
                    "broker {id} is still {state}, because {awaited}; check `tidelog cluster \
                     quorum`, and repeat the request"
                );
                return Err(ApiError::new(ResponseError::RequestTimedOut, reason));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        propose(self.cluster, unregister(id, true)).await.map(drop)
    }

    /// Returns what the request must wait for, if anything.
    async fn advance(&mut self) -> Result<Option<&'static str>, ApiError> {
        let (cluster, id) = (self.cluster, self.id);
        // Before the catch-up, which then shows every step that older metadata has caused.
        let is_known_to_controller = self.is_known_to_controller().await;
        let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
        let (Ok(()), Some(members)) = (caught_up, cluster.node.members(METADATA_GROUP)) else {
            return Ok(Some("the cluster has no controller"));
        };
        let image = cluster.metadata.load_full();
        check(&image, &members, &cluster.node.alive_brokers(), id)?;
        if !image.decommissioning().contains(&id) {
            propose(cluster, decommission(id, true)).await?;
            self.has_decommissioned = true;
            self.index = Some(cluster.metadata.load().applied_index);
        } else if self.index.is_none() {
            self.index = Some(image.applied_index);
        } else if is_known_to_controller && members.committed && !members.is_voter(id) {
            return Ok(None);
        }
        Ok(Some(
            "the controller has not removed it from the voters yet",
        ))
    }

    /// Whether the controller has seen the decommission, and so does not promote the broker any more.
    async fn is_known_to_controller(&self) -> bool {
        let (Some(index), Some(controller)) = (self.index, self.cluster.node.metadata_leader())
        else {
            return false;
        };
        let reply = rpc::send(self.cluster, controller, PeerCall::Probe(()), PROBE_TIMEOUT).await;
        reply.is_ok_and(|reply| {
            let seen = reply.probe.and_then(|probe| probe.voters_index);
            seen.is_some_and(|seen| seen >= index)
        })
    }
}

fn decommission(id: BrokerId, is_on: bool) -> Command {
    let change = ConfigChange {
        name: DECOMMISSION.to_owned(),
        value: is_on.then(|| "true".to_owned()),
    };
    Command::AlterConfigs(AlterConfigs {
        topic: None,
        broker: Some(id.0),
        changes: vec![change],
    })
}

fn unregister(id: BrokerId, needs_decommission: bool) -> Command {
    Command::UnregisterBroker(UnregisterBroker {
        id: id.0,
        needs_decommission,
    })
}

/// Checks that the metadata allows the removal, and that the remaining voters have a live majority.
fn check(
    image: &MetadataImage,
    members: &Members,
    alive: &[BrokerId],
    id: BrokerId,
) -> Result<(), ApiError> {
    let mut leaving = image.clone();
    state_machine::apply(&mut leaving, Envelope::of(decommission(id, true)));
    let target = target_members(&leaving, members, alive, &BTreeSet::new());
    let voters = BTreeSet::from_iter(target.voters);
    accepted(state_machine::apply(
        &mut leaving,
        Envelope::of(unregister(id, false)),
    ))?;
    if !members.is_voter(id) {
        return Ok(());
    }
    let down = voters.iter().filter(|voter| !alive.contains(voter));
    let down = Vec::from_iter(down.map(BrokerId::to_string));
    let reason = if voters.contains(&id) {
        "all other brokers are down, lost or being decommissioned: start one, or cancel its \
         decommission"
            .to_owned()
    } else if down.len() * 2 >= voters.len() {
        format!(
            "the remaining voters would have no majority without broker {}: start the brokers that \
             are down, or remove them first",
            down.join(", ")
        )
    } else {
        return Ok(());
    };
    let reason = format!("broker {id} is a voter of the metadata quorum, and {reason}");
    Err(ApiError::new(ResponseError::InvalidRequest, reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::sample::subsequence;
    use tidelog_broker_metadata::metadata::command::{RegisterBroker, brokers_of};

    /// The refusal to remove broker 1 from a cluster of the `voters` and the `alive` brokers.
    fn refusal(voters: &[i32], alive: &[i32], leaving: &[i32]) -> Option<String> {
        let mut image = MetadataImage::default();
        for &id in voters.iter().chain(alive).chain(&[1]) {
            let broker = RegisterBroker {
                id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(id), broker.meta());
        }
        for id in brokers_of(leaving) {
            state_machine::apply(&mut image, Envelope::of(decommission(id, true)));
        }
        let members = Members {
            configs: vec![brokers_of(voters).into_iter().collect()],
            learners: BTreeSet::new(),
            committed: true,
        };
        let checked = check(&image, &members, &brokers_of(alive), BrokerId(1));
        checked.err().map(|error| error.message)
    }

    #[test]
    fn a_voter_is_needed_while_the_others_have_no_live_majority() {
        let says = |refusal: Option<String>, part| refusal.is_some_and(|text| text.contains(part));
        assert_eq!(refusal(&[1, 2], &[1, 2], &[]), None);
        assert_eq!(refusal(&[1, 2, 3], &[2, 3], &[]), None);
        assert!(says(refusal(&[1, 2, 3], &[1, 2], &[]), "without broker 3"));
        assert_eq!(refusal(&[1, 2, 3], &[1, 2], &[3]), None);
        assert_eq!(
            refusal(&[1, 2, 3], &[1, 2, 4], &[]),
            None,
            "4 takes the seat"
        );
        assert!(says(
            refusal(&[1, 2], &[1, 2], &[2]),
            "being decommissioned"
        ));
        assert!(says(refusal(&[1], &[1], &[]), "the only broker"));
        assert_eq!(refusal(&[2, 3, 4], &[1, 2, 3], &[]), None);
    }

    proptest! {
        #[test]
        fn a_voter_leaves_exactly_if_most_other_voters_are_alive(
            others in subsequence(vec![2, 3, 4, 5], 1..=4),
            mut alive in subsequence(vec![1, 2, 3, 4, 5], 0..=5),
        ) {
            alive.retain(|id| *id == 1 || others.contains(id));
            let voters = [&[1], &others[..]].concat();
            let up = others.iter().filter(|id| alive.contains(id)).count();
            prop_assert_eq!(refusal(&voters, &alive, &[]).is_none(), up * 2 > others.len());
        }
    }
}
