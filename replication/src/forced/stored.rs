//! Reads the replicas of a data directory without changing it, for the command that orders a forced
//! recovery.

use super::{closed, start};
use crate::config::MetadataMachine;
use crate::error::ReplicationError;
use crate::host::Host;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::lineage::history::{self, MetadataRecovery};
use crate::lineage::roster::Roster;
use crate::raft::forced::{ReplicaReport, membership_of};
use crate::raft::types::{Command, Payload};
use crate::registry::rebuild_marker;
use crate::status::Facts;
use crate::transport::{Identity, PeerTls, Timing, Transport};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{RecoveredGroup, inspect};
use tidelog_storage::log::inspect::{LogSummary, check_against};

/// The Raft state of a data directory.
pub struct StoredReplicas {
    broker: BrokerId,
    groups: BTreeMap<GroupId, RecoveredGroup>,
    roster: Roster,
    /// What the marks in the directory say.
    pub facts: Facts,
    /// The forced recoveries of the metadata group that the directory has been through.
    pub recoveries: Vec<MetadataRecovery>,
}

/// What a running broker has said about itself.
pub struct Responder {
    pub broker: BrokerId,
    pub has_controller: bool,
    /// How many forced recoveries of the metadata group it has been through.
    pub recoveries: usize,
}

fn rejected(error: impl Display) -> ReplicationError {
    ReplicationError::Rejected(error.to_string())
}

impl StoredReplicas {
    /// `journal_dir` is the directory of the journal's files. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the directory cannot be read, or has a corrupt journal.
    pub fn read(
        data_dir: &Path,
        journal_dir: &Path,
        broker: BrokerId,
        incarnation: u128,
    ) -> Result<StoredReplicas, ReplicationError> {
        let unreadable = |source| ReplicationError::Io {
            context: format!(
                "cannot read {}",
                data_dir.join(crate::state_files::PEERS).display()
            ),
            source,
        };
        let roster = Roster::read(data_dir, incarnation).map_err(unreadable)?;
        let recovered = inspect::state(journal_dir, data_dir)?.recovered;
        if let Some(corruption) = recovered.corruption {
            return Err(rejected(format!(
                "the journal cannot be read ({corruption}): if the broker is running, stop it and \
                 repeat the command; otherwise treat this broker as lost"
            )));
        }
        Ok(StoredReplicas {
            broker,
            groups: recovered.groups,
            facts: Facts {
                is_rebuilding: rebuild_marker::exists(data_dir),
                ..roster.facts()
            },
            roster,
            recoveries: history::read(data_dir).map_err(|error| {
                let path = data_dir.join(history::FILE_NAME);
                rejected(format!("cannot read {}: {error}", path.display()))
            })?,
        })
    }

    /// Gives `machine` the stored metadata, including the changes that are not known to be committed.
    ///
    /// # Errors
    /// Fails if the metadata cannot be decoded.
    pub fn load_metadata(&self, machine: &mut dyn MetadataMachine) -> Result<(), ReplicationError> {
        let Some(stored) = self.groups.get(&METADATA_GROUP) else {
            return Ok(());
        };
        if let Some(state) = machine_state(stored)? {
            machine.restore(&state).map_err(rejected)?;
        }
        for entry in closed::entries(stored) {
            let entry = entry.map_err(rejected)?;
            if let Payload::Normal(Command::Metadata { command, versioned }) = entry.payload {
                let applied = machine.apply(entry.log_id.index, &command, versioned);
                applied.map_err(rejected)?;
            }
        }
        machine.publish();
        Ok(())
    }

    /// # Errors
    /// Fails if the replica's state cannot be decoded.
    pub fn report(&self, group: GroupId) -> Result<ReplicaReport, ReplicationError> {
        let lacks_state = self.facts.is_rebuilding || self.facts.is_replaced;
        let report = |stored| closed::report(stored, lacks_state).map_err(rejected);
        self.groups
            .get(&group)
            .map_or_else(|| Ok(ReplicaReport::default()), report)
    }

    /// Checks that the segments in `dir` fit the journal's checkpoint of `group`, if it has one. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// Says why they do not.
    pub fn check_segments(&self, group: GroupId, dir: &Path) -> Result<(), ReplicationError> {
        let state = self.groups.get(&group).map(machine_state).transpose()?;
        match state.flatten() {
            Some(checkpoint) => Ok(check_against(dir, &checkpoint)?),
            None => Ok(()),
        }
    }

    /// The voters and learners of the metadata group.
    ///
    /// # Errors
    /// As for [`StoredReplicas::report`].
    pub fn members(&self) -> Result<BTreeSet<BrokerId>, ReplicationError> {
        let membership = membership_of(&self.report(METADATA_GROUP)?);
        Ok(membership.members.nodes.clone())
    }

    /// The log in `dir` as of its checkpoint. `None` if there is no such replica. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the replica's state cannot be decoded.
    pub fn checkpointed_log(
        &self,
        group: GroupId,
        dir: &Path,
    ) -> Result<Option<LogSummary>, ReplicationError> {
        let read = |stored| Ok(LogSummary::read(dir, machine_state(stored)?.as_deref())?);
        self.groups.get(&group).map(read).transpose()
    }

    /// The records of the replica in `dir`, as if the journal's later batches were all appended.
    /// `None` if there is no such replica. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the replica's state cannot be decoded.
    pub fn summary(
        &self,
        group: GroupId,
        dir: &Path,
    ) -> Result<Option<LogSummary>, ReplicationError> {
        let Some(mut summary) = self.checkpointed_log(group, dir)? else {
            return Ok(None);
        };
        for entry in closed::entries(&self.groups[&group]) {
            if let Payload::Normal(command) = entry.map_err(rejected)?.payload
                && let Some((batch, _)) = command.batch()
            {
                summary.add(&BatchHeader::parse(batch).map_err(rejected)?);
            }
        }
        Ok(Some(summary))
    }

    /// The cluster and its voters' peer addresses, if this directory is being rebuilt after its
    /// admission.
    pub fn admission(&self) -> (&str, &BTreeMap<i32, String>) {
        (&self.roster.met_cluster, &self.roster.voters_at_admission)
    }

    /// Asks the other brokers of `cluster` at their peer `addresses`, and returns those that respond.
    /// A broker on a new data directory does not count.
    #[crate::boxed]
    pub async fn ask_brokers(
        &self,
        host: Host,
        cluster: &str,
        addresses: &BTreeMap<i32, String>,
        tls: Option<PeerTls>,
    ) -> Vec<Responder> {
        let identity = Identity {
            broker: self.broker,
            incarnation: self.roster.own.id,
            seeds: String::new(),
            address: String::new(),
            metadata_version: 0,
            // A running broker of any build is a reason not to force a recovery.
            metadata_version_min: 0,
        };
        // No connection lasts long enough for a heartbeat.
        let timing = Timing {
            heartbeat: Duration::from_secs(1),
            suspicion: Duration::from_secs(1),
        };
        let transport = Transport::new(host, identity, timing, tls);
        transport.set_cluster(cluster);
        let replies = start::ask_all(&transport, addresses).await.into_iter();
        let responders = replies.map(|(broker, reply)| Responder {
            broker,
            has_controller: reply.has_controller,
            recoveries: reply.hello.map_or(0, |hello| hello.recoveries.len()),
        });
        responders.collect()
    }
}

fn machine_state(stored: &RecoveredGroup) -> Result<Option<Bytes>, ReplicationError> {
    closed::machine_state(stored).map_err(rejected)
}
