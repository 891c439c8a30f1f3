//! Does one step of a recovery for the replicas and shards of this broker.

use super::calls::partitions_of;
use super::log_start;
use super::set_aside::{self, Action};
use crate::tiering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::members::accept_registered_peers;
use tidelog_broker_cluster::rpc::TopicIndex;
use tidelog_broker_cluster::rpc::recovery::{
    CoordinatedTransaction, RecoveryCall, RecoveryReply, RecoveryStep,
};
use tidelog_broker_coordinator::group::{self, BoundsByPartition, GroupResponse, GroupShard};
use tidelog_broker_coordinator::transaction::state::{State, Transaction, VERSION_2};
use tidelog_broker_coordinator::transaction::{self, TransactionShard};
use tidelog_broker_coordinator::{Coordinator, Marker, Shard};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::recoveries::partitions::Recovering;
use tidelog_broker_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tidelog_proto_recovery::{OpenTransaction, PartitionOutcome, SurvivingRecords};
use tidelog_replication::{GroupId, Partition, Role};
use tidelog_storage::batch::EndTxnMarker;
use tidelog_storage::log::{LogMode, PartitionLog, ProducerInfo, inspect};
use tidelog_values::clock::now_ms;

/// The parts of a broker that a recovery acts on.
pub struct Participant<'a> {
    pub cluster: &'a Arc<Cluster>,
    pub groups: &'a Coordinator<GroupShard>,
    pub transactions: &'a Coordinator<TransactionShard>,
}

/// A coordinator that was set back may have forgotten a transaction in any partition.
pub fn searches_all_partitions(image: &MetadataImage) -> bool {
    let mut recovering = image.recovering();
    recovering.any(|r| r.part.may_have_lost && r.part.topic == TRANSACTION_STATE)
}

impl Participant<'_> {
    pub async fn handle(&self, call: RecoveryCall) -> RecoveryReply {
        let replied = self.try_handle(call).await;
        replied.unwrap_or_else(|error| RecoveryReply {
            error,
            ..RecoveryReply::default()
        })
    }

    async fn try_handle(&self, call: RecoveryCall) -> Result<RecoveryReply, String> {
        let step = call.step();
        let is_read = matches!(step, RecoveryStep::Preview | RecoveryStep::Commits);
        let _turn = match is_read {
            true => None,
            false => Some(self.cluster.recovery.turn.lock().await),
        };
        let image = self.cluster.metadata.load_full();
        if !is_read && image.recoveries.position() != Some((call.number, call.stage())) {
            return Err("its metadata is not at the current stage of the recovery".to_owned());
        }
        match step {
            RecoveryStep::Preview => self.preview(&image, &call.groups).await,
            RecoveryStep::Report => self.report(&image, call.number).await,
            RecoveryStep::Commits => Ok(self.commits(&image, &call.groups).await),
            RecoveryStep::Inspect => self.inspect(&image, &call.commits).await,
            RecoveryStep::Transactions => Ok(self.coordinated(&image, &call.producer_ids).await),
            RecoveryStep::RetireProducers => Ok(self.retire_producers(&image).await),
            RecoveryStep::WriteMarkers => self.write_markers(&image).await,
            RecoveryStep::ClampOffsets => Ok(self.clamp_offsets(&image).await),
        }
    }

    /// The replica, if it leads and has applied all earlier entries.
    fn leader(&self, group: GroupId) -> Option<Arc<Partition>> {
        let partition = self.cluster.node.partition(group)?;
        matches!(partition.role(), Role::Leader { ready: true, .. }).then_some(partition)
    }

    async fn reports(
        &self,
        image: &MetadataImage,
        groups: &[GroupId],
        action: Action,
    ) -> Result<RecoveryReply, String> {
        let set_aside = set_aside::collect(self.cluster, image, groups, action).await;
        let mut reply = RecoveryReply {
            set_aside: set_aside.map_err(|error| format!("{error:#}"))?,
            ..RecoveryReply::default()
        };
        for group in groups.iter().filter(|g| self.cluster.node.has_group(**g)) {
            let report = self.cluster.node.report(*group);
            (reply.reports).insert(group.0, report.map_err(|e| e.to_string())?);
        }
        Ok(reply)
    }

    /// Describes the logs with which a recovery continues. They include the batches that a replica has
    /// stored but not applied, and lack those of an unfinished copy.
    async fn describe(&self, replicas: Vec<Arc<Partition>>) -> BTreeMap<u64, SurvivingRecords> {
        let node = self.cluster.node.clone();
        let describe = move |replica: &Arc<Partition>| {
            let (group, log) = (replica.spec().group, replica.log());
            let mut summary = node.checkpointed_log(group, log.dir()).ok()??;
            if !owns_transactions(log) {
                summary.open_transactions.clear();
            }
            for header in node.unapplied_batches(group) {
                summary.add(&header);
            }
            Some((group.0, surviving_records(&summary)))
        };
        let work = move || replicas.iter().filter_map(describe).collect();
        let described = self.cluster.node.host().spawn_blocking(work).await;
        described.unwrap_or_default()
    }

    async fn preview(
        &self,
        image: &MetadataImage,
        groups: &[u64],
    ) -> Result<RecoveryReply, String> {
        let groups = Vec::from_iter(groups.iter().copied().map(GroupId));
        let replicas = groups
            .iter()
            .filter_map(|g| self.cluster.node.partition(*g));
        Ok(RecoveryReply {
            records: self.describe(replicas.collect()).await,
            ..self.reports(image, &groups, Action::Preview).await?
        })
    }

    async fn sync(&self) -> Result<(), String> {
        let synced = self.cluster.node.sync_for_recovery().await;
        synced.map_err(|error| format!("cannot write to the data directory: {error}"))
    }

    async fn report(&self, image: &MetadataImage, number: u64) -> Result<RecoveryReply, String> {
        if self.cluster.recovery.closed_for.load(Ordering::Acquire) != number {
            return Err("it is closing its replicas; see its log".to_owned());
        }
        accept_registered_peers(&self.cluster.node, image);
        self.sync().await?;
        let groups = Vec::from_iter(image.recovering().map(|recovering| recovering.meta.group));
        self.reports(image, &groups, Action::Move(number)).await
    }

    async fn inspect(
        &self,
        image: &MetadataImage,
        commits: &BTreeMap<u64, i64>,
    ) -> Result<RecoveryReply, String> {
        let (cluster, mut led) = (self.cluster, Vec::new());
        for Recovering { part, topic, meta } in image.recovering() {
            let name = || format!("{}-{}", part.topic, part.partition);
            let is_closed = cluster.node.partition(meta.group).is_none();
            if is_closed && meta.replicas.contains(&cluster.id) {
                return Err(format!(
                    "its replica of {} is not open; see its log",
                    name()
                ));
            }
            let Some(replica) = self.leader(meta.group) else {
                continue;
            };
            let completed = match part.outcome() {
                PartitionOutcome::Restarted => {
                    // A mirror gets all its offsets from its source.
                    let is_mirror = image.following_mirror(&topic.name).is_some();
                    let commit = commits.get(&part.group).filter(|_| !is_mirror);
                    log_start::set(cluster, topic, &replica, commit.copied()).await
                }
                _ if part.may_have_lost => {
                    let number = image.recoveries.number();
                    tiering::forced::match_objects(cluster, topic, &replica, number).await
                }
                _ => Ok(()),
            };
            completed.map_err(|error| format!("{}: {error}", name()))?;
            led.push(replica);
        }
        // The choices leave the metadata with a later recovery, so every replica must have its own.
        self.sync().await?;
        let mut reply = RecoveryReply {
            records: self.describe(led.clone()).await,
            ..RecoveryReply::default()
        };
        let searches_all = searches_all_partitions(image);
        if searches_all {
            let others = image.topics.values().flat_map(|topic| &topic.partitions);
            let others = others.filter(|meta| !image.recoveries.includes(meta.group));
            led.extend(others.filter_map(|meta| self.leader(meta.group)));
        }
        for replica in led {
            let spec = replica.spec();
            reply.led.push(spec.group.0);
            if searches_all || image.recoveries.is_sealed(spec.group) {
                let open = open_producers(replica.log()).into_iter();
                reply.open.extend(open.map(|producer| OpenTransaction {
                    topic: spec.topic.clone(),
                    partition: spec.partition,
                    producer_id: producer.producer_id,
                    producer_epoch: producer.epoch.into(),
                    first_offset: producer.txn_first_offset.unwrap_or_default(),
                }));
            }
        }
        Ok(reply)
    }

    async fn write_markers(&self, image: &MetadataImage) -> Result<RecoveryReply, String> {
        let mut ends: BTreeMap<GroupId, Vec<(&OpenTransaction, bool)>> = BTreeMap::new();
        for transaction in image
            .recoveries
            .running()
            .into_iter()
            .flat_map(|r| &r.transactions)
        {
            for open in &transaction.open {
                let topic = image.topic(&open.topic);
                if let Some(meta) = topic.and_then(|t| t.partitions.get(open.partition as usize)) {
                    let ends = ends.entry(meta.group).or_default();
                    ends.push((open, transaction.is_committed));
                }
            }
        }
        let mut reply = RecoveryReply::default();
        for (group, ends) in ends {
            let Some(replica) = self.leader(group) else {
                continue;
            };
            let producers = open_producers(replica.log());
            for (open, commit) in ends {
                let mut producers = producers.iter();
                let is_same = |p: &&ProducerInfo| p.txn_first_offset == Some(open.first_offset);
                if let Some(producer) = producers.find(is_same) {
                    self.write_marker(&replica, producer, commit).await?;
                }
            }
            reply.led.push(group.0);
        }
        Ok(reply)
    }

    /// The marker has the partition's own epochs, which a coordinator that was set back does not know.
    /// Its producer epoch is one higher, so that the producer cannot continue the transaction.
    async fn write_marker(
        &self,
        replica: &Partition,
        producer: &ProducerInfo,
        commit: bool,
    ) -> Result<(), String> {
        let marker = Marker {
            producer_id: producer.producer_id,
            producer_epoch: producer.epoch.saturating_add(1),
            coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
            commit,
        };
        let (spec, bumped) = (replica.spec(), false);
        let failed = |error: String| {
            format!(
                "cannot end a transaction in {}-{}: {error}",
                spec.topic, spec.partition
            )
        };
        if spec.topic == CONSUMER_OFFSETS {
            let request = group::Request::EndTransaction { marker, bumped };
            return match self.groups.call_partition(spec.partition, request).await {
                Ok(GroupResponse::Marked(Ok(_))) => Ok(()),
                other => Err(failed(format!("{other:?}"))),
            };
        }
        let end = EndTxnMarker {
            commit,
            coordinator_epoch: marker.coordinator_epoch,
        };
        let batch = end.batch(marker.producer_id, marker.producer_epoch, now_ms());
        let written = replica.propose_marker(batch, bumped).await;
        written.map(drop).map_err(|error| failed(error.to_string()))
    }

    async fn commits(&self, image: &MetadataImage, groups: &[u64]) -> RecoveryReply {
        let wanted: BTreeSet<u64> = groups.iter().copied().collect();
        let request = |_| group::Request::HighestOffsets;
        let (mut reply, responses) =
            call_shards(self.groups, image, CONSUMER_OFFSETS, request).await;
        for (_, response) in responses {
            let GroupResponse::HighestOffsets(highest) = response else {
                continue;
            };
            for ((topic, index), offset) in highest {
                let meta = image
                    .topic(&topic)
                    .and_then(|t| t.partitions.get(index as usize));
                if let Some(meta) = meta.filter(|meta| wanted.contains(&meta.group.0)) {
                    let known = reply.commits.entry(meta.group.0).or_insert(offset);
                    *known = offset.max(*known);
                }
            }
        }
        reply
    }

    async fn clamp_offsets(&self, image: &MetadataImage) -> RecoveryReply {
        let bounds = image.cut_logs().map(|(part, records)| {
            let partition = (part.topic.clone(), part.partition);
            (partition, (records.start_offset, records.end_offset))
        });
        let bounds = Arc::new(BoundsByPartition::from_iter(bounds));
        let request = |_| group::Request::ClampOffsets(bounds.clone());
        call_shards(self.groups, image, CONSUMER_OFFSETS, request)
            .await
            .0
    }

    async fn coordinated(&self, image: &MetadataImage, producer_ids: &[i64]) -> RecoveryReply {
        let doubtful = image.recovering().filter(|r| r.part.may_have_lost);
        let doubtful = doubtful.map(|r| (r.part.topic.clone(), r.part.partition));
        let doubtful = Arc::new(BTreeSet::from_iter(doubtful));
        let producer_ids = Arc::new(BTreeSet::from_iter(producer_ids.iter().copied()));
        // A shard that was set back must not change before its state is recorded. No client reaches it.
        let request = |is_set_back| transaction::Request::Recover {
            partitions: if is_set_back {
                Arc::default()
            } else {
                doubtful.clone()
            },
            producer_ids: producer_ids.clone(),
        };
        let (mut reply, responses) =
            call_shards(self.transactions, image, TRANSACTION_STATE, request).await;
        for (is_set_back, response) in responses {
            if let transaction::Response::Recovered(found) = response {
                let found = found.into_iter();
                reply
                    .coordinated
                    .extend(found.map(|(id, t)| describe(id, t, is_set_back)));
            }
        }
        reply
    }

    async fn retire_producers(&self, image: &MetadataImage) -> RecoveryReply {
        let listed = image
            .recoveries
            .running()
            .into_iter()
            .flat_map(|r| &r.transactions);
        let fenced = listed.filter(|t| t.fences_producer).map(|t| t.producer_id);
        let fenced = Arc::new(BTreeSet::from_iter(fenced));
        let request = |is_set_back: bool| {
            transaction::Request::Retire((!is_set_back).then(|| fenced.clone()))
        };
        call_shards(self.transactions, image, TRANSACTION_STATE, request)
            .await
            .0
    }
}

/// Calls the active shards. `request` and each response have whether the shard was set back.
async fn call_shards<S: Shard>(
    coordinator: &Coordinator<S>,
    image: &MetadataImage,
    topic: &str,
    request: impl Fn(bool) -> S::Request,
) -> (RecoveryReply, Vec<(bool, S::Response)>) {
    let (active, _) = coordinator.active_partitions();
    let (mut reply, mut responses) = (RecoveryReply::default(), Vec::new());
    for (_, index, group) in Vec::from_iter(partitions_of(image, topic)) {
        let is_set_back = image.recoveries.is_sealed(group);
        if active.contains(&index)
            && let Ok(response) = coordinator
                .call_partition(index, request(is_set_back))
                .await
        {
            reply.led.push(group.0);
            responses.push((is_set_back, response));
        }
    }
    (reply, responses)
}

pub(super) fn surviving_records(log: &inspect::LogSummary) -> SurvivingRecords {
    SurvivingRecords {
        start_offset: log.start_offset,
        end_offset: log.end_offset,
        last_timestamp_ms: log.last_timestamp_ms,
        open_transactions: log.open_transactions.len() as u32,
    }
}

/// The open transactions of a mirror belong to its source.
fn owns_transactions(log: &PartitionLog) -> bool {
    let mode = log.mirror_status().mode();
    matches!(mode, LogMode::Writable | LogMode::Sealed)
}

fn open_producers(log: &PartitionLog) -> Vec<ProducerInfo> {
    if !owns_transactions(log) || !log.has_open_transaction() {
        return Vec::new();
    }
    let producers = log.producers().into_iter();
    producers
        .filter(|producer| producer.txn_first_offset.is_some())
        .collect()
}

fn describe(id: String, transaction: Transaction, is_set_back: bool) -> CoordinatedTransaction {
    let partitions = transaction.partitions.into_iter();
    CoordinatedTransaction {
        transactional_id: id,
        producer_id: transaction.producer_id,
        epoch: transaction.epoch.into(),
        decision: match transaction.state {
            State::PrepareCommit | State::CompleteCommit => Some(true),
            State::PrepareAbort | State::CompleteAbort => Some(false),
            State::Empty | State::Ongoing => None,
        },
        is_bumped: transaction.client_version >= VERSION_2,
        partitions: partitions
            .map(|(topic, partition)| TopicIndex { topic, partition })
            .collect(),
        is_set_back,
    }
}
