//! Failure detector for brokers.
//!
//! Raft groups have no timers of their own. A leader is considered dead when its broker is, so one
//! heartbeat per pair of brokers replaces one per group.

use crate::group::RaftGroup;
use crate::registry::NodeShared;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer as wire;
use tokio::time::sleep_until;

/// After this long without a write, the peers learn of the next one at once. Under load, they learn of
/// the journal's end with each message.
const IDLE_JOURNAL_MS: u64 = 1_000;
/// The builds that support this `metadata.version` know the write faults of their peers.
const FIRST_VERSION_WITH_WRITE_FAULTS: u32 = 9;

/// Sends heartbeats and marks unresponsive peers as suspected.
pub async fn heartbeats(shared: Arc<NodeShared>) {
    let timing = shared.transport.timing;
    // This process may have been suspended or starved of CPU. That time must not count against its
    // peers.
    let counted_max = timing.heartbeat * 2;
    let mut last_ms = shared.transport.now_ms();
    let timelines = &shared.transport.timelines;
    let (mut journal_end, mut written_ms) = (0, last_ms);
    loop {
        let is_tick = tokio::select! {
            () = sleep_until(shared.transport.next_tick(timing.heartbeat)) => true,
            () = timelines.written_after_idle() => false,
        };
        if !is_tick {
            send_heartbeats(&shared).await;
            continue;
        }
        shared.transport.interruptions.tick();
        let now_ms = shared.transport.now_ms();
        let counted = Duration::from_millis(now_ms - last_ms).min(counted_max);
        send_heartbeats(&shared).await;
        for peer in shared.transport.peers() {
            if peer.check_liveness(last_ms, counted, timing.suspicion) {
                tracing::warn!("broker {} is not responding: suspected dead", peer.id);
                shared.peer_suspected(peer.id);
            }
        }
        last_ms = now_ms;
        if std::mem::replace(&mut journal_end, timelines.journal_end()) != journal_end {
            written_ms = now_ms;
        } else if now_ms - written_ms >= IDLE_JOURNAL_MS {
            timelines.set_idle();
        }
    }
}

/// Sends every peer a heartbeat, which also says whether this broker is shutting down, and describes
/// its disk.
pub async fn send_heartbeats(shared: &NodeShared) {
    let disk = shared.disks.of(shared.transport.identity.broker);
    for peer in shared.transport.peers() {
        // An older build would keep returning leadership, but not to a broker that is stopping.
        let ignores_fault = disk.fault.is_some()
            && peer.supported_metadata_version() < Some(FIRST_VERSION_WITH_WRITE_FAULTS);
        peer.send_heartbeat(wire::Heartbeat {
            sent_at_us: shared.transport.now_ms() * 1000,
            stopping: shared.is_stopping() || ignores_fault,
            ..disk.to_wire()
        });
        // Let this peer's writer task run first. With two runnable tasks the runtime would wake
        // another thread, which costs an idle broker more than the heartbeats do.
        tokio::task::yield_now().await;
    }
}

/// Whether the leader known to this replica is alive and still leads the group.
pub fn is_leader_alive(shared: &NodeShared, group: &RaftGroup) -> bool {
    let (leader, epoch) = group.leader();
    leader.is_some_and(|leader| {
        leader == shared.transport.identity.broker
            || shared.transport.is_alive(leader)
                && shared.leaders.still_leads(leader, group.id, epoch)
    })
}
