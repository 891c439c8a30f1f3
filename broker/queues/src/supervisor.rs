//! Notifies queues and consumers of changes of the catalog and of leaders, and opens the queues
//! that have work to do without a request.

use super::actor::Command;
use super::open::{group_of, remove_leftovers};
use super::{QueueManager, led_replica, partitions_of};
use async_recursion::async_recursion as boxed;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_messaging::catalog::{Queue, QueueKind, Storage};
use tidelog_storage::log::PartitionLog;
use tokio::time::{sleep, sleep_until};

/// The interval between the sweeps that find the closed queues to which Kafka producers have
/// written.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between passes. Elections come in bursts, and each pass visits every consumer and
/// queue.
const CONSUMERS_PAUSE: Duration = Duration::from_millis(50);
const SWEEP_PAUSE: Duration = Duration::from_millis(500);
/// One in this many sweeps looks for the progress of deleted queues.
const LEFTOVER_SWEEPS: u64 = 12;

/// Supervises the queues and consumers of this broker until it stops.
#[boxed]
pub async fn supervise(queues: Arc<QueueManager>) {
    tokio::join!(
        follow_catalog(&queues),
        follow_leaders(&queues),
        sweep(&queues)
    );
}

async fn follow_catalog(queues: &QueueManager) {
    let mut changes = queues.cluster.metadata_changes.clone();
    let mut earlier = queues.cluster.metadata.load().catalog.clone();
    // After a panic, this task may have missed changes.
    for actor in queues.actors.lock().values() {
        let _ = actor.send(Command::Check);
        let _ = actor.send(Command::CheckBrokerSessions);
    }
    while changes.changed().await.is_ok() {
        let catalog = queues.cluster.metadata.load().catalog.clone();
        for id in catalog.queues_changed_since(&earlier) {
            for (_, actor) in queues.actors.lock().range((id, 0)..=(id, i32::MAX)) {
                let _ = actor.send(Command::Check);
            }
        }
        if !catalog.has_same_broker_sessions(&earlier) {
            for actor in queues.actors.lock().values() {
                let _ = actor.send(Command::CheckBrokerSessions);
            }
        }
        earlier = catalog;
    }
}

async fn follow_leaders(queues: &QueueManager) {
    let mut leaders = queues.cluster.node.watch_leaders();
    leaders.mark_changed();
    while leaders.changed().await.is_ok() {
        queues.inboxes.check_leaders(&queues.cluster.node);
        sleep(CONSUMERS_PAUSE).await;
    }
}

async fn sweep(queues: &Arc<QueueManager>) {
    let cluster = &queues.cluster;
    let mut leaders = cluster.node.watch_leaders();
    for round in 0_u64.. {
        tokio::select! {
            Ok(()) = leaders.changed() => sleep(SWEEP_PAUSE).await,
            () = sleep_until(cluster.node.next_tick(SWEEP_INTERVAL)) => {}
        }
        // An actor that has panicked has not removed itself.
        queues.actors.lock().retain(|_, actor| !actor.is_closed());
        let image = cluster.metadata.load_full();
        if round % LEFTOVER_SWEEPS == 0 {
            for topic in image.topics.values() {
                let replica = |index| find_leader(cluster, topic, index, -1).ok();
                for replica in (0..topic.partitions.len() as i32).filter_map(replica) {
                    remove_leftovers(&replica.partition, &image.catalog, topic.id.into_bytes());
                }
                tokio::task::consume_budget().await;
            }
        }
        for queue in image.catalog.queues() {
            if matches!(queue.definition.kind, QueueKind::Stream { .. }) {
                continue;
            }
            for partition in partitions_of(&image, queue) {
                let key = (queue.id, partition);
                let is_open = queues.actors.lock().contains_key(&key);
                let replica = || led_replica(cluster, &image, queue, partition);
                if !is_open && replica().is_some_and(|r| has_work(queue, r.partition.log())) {
                    queues.activate(key);
                }
            }
            tokio::task::consume_budget().await;
        }
    }
}

/// Returns whether the queue may expire or have lost its last consumer, or has messages, which may
/// expire or have to be forwarded.
fn has_work(queue: &Queue, log: &PartitionLog) -> bool {
    let end = log.log_end_offset();
    let progress = || log.share_progress(&group_of(queue));
    let may_be_abandoned = || {
        let info = progress().and_then(|progress| progress.queue);
        info.is_some_and(|info| info.has_had_consumer)
    };
    let has_messages = || match progress() {
        Some(progress) => progress.start < end,
        None => !matches!(queue.storage, Storage::Pooled { .. }),
    };
    queue.settings.idle_expiry_ms.is_some()
        || queue.definition.kind == QueueKind::Retired
        || (queue.definition.auto_delete && may_be_abandoned())
        || (log.log_start_offset() < end && has_messages())
}
