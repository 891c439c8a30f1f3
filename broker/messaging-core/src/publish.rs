//! Implements [`Queues`]: publishes to the routed queues, starts consumers, counts, purges
//! and seeks.

use super::{Core, append, consumer, seek, stream};
use futures_util::future::{BoxFuture, join_all, try_join_all};
use std::borrow::Cow;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{CountsRecord, QueueCall};
use tidelog_broker_queues::partitions_of;
use tidelog_messaging::catalog::{Queue, QueueKind, SERVICE_BUS_TTL};
use tidelog_messaging::routing::delay_ms;
use tidelog_messaging::{
    Client, Consumer, ConsumerEvents, ConsumerOptions, Discards, Error, MESSAGE_BYTES_MAX, Message,
    Publication, QueueCounts, Queues, Result, SeekTarget, Sent, StreamStart, record,
};
use tidelog_values::clock::now_ms;

pub(super) fn check_size(message: &Message) -> Result<()> {
    match message.body.len() {
        ..=MESSAGE_BYTES_MAX => Ok(()),
        bytes => Err(Error::Invalid(format!(
            "the message has {bytes} bytes, and the limit is {MESSAGE_BYTES_MAX}"
        ))),
    }
}

/// Returns the record of a message in one of its queues. `fields` is the message's encoding. The
/// log of an exchange adds the due time to it, and an entity of Service Bus its default time to
/// live.
pub(super) fn stored_in<'a>(queue: &Queue, message: &Message, fields: &'a [u8]) -> Cow<'a, [u8]> {
    let (mut due_ms, mut ttl_ms) = (message.due_ms, message.ttl_ms);
    if matches!(queue.definition.kind, QueueKind::Forwarder { .. }) {
        due_ms = delay_ms(message).map(|ms| now_ms().saturating_add(ms));
    } else if due_ms.is_none() {
        let default_ms = queue.definition.attribute(SERVICE_BUS_TTL);
        let default_ms = default_ms.and_then(|ms| u64::try_from(ms.as_integer()?).ok());
        ttl_ms = ttl_ms.into_iter().chain(default_ms).min();
    }
    if (due_ms, ttl_ms) == (message.due_ms, message.ttl_ms) {
        return Cow::Borrowed(fields);
    }
    let stored = Message {
        due_ms,
        ttl_ms,
        ..message.clone()
    };
    Cow::Owned(record::encode(&stored).into())
}

impl Queues for Core {
    fn publish<'a>(
        &'a self,
        client: &'a Client,
        message: Message,
        more_keys: &'a [String],
    ) -> BoxFuture<'a, Result<Publication>> {
        Box::pin(async move {
            check_size(&message)?;
            let targets = self.publish_targets(client, &message, more_keys).await?;
            let fields = record::encode(&message);
            let throttle = self.charge_publish(client, fields.len() * targets.len().max(1));
            let committed: BoxFuture<'static, _> = if let [queue] = &targets[..] {
                let fields = stored_in(queue, &message, &fields);
                Box::pin(
                    self.enqueue(queue, (&message, &fields), &client.account)
                        .await,
                )
            } else {
                let mut copies = Vec::with_capacity(targets.len());
                for queue in &targets {
                    let fields = stored_in(queue, &message, &fields);
                    copies.push(
                        self.enqueue(queue, (&message, &fields), &client.account)
                            .await,
                    );
                }
                Box::pin(async { join_all(copies).await.into_iter().collect() })
            };
            Ok(Publication {
                is_routed: !targets.is_empty(),
                throttle,
                committed,
            })
        })
    }

    fn append<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        partition: Option<i32>,
        messages: Vec<Message>,
    ) -> BoxFuture<'a, Result<Sent>> {
        Box::pin(append::append(self, client, (queue, partition), messages))
    }

    fn consume<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: ConsumerOptions,
        events: ConsumerEvents,
    ) -> BoxFuture<'a, Result<Box<dyn Consumer>>> {
        Box::pin(async move {
            let queue = self.consumable_queue(client, queue).await?;
            consumer::start(self, client, queue, options, events).await
        })
    }

    fn read<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        start: StreamStart,
        options: ConsumerOptions,
        events: ConsumerEvents,
    ) -> BoxFuture<'a, Result<Box<dyn Consumer>>> {
        Box::pin(async move {
            let queue = self.readable_queue(client, queue).await?;
            stream::start(self, client, (queue, start), options, events).await
        })
    }

    fn count<'a>(
        &'a self,
        queue: &'a Arc<Queue>,
        is_use: bool,
    ) -> BoxFuture<'a, Result<QueueCounts>> {
        Box::pin(async move {
            let mut total = QueueCounts::default();
            for counts in self.counts_from(queue, QueueCall::Count(is_use)).await? {
                total.ready += counts.ready;
                total.leased += counts.leased;
                total.delayed += counts.delayed;
                // Every consumer attaches to every partition, so the consumers are not added up.
                total.consumers = total.consumers.max(counts.consumers);
                total.published += counts.published;
                total.acknowledged += counts.acknowledged;
                total.redelivered += counts.redelivered;
                total.waiting_dead_letters += counts.waiting_dead_letters;
                total.dead_lettered += counts.dead_lettered;
                total.discarded += Discards::from_counts(&counts.discarded);
            }
            Ok(total)
        })
    }

    fn purge<'a>(&'a self, client: &'a Client, queue: &'a str) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let queue = self.readable_queue(client, queue).await?;
            let purged = self.counts_from(&queue, QueueCall::Purge(())).await?;
            Ok(purged.iter().map(|counts| counts.ready).sum())
        })
    }

    fn seek<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        target: &'a SeekTarget,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(seek::seek(self, client, queue, target))
    }
}

impl Core {
    /// Like [`Core::readable_queue`], but refuses a stream.
    pub(super) async fn consumable_queue(&self, client: &Client, name: &str) -> Result<Arc<Queue>> {
        let queue = self.readable_queue(client, name).await?;
        match queue.definition.kind {
            QueueKind::Queue => Ok(queue),
            _ => Err(Error::Invalid(format!(
                "stream '{name}' can only be read by offset"
            ))),
        }
    }

    /// Sends `call` to the leaders of all the queue's partitions.
    async fn counts_from(&self, queue: &Queue, call: QueueCall) -> Result<Vec<CountsRecord>> {
        let partitions = partitions_of(&self.broker.cluster.metadata.load(), queue);
        let replies = partitions.map(|partition| self.request(queue, partition, call.clone()));
        let replies = try_join_all(replies).await?;
        Ok(replies
            .into_iter()
            .filter_map(|reply| reply.counts)
            .collect())
    }
}
