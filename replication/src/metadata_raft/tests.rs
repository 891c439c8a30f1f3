//! Tests of the adapter with a real journal. Whole groups are tested in the simulation.

use super::log_store::LogStore;
use super::network::Network;
use super::state_machine::StateMachine;
use super::status::Status;
use super::types::{Convert, Types, snapshot_of};
use super::{Openraft, config, requests};
use crate::engine::RaftView;
use crate::host::Host;
use crate::ids::BrokerId;
use crate::log_store::GroupLog;
use crate::messages::Offer;
use crate::node::{METADATA_GROUP, MetadataMachine};
use crate::raft::members::{GroupMembership, Membership};
use crate::state_machine::{GroupMachine, Machine, Manifest};
use crate::transport::{Identity, Timing, Transport};
use crate::types::{Payload, RaftEntry, Vote, log_id};
use bytes::Bytes;
use openraft::StorageError;
use openraft::storage::RaftLogStorage;
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tidelog_storage::journal::{Journal, JournalConfig};

/// The tests apply only blank entries and memberships.
struct NoMetadata;

/// A snapshot that [`NoMetadata`] fails to restore.
const CORRUPT: &[u8] = b"corrupt";

impl MetadataMachine for NoMetadata {
    fn apply(&mut self, _index: u64, _command: &[u8], _versioned: bool) -> Result<Bytes, String> {
        Ok(Bytes::new())
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        match snapshot {
            CORRUPT => Err("corrupt".to_owned()),
            _ => Ok(()),
        }
    }
}

/// Closes the journal before its directory is removed.
struct Disk {
    journal: Journal,
    _dir: TempDir,
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.journal.close();
    }
}

struct EmptyStores;

impl StoreBuilder<Types, LogStore, StateMachine, Disk> for EmptyStores {
    async fn build(&self) -> Result<(Disk, LogStore, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().expect("a directory");
        let config = JournalConfig {
            dir: dir.path().to_owned(),
            file_bytes: 1 << 20,
            direct_io: false,
            ..JournalConfig::default()
        };
        let (journal, _) = Journal::open(config).expect("a journal");
        let (bytes, write_ahead) = (Arc::default(), Arc::default());
        let log = GroupLog::new(
            METADATA_GROUP,
            journal.clone(),
            bytes,
            None,
            None,
            write_ahead,
        );
        let log = log.expect("an empty log");
        let metadata = Machine::Metadata(Mutex::new(Box::new(NoMetadata)));
        let machine = GroupMachine::new(metadata, None, Default::default());
        let log_store = LogStore {
            log: log.clone(),
            machine: machine.clone(),
            pending_votes: Default::default(),
        };
        let host = Host::System;
        let state_machine = StateMachine { machine, log, host };
        Ok((Disk { journal, _dir: dir }, log_store, state_machine))
    }
}

/// The clock is paused because the suite sleeps after every purge.
#[tokio::test(start_paused = true)]
async fn the_adapter_passes_the_storage_suite_of_openraft() {
    Suite::test_all(EmptyStores)
        .await
        .expect("the suite passes");
}

/// A follower just after a restart: it has the entries 0 to 5 of term 1, and does not know that any is
/// committed.
async fn restarted_follower() -> (Disk, Arc<GroupLog>, Openraft) {
    let (disk, mut log_store, state_machine) = EmptyStores.build().await.expect("stores");
    let log = log_store.log.clone();
    let blank = |index| RaftEntry {
        log_id: log_id(1, index),
        payload: Payload::Blank,
    };
    log.append((0..6).map(blank).collect(), Box::new(|| {}));
    let vote = leader_of_term(1).to_openraft();
    log_store.save_vote(&vote).await.expect("a durable vote");
    let identity = Identity {
        broker: BrokerId(1),
        incarnation: 1,
        seeds: String::new(),
        address: String::new(),
        metadata_version: 1,
    };
    let timing = Timing {
        heartbeat: Duration::from_secs(1),
        suspicion: Duration::from_secs(5),
    };
    let network = Network {
        transport: Transport::new(Host::System, identity, timing, None),
        pending_votes: Default::default(),
    };
    let raft = Openraft::new(1, Arc::new(config()), network, log_store, state_machine);
    (disk, log, raft.await.expect("openraft starts"))
}

fn leader_of_term(term: u64) -> Vote {
    Vote {
        term,
        node: BrokerId(2),
        committed: true,
    }
}

/// Conflicts with the follower's last entry, and fails to install, which stands for a crash.
fn interrupted_snapshot() -> Offer {
    let voters = Membership::of_voters([1, 2, 3].map(BrokerId).into());
    let manifest = Manifest {
        last: log_id(2, 5),
        membership: GroupMembership {
            log_id: Some(log_id(1, 0)),
            members: voters.into(),
        },
        bytes: Bytes::from_static(CORRUPT),
    };
    let vote = leader_of_term(2);
    Offer { vote, manifest }
}

#[tokio::test]
async fn an_interrupted_snapshot_removes_only_the_conflicting_entry() {
    let (_disk, log, raft) = restarted_follower().await;
    assert_eq!(requests::install(&raft, interrupted_snapshot()).await, None);
    assert_eq!(log.last_log_id(), Some(log_id(1, 4)));
}

/// When this fails with a new release of openraft, the probe in [`requests::install`] can go.
#[tokio::test]
async fn openraft_alone_would_remove_entries_that_may_be_committed() {
    let (_disk, log, raft) = restarted_follower().await;
    let Offer { vote, manifest } = interrupted_snapshot();
    let installed = raft.install_full_snapshot(vote.to_openraft(), snapshot_of(manifest));
    assert!(installed.await.is_err());
    assert_eq!(log.last_log_id(), None);
}

#[tokio::test]
async fn a_removed_voter_may_campaign_until_its_removal_is_committed() {
    let (_disk, LogStore { log, machine, .. }, _) = EmptyStores.build().await.expect("stores");
    let (me, other) = (BrokerId(1), BrokerId(2));
    let joint = Membership {
        configs: vec![[me].into(), [other].into()],
        nodes: [me, other].into(),
    };
    let memberships = [joint, Membership::of_voters([other].into())];
    let entry = |(members, index): (Membership, u64)| RaftEntry {
        log_id: log_id(1, index),
        payload: Payload::Membership(members.into()),
    };
    let entries: Vec<RaftEntry> = memberships.into_iter().zip(0..).map(entry).collect();
    log.append(entries.clone(), Box::new(|| {}));
    let status = Status::new(me, log, machine.clone(), Default::default());
    assert!(!status.members().is_voter(me) && status.may_campaign(me));
    machine.apply_run(&entries).expect("applied");
    assert!(!status.may_campaign(me));
}
