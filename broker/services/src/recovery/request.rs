//! An operator's request for a recovery, to a cluster that has a controller.

use super::calls::{call_all, call_of};
use super::choices;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::admission::probe;
use tidelog_broker_cluster::controller::changes::{CATCH_UP_TIMEOUT, propose};
use tidelog_broker_cluster::rpc::recovery::RecoveryStep;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::{Command, brokers_of};
use tidelog_broker_metadata::metadata::recoveries::begin::begin;
use tidelog_broker_metadata::metadata::recoveries::commands::BeginRecovery;
use tidelog_proto_recovery::{PartitionOutcome, Recovery, RecoveryRequest, RecoveryResponse};
use tidelog_replication::BrokerId;

fn invalid(reason: String) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, reason)
}

/// Describes the latest recovery if the request repeats it. Otherwise plans one, and begins it unless
/// the request is a dry run.
///
/// # Errors
/// Says why the recovery is refused, in which case nothing has changed.
pub async fn handle(
    cluster: &Cluster,
    request: &RecoveryRequest,
) -> Result<RecoveryResponse, ApiError> {
    let unavailable = |reason: &str| ApiError::new(ResponseError::NotController, reason);
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
    caught_up.map_err(|_| unavailable("the cluster has no controller"))?;
    if !cluster.node.has_tried_all_peers() {
        return Err(unavailable("the broker has only just started"));
    }
    let probes = probe::ask_all(cluster).await;
    let image = cluster.metadata.load_full();
    let alive: BTreeSet<i32> = probes.into_values().flat_map(|probe| probe.alive).collect();
    let lost = Vec::from_iter(BTreeSet::from_iter(request.lost.iter().copied()));
    let running = Vec::from_iter(lost.iter().copied().filter(|broker| alive.contains(broker)));
    if let Some(latest) = repeated(&image, &lost, &running) {
        return Ok(describe(cluster, latest));
    }
    check(&image, &lost, &running)?;
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|meta| cluster.node.leader_of(meta.group).is_none());
    let command = BeginRecovery {
        lost,
        running,
        leaderless: leaderless.map(|meta| meta.group.0).collect(),
        after: image.recoveries.number(),
        ..BeginRecovery::default()
    };
    let plan = plan(cluster, &image, &command).await?;
    if plan.recovery.partitions.is_empty() && image.recoveries.running().is_none() {
        // The lost brokers may just be returning with empty directories.
        let is_returning = |id: &i32| {
            image.replacements.is_rebuilding(BrokerId(*id))
                || image.replacements.is_absent(BrokerId(*id))
        };
        let latest = image.recoveries.latest();
        if let Some(latest) =
            latest.filter(|r| r.lost == command.lost && r.lost.iter().all(is_returning))
        {
            return Ok(describe(cluster, latest));
        }
        return Err(invalid(
            "No partition has lost its majority to these brokers, so nothing needs to be forced. \
             Start each with an empty data.dir, or decommission it."
                .to_owned(),
        ));
    }
    if request.is_dry_run {
        return Ok(plan);
    }
    propose(cluster, Command::BeginRecovery(command)).await?;
    let image = cluster.metadata.load();
    Ok(describe(
        cluster,
        image.recoveries.latest().unwrap_or(&plan.recovery),
    ))
}

/// The latest recovery, if it had this list and has left nothing for another one to do.
pub(super) fn repeated<'a>(
    image: &'a MetadataImage,
    lost: &[i32],
    running: &[i32],
) -> Option<&'a Recovery> {
    let (latest, replacements) = (image.recoveries.latest()?, &image.replacements);
    let is_handled = |id: &i32| match running.contains(id) {
        true => replacements
            .lost(BrokerId(*id))
            .all(|g| image.recoveries.includes(g)),
        false => replacements.is_absent(BrokerId(*id)) || image.retired.contains(&BrokerId(*id)),
    };
    (latest.lost == lost && lost.iter().all(is_handled)).then_some(latest)
}

fn describe(cluster: &Cluster, recovery: &Recovery) -> RecoveryResponse {
    RecoveryResponse {
        recovery: recovery.clone(),
        waiting_for: cluster.recovery.waiting_for.lock().clone(),
        ..RecoveryResponse::default()
    }
}

fn check(image: &MetadataImage, lost: &[i32], running: &[i32]) -> Result<(), ApiError> {
    for broker in lost.iter().copied().map(BrokerId) {
        if !image.brokers.contains_key(&broker) && !image.retired.contains(&broker) {
            return Err(invalid(format!("Broker {broker} is not registered.")));
        }
        if running.contains(&broker.0) && image.replacements.lost_count(broker) == 0 {
            return Err(invalid(format!(
                "Broker {broker} is running, so it is not lost. Leave it out of the list, or stop it \
                 if its data is to be given up."
            )));
        }
    }
    Ok(())
}

/// What the recovery would do if the replicas stayed as they are.
async fn plan(
    cluster: &Cluster,
    image: &MetadataImage,
    command: &BeginRecovery,
) -> Result<RecoveryResponse, ApiError> {
    let mut image = image.clone();
    begin(&mut image, command);
    let mut call = call_of(&image, RecoveryStep::Preview);
    call.groups = image.recovering().map(|r| r.part.group).collect();
    let previews = call_all(cluster, call.clone()).await;
    call.set_step(RecoveryStep::Commits);
    let commits = call_all(cluster, call).await.commits();

    let alive = Vec::from_iter(previews.done.keys().copied());
    let report_of = |broker, group| previews.done.get(&broker)?.reports.get(&group);
    let mut partitions = choices::choose_all(&image, &alive, report_of).map_err(invalid)?;
    partitions.retain(|part| part.outcome() != PartitionOutcome::Intact);
    previews.add_set_aside(&mut partitions);
    for part in &mut partitions {
        let survivors = image.present(&brokers_of(&part.replicas));
        let is_awaited = survivors.iter().any(|broker| !alive.contains(broker));
        if is_awaited && part.outcome() == PartitionOutcome::Restarted {
            part.set_outcome(PartitionOutcome::Pending);
            part.chosen = None;
        }
        let chosen = part
            .chosen
            .and_then(|chosen| previews.done.get(&BrokerId(chosen)));
        part.records = chosen.and_then(|reply| reply.records.get(&part.group).copied());
        part.highest_commit = commits.get(&part.group).copied();
    }
    let survivors = image
        .recovering()
        .flat_map(|r| image.present(&r.meta.replicas));
    let missing = previews.require_brokers(survivors).err();
    Ok(RecoveryResponse {
        recovery: Recovery {
            partitions,
            ..image.recoveries.latest().cloned().unwrap_or_default()
        },
        is_plan: true,
        waiting_for: missing.unwrap_or_default(),
        ..RecoveryResponse::default()
    })
}
