//! Has a data directory that turns out to be an older copy set aside, if the cluster would admit an
//! empty one in its place.

use super::applicant::{RETRY_BACKOFF, Refusals, awaited_consent};
use crate::cluster::Cluster;
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use tidelog_broker_metadata::metadata::command::RegisterBroker;
use tidelog_replication::Admission;
use uuid::Uuid;

/// Stops the broker if it runs on an older copy, once the cluster has responded to that.
pub async fn run(cluster: Arc<Cluster>, registration: RegisterBroker) {
    cluster.node.wait_until(|facts| facts.is_older_copy).await;
    cluster.node.mark_older_copy().await;
    let (Ok(reason) | Err(reason)) = set_aside(&cluster, registration).await;
    cluster.tasks.fail(reason);
}

fn wait(reason: &str) -> Admission {
    Admission::Wait(format!(
        "{reason}. If other brokers were restored from snapshots too, follow \
         docs/runbooks/restore-snapshots.md instead"
    ))
}

/// Returns why the broker stops, with or without having ordered its next start to set the copy aside.
async fn set_aside(cluster: &Cluster, registration: RegisterBroker) -> Result<String, String> {
    let successor = RegisterBroker {
        incarnation: Uuid::new_v4().as_bytes().to_vec(),
        ..registration
    };
    let successor = Bytes::from(successor.encode_to_vec());
    let mut refusals = Refusals::new(
        cluster,
        "the data directory is an older copy, and is refused",
    );
    for attempt in 0_usize.. {
        let witnesses = cluster.node.witnesses();
        let witness = witnesses[attempt % witnesses.len()];
        let admission = cluster.node.ask_for_replacement(witness, successor.clone());
        let refusal = match admission.await {
            Ok(Admission::CanReplace { loss }) => match awaited_consent(cluster, loss.as_deref()) {
                Some(reason) => Admission::Wait(reason),
                None => break,
            },
            Ok(Admission::Admitted { .. }) => match awaited_consent(cluster, None) {
                Some(reason) => Admission::Wait(reason),
                None => break,
            },
            Ok(Admission::IdInUse(_)) => {
                cluster.node.mark_duplicate().await;
                Admission::IdInUse(format!(
                    "broker {} is running on another data directory, of which this one is an older \
                     copy: stop this process, and keep it from starting again",
                    cluster.id
                ))
            }
            // The operator may yet choose this copy's history, so the broker keeps reporting it.
            Ok(Admission::Rejected(reason) | Admission::Wait(reason)) => wait(&reason),
            Err(error) => wait(&error.to_string()),
        };
        refusals.record(refusal)?;
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    let data_dir = cluster.data_dir.clone();
    let ordered = cluster
        .node
        .host()
        .spawn_blocking(move || data_dir.order_set_aside());
    let kept = ordered.await.map_err(std::io::Error::other).flatten();
    let kept = kept.map_err(|error| {
        format!("the data directory is an older copy, and cannot be set aside: {error}")
    })?;
    Ok(format!(
        "the data directory is an older copy: the next start moves its files to {}, and rebuilds \
         this broker from the others",
        kept.display()
    ))
}
