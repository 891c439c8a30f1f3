//! Carries out the [orders that erase records](tidelog_broker_metadata::metadata::erasures).
//!
//! Each broker takes the steps that an order's round waits for, and confirms them in the metadata: those of
//! the `retained` messages and of the `leaders` that it has, and that of its own `replicas`. Every step can
//! be repeated. [`requests`] checks and stores new orders.

mod leaders;
mod replicas;
pub mod requests;
mod retained;

use crate::broker::Broker;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::erasures::{AlterErasures, Change, Confirmation, Pending};
use tidelog_replication::BrokerAction;
use tokio::time::{Instant, sleep};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Why a step is not complete, as a sentence for the operator.
type Obstacle = String;

/// Hides erased records at once, however long the removal of others takes.
pub async fn run(broker: Arc<Broker>) {
    let hide = async {
        let mut changes = broker.cluster.metadata_changes.clone();
        loop {
            broker.cluster.hide_erased();
            if changes.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = hide => {}
        () = remove(&broker) => {}
    }
}

async fn remove(broker: &Arc<Broker>) {
    let cluster = &broker.cluster;
    let (mut changes, mut replicas) = (
        cluster.metadata_changes.clone(),
        replicas::Cleaned::default(),
    );
    loop {
        changes.mark_unchanged();
        let (image, began) = (cluster.hide_erased(), Instant::now());
        let mut obstacles = BTreeMap::new();
        let is_idle = image
            .erasures
            .pending
            .iter()
            .all(|it| it.is_settled() && !it.can_advance(&image));
        if !is_idle && cluster.permits(BrokerAction::TrustMetadata) {
            Box::pin(attempt(broker, &image, &mut replicas, &mut obstacles)).await;
        }
        let has_failed = !obstacles.is_empty();
        report(cluster, obstacles);
        drop(image);
        // A failed attempt may have read much, and would fail again at once.
        if has_failed {
            sleep((began.elapsed() * 2).clamp(RETRY_MIN * 2, RETRY_MAX)).await;
        }
        // Leaders change without the metadata.
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(RETRY_MIN), if !is_idle => {}
        }
    }
}

/// Takes this broker's steps of all orders.
async fn attempt(
    broker: &Arc<Broker>,
    image: &Arc<MetadataImage>,
    replicas: &mut replicas::Cleaned,
    obstacles: &mut BTreeMap<u64, Vec<Obstacle>>,
) {
    let (cluster, mut own) = (&broker.cluster, Vec::new());
    let mut failed = |pending: &Pending, obstacle| {
        obstacles
            .entry(pending.order.id)
            .or_default()
            .push(obstacle)
    };
    for pending in image.erasures.pending.iter() {
        let (progress, mut done) = (pending.progress(image), confirmation(pending));
        if progress.awaits_retained {
            match retained::erase(broker, image, pending).await {
                Ok(Some(keyed)) => (done.has_retained, done.keyed) = (true, keyed),
                Ok(None) => {}
                Err(obstacle) => failed(pending, obstacle),
            }
        }
        for (partition, result) in
            leaders::erase(cluster, image, pending, &progress.partitions).await
        {
            match result {
                Ok(()) => done.partitions.push(partition),
                Err(obstacle) => failed(pending, obstacle),
            }
        }
        // The broker's step waits for the metadata with the keyed store's part.
        if progress.brokers.contains(&cluster.id.0) && done.keyed.is_none() {
            own.push(pending);
        }
        let is_controller = cluster.node.metadata_leader() == Some(cluster.id);
        if (done != confirmation(pending) || is_controller && pending.can_advance(image))
            && let Err(error) = propose(cluster, Change::Confirm(done)).await
        {
            failed(pending, error.message);
        }
    }
    for (pending, result) in replicas.erase(broker, image, own).await {
        let done = Confirmation {
            broker: Some(cluster.id.0),
            keyed: pending.confirmations.keyed.clone(),
            ..confirmation(pending)
        };
        let result = match result {
            Ok(()) => propose(cluster, Change::Confirm(done))
                .await
                .map_err(|it| it.message),
            failure => failure,
        };
        result.unwrap_or_else(|obstacle| failed(pending, obstacle));
    }
}

/// Confirms nothing yet.
fn confirmation(pending: &Pending) -> Confirmation {
    Confirmation {
        id: pending.order.id,
        round: pending.confirmations.round,
        ..Confirmation::default()
    }
}

async fn propose(cluster: &Cluster, change: Change) -> Result<(), ApiError> {
    let change = Some(change);
    let command = Command::AlterErasures(Box::new(AlterErasures { change }));
    changes::propose(cluster, command).await.map(drop)
}

fn report(cluster: &Cluster, obstacles: BTreeMap<u64, Vec<Obstacle>>) {
    let mut reported = cluster.hiding.obstacles.lock();
    for (id, now) in obstacles
        .iter()
        .filter(|(id, now)| reported.get(id) != Some(now))
    {
        tracing::info!("erasure {id:016x} waits: {}", now.join("; "));
    }
    *reported = obstacles;
}
