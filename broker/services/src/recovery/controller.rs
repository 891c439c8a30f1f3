//! Takes the running recovery through its stages, on the controller. The metadata records what each
//! stage has decided, so a later controller repeats only the current one.

use super::calls::{Replies, call_all, call_of, partitions_of};
use super::{choices, transactions};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_cluster::rpc::recovery::{RecoveryCall, RecoveryStep};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::recoveries::commands::AdvanceRecovery;
use tidelog_broker_metadata::metadata::recoveries::commands::BeginRecovery;
use tidelog_broker_metadata::metadata::version::FIRST_WITH_SET_ASIDE;
use tidelog_broker_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tidelog_proto_recovery::{MetadataOutcome, Recovery, Stage};
use tidelog_replication::BrokerId;
use tokio::time::Instant;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let (mut next_report, mut logged) = (None, None);
    loop {
        changed.borrow_and_update();
        let image = cluster.metadata.load_full();
        if !cluster.is_recovering(&image) {
            drop(image);
            next_report = None;
            match changed.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let is_controller = cluster.node.metadata_leader() == Some(cluster.id)
            && cluster.node.metadata_is_current();
        let position = image.recoveries.running().and(image.recoveries.position());
        if let Some((_, stage)) = position.filter(|_| is_controller && logged != position) {
            logged = position;
            log_stage(stage);
        }
        let waiting_for = match is_controller {
            true => Box::pin(advance(&cluster, &image)).await.err(),
            false => None,
        };
        let due = next_report.get_or_insert_with(|| Instant::now() + REPORT_INTERVAL);
        if let Some(reason) = waiting_for.as_ref().filter(|_| Instant::now() >= *due) {
            *due = Instant::now() + REPORT_INTERVAL;
            tracing::warn!("the forced recovery is waiting: {reason}");
        }
        *cluster.recovery.waiting_for.lock() = waiting_for.unwrap_or_default();
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

fn log_stage(stage: Stage) {
    let activity = match stage {
        Stage::Choosing => "choosing among the surviving replicas",
        Stage::Inspecting => "inspecting the recovered partitions",
        Stage::Repairing | Stage::Finished => "repairing transactions and committed offsets",
    };
    tracing::info!("the forced recovery is {activity}");
}

/// Completes the current stage, or says what that is waiting for.
async fn advance(cluster: &Cluster, image: &MetadataImage) -> Result<(), String> {
    let ordered_count = image.recoveries.ordered_count();
    let agreed = cluster.node.metadata_recoveries();
    let command = match (
        agreed.get(ordered_count as usize),
        image.recoveries.running(),
    ) {
        // The survivors were a majority, so no forced entry has begun this recovery.
        (Some(agreed), _) => {
            Command::BeginRecovery(BeginRecovery::ordered(ordered_count + 1, agreed))
        }
        (None, Some(recovery)) => {
            let running = Running {
                cluster,
                image,
                recovery,
            };
            Command::AdvanceRecovery(match recovery.stage() {
                Stage::Choosing => running.choose().await?,
                Stage::Inspecting => running.inspect().await?,
                Stage::Repairing | Stage::Finished => running.repair().await?,
            })
        }
        (None, None) => return Ok(()),
    };
    propose(cluster, command).await.map_err(|e| e.message)?;
    let image = cluster.metadata.load();
    if let Some(recovery) = image
        .recoveries
        .latest()
        .filter(|r| r.stage() == Stage::Finished)
    {
        let doubtful = recovery.partitions.iter().filter(|p| p.may_have_lost);
        let topics = match recovery.metadata() {
            MetadataOutcome::SetBack => ", and the newest topics may be missing",
            MetadataOutcome::Intact | MetadataOutcome::Complete => "",
        };
        tracing::warn!(
            "the forced recovery has finished: {} of its {} partitions may have lost records{topics}; \
             repeat `tidelog cluster force-recover` for the report",
            doubtful.count(),
            recovery.partitions.len()
        );
    }
    Ok(())
}

/// The running recovery, in one version of the metadata.
struct Running<'a> {
    cluster: &'a Cluster,
    image: &'a MetadataImage,
    recovery: &'a Recovery,
}

impl Running<'_> {
    fn completed(&self) -> AdvanceRecovery {
        AdvanceRecovery {
            number: self.recovery.number,
            stage: self.recovery.stage,
            ..AdvanceRecovery::default()
        }
    }

    async fn call(&self, step: RecoveryStep) -> Replies {
        call_all(self.cluster, call_of(self.image, step)).await
    }

    /// Calls the brokers, and requires the step from the coordinator of every shard of `topic`.
    async fn call_shards(&self, topic: &str, call: RecoveryCall) -> Result<Replies, String> {
        let replies = call_all(self.cluster, call).await;
        replies.require_shards(self.cluster, self.image, topic)?;
        Ok(replies)
    }

    /// The brokers with a surviving replica, some of them several times.
    fn survivors(&self) -> impl Iterator<Item = BrokerId> {
        let recovering = self.image.recovering();
        recovering.flat_map(|recovering| self.image.present(&recovering.meta.replicas))
    }

    fn may_have_lost(&self) -> bool {
        self.image.recovering().any(|r| r.part.may_have_lost)
    }

    async fn choose(&self) -> Result<AdvanceRecovery, String> {
        let replies = self.call(RecoveryStep::Report).await;
        replies.require_brokers(self.survivors())?;
        if self.recovery.is_restored {
            // Any copy may have a replica that was reassigned later.
            let registered = Vec::from_iter(self.image.brokers.keys().copied());
            replies.require_brokers(self.image.present(&registered).into_iter())?;
        }
        let alive = Vec::from_iter(replies.done.keys().copied());
        let report_of = |broker, group| replies.done.get(&broker)?.reports.get(&group);
        let mut partitions = choices::choose_all(self.image, &alive, report_of)?;
        if self.image.metadata_version() >= FIRST_WITH_SET_ASIDE {
            replies.add_set_aside(&mut partitions);
        }
        Ok(AdvanceRecovery {
            partitions,
            ..self.completed()
        })
    }

    async fn inspect(&self) -> Result<AdvanceRecovery, String> {
        let (cluster, image) = (self.cluster, self.image);
        let groups = Vec::from_iter(image.recovering().map(|r| r.part.group));
        let mut call = call_of(image, RecoveryStep::Commits);
        call.groups = groups;
        let replies = call_all(cluster, call).await;
        if self.may_have_lost() {
            replies.require_shards(cluster, image, CONSUMER_OFFSETS)?;
        }
        let commits = replies.commits();

        let mut call = call_of(image, RecoveryStep::Inspect);
        call.commits.clone_from(&commits);
        let replies = call_all(cluster, call).await;
        replies.require_brokers(self.survivors())?;
        let recovering = image.recovering();
        let recovering = recovering.map(|r| (&*r.part.topic, r.part.partition, r.meta.group));
        replies.require_leaders(cluster, recovering)?;
        if super::participant::searches_all_partitions(image) {
            let all = image
                .topics
                .values()
                .flat_map(|t| partitions_of(image, &t.name));
            replies.require_leaders(cluster, all)?;
        }
        let (mut records, mut open) = (BTreeMap::new(), Vec::new());
        for reply in replies.done.into_values() {
            records.extend(reply.records);
            open.extend(reply.open);
        }

        let mut completed = self.completed();
        if self.may_have_lost() {
            let mut call = call_of(image, RecoveryStep::Transactions);
            call.producer_ids = open.iter().map(|open| open.producer_id).collect();
            let replies = self.call_shards(TRANSACTION_STATE, call).await?;
            let coordinated =
                Vec::from_iter(replies.done.into_values().flat_map(|r| r.coordinated));
            let may_have_lost = |topic: &str, index| image.is_sealed(topic, index);
            completed.transactions = transactions::decide(open, &coordinated, may_have_lost);
        }
        completed.partitions.clone_from(&self.recovery.partitions);
        for part in &mut completed.partitions {
            part.records = records.get(&part.group).copied();
            part.highest_commit = commits.get(&part.group).copied();
        }
        Ok(completed)
    }

    async fn repair(&self) -> Result<AdvanceRecovery, String> {
        let (cluster, image) = (self.cluster, self.image);
        if !self.may_have_lost() {
            return Ok(self.completed());
        }
        let retire = call_of(image, RecoveryStep::RetireProducers);
        self.call_shards(TRANSACTION_STATE, retire).await?;
        let open = self.recovery.transactions.iter().flat_map(|t| &t.open);
        let open = open.filter_map(|open| {
            let meta = image
                .topic(&open.topic)?
                .partitions
                .get(open.partition as usize)?;
            Some((&*open.topic, open.partition, meta.group))
        });
        let replies = self.call(RecoveryStep::WriteMarkers).await;
        replies.require_leaders(cluster, open)?;
        // After the markers, which may have committed offsets.
        let clamp = call_of(image, RecoveryStep::ClampOffsets);
        self.call_shards(CONSUMER_OFFSETS, clamp).await?;
        Ok(self.completed())
    }
}
