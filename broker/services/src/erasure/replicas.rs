//! Removes erased records from this broker's own files: its segments, its cache of objects and its journal.

use super::Obstacle;
use crate::broker::Broker;
use crate::tiering::relay_sweep;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tidelog_broker_cluster::remote::PartitionKey;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::erasures::Pending;
use tidelog_proto_link::erasure::Part;
use tidelog_replication::{GroupId, Partition, Role};
use tidelog_storage::defect::Defect;
use tidelog_storage::log::CompactionRun;
use tidelog_values::clock::now_ms;

/// The replicas that need not be read again while an order waits for others, by the order's id and round,
/// and the part's Raft group and end.
#[derive(Default)]
pub struct Cleaned(BTreeMap<(u64, u32, u64, i64), Weak<Partition>>);

fn key(pending: &Pending, part: &Part) -> (u64, u32, u64, i64) {
    (
        pending.order.id,
        pending.confirmations.round,
        part.group,
        part.end,
    )
}

impl Cleaned {
    /// Returns for each order whether the broker may confirm it. One purge of the journal serves all.
    pub async fn erase<'a>(
        &mut self,
        broker: &Arc<Broker>,
        image: &MetadataImage,
        orders: Vec<&'a Pending>,
    ) -> Vec<(&'a Pending, Result<(), Obstacle>)> {
        self.0.retain(|key, _| image.erasures.find(key.0).is_some());
        let mut results = Vec::new();
        for pending in &orders {
            let mut result = Ok(());
            // The other partitions must not keep their records because of one.
            for part in pending.parts() {
                let erased = self
                    .erase_part(broker, image, (pending, part), &orders)
                    .await;
                result = result.and(erased);
            }
            results.push((
                *pending,
                result.and(clear_relay(broker, image, pending).await),
            ));
        }
        if results.iter().any(|(_, result)| result.is_ok())
            && !Defect::EraseSkipsJournal.is_on()
            && let Err(reason) = broker.cluster.node.purge_journal().await
        {
            let completed = results.iter_mut().filter(|(_, result)| result.is_ok());
            completed.for_each(|it| it.1 = Err(format!("the journal cannot be purged: {reason}")));
        }
        results
    }

    async fn erase_part(
        &mut self,
        broker: &Arc<Broker>,
        image: &MetadataImage,
        (pending, part): (&Pending, &Part),
        all: &[&Pending],
    ) -> Result<(), Obstacle> {
        let (cluster, group) = (&broker.cluster, GroupId(part.group));
        let obstacle = |reason: &dyn ToString| {
            let topic = if part.key_prefix.is_some() {
                "MQTT's state"
            } else {
                &pending.order.topic
            };
            format!(
                "partition {} of {topic}: {}",
                part.partition,
                reason.to_string()
            )
        };
        let meta = pending.partition(image, part);
        let is_assigned = meta.is_some_and(|it| it.replicas.contains(&cluster.id));
        let replica = cluster.node.partition(group).filter(|_| is_assigned);
        match &replica {
            None if is_assigned => return Err(obstacle(&"the replica is not open")),
            None if cluster.node.has_group(group)
                || image.dropped.contains_key(&(cluster.id, group)) =>
            {
                return Err(obstacle(&"the former replica has not been removed yet"));
            }
            None => {}
            Some(replica) => {
                let known = self.0.get(&key(pending, part));
                if !known.is_some_and(|it| it.ptr_eq(&Arc::downgrade(replica))) {
                    clean(broker, replica)
                        .await
                        .map_err(|reason| obstacle(&reason))?;
                    // The replica has erased the records of all these orders.
                    for other in all {
                        let same = other.parts().filter(|it| it.group == part.group);
                        (self.0).extend(same.map(|it| (key(other, it), Arc::downgrade(replica))));
                    }
                }
            }
        }
        let Some(remote) = cluster
            .remote
            .as_ref()
            .filter(|_| part.key_prefix.is_none())
        else {
            return Ok(());
        };
        let objects = PartitionKey {
            topic: pending.topic_id(),
            partition: part.partition,
        };
        let mut listed = Vec::new();
        if let Some(replica) = &replica {
            // An upload that began before the order may have its records.
            drop(replica.uploading.lock().await);
            listed = replica.log().remote_ranges(i64::MIN, i64::MAX);
            // The second round needs the list that the leader has left in the first.
            if !listed.is_empty() && !is_current(replica) {
                return Err(obstacle(&"the replica is still catching up"));
            }
        }
        match Defect::EraseSkipsCache.is_on() || remote.cache.evict_unlisted(objects, &listed) {
            true => Ok(()),
            false => Err(obstacle(&"a reader is downloading its objects")),
        }
    }
}

fn is_current(replica: &Partition) -> bool {
    matches!(replica.role(), Role::Leader { ready: true, .. }) || replica.is_caught_up_follower()
}

async fn clean(broker: &Arc<Broker>, replica: &Arc<Partition>) -> Result<(), Obstacle> {
    if Defect::EraseSkipsSegments.is_on() {
        return Ok(());
    }
    // The rewrite ends with this future, when the broker stops.
    let awaited = Arc::new(());
    let (is_awaited, replica) = (Arc::downgrade(&awaited), replica.clone());
    let (node, cleaner) = (broker.cluster.node.clone(), broker.cleaner.clone());
    let work = move || {
        replica.erase(&CompactionRun {
            now_ms: now_ms(),
            closed_before: 0,
            memory_bytes: 0,
            throttle: &cleaner.throttle,
            should_continue: &|| is_awaited.strong_count() > 0 && node.disk_has_free_space(),
        })
    };
    let done = broker.cluster.node.host().spawn_blocking(work).await;
    let report = done.map_err(|error| error.to_string())?;
    report.map(drop).map_err(|error| error.to_string())
}

/// A crash may have left the topic's batches in the objects that carry them to other racks.
async fn clear_relay(
    broker: &Broker,
    image: &MetadataImage,
    pending: &Pending,
) -> Result<(), Obstacle> {
    let (cluster, topic) = (&broker.cluster, image.topic_by_id(pending.topic_id()));
    match &cluster.remote {
        Some(remote) if topic.is_some_and(|it| cluster.settings().topic(it).is_relayed) => {
            let cleared = relay_sweep::clear(cluster, &remote.bucket).await;
            cleared.map_err(|error| error.to_string())
        }
        _ => Ok(()),
    }
}
