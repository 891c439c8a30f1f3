//! Opens, recovers and removes a node's replicas.

use super::Node;
use crate::boxed;
use crate::error::ReplicationError;
use crate::group::coming::Coming;
use crate::group::guard::Guard;
use crate::group::lease::COUNTED_ON;
use crate::group::log_store::GroupLog;
use crate::group::state_machine::{GroupMachine, Machine, decode_group_state};
use crate::group::{Group, GroupContext, GroupReplicas};
use crate::partition::{Partition, PartitionSpec};
use crate::raft::members::GroupMembership;
use crate::raft::types::*;
use crate::rebuild;
use crate::registry::NodeShared;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::RecoveredGroup;
use tidelog_storage::log::PartitionLog;

/// A replica that is about to be opened, with its recovered state.
struct Opening {
    spec: PartitionSpec,
    recovered: Option<RecoveredGroup>,
    state: Option<MachineState>,
}

impl Opening {
    /// Blocks on the disk.
    fn open_log(&self) -> Result<PartitionLog, StorageError> {
        let machine_state = self.state.as_ref().map(|(_, _, bytes)| &bytes[..]);
        let spec = &self.spec;
        let log = PartitionLog::open(&spec.dir, spec.topic_id, spec.config.clone(), machine_state)?;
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
        let refused = || ReplicationError::Refused("the replica was not opened".to_owned());
        opened.map_or_else(|| Err(refused()), |(_, opened)| opened)
    }

    /// Opens several replicas and returns the result for each, in any order. Their logs are opened
    /// sequentially on one thread, because creating a log takes less time than waking a thread.
    #[boxed]
    pub async fn open_partitions(
        &self,
        specs: Vec<PartitionSpec>,
    ) -> Vec<(GroupId, Result<Arc<Partition>, ReplicationError>)> {
        let mut done = Vec::with_capacity(specs.len());
        let mut opening = Vec::with_capacity(specs.len());
        for spec in specs {
            let group = spec.group;
            if let Some(open) = self.shared.partition(group) {
                done.push((group, Ok(open)));
                continue;
            }
            match self.look_up(spec) {
                Ok(found) => opening.push(found),
                Err(error) => done.push((group, Err(error))),
            }
        }
        let groups: Vec<GroupId> = opening.iter().map(|o| o.spec.group).collect();
        let work = move || -> Vec<_> {
            let open = |opening: Opening| (opening.open_log(), opening);
            opening.into_iter().map(open).collect()
        };
        match self.shared.transport.host.disk_work(work).await {
            Ok(opened) => {
                for (log, opening) in opened {
                    let group = opening.spec.group;
                    done.push(match log {
                        Ok(log) => (group, self.start_replica(opening, log)),
                        Err(error) => (group, Err(error.into())),
                    });
                }
            }
            Err(error) => {
                let refused = || Err(ReplicationError::Refused(error.to_string()));
                done.extend(groups.into_iter().map(|group| (group, refused())));
            }
        }
        done
    }

    /// Looks up the replica's recovered journal state.
    fn look_up(&self, spec: PartitionSpec) -> Result<Opening, ReplicationError> {
        let (recovered, state) = take_recovered(&self.shared, spec.group)?;
        let rebuilding = self.shared.rebuild.is_active();
        if rebuilding && recovered.is_none() && spec.replicas.len() == 1 && spec.dir.exists() {
            return Err(ReplicationError::Refused(format!(
                "the only replica of {}-{} was in the corrupt journal: its records in {} \
                 cannot be trusted or rebuilt; delete the topic, or restore the corrupt journal",
                spec.topic,
                spec.partition,
                spec.dir.display()
            )));
        }
        Ok(Opening {
            spec,
            recovered,
            state,
        })
    }

    fn start_replica(
        &self,
        opening: Opening,
        log: PartitionLog,
    ) -> Result<Arc<Partition>, ReplicationError> {
        let Opening {
            spec,
            recovered,
            state,
        } = opening;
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
                founders: spec.founders.clone(),
            },
        )?;
        let is_first = spec.founders.first() == Some(&self.config.broker);
        let partition = Arc::new(Partition {
            spec,
            log,
            group: group.clone(),
            transport: self.shared.transport.clone(),
            coming: Coming::default(),
            mending: AtomicBool::new(false),
            in_sync: Default::default(),
            is_check_queued: AtomicBool::new(false),
            end_check: Arc::default(),
        });
        self.shared
            .partitions
            .write()
            .insert(group.id, partition.clone());
        partition.queue_in_sync_check();
        if group.guard.phase().needs_survey() {
            let stop = self.stop.subscribe();
            tokio::spawn(rebuild::run(self.shared.clone(), group, stop));
        } else if is_first {
            // Idempotent, because a crash may have come between opening and bootstrapping.
            group.form();
        }
        self.shared.unsettle();
        Ok(partition)
    }

    /// Whether replicas of this broker are being rebuilt from their peers.
    pub fn is_rebuilding(&self) -> bool {
        self.shared.rebuild.is_active()
    }

    /// Reports that every replica that the metadata assigns to this broker is open. Ignored until
    /// the metadata itself is rebuilt.
    pub fn all_replicas_open(&self) {
        if !self.metadata.guard.is_lost() {
            self.shared.rebuild.set_all_open();
        }
    }

    /// Removes a deleted partition from the leader table.
    pub fn forget_leader(&self, group: GroupId) {
        self.shared.leaders.forget(group);
    }

    /// Makes the replica stop responding, so that no peer relies on it while its removal is being
    /// committed. `false` reverts that.
    pub fn set_leaving(&self, group: GroupId, leaving: bool) {
        if let Some(group) = self.shared.group(group) {
            if leaving {
                group.guard.leave();
            } else {
                group.guard.stay();
            }
        }
    }

    /// Stops the local replica and deletes its data. Call only after the removal of the replica, or
    /// the deletion of the partition, is committed.
    #[boxed]
    pub async fn remove_replica(&self, group: GroupId) -> Result<(), ReplicationError> {
        self.shared.leaders.resigned(group);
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
            if recovered.remove(&group).is_some() {
                self.shared.journal.submit(
                    vec![tidelog_storage::journal::Record::Remove { group }],
                    None,
                );
            }
        }
        if let Some(partition) = partition {
            let log = partition.log.clone();
            let delete = move || {
                // Sync the removal first, so that recovery does not follow journal references into
                // the deleted directory.
                let wait = journaled.filter(|_| log.is_referred_to());
                if wait.is_some_and(|journaled| !journaled.sync()) {
                    return Ok(());
                }
                log.delete()
            };
            self.shared
                .transport
                .host
                .disk_work(delete)
                .await
                .map_err(|e| ReplicationError::Refused(e.to_string()))??;
        }
        Ok(())
    }

    /// Whether the group is open, or was recovered from the journal.
    pub fn knows(&self, group: GroupId) -> bool {
        self.shared.recovered.lock().contains_key(&group)
            || self.shared.logs.read().contains_key(&group)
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
) -> Result<Arc<Group>, ReplicationError> {
    let has_past = recovered.is_some();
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
        shared.write_ahead.clone(),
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
    let mut guard = Guard::new(shared.rebuild.phase(id, context.broker, &members, &log));
    // The replica list may be outdated, and `seed.brokers` does not include voters that joined
    // later.
    let (vote, ..) = log.found();
    let may_have_followed = members.replicas.len() > 1
        || guard.is_lost()
        || vote.is_some_and(|vote| vote.node != context.broker);
    if (has_past || guard.is_lost()) && may_have_followed {
        guard = guard.promised_until(shared.transport.started() + COUNTED_ON);
    }
    let group = Group::new(id, log, machine, members, guard, context.clone());
    shared.groups.write().insert(id, group.clone());
    Ok(group)
}

pub(crate) fn malformed(group: GroupId, error: &Malformed) -> ReplicationError {
    ReplicationError::Raft {
        group: group.0,
        message: error.to_string(),
    }
}
