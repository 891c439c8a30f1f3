//! Tests of one replica with a real journal. The simulation tests whole groups.

use super::calls::Handle;
use super::log_store::LogStore;
use super::replica::Replica;
use super::start_openraft;
use super::state_machine::StateMachine;
use super::types::{Convert, Types, snapshot_of};
use crate::config::MetadataMachine;
use crate::group::log_store::GroupLog;
use crate::group::messages::{InstallSnapshot, response_from_wire};
use crate::group::proposals::Proposer;
use crate::group::state_machine::{GroupMachine, Machine, Manifest};
use crate::group::workers::Workers;
use crate::host::Host;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::raft::configuration::{Change, GroupMembership, Membership};
use crate::raft::types::{Payload, RaftEntry, Vote, log_id};
use crate::raft::{Append, LEASE, RaftView, Response, VoteRequest};
use crate::transport::{Identity, ReplyTo, Timing, Transport};
use bytes::Bytes;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tidelog_storage::journal::{Journal, JournalConfig};

const ME: BrokerId = BrokerId(1);

/// The tests apply only blank entries and memberships.
struct NoMetadata;

/// A snapshot that [`NoMetadata`] fails to restore.
const CORRUPT: &[u8] = b"corrupt";

thread_local! {
    /// How often [`NoMetadata`] was serialized. Each test runs on one thread.
    static SERIALIZATIONS: Cell<usize> = const { Cell::new(0) };
}

impl MetadataMachine for NoMetadata {
    fn apply(&mut self, _index: u64, _command: &[u8], _versioned: bool) -> Result<Bytes, String> {
        Ok(Bytes::new())
    }

    fn snapshot(&self) -> Bytes {
        SERIALIZATIONS.set(SERIALIZATIONS.get() + 1);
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

/// A replica without peers, whose journal has what `prepare` writes.
fn recover(prepare: impl FnOnce(&GroupLog)) -> (Disk, Arc<Replica>) {
    let dir = tempfile::tempdir().expect("a directory");
    let config = JournalConfig {
        dir: dir.path().to_owned(),
        file_bytes: 1 << 20,
        direct_io: false,
        ..JournalConfig::default()
    };
    let (journal, _) = Journal::open(config).expect("a journal");
    let (group, bytes) = (METADATA_GROUP, Arc::default());
    let log = GroupLog::new(group, journal.clone(), bytes, None, None, Arc::default());
    let log = log.expect("an empty log");
    prepare(&log);
    let metadata = Machine::Metadata(Mutex::new(Box::new(NoMetadata)));
    let machine = GroupMachine::new(metadata, None, GroupMembership::default());
    let identity = Identity {
        broker: ME,
        incarnation: 1,
        seeds: String::new(),
        address: String::new(),
        metadata_version: 1,
        metadata_version_min: 1,
    };
    let timing = Timing {
        heartbeat: Duration::from_secs(1),
        suspicion: Duration::from_secs(5),
    };
    let transport = Transport::new(Host::System, identity, timing, None);
    let replica = Replica::recover(&log, &machine, &transport);
    (Disk { journal, _dir: dir }, replica)
}

struct EmptyStores;

impl StoreBuilder<Types, LogStore, StateMachine, Disk> for EmptyStores {
    async fn build(&self) -> Result<(Disk, LogStore, StateMachine), StorageError<Types>> {
        let (disk, replica) = recover(|_| {});
        Ok((disk, LogStore(replica.clone()), StateMachine(replica)))
    }
}

/// The clock is paused because the suite sleeps after every purge.
#[tokio::test(start_paused = true)]
async fn the_journal_passes_the_storage_suite_of_openraft() {
    let result = Suite::test_all(EmptyStores).await;
    result.expect("the suite passes");
}

fn brokers(ids: &[i32]) -> BTreeSet<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn vote(term: u64, node: i32, committed: bool) -> Vote {
    let node = BrokerId(node);
    Vote {
        term,
        node,
        committed,
    }
}

/// A voter just after a restart. It has the entries 0 to 5 from broker 2, which leads term 1, and
/// does not know that any is committed.
async fn restarted(voters: &[i32]) -> (Disk, Handle) {
    let members = Arc::new(Membership::of_voters(brokers(voters)));
    let entry = |index| RaftEntry {
        log_id: log_id(1, index),
        payload: match index {
            0 => Payload::Membership(members.clone()),
            _ => Payload::Blank,
        },
    };
    let (disk, replica) = recover(|log| {
        log.save_vote(vote(1, 2, true), Box::new(|| {}));
        log.append((0..6).map(entry).collect(), Box::new(|| {}));
        assert!(log.sync());
    });
    let raft = start_openraft(&replica).await.expect("openraft starts");
    (
        disk,
        Handle::new(
            raft,
            replica,
            Workers::start(&crate::host::Host::System).expect("the threads start"),
        ),
    )
}

/// Waits without the clock, which the tests advance themselves.
async fn until(condition: impl Fn() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(std::time::Instant::now() < deadline, "timed out");
        tokio::task::yield_now().await;
    }
}

async fn response(request: impl FnOnce(ReplyTo)) -> Response {
    let (to, reply) = ReplyTo::captured();
    request(to);
    response_from_wire(&reply.await).0
}

async fn heartbeat(handle: &Handle, leader: Vote) -> Response {
    let append = Append {
        vote: leader,
        prev: Some(log_id(1, 5)),
        commit: None,
        entries: Vec::new(),
    };
    response(|to| handle.append(append, to)).await
}

/// The request of broker 3, which has the same log.
fn candidate(term: u64, is_pre_vote: bool) -> VoteRequest {
    VoteRequest {
        vote: vote(term, 3, false),
        last: Some(log_id(1, 5)),
        is_transfer: false,
        is_pre_vote,
    }
}

async fn grants(handle: &Handle, request: &VoteRequest) -> bool {
    match response(|to| handle.vote(request, to)).await {
        Response::Voted { granted, .. } => granted,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_votes_once_the_lease_of_its_leader_has_expired() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    assert_eq!(
        heartbeat(&follower, vote(1, 2, true)).await,
        Response::Appended
    );
    tokio::time::advance(LEASE - Duration::from_millis(1)).await;
    assert!(!grants(&follower, &candidate(2, true)).await);
    assert!(!grants(&follower, &candidate(2, false)).await);
    tokio::time::advance(Duration::from_millis(1)).await;
    assert!(grants(&follower, &candidate(2, true)).await);
    assert_eq!(follower.replica.status().term(), 1);
    assert!(grants(&follower, &candidate(2, false)).await);
    assert_eq!(follower.replica.log.vote(), Some(vote(2, 3, false)));
}

#[tokio::test(start_paused = true)]
async fn a_transferee_does_not_wait_for_the_lease() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    heartbeat(&follower, vote(1, 2, true)).await;
    let transferee = VoteRequest {
        is_transfer: true,
        ..candidate(2, false)
    };
    assert!(grants(&follower, &transferee).await);
}

#[tokio::test]
async fn a_candidate_with_a_shorter_log_is_denied() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    for is_pre_vote in [true, false] {
        let request = VoteRequest {
            last: Some(log_id(1, 4)),
            ..candidate(2, is_pre_vote)
        };
        assert!(!grants(&follower, &request).await);
    }
}

/// The pre-vote would make the candidate abandon the election that this replica is about to decide.
#[tokio::test]
async fn no_pre_vote_is_granted_while_a_vote_is_pending() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    let (to, voted) = ReplyTo::captured();
    follower.vote(&candidate(2, false), to);
    assert!(!grants(&follower, &candidate(3, true)).await);
    voted.await;
    assert!(grants(&follower, &candidate(3, true)).await);
}

#[tokio::test]
async fn an_advanced_term_rejects_the_leader_and_the_candidates_before_it() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    follower.advance_term(7);
    let rejected = heartbeat(&follower, vote(1, 2, true)).await;
    assert!(matches!(rejected, Response::HigherTerm(vote) if vote.term == 7));
    assert_eq!(follower.replica.log.vote().map(|vote| vote.term), Some(7));
    let transferee = |term| VoteRequest {
        is_transfer: true,
        ..candidate(term, false)
    };
    assert!(!grants(&follower, &transferee(7)).await);
    assert_eq!(
        heartbeat(&follower, vote(7, 2, true)).await,
        Response::Appended
    );
    assert!(grants(&follower, &transferee(8)).await);
}

async fn sole_leader() -> (Disk, Handle) {
    let (disk, leader) = restarted(&[1]).await;
    leader.campaign();
    until(|| leader.replica.machine.applied_term() == 2).await;
    assert!(leader.replica.status().is_leader());
    (disk, leader)
}

#[tokio::test]
async fn a_leader_steps_down_for_an_advanced_term_and_can_be_elected_again() {
    let (_disk, leader) = sole_leader().await;
    leader.advance_term(7);
    until(|| leader.replica.status().term() == 7 && !leader.replica.has_pending_vote()).await;
    assert_eq!(leader.replica.status().leader(), None);
    leader.campaign();
    until(|| leader.replica.machine.applied_term() == 8).await;
}

/// A busy broker purges several times a second, however large its metadata is.
#[tokio::test]
async fn a_purge_does_not_serialize_the_metadata() {
    let (_disk, Handle { raft, replica, .. }) = sole_leader().await;
    let before = SERIALIZATIONS.get();
    raft.trigger().snapshot().await.expect("openraft runs");
    until(|| replica.log.purged() == Some(log_id(2, 6))).await;
    assert_eq!(SERIALIZATIONS.get(), before);
}

#[tokio::test]
async fn a_leader_does_not_remove_itself() {
    let (_disk, leader) = sole_leader().await;
    let (proposer, added) = Proposer::new(None);
    leader.change_members(&Change::AddLearners(brokers(&[2])), proposer);
    assert!(matches!(added.await, Ok(Ok(_))));
    let to_other = Change::Voters(brokers(&[2]));
    leader.change_members(&to_other, Proposer::new(None).0);
    until(|| leader.replica.status().members().configs.len() == 2).await;
    let (proposer, mut removed) = Proposer::new(None);
    leader.change_members(&to_other, proposer);
    let dropped = tokio::sync::oneshot::error::TryRecvError::Closed;
    assert_eq!(removed.try_recv().err(), Some(dropped));
}

#[tokio::test]
async fn malformed_requests_are_rejected_before_openraft_asserts() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    let is_rejected = |response| matches!(response, Response::Rejected(_));
    assert!(is_rejected(heartbeat(&follower, vote(2, 2, false)).await));
    assert!(is_rejected(heartbeat(&follower, vote(2, 1, true)).await));
    let append = |term, index| Append {
        vote: vote(2, 2, true),
        prev: Some(log_id(1, 5)),
        commit: None,
        entries: vec![RaftEntry {
            log_id: log_id(term, index),
            payload: Payload::Blank,
        }],
    };
    // A gap, a term that decreases, and a term after the leader's.
    for append in [append(2, 7), append(0, 6), append(3, 6)] {
        assert!(is_rejected(
            response(|to| follower.append(append, to)).await
        ));
    }
    let mut snapshot = interrupted_snapshot();
    snapshot.manifest.last.term = 3;
    assert!(is_rejected(
        response(|to| follower.install_snapshot(snapshot, to)).await
    ));
    assert_eq!(
        heartbeat(&follower, vote(1, 2, true)).await,
        Response::Appended
    );
}

#[tokio::test]
async fn a_leader_with_another_history_changes_nothing() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    let is_rejected = |response| matches!(response, Response::Rejected(_));
    assert!(is_rejected(heartbeat(&follower, vote(1, 3, true)).await));
    let append = |vote, prev| Append {
        vote,
        prev: Some(prev),
        commit: Some(prev),
        entries: Vec::new(),
    };
    let commit = append(vote(1, 2, true), log_id(1, 5));
    response(|to| follower.append(commit, to)).await;
    until(|| follower.replica.machine.applied_end() == 6).await;
    for prev in [log_id(2, 3), log_id(2, 5)] {
        let append = append(vote(2, 3, true), prev);
        assert!(is_rejected(
            response(|to| follower.append(append, to)).await
        ));
    }
    let snapshot = interrupted_snapshot();
    assert!(is_rejected(
        response(|to| follower.install_snapshot(snapshot, to)).await
    ));
    let log = &follower.replica.log;
    assert_eq!(log.vote(), Some(vote(1, 2, true)));
    assert_eq!(log.last_log_id(), Some(log_id(1, 5)));
    assert_eq!(
        heartbeat(&follower, vote(2, 3, true)).await,
        Response::Appended
    );
}

/// Conflicts with the follower's last entry, and fails to install, which stands for a crash.
fn interrupted_snapshot() -> InstallSnapshot {
    let manifest = Manifest {
        last: log_id(2, 5),
        membership: GroupMembership {
            log_id: Some(log_id(1, 0)),
            members: Membership::of_voters(brokers(&[1, 2, 3])).into(),
        },
        bytes: Bytes::from_static(CORRUPT),
    };
    let vote = vote(2, 2, true);
    InstallSnapshot { vote, manifest }
}

#[tokio::test]
async fn an_interrupted_snapshot_removes_only_the_conflicting_entry() {
    let (_disk, follower) = restarted(&[1, 2, 3]).await;
    assert_eq!(follower.install(interrupted_snapshot()).await, None);
    assert_eq!(follower.replica.log.last_log_id(), Some(log_id(1, 4)));
}

/// When this fails with a new release of openraft, [`Handle::install`] needs its probe no more.
#[tokio::test]
async fn openraft_alone_would_remove_entries_that_may_be_committed() {
    let (_disk, Handle { raft, replica, .. }) = restarted(&[1, 2, 3]).await;
    let InstallSnapshot { vote, manifest } = interrupted_snapshot();
    let installed = raft.install_full_snapshot(vote.to_openraft(), snapshot_of(manifest));
    assert!(installed.await.is_err());
    assert_eq!(replica.log.last_log_id(), None);
}
