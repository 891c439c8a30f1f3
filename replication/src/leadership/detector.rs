//! Failure detector for brokers.
//!
//! Raft groups have no timers of their own. A leader is considered dead when its broker is, so one
//! heartbeat per pair of brokers replaces one per group.

use crate::group::RaftGroup;
use crate::registry::NodeShared;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer as wire;
use tokio::time::{Instant, sleep_until};

/// After this long without a write, the peers learn of the next one at once. Under load, they learn of
/// the journal's end with each message.
const IDLE_JOURNAL_MS: u64 = 1_000;
/// Late probes cause a verification of all paths at most this often, because an overload makes many late.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);

/// Sends heartbeats, supervises the peers and their connections, and shares the result.
pub async fn heartbeats(shared: Arc<NodeShared>) {
    let timing = shared.transport.timing;
    // This process may have been suspended or starved of CPU. That time must not count against its
    // peers.
    let counted_max = timing.heartbeat * 2;
    let mut last_ms = shared.transport.now_ms();
    let timelines = &shared.transport.timelines;
    let (mut journal_end, mut written_ms) = (0, last_ms);
    let mut verified = None;
    let mut next_tick = shared.transport.next_tick(timing.heartbeat);
    loop {
        let is_tick = tokio::select! {
            biased;
            () = sleep_until(next_tick) => true,
            () = timelines.written_after_idle() => false,
            () = shared.transport.paths.lost_peer.notified() => {
                refresh_connectivity(&shared);
                continue;
            }
        };
        if !is_tick {
            send_heartbeats(&shared).await;
            continue;
        }
        shared.transport.interruptions.tick();
        let now_ms = shared.transport.now_ms();
        let counted = Duration::from_millis(now_ms - last_ms).min(counted_max);
        send_heartbeats(&shared).await;
        check_peers(&shared, counted, &mut verified);
        refresh_connectivity(&shared);
        last_ms = now_ms;
        next_tick = shared.transport.next_tick(timing.heartbeat);
        if std::mem::replace(&mut journal_end, timelines.journal_end()) != journal_end {
            written_ms = now_ms;
        } else if now_ms - written_ms >= IDLE_JOURNAL_MS {
            timelines.set_idle();
        }
    }
}

/// `counted` is the time since the last check during which this process was running. `verified` is when
/// all paths were last verified.
fn check_peers(shared: &NodeShared, counted: Duration, verified: &mut Option<Instant>) {
    let (peers, suspicion) = (shared.transport.peers(), shared.transport.timing.suspicion);
    let is_due = verified.is_none_or(|at| at.elapsed() >= VERIFY_INTERVAL);
    let mut must_verify = false;
    for peer in &peers {
        if peer.check_liveness(counted, suspicion) {
            let symptom = match peer.is_heard() {
                true => "is connected in only one direction",
                false => "is not responding",
            };
            tracing::warn!("broker {} {symptom}: suspected dead", peer.id);
            shared.peer_suspected(peer.id);
        }
        if let Some(kind) = peer.check_connections(counted, suspicion) {
            tracing::warn!(
                "the {kind} connection to broker {} has stalled, and is replaced",
                peer.id
            );
            must_verify = true;
        }
        must_verify |= peer.take_overdue_probe() && is_due;
    }
    // The fault may be at this broker.
    if must_verify {
        *verified = Some(Instant::now());
        peers.iter().for_each(|peer| peer.verify_path());
    }
}

fn refresh_connectivity(shared: &NodeShared) {
    let reached = || {
        let all = shared.transport.connectivity();
        Vec::from_iter(
            all.reports()
                .get(&shared.transport.identity.broker)
                .into_iter()
                .flat_map(|own| own.keys().copied()),
        )
    };
    let before = reached();
    if shared.transport.refresh_connectivity() {
        shared.request_election_check();
        if reached() != before {
            shared.leaders.in_sync_checks.add_all();
        }
    }
}

/// Sends every peer a heartbeat, which also says whether this broker is shutting down, and describes
/// its disk.
pub async fn send_heartbeats(shared: &NodeShared) {
    let disk = shared.disks.of(shared.transport.identity.broker);
    let catching_up = shared
        .copy_scheduler
        .backlogs
        .lock()
        .has_copying_voter(Instant::now());
    for peer in shared.transport.peers() {
        peer.send_heartbeat(wire::Heartbeat {
            sent_at_us: shared.transport.now_ms() * 1000,
            stopping: shared.is_stopping(),
            catching_up,
            ..disk.to_wire()
        });
        // Let this peer's writer task run first. With two runnable tasks the runtime would wake
        // another thread, which costs an idle broker more than the heartbeats do.
        tokio::task::yield_now().await;
    }
}

/// Whether the leader known to this replica is alive and still leads the group, and is not being
/// [replaced](super::takeover).
pub fn is_leader_alive(shared: &NodeShared, group: &RaftGroup) -> bool {
    let (leader, epoch) = group.leader();
    leader.is_some_and(|leader| {
        leader == shared.transport.identity.broker
            || shared.transport.is_alive(leader)
                && shared.leaders.still_leads(leader, group.id, epoch)
                && !shared.is_replacing(group.id, leader)
    })
}
