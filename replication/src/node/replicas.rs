//! Opens, recovers and removes a node's replicas.

use super::Node;
use crate::boxed;
use crate::error::ReplicationError;
use crate::forced::closed;
use crate::group::guard::VoteGuard;
use crate::group::lease::LEADER_LEASE;
use crate::group::log_store::GroupLog;
use crate::group::offset_prediction::OffsetPrediction;
use crate::group::state_machine::{GroupMachine, Machine, decode_group_state};
use crate::group::{GroupContext, GroupReplicas, RaftGroup};
use crate::partition::{Partition, PartitionSpec};
use crate::raft::configuration::GroupMembership;
use crate::raft::types::*;
use crate::rebuild;
use crate::registry::NodeShared;
use crate::replica_dir;
use crate::status::BrokerAction;
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::RecoveredGroup;
use tidelog_storage::log::{PartitionLog, former};

/// A replica that is about to be opened, with its recovered state.
struct PendingReplica {
    spec: PartitionSpec,
    recovered: Option<RecoveredGroup>,
    state: Option<MachineState>,
    /// The replica has lost its journal, so its segments may have the last intact copy of a batch.
    keeps_segments: bool,
}

impl PendingReplica {
    /// Blocks on disk I/O.
    fn open_log(&self) -> Result<PartitionLog, StorageError> {
        let machine_state = self.state.as_ref().map(|(_, _, bytes)| &bytes[..]);
        let spec = &self.spec;
        let open = |dir: &Path| {
            if self.keeps_segments && dir.exists() {
                former::keep_at_next_open(dir, 0)?;
            }
            PartitionLog::open(dir, spec.topic_id, spec.config.clone(), machine_state)
        };
        let log = replica_dir::open(&spec.dir, open);
        let log = log.map_err(|e| StorageError::from_io(&spec.dir, e))??;
        if spec.begins_as_mirror {
            log.begin_as_mirror();
        }
        if spec.first_sequences {
            log.require_first_sequences();
        }
        Ok(log)
    }
}

impl Node {
    /// Opens this broker's replica of a partition, recovering it after a restart.
    ///
    /// # Errors
    /// Fails if its journal records or its files cannot be read.
    pub async fn open_partition(
        &self,
        spec: PartitionSpec,
    ) -> Result<Arc<Partition>, ReplicationError> {
        let opened = self.open_partitions(vec![spec]).await.pop();
        let rejected = || ReplicationError::Rejected("the replica was not opened".to_owned());
        opened.map_or_else(|| Err(rejected()), |(_, opened)| opened)
    }

    /// Opens several replicas and returns the result for each, in any order. Their logs are opened
    /// sequentially on one thread, because creating a log takes less time than waking a thread.
    #[boxed]
    pub async fn open_partitions(
        &self,
        specs: Vec<PartitionSpec>,
    ) -> Vec<(GroupId, Result<Arc<Partition>, ReplicationError>)> {
        let mut results = Vec::with_capacity(specs.len());
        let mut pending = Vec::with_capacity(specs.len());
        for spec in specs {
            let group = spec.group;
            if let Some(open) = self.shared.partition(group) {
                results.push((group, Ok(open)));
                continue;
            }
            match self.recover(spec) {
                Ok(found) => pending.push(found),
                Err(error) => results.push((group, Err(error))),
            }
        }
        let groups: Vec<GroupId> = pending.iter().map(|o| o.spec.group).collect();
        let work = move || -> Vec<_> {
            let open = |pending: PendingReplica| (pending.open_log(), pending);
            pending.into_iter().map(open).collect()
        };
        match self.shared.transport.host.spawn_blocking(work).await {
            Ok(opened) => {
                for (log, pending) in opened {
                    let group = pending.spec.group;
                    results.push(match log {
                        Ok(log) => (group, self.start_replica(pending, log)),
                        Err(error) => (group, Err(error.into())),
                    });
                }
            }
            Err(error) => {
                let rejected = || Err(ReplicationError::Rejected(error.to_string()));
                results.extend(groups.into_iter().map(|group| (group, rejected())));
            }
        }
        results
    }

    /// Looks up the replica's recovered journal state.
    fn recover(&self, spec: PartitionSpec) -> Result<PendingReplica, ReplicationError> {
        if let Some(start) = spec.forced {
            closed::force(&self.shared, spec.group, start, None)?;
        }
        let (recovered, state) = take_recovered(&self.shared, spec.group)?;
        let rebuilding = self.shared.rebuild.is_active();
        let has_dir = || replica_dir::locate(&spec.dir).map_or(true, |dir| dir.exists());
        if rebuilding && recovered.is_none() && spec.replicas.len() == 1 && has_dir() {
            return Err(ReplicationError::Rejected(format!(
                "the only replica of {}-{} was in the corrupt or missing journal: its records in \
                 {} cannot be trusted or rebuilt; wait until the controller marks the \
                 partition as lost, or delete the topic",
                spec.topic,
                spec.partition,
                spec.dir.display()
            )));
        }
        Ok(PendingReplica {
            keeps_segments: rebuilding && recovered.is_none(),
            spec,
            recovered,
            state,
        })
    }

    fn start_replica(
        &self,
        pending: PendingReplica,
        log: PartitionLog,
    ) -> Result<Arc<Partition>, ReplicationError> {
        let PendingReplica {
            spec,
            recovered,
            state,
            ..
        } = pending;
        let log = Arc::new(log);
        let (applied, membership) =
            state.map_or((None, GroupMembership::default()), |s| (s.0, s.1));
        let machine = GroupMachine::new(Machine::Partition(log.clone()), applied, membership);
        let group = start_group(
            &self.shared,
            &self.context,
            spec.group,
            recovered,
            machine,
            GroupReplicas {
                replicas: spec.replicas.clone(),
                initial_voters: spec.initial_voters.clone(),
            },
        )?;
        let is_first = spec.initial_voters.first() == Some(&self.config.broker);
        let partition = Arc::new(Partition {
            spec,
            log,
            group: group.clone(),
            transport: self.shared.transport.clone(),
            offset_prediction: OffsetPrediction::default(),
            append_clock: Default::default(),
            copy_cursors: Default::default(),
            repairs: self.repairs.clone(),
            repairing: Default::default(),
            uploading: Default::default(),
            in_sync: Default::default(),
            is_check_queued: AtomicBool::new(false),
            end_check: Arc::default(),
        });
        {
            let erasures = self.shared.erasures.lock();
            partition.log.set_erasure(erasures.get(&group.id).cloned());
            (self.shared.partitions.write()).insert(group.id, partition.clone());
        }
        partition.queue_in_sync_check();
        self.repairs.watch(&partition);
        if group.guard.phase().needs_survey() {
            rebuild::start_replica(&self.shared, group);
        } else if is_first {
            // Idempotent, because a crash may have come between opening and bootstrapping.
            group.bootstrap();
        }
        self.shared.request_election_check();
        Ok(partition)
    }

    /// Reports that every replica that the metadata assigns to this broker is open. Ignored until
    /// the metadata itself is rebuilt.
    pub fn mark_all_replicas_open(&self) {
        if !self.metadata.guard.is_lost() {
            self.shared.rebuild.set_all_open();
        }
    }

    /// Removes a deleted partition from the leader table.
    pub fn remove_leader(&self, group: GroupId) {
        self.shared.leaders.remove(group);
    }

    /// Makes the replica stop responding, so that no peer relies on it while its removal is being
    /// committed. `false` reverts that.
    pub fn set_leaving(&self, group: GroupId, leaving: bool) {
        if let Some(group) = self.shared.group(group) {
            if leaving {
                group.guard.begin_leave();
            } else {
                group.guard.cancel_leave();
            }
        }
    }

    /// Stops the local replica and deletes its data. Call only after the removal of the replica, or
    /// the deletion of the partition, is committed.
    #[boxed]
    pub async fn remove_replica(&self, group: GroupId) -> Result<(), ReplicationError> {
        self.shared.leaders.record_resignation(group);
        if self.shared.group(group).is_none() {
            // A forced recovery may have stopped the replica without closing it.
            self.close_replica(group).await?;
        }
        let partition = self.shared.partitions.write().remove(&group);
        let open = self.shared.groups.write().remove(&group);
        let mut journaled = None;
        if let Some(open) = open {
            open.stop().await;
            open.log.remove();
            self.shared.logs.write().remove(&group);
            journaled = Some(open.log.clone());
        } else {
            // Under the lock: a checkpoint that leaves the group out must come after its removal.
            let mut recovered = self.shared.recovered.lock();
            if let Some(removed) = recovered.remove(&group) {
                self.shared.journal.submit(
                    vec![tidelog_storage::journal::Record::Remove { group }],
                    removed
                        .state_file
                        .map(|file| self.shared.journal.discarding(group, file)),
                );
            }
        }
        if let Some(partition) = partition {
            let log = partition.log.clone();
            let delete = move || {
                // Sync the removal first, so that recovery does not follow journal references into
                // the deleted directory.
                let wait = journaled.filter(|_| log.is_referenced());
                if wait.is_some_and(|journaled| !journaled.sync()) {
                    return Ok(());
                }
                log.delete()
            };
            self.shared
                .transport
                .host
                .spawn_blocking(delete)
                .await
                .map_err(|e| ReplicationError::Rejected(e.to_string()))??;
        }
        Ok(())
    }

    /// Whether the group is open, or was recovered from the journal.
    pub fn has_group(&self, group: GroupId) -> bool {
        self.shared.has_group(group)
    }
}

type MachineState = (Option<LogId>, GroupMembership, Bytes);

/// The recovered journal state of a group that is not open yet.
pub(crate) fn take_recovered(
    shared: &NodeShared,
    group: GroupId,
) -> Result<(Option<RecoveredGroup>, Option<MachineState>), ReplicationError> {
    let recovered = shared.recovered.lock().get(&group).cloned();
    let state = match recovered
        .as_ref()
        .and_then(|r| r.state.as_ref().map(|s| (r, s)))
    {
        Some((recovered, bytes)) if !bytes.is_empty() => {
            let (membership, machine) =
                decode_group_state(bytes).map_err(|e| malformed(group, &e))?;
            let applied = recovered.applied.map(|(index, term)| log_id(term, index));
            Some((applied, membership, machine))
        }
        _ => None,
    };
    Ok((recovered, state))
}

pub(crate) fn start_group(
    shared: &Arc<NodeShared>,
    context: &GroupContext,
    id: GroupId,
    recovered: Option<RecoveredGroup>,
    machine: Arc<GroupMachine>,
    members: GroupReplicas,
) -> Result<Arc<RaftGroup>, ReplicationError> {
    let has_state = recovered.is_some();
    let partition = match &machine.machine {
        Machine::Partition(partition) => Some(partition.clone()),
        Machine::Metadata(_) => None,
    };
    let log = GroupLog::new(
        id,
        shared.journal.clone(),
        shared.log_bytes.clone(),
        recovered,
        partition,
        shared.speculative_writes.clone(),
    )
    .map_err(|e| malformed(id, &e))?;
    {
        let mut not_open = shared.recovered.lock();
        not_open.remove(&id);
        shared
            .logs
            .write()
            .insert(id, (log.clone(), machine.clone()));
    }
    let mut guard = VoteGuard::new(shared.rebuild.phase(id, context.broker, &members, &log));
    // The replica list may be outdated, and `seed.brokers` does not include voters that joined
    // later.
    let may_have_followed = members.replicas.len() > 1
        || guard.is_lost()
        || log.vote().is_some_and(|vote| vote.node != context.broker);
    if (has_state || guard.is_lost()) && may_have_followed {
        guard = guard.no_vote_until(shared.transport.started() + LEADER_LEASE);
    }
    let group = RaftGroup::new(id, log, machine, members, guard, context.clone());
    shared.groups.write().insert(id, group.clone());
    if !shared.transport.status.permits(BrokerAction::UseData) {
        group.go_offline();
    }
    Ok(group)
}

pub(crate) fn malformed(group: GroupId, error: &Malformed) -> ReplicationError {
    ReplicationError::Raft {
        group: group.0,
        message: error.to_string(),
    }
}
