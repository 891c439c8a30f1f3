//! Moves all partitions of a queue to a time, an end of the log, or the state of another queue.

use super::Core;
use futures_util::future::try_join_all;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{QueueCall, SeekCall, StreamRead};
use tidelog_broker_queues::partitions_of;
use tidelog_messaging::catalog::{Kind, Queue, Use};
use tidelog_messaging::{Client, Error, Result, SeekTarget};

/// Validates and authorizes a seek. Returns the queue, and the one whose state it would get.
pub async fn check(
    core: &Core,
    client: &Client,
    name: &str,
    target: &SeekTarget,
) -> Result<(Arc<Queue>, Option<Arc<Queue>>)> {
    let queue = core.consumable_queue(client, name, Use::Purge).await?.0;
    if queue.definition.is_temporary {
        // The borrowed partition may still have the messages of an earlier queue.
        let reason = format!("queue '{name}' is temporary, and keeps no finished messages");
        return Err(Error::Invalid(reason));
    }
    let other = match target {
        SeekTarget::Queue { namespace, name } => {
            let client = Client {
                namespace: namespace.clone(),
                ..client.clone()
            };
            Some(core.consumable_queue(&client, name, Use::Browse).await?.0)
        }
        _ => None,
    };
    if let Some(other) = other.as_ref().filter(|o| o.topic_id != queue.topic_id) {
        let other = &other.definition.name;
        let reason = format!("the queues '{name}' and '{other}' are on different topics");
        return Err(Error::Invalid(reason));
    }
    Ok((queue, other))
}

/// Moves the partitions of a queue one by one. After a failure, repeating the seek moves the
/// remaining ones.
pub async fn seek(core: &Core, client: &Client, name: &str, target: &SeekTarget) -> Result<()> {
    let (queue, other) = check(core, client, name, target).await?;
    let queue = &*queue;
    let partitions = partitions_of(&core.broker.cluster.metadata.load(), queue);
    let seeks = partitions.map(|partition| {
        let other = other.as_deref();
        async move {
            let call = resolve(core, (queue, partition), target, other).await?;
            core.request(queue, partition, QueueCall::Seek(call)).await
        }
    });
    let result = try_join_all(seeks).await.map(drop);
    let requested = || format!("seek to {target:?}");
    core.record_change(
        client,
        "SeekQueue",
        (Kind::Queue, name),
        (requested, &result),
    );
    result
}

/// Resolves the target to a fixed position, so that a retried call cannot skip messages that were
/// published meanwhile.
async fn resolve(
    core: &Core,
    (queue, partition): (&Queue, i32),
    target: &SeekTarget,
    other: Option<&Queue>,
) -> Result<SeekCall> {
    if let Some(other) = other {
        // The reply to this request follows the commit of the other queue's state, which the seek
        // copies.
        (core.request(other, partition, QueueCall::Count(true))).await?;
        let group = Some(other.resource.clone());
        return Ok(SeekCall {
            group,
            ..SeekCall::default()
        });
    }
    let time_ms = match target {
        SeekTarget::Oldest => return Ok(SeekCall::default()),
        SeekTarget::Time(time_ms)
        | SeekTarget::TimeInSubscription(time_ms)
        | SeekTarget::TimeAmongUnfinished(time_ms) => Some((*time_ms).max(0)),
        SeekTarget::End | SeekTarget::Queue { .. } => None,
    };
    let read = QueueCall::Read(StreamRead {
        time_ms,
        ..StreamRead::default()
    });
    Ok(SeekCall {
        offset: core.request(queue, partition, read).await?.next_offset,
        group: None,
        stays_in_subscription: matches!(target, SeekTarget::TimeInSubscription(_)),
        keeps_finished: matches!(target, SeekTarget::TimeAmongUnfinished(_)),
    })
}
