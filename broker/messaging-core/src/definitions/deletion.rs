//! Deletes queues.

use super::queues::LEADER_WAIT;
use crate::Core;
use crate::access::{Subject, check_owner};
use crate::target::{UNREACHABLE_TIMEOUT, unavailable};
use futures_util::future::try_join_all;
use std::sync::Arc;
use tidelog_broker_cluster::controller::catalog::{RETRY_BACKOFF, change, delete_queue};
use tidelog_broker_cluster::rpc::{DeleteCall, QueueCall};
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_broker_metadata::metadata::catalog::commands::CatalogChange;
use tidelog_broker_metadata::metadata::catalog::records::OwnerRecord;
use tidelog_broker_metadata::metadata::catalog::records::Stored as _;
use tidelog_broker_queues::partitions_of;
use tidelog_messaging::catalog::{
    ConnectionId, Kind, Protocol, Queue, QueueId, QueueKind, Storage, Use,
};
use tidelog_messaging::{
    Client, Cursor, DeleteConditions, Error, QueueCounts, Queues as _, Result, Streams as _,
};
use tidelog_replication::tasks;
use tokio::time::{Instant, sleep, timeout};

/// Waits until the queue's dead letters have reached their targets. A partition
/// without a leader does not prevent the deletion, because that may be the only way to repair the
/// queue. Only the clients of other protocols delete the dead letters without a route, as their own
/// brokers do.
pub(super) async fn flush_dead_letters(core: &Core, client: &Client, queue: &Queue) -> Result<()> {
    if !queue.settings.has_dead_letter_target() {
        return Ok(());
    }
    let deadline = Instant::now() + UNREACHABLE_TIMEOUT;
    let remedy = &format!(
        "`tidelog queue purge {} --dead-letters` discards them",
        queue.resource
    );
    let refusal = |count: u64, cause: &str| {
        let name = &queue.definition.name;
        Err(Error::Invalid(format!(
            "queue '{name}' has {count} dead letters that wait for {cause}; {remedy}"
        )))
    };
    let flush = |partition| async move {
        while let Ok(reply) = core.request(queue, partition, QueueCall::Flush(())).await
            && let Some(counts) = reply.counts
        {
            if counts.delayed > 0 {
                return refusal(counts.delayed, "a full target or for a permission");
            }
            if counts.ready > 0 && client.protocol == Protocol::Kafka {
                return refusal(counts.ready, "a missing target");
            }
            let waiting = counts.waiting_dead_letters;
            if waiting == 0 {
                break;
            }
            if Instant::now() >= deadline {
                let reason = format!(
                    "{waiting} dead letters wait for a target that is unavailable; {remedy}"
                );
                return Err(unavailable(queue, &reason));
            }
        }
        Ok(())
    };
    let partitions = partitions_of(&core.broker.cluster.metadata.load(), queue);
    try_join_all(partitions.map(flush)).await.map(drop)
}

impl Core {
    /// Applies `delete.topic.enable` to a queue whose topic would be deleted with it.
    pub(crate) fn check_topic_deletion(&self, queue: &Queue) -> Result<()> {
        if queue.has_lasting_topic() {
            self.require_topic_deletion(&queue.definition.name)?;
        }
        Ok(())
    }

    /// Fails if `delete.topic.enable` protects the topic of the queue or exchange `name`.
    pub(super) fn require_topic_deletion(&self, name: &str) -> Result<()> {
        if !self.broker.cluster.config.fixed.delete_topic_enable {
            return Err(Error::Invalid(format!(
                "'{name}' has a topic of its own, and delete.topic.enable is false"
            )));
        }
        Ok(())
    }
}

/// Returns the counts that decide a conditional deletion. The leader of a queue with one partition
/// also deletes it if they allow that, before it accepts another message or consumer.
async fn count_for_deletion(
    core: &Core,
    queue: &Arc<Queue>,
    DeleteConditions {
        if_unused,
        if_empty,
    }: DeleteConditions,
) -> Result<QueueCounts> {
    let partitions = partitions_of(&core.broker.cluster.metadata.load(), queue);
    if partitions.len() != 1 || queue.definition.kind != QueueKind::Queue {
        return core.count(queue, false).await;
    }
    let call = QueueCall::Delete(DeleteCall {
        if_unused,
        if_empty,
    });
    let counts = core
        .request(queue, partitions.start, call)
        .await?
        .counts
        .unwrap_or_default();
    Ok(QueueCounts {
        ready: counts.ready,
        delayed: counts.delayed,
        consumers: counts.consumers,
        ..QueueCounts::default()
    })
}

/// Validates and authorizes a deletion, and returns the queue if it exists.
pub(super) fn check(
    core: &Core,
    (client, api): (&Client, &str),
    image: &MetadataImage,
    name: &str,
) -> Result<Option<Arc<Queue>>> {
    let subject = Subject::queue(&image.catalog, &client.namespace, name);
    core.authorize(client, api, Operation::Delete, &subject)?;
    let Some(queue) = image.catalog.queue(&client.namespace, name) else {
        return Ok(None);
    };
    check_owner(client, queue)?;
    core.check_use(client, queue, Use::Delete)?;
    core.check_topic_deletion(queue)?;
    Ok(Some(queue.clone()))
}

pub(super) fn check_conditions(
    name: &str,
    conditions: DeleteConditions,
    counts: &QueueCounts,
) -> Result<()> {
    if conditions.if_unused && counts.consumers > 0 {
        let (kind, name) = (Kind::Queue, name.to_owned());
        return Err(Error::InUse { kind, name });
    }
    if conditions.if_empty && counts.ready + counts.delayed + counts.waiting_dead_letters > 0 {
        return Err(Error::NotEmpty(name.to_owned()));
    }
    Ok(())
}

/// Returns the consumer groups of Redis that are deleted with the queue. No client could drain them,
/// so they would keep its topic for good.
pub(super) fn groups_of_stream(catalog: &Catalog, queue: &Queue) -> Vec<QueueId> {
    let groups = catalog.subscriptions_of(queue.topic_id).filter(|each| {
        queue.storage == Storage::Own
            && Cursor::of_attributes(&each.definition.attributes).is_some()
    });
    groups.map(|group| group.id).collect()
}

pub async fn delete(
    core: &Core,
    client: &Client,
    name: &str,
    conditions: DeleteConditions,
) -> Result<u64> {
    const API: &str = "DeleteQueue";
    let image = core.image().await?;
    let Some(queue) = &check(core, (client, API), &image, name)? else {
        core.confirm_unchanged(&image).await;
        return Ok(0);
    };
    match flush_dead_letters(core, client, queue).await {
        Err(Error::Invalid(_)) if conditions.if_empty => {
            return Err(Error::NotEmpty(name.to_owned()));
        }
        flushed => flushed?,
    }
    let counts = if conditions.if_unused || conditions.if_empty {
        match count_for_deletion(core, queue, conditions).await {
            Err(Error::NotFound { .. }) => return Ok(0),
            counts => counts?,
        }
    } else {
        let counts = timeout(LEADER_WAIT, core.count(queue, false)).await;
        counts.ok().and_then(Result::ok).unwrap_or_default()
    };
    check_conditions(name, conditions, &counts)?;
    if !groups_of_stream(&image.catalog, queue).is_empty() {
        core.delete_stream(client, queue).await?;
        return Ok(counts.ready);
    }
    let result = delete_queue(&core.broker.cluster, queue.id).await;
    let entry = (Kind::Queue, name);
    core.record_change(client, API, entry, (|| "delete".to_owned(), &result));
    result.map(|()| counts.ready)
}

/// Retries until the queues are gone or the broker stops, also if the caller does not wait.
pub async fn delete_owned(core: &Core, owner: ConnectionId) {
    let Some(lock) = core.definitions.owners.lock().remove(&owner) else {
        return;
    };
    let (cluster, mut stop) = (core.broker.cluster.clone(), core.tasks().stop_signal());
    let delete = async move {
        drop(lock.write().await);
        // The deletion is proposed even if this broker knows of no such queue, because the outcome
        // of a declaration may have been unknown.
        let delete = CatalogChange::DeleteOwnedQueues(OwnerRecord::of(&owner));
        while let Err(Error::Unavailable(_)) = change(&cluster, delete.clone(), None).await {
            sleep(RETRY_BACKOFF).await;
        }
    };
    let task = tasks::spawn(async move {
        tokio::select! {
            () = delete => {}
            // The end of the broker session deletes the queues.
            _ = stop.wait_for(|stopped| *stopped) => {}
        }
    });
    let _ = task.await;
}
