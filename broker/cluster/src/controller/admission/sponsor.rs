//! Handles the request of a broker that has a new data directory.

use super::decision::{Decision, Facts, decide, describe_loss, is_only_other_voter};
use super::probe;
use crate::cluster::{Cluster, Hold};
use crate::controller::changes::propose;
use crate::controller::members::accept_registered_peers;
use crate::rpc::ProbeReply;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::{
    Command, RegisterBroker, ReplaceBroker, Replicas, ids_of,
};
use tidelog_replication::{
    Admission, Application, BrokerId, Incarnation, METADATA_GROUP, PeerAddress, Replaces,
};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Decides, and commits the registration if the broker is admitted.
pub async fn admit(cluster: &Cluster, application: Application) -> Admission {
    let applicant = application.from;
    let registration = RegisterBroker::decode(application.registration).ok();
    let Some(mut registration) = registration.filter(|r| r.id == applicant.0) else {
        return Admission::Rejected(format!(
            "the registration of broker {applicant} is malformed"
        ));
    };
    let (node, me) = (&cluster.node, cluster.id);
    if cluster.is_migrating() {
        return Admission::Wait(format!(
            "broker {me} is waiting for the migration of the cluster"
        ));
    }
    let has_tried_all_peers = node.has_tried_all_peers();
    let fences_alone = is_only_other_voter(me, applicant, &metadata_voters(cluster));
    let is_current = fences_alone || node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await.is_ok();
    let probes = probe::ask_all(cluster).await;
    let (image, voters) = (cluster.metadata.load_full(), metadata_voters(cluster));
    accept_registered_peers(node, &image);
    let directory = registration.meta().incarnation.as_u128();
    let decision = decide(&Facts {
        sponsor: me,
        applicant,
        directory,
        known: node.incarnation_of(applicant),
        image: &image,
        voters: &voters,
        probes: &probes,
    });
    let loss = describe_loss(&image, applicant);
    let needs_consent = match application.replaces {
        Replaces::Nothing => true,
        Replaces::Redundant => loss.is_some(),
        Replaces::Anything => false,
    };
    // A broker at its registered address would end the hold of the others.
    let is_held = cluster.former_address().is_some();
    let (command, generation) = match decision {
        Decision::Respond(Admission::Wait(reason)) => return Admission::Wait(reason),
        _ if !is_current => {
            return Admission::Wait(no_controller(me, applicant, &voters, &probes));
        }
        // Such an applicant remembers an id that is in use, so the other process must have responded.
        Decision::Respond(Admission::IdInUse(_))
            if application.replaces == Replaces::Nothing && !probes.contains_key(&applicant) =>
        {
            return Admission::Wait(format!("broker {applicant} has only just stopped"));
        }
        Decision::Respond(admission) => return admission,
        Decision::Register | Decision::Replace(_)
            if is_held && !image.brokers.contains_key(&applicant) =>
        {
            return Admission::Wait(Hold::REASON.to_owned());
        }
        Decision::Register if cluster.config.lacks_seeds() => {
            return Admission::Wait(format!(
                "broker {me} has no seed.brokers, so it would form a second cluster if its volume \
                 were not mounted: give it seed.brokers = \"{me}@{}\", and restart it",
                cluster.config.peer_address()
            ));
        }
        Decision::Register => (Command::RegisterBroker(registration), 0),
        Decision::Replace(_) if cluster.is_recovering(&image) => {
            return Admission::Wait("a forced recovery is in progress".to_owned());
        }
        Decision::Replace(_) if !has_tried_all_peers => {
            return Admission::Wait(format!("broker {me} has only just started"));
        }
        Decision::Replace(_) if needs_consent => return Admission::CanReplace { loss },
        Decision::Replace(generation) if fences_alone => {
            let incarnation = Incarnation {
                id: directory,
                generation,
            };
            return fence_alone(cluster, &registration, incarnation);
        }
        Decision::Replace(generation) => {
            let registered = image.brokers.get(&applicant);
            if let Some(registered) = registered.filter(|_| is_held) {
                registration.peer_address = registered.peer_address.clone();
            }
            let set = |voters: &Vec<BrokerId>| Replicas {
                brokers: ids_of(voters),
                ..Replicas::default()
            };
            let command = ReplaceBroker {
                registration,
                generation,
                replaces: registered.map_or_else(Vec::new, |b| b.incarnation.as_bytes().to_vec()),
                voters: voters.iter().map(set).collect(),
                is_fenced: false,
            };
            (Command::ReplaceBroker(command.into()), generation)
        }
    };
    match propose(cluster, command).await {
        Ok(_) => admitted(applicant, generation),
        Err(error) if error.error == ResponseError::UnsupportedVersion => {
            Admission::Rejected(error.message)
        }
        Err(error) => Admission::Wait(error.message),
    }
}

fn no_controller(
    sponsor: BrokerId,
    applicant: BrokerId,
    voters: &[Vec<BrokerId>],
    probes: &BTreeMap<BrokerId, ProbeReply>,
) -> String {
    let mut reason = format!("broker {sponsor} cannot reach the controller");
    let voters: BTreeSet<BrokerId> = voters.iter().flatten().copied().collect();
    for voter in voters {
        if voter != applicant && !probes.contains_key(&voter) {
            reason += &format!("; start broker {voter}, which is down or unreachable");
        }
    }
    reason
}

fn metadata_voters(cluster: &Cluster) -> Vec<Vec<BrokerId>> {
    let members = cluster.node.members(METADATA_GROUP);
    let sets = members.into_iter().flat_map(|members| members.configs);
    sets.map(Vec::from_iter).collect()
}

/// Fences the old directory here. The applicant commits its registration once it can vote.
fn fence_alone(cluster: &Cluster, registration: &RegisterBroker, new: Incarnation) -> Admission {
    let (broker, address) = (BrokerId(registration.id), registration.peer_address.clone());
    cluster
        .node
        .accept_peer(PeerAddress { broker, address }, new);
    match cluster.node.incarnation_of(broker) == Some(new) {
        true => admitted(broker, new.generation),
        false => Admission::Wait(format!(
            "another data directory of broker {broker} was admitted first"
        )),
    }
}

fn admitted(broker: BrokerId, generation: u64) -> Admission {
    if generation > 0 {
        tracing::warn!(
            "admitted an empty data directory as broker {broker}, generation {generation}; its \
             earlier directories can no longer take part"
        );
    }
    Admission::Admitted { generation }
}
