//! This broker's registration in the metadata: its identity, its client and peer addresses, and the
//! features that its build supports.

use super::admission::applicant::await_admission;
use super::bootstrap_user;
use super::changes::{CATCH_UP_TIMEOUT, propose, propose_unchecked};
use crate::cluster::{Cluster, Hold};
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::config::Endpoint;
use tidelog_broker_metadata::metadata::command::{
    Command, EndpointRecord, Envelope, RegisterBroker, ReplaceBroker, Reply,
};
use tidelog_broker_metadata::metadata::version::{FIRST, FLOOR, NEWEST};
use tidelog_broker_metadata::metadata::{MetadataImage, features};
use tidelog_replication::BrokerId;
use uuid::Uuid;

const RETRY: Duration = Duration::from_millis(50);
const HELD_INTERVAL: Duration = Duration::from_secs(1);

/// Builds the registration. `endpoints` has the advertised address of each client listener.
pub fn build(cluster: &Cluster, endpoints: &[Endpoint], peer_address: String) -> RegisterBroker {
    let endpoints: Vec<_> = endpoints.iter().map(EndpointRecord::of).collect();
    let first = endpoints.first().cloned().unwrap_or_default();
    let rack = Some(cluster.config.fixed.broker_rack.clone()).filter(|r| !r.is_empty());
    RegisterBroker {
        id: cluster.id.0,
        host: first.host,
        port: first.port,
        rack,
        peer_address,
        incarnation: cluster.data_dir.incarnation.as_bytes().to_vec(),
        cluster_id: Uuid::new_v4().simple().to_string()[..22].to_owned(),
        features: features::supported(),
        endpoints,
    }
}

/// Registers the broker, retrying until the cluster is formed. Registers again when a higher
/// `metadata.version` stores more about brokers: supported features and listener endpoints.
///
/// # Errors
/// Says why the broker must exit.
pub async fn maintain(cluster: &Cluster, registration: &RegisterBroker) -> Result<(), String> {
    await_admission(cluster, registration).await?;
    let mut changed = cluster.metadata_changes.clone();
    // The `metadata.version` before the latest registration of this run.
    let mut registered_at = None;
    let has_history =
        !cluster.data_dir.cluster_id().is_empty() || cluster.node.incarnation().generation > 0;
    loop {
        changed.borrow_and_update();
        let registered = registered_at.is_some();
        // Only current metadata shows whether this broker has moved.
        if !registered
            && has_history
            && cluster
                .node
                .catch_up_with_metadata(CATCH_UP_TIMEOUT)
                .await
                .is_err()
        {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let former_address = cluster
            .former_address()
            .filter(|_| !cluster.has_unmoved_peer());
        let is_held = former_address.is_some();
        let registration = &RegisterBroker {
            peer_address: former_address.unwrap_or_else(|| registration.peer_address.clone()),
            ..registration.clone()
        };
        if registered_at.is_some_and(|at| is_up_to_date(&cluster.metadata.load(), registration, at))
        {
            tokio::select! {
                result = changed.changed() => if result.is_err() {
                    return Ok(());
                },
                // A peer may appear without a change of the metadata.
                () = tokio::time::sleep(HELD_INTERVAL), if is_held => {}
            }
            continue;
        }
        let version = version(cluster);
        if version > FIRST
            && let Err(reason) = bootstrap_user::check(&cluster.config)
        {
            // Once there is a leader, the other brokers have reported whether a cluster already
            // exists.
            if cluster.node.metadata_leader().is_some() {
                return Err(reason);
            }
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let level = cluster.metadata.load().metadata_version();
        let envelope = envelope(cluster, registration, version);
        let proposed = propose_unchecked(cluster, envelope).await;
        if proposed.is_ok() && !registered {
            // Clients are served as soon as this broker has joined, and may need the user to
            // authenticate.
            bootstrap_user::create(cluster).await;
        }
        match proposed {
            Ok(reply) => {
                joined(cluster, &reply)?;
                if registered_at.replace(level).is_none() && is_held {
                    tracing::warn!("{}", Hold::REASON);
                }
            }
            Err(ApiError {
                // The id is registered with another data directory, or this build is too old for
                // the cluster.
                error:
                    ResponseError::DuplicateBrokerRegistration | ResponseError::UnsupportedVersion,
                message,
            }) => {
                return Err(message);
            }
            Err(error) => {
                tracing::debug!("not registered yet: {}", error.message);
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// Ends the hold after a move, by registering this broker's present peer address. The other brokers
/// then register theirs.
///
/// # Errors
/// Those of the proposal.
pub async fn confirm_move(cluster: &Cluster) -> Result<(), ApiError> {
    let image = cluster.metadata.load_full();
    let endpoints = image.brokers.get(&cluster.id).map(|own| &own.endpoints[..]);
    let address = cluster.config.peer_address();
    let registration = build(cluster, endpoints.unwrap_or_default(), address);
    propose(cluster, Command::RegisterBroker(registration))
        .await
        .map(drop)
}

/// Stops a broker that has been unregistered, or whose data directory has been replaced.
pub async fn fail_if_removed(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    changed.mark_changed();
    while changed.changed().await.is_ok() {
        let image = cluster.metadata.load_full();
        if let Some(registered) = image.incarnation_of(cluster.id) {
            cluster.node.check_own_registration(registered).await;
        }
        // The metadata that a broker replays may have unregistered an earlier directory of its id.
        let is_current =
            image.replacements.generation(cluster.id) >= cluster.node.incarnation().generation;
        if is_current && image.retired.contains(&cluster.id) {
            let reason = "this broker was unregistered and is no longer part of the cluster";
            return cluster.tasks.fail(reason.to_owned());
        }
    }
}

/// The command that registers this broker.
fn envelope(cluster: &Cluster, registration: &RegisterBroker, version: u32) -> Envelope {
    let generation = cluster.node.incarnation().generation;
    if generation <= cluster.metadata.load().replacements.generation(cluster.id) {
        let command = Some(Command::RegisterBroker(registration.clone()));
        return Envelope { version, command };
    }
    // The other of two voters may have admitted this directory without a commit.
    Envelope::of(Command::ReplaceBroker(Box::new(ReplaceBroker {
        registration: registration.clone(),
        generation,
        is_fenced: true,
        ..ReplaceBroker::default()
    })))
}

/// Whether the metadata has everything that it can store about this broker, which has last registered
/// at the `metadata.version` `registered_at`.
fn is_up_to_date(image: &MetadataImage, registration: &RegisterBroker, registered_at: u32) -> bool {
    let id = BrokerId(registration.id);
    let Some(known) = image.brokers.get(&id) else {
        return true;
    };
    // The first levels drop the features and the endpoints, so a comparison would never succeed.
    if image.metadata_version() < FLOOR {
        return image.metadata_version() == registered_at;
    }
    let features = features::supported_levels(&registration.features);
    known.peer_address == registration.peer_address
        && image.broker_features.get(&id) == Some(&features)
        && known.endpoints == registration.meta().endpoints
}

/// The version of the command. The first registration sets the `metadata.version` of a new cluster.
fn version(cluster: &Cluster) -> u32 {
    let seeds = cluster.config.seeds();
    let is_founder = seeds.is_empty() || seeds.iter().any(|seed| seed.broker == cluster.id);
    let is_new = cluster.data_dir.cluster_id().is_empty()
        && cluster.metadata.load().cluster_id.is_empty()
        && !cluster.node.cluster_exists();
    if !is_founder || !is_new {
        return FIRST;
    }
    let known = seeds
        .iter()
        .filter_map(|seed| cluster.node.supported_metadata_version(seed.broker));
    known.min().unwrap_or(NEWEST).min(NEWEST)
}

fn joined(cluster: &Cluster, reply: &Reply) -> Result<(), String> {
    cluster
        .data_dir
        .join_cluster(&reply.cluster_id)
        .map_err(|e| e.to_string())?;
    if cluster.node.record_registration(&reply.cluster_id) {
        tracing::info!(
            "registered as broker {} of cluster {}",
            cluster.id,
            reply.cluster_id
        );
    }
    Ok(())
}
