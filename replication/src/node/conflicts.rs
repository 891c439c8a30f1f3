//! What a node does about copies of data directories ([`crate::copies`]): it lets its peers check its
//! own directory, stores the timelines, and halts if its history is not the cluster's.

use super::{Node, relocation};
use crate::config::NodeConfig;
use crate::copies::{self, JournalOrigin};
use crate::error::ReplicationError;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::lineage::conflicts::{Conflict, Halt};
use crate::registry::NodeShared;
use crate::status::{BrokerAction, BrokerStatus};
use crate::transport::Transport;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::Journal;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// A peer that has not responded this long after the start counts as unreachable.
const CHECK_LIMIT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A broker exits once its id has been in use for this long, plus twice the time that it takes to
/// suspect a broker. If it went on waiting, it would take over at the other one's next restart.
const ID_IN_USE_LIMIT: Duration = Duration::from_secs(5);
/// A killed broker forgets what it has seen of its peers in this last stretch of its run.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// A power loss makes it forget this much.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// Begins this broker's run, before any connection is made.
pub(super) async fn begin_run(
    transport: &Arc<Transport>,
    config: &NodeConfig,
    journal: &Journal,
    is_journal_lost: bool,
) -> Result<(), ReplicationError> {
    let (timelines, journal) = (transport.timelines.clone(), journal.clone());
    let (data_dir, directory) = (config.data_dir.clone(), (config.broker, config.incarnation));
    let origin = match (is_journal_lost, config.allows_older_builds) {
        (true, _) => JournalOrigin::Lost,
        (false, true) => JournalOrigin::Unknown,
        (false, false) => JournalOrigin::Same,
    };
    let begin = move || timelines.begin_run(&data_dir, directory, &journal, origin);
    let begun = transport.host.spawn_blocking(begin).await;
    let begun = begun.map_err(io::Error::other).flatten();
    begun.map_err(|error| unusable(config, error))
}

/// Forgets what this broker has seen of its peers, before a forced recovery begins a new history.
pub(super) async fn forget_peers(
    transport: &Transport,
    config: &NodeConfig,
) -> Result<(), ReplicationError> {
    let timelines = transport.timelines.clone();
    let forgotten = transport
        .host
        .spawn_blocking(move || timelines.forget_peers());
    let forgotten = forgotten.await.map_err(io::Error::other).flatten();
    forgotten.map_err(|error| unusable(config, error))
}

fn unusable(config: &NodeConfig, source: io::Error) -> ReplicationError {
    let path = config.data_dir.join(copies::FILE_NAME);
    let context = format!("cannot use {}", path.display());
    ReplicationError::Io { context, source }
}

/// Starts the tasks. The peers that this broker knows must have been set.
pub(super) fn start(shared: &Arc<NodeShared>, metadata: &Arc<RaftGroup>) {
    let transport = &shared.transport;
    for witness in transport.fence.read(|roster| roster.witnesses.clone()) {
        transport.conflicts.add_witness(BrokerId(witness));
        transport.halt(Halt::OlderCopy);
    }
    transport
        .tasks
        .periodic("timelines", shared, store_timelines);
    let (shared, metadata) = (shared.clone(), metadata.clone());
    transport.tasks.essential("directory-check", async move {
        let transport = &shared.transport;
        let take_part = async {
            relocation::await_peer(transport, &metadata).await;
            await_check(transport).await;
            let pass_check = || {
                transport
                    .status
                    .update(|facts| facts.is_checked |= !facts.is_refused);
                shared.request_election_check();
            };
            // A broker that reaches no peer serves what it can, but its run does not count yet.
            if transport.timelines.begin_alone() {
                pass_check();
                transport.timelines.met_peer().await;
            }
            if !transport.status.facts().is_refused {
                announce_run(transport).await;
            }
            transport.timelines.end_alone();
            pass_check();
            record_taking_part(transport, &metadata).await;
        };
        tokio::join!(
            take_part,
            halt_if_outvoted(transport, &metadata),
            go_offline_after_halt(&shared)
        );
    });
}

/// Waits until every reachable peer has accepted this process. Never returns if the broker halts or
/// is refused.
async fn await_check(transport: &Transport) {
    let began = Instant::now();
    loop {
        let peers = transport.peers();
        let is_checked = peers.iter().all(|peer| peer.has_been_tried())
            || began.elapsed() >= CHECK_LIMIT
            || transport.status.facts().is_new;
        // Read last, because a handshake has its consequence before its peer counts as tried.
        if transport.status.get() != BrokerStatus::Checking {
            break;
        }
        match peers.iter().find_map(|peer| peer.id_in_use()) {
            None if is_checked => return,
            Some(reason) if began.elapsed() >= ID_IN_USE_LIMIT + 2 * transport.timing.suspicion => {
                set_duplicate(transport, true).await;
                transport.fail(format!(
                    "{reason}. Stop the other process if this one is to take its place; see \
                     docs/runbooks/conflicting-copies.md"
                ));
                break;
            }
            _ => sleep(CHECK_INTERVAL).await,
        }
    }
    std::future::pending().await
}

async fn announce_run(transport: &Transport) {
    let timelines = transport.timelines.clone();
    if let Ok(Err(error)) = transport
        .host
        .spawn_blocking(move || timelines.announce())
        .await
    {
        tracing::warn!(
            "cannot write {}, so the other brokers will not notice an older copy of the data \
             directory until a later write of that file succeeds: {error}",
            copies::FILE_NAME
        );
    }
}

async fn record_taking_part(transport: &Transport, metadata: &RaftGroup) {
    let has_live_peer = || transport.peers().iter().any(|peer| peer.is_alive());
    while !(transport.status.permits(BrokerAction::TakePart)
        && has_live_peer()
        && metadata.has_live_majority())
    {
        sleep_until(transport.next_tick(transport.timing.heartbeat)).await;
    }
    transport.timelines.record_taking_part();
    set_duplicate(transport, false).await;
}

async fn set_duplicate(transport: &Transport, is_duplicate: bool) {
    let fence = &transport.fence;
    if fence.read(|roster| roster.is_duplicate) != is_duplicate {
        fence.update(|roster| roster.is_duplicate = is_duplicate);
        transport.sync_fence().await;
    }
}

async fn store_timelines(shared: Arc<NodeShared>) {
    let transport = &shared.transport;
    // When the first write that is not durable must be.
    let mut sync_at: Option<Instant> = None;
    let mut has_failed = false;
    loop {
        let changed = transport.timelines.changed();
        match sync_at {
            Some(deadline) => drop(timeout_at(deadline, changed).await),
            None => changed.await,
        }
        let now = Instant::now();
        let is_durable = *sync_at.get_or_insert(now + SYNC_INTERVAL) <= now;
        sync_at = sync_at.filter(|_| !is_durable);
        let timelines = transport.timelines.clone();
        // A full disk gets no records, so nothing else may show that it also hangs.
        let is_full = shared.disks.of(transport.identity.broker).faults.is_full;
        let journal = is_full.then(|| shared.journal.clone());
        let stored = transport.host.spawn_blocking(move || {
            let _pending = journal.map(|journal| journal.track_data_write());
            timelines.store(is_durable)
        });
        if let Ok(Err(error)) = stored.await
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::warn!(
                "cannot write {}, so an older copy of another broker may go unnoticed after the \
                 next start: {error}",
                copies::FILE_NAME
            );
        }
        sleep_until(transport.next_tick(WRITE_INTERVAL)).await;
    }
}

/// Halts this broker once the voters that share its history can no longer be a majority.
async fn halt_if_outvoted(transport: &Transport, metadata: &RaftGroup) {
    loop {
        transport.conflicts.rival_found().await;
        let rivals = transport.conflicts.rivals();
        let is_outvoted = |voters: &BTreeSet<BrokerId>| {
            voters.difference(&rivals).count() * 2 <= voters.len() && !voters.is_empty()
        };
        if metadata.inspect(|raft| raft.members().configs.iter().any(is_outvoted)) {
            let rivals = Vec::from_iter(rivals.iter().map(ToString::to_string)).join(", ");
            let how = format!("the cluster continues another history on the brokers {rivals}");
            return transport.halt(Halt::Conflict(how));
        }
    }
}

async fn go_offline_after_halt(shared: &NodeShared) {
    shared.transport.status.halted().await;
    for group in shared.groups() {
        group.go_offline();
    }
}

impl Node {
    /// Why this broker takes no part and serves nothing until it is restarted.
    pub fn halt_cause(&self) -> Option<Halt> {
        self.shared.transport.conflicts.halt.get().cloned()
    }

    /// Whether this directory has been started beside a running broker with its id, and has not taken
    /// part since. It must not replace that broker during a restart.
    pub fn is_duplicate(&self) -> bool {
        let fence = &self.shared.transport.fence;
        fence.read(|roster| roster.is_duplicate)
    }

    /// Records durably that another process runs with this broker's id.
    #[crate::boxed]
    pub async fn mark_duplicate(&self) {
        set_duplicate(&self.shared.transport, true).await;
    }

    /// Records the witnesses durably, so that a start without them halts too.
    #[crate::boxed]
    pub async fn mark_older_copy(&self) {
        let witnesses = Vec::from_iter(self.witnesses().iter().map(|witness| witness.0));
        let transport = &self.shared.transport;
        transport
            .fence
            .update(|roster| roster.witnesses = witnesses);
        transport.sync_fence().await;
    }

    /// The peers that have seen a later state of this data directory.
    pub fn witnesses(&self) -> Vec<BrokerId> {
        self.shared.transport.conflicts.witnesses()
    }

    /// The processes that this broker does not work with, because of their history or their id.
    pub fn conflicts(&self) -> Vec<Conflict> {
        self.shared.transport.conflicts.current()
    }

    /// The groups whose replicas on this broker have other committed entries than their leaders.
    pub fn diverged_groups(&self) -> Vec<GroupId> {
        let diverged = self.shared.filter_groups(RaftGroup::has_diverged);
        let mut groups = Vec::from_iter(diverged.iter().map(|group| group.id));
        groups.sort_unstable();
        groups
    }
}
