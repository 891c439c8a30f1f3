//! Notices dead brokers.
//!
//! Groups have no timers of their own. A leader is dead when its broker is: one heartbeat a pair of
//! brokers replaces one a group.

use crate::group::Group;
use crate::registry::NodeShared;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer as wire;
use tokio::sync::watch;
use tokio::time::sleep_until;

/// Sends heartbeats and suspects peers that are silent, until `stop`.
pub async fn heartbeats(shared: Arc<NodeShared>, mut stop: watch::Receiver<bool>) {
    let timing = shared.transport.timing;
    // This process may have been stopped, or have waited for a processor: such time says nothing
    // about the others.
    let counted_max = timing.heartbeat * 2;
    let mut last_ms = shared.transport.now_ms();
    loop {
        tokio::select! {
            () = sleep_until(shared.transport.next_beat(timing.heartbeat)) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        shared.transport.interruptions.tick();
        let now_ms = shared.transport.now_ms();
        let counted = Duration::from_millis(now_ms - last_ms).min(counted_max);
        send_heartbeats(&shared).await;
        for peer in shared.transport.peers() {
            if peer.check_silence(last_ms, counted, timing.suspicion) {
                tracing::warn!("broker {} is silent: suspected dead", peer.id);
                shared.peer_suspected(peer.id);
            }
        }
        last_ms = now_ms;
    }
}

/// Tells every peer that this broker is alive, and whether it is about to stop.
pub async fn send_heartbeats(shared: &NodeShared) {
    for peer in shared.transport.peers() {
        peer.send_heartbeat(wire::Heartbeat {
            sent_at_us: shared.transport.now_ms() * 1000,
            stopping: shared.is_stopping(),
        });
        // The task that writes to this peer runs first. For two tasks the runtime would wake
        // another thread, which costs a broker at rest more than all it says.
        tokio::task::yield_now().await;
    }
}

/// Whether the leader this replica knows of is there and leads.
pub fn leader_lives(shared: &NodeShared, group: &Group) -> bool {
    let (leader, epoch) = group.leader();
    leader.is_some_and(|leader| {
        leader == shared.transport.identity.broker
            || shared.transport.is_alive(leader)
                && shared.leaders.still_leads(leader, group.id, epoch)
    })
}
