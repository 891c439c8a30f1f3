//! An event hub, which is a Kafka topic. An event's offset and its sequence number are both the
//! record's offset.

use crate::codec::Item;
use crate::error::{Result, fault};
use crate::message::{Sections, to_message};
use crate::node::{Commit, Target, throttle};
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_amqp_base::destination::Caller;
use tidelog_amqp_base::service_bus::only_match;
use tidelog_messaging::{Error, Selection, Topic, TopicAccess};
use tidelog_values::clock::now_ms;

/// A counter that chooses the partition of a batch without a key.
static ROTATION: AtomicUsize = AtomicUsize::new(0);

pub struct Hub {
    pub caller: Caller,
    pub topic: Topic,
}

impl Hub {
    pub async fn open(
        caller: &Caller,
        name: &str,
        access: TopicAccess,
    ) -> std::result::Result<Hub, Error> {
        let Caller { core, client } = caller;
        let topic = match core.open_topic(client, name, access, false).await {
            // Another spelling is tried, because Event Hubs ignores the case of a name.
            Err(error @ (Error::NotFound { .. } | Error::Forbidden { .. })) => {
                let names = core.plain_topics(client).into_iter();
                let found = only_match(names.filter(|other| other.eq_ignore_ascii_case(name)));
                let found = found.filter(|other| other != name).ok_or(error)?;
                core.open_topic(client, &found, access, false).await?
            }
            topic => topic?,
        };
        Ok(Hub {
            caller: caller.clone(),
            topic,
        })
    }

    pub fn partition(&self, id: &str) -> Result<usize> {
        let partition = id.parse().ok().filter(|at| *at < self.topic.partitions);
        partition.ok_or_else(|| {
            fault(
                "com.microsoft:argument-out-of-range",
                format!("the hub has no partition '{id}'"),
            )
        })
    }

    /// Returns the time of the first event in a range of offsets.
    pub async fn time_ms(&self, partition: usize, mut offsets: Range<i64>) -> Result<Option<i64>> {
        let mut step = 1;
        while !offsets.is_empty() {
            let part = offsets.start..offsets.end.min(offsets.start.saturating_add(step));
            let scanned = self
                .caller
                .core
                .scan((&self.topic, partition), part, Selection::All)
                .await?;
            if let Some(record) = scanned.records.first() {
                return Ok(Some(record.timestamp_ms));
            }
            (offsets.start, step) = (
                scanned.offsets.end.max(offsets.start + 1),
                step.saturating_mul(2),
            );
        }
        Ok(None)
    }

    /// Returns the range of offsets of a partition, and the properties of its last event.
    pub async fn last_event(
        &self,
        partition: usize,
    ) -> Result<(Range<i64>, Vec<(&'static str, Item)>)> {
        let offsets = self.caller.core.offsets((&self.topic, partition)).await?;
        let last = offsets.end - 1;
        let time_ms = self
            .time_ms(partition, last.max(offsets.start)..offsets.end)
            .await?;
        Ok((
            offsets,
            vec![
                ("last_enqueued_sequence_number", Item::I64(last)),
                ("last_enqueued_offset", last.to_string().into()),
                (
                    "last_enqueued_time_utc",
                    Item::Timestamp(time_ms.unwrap_or(0)),
                ),
                ("runtime_info_retrieval_time_utc", Item::Timestamp(now_ms())),
            ],
        ))
    }
}

/// Returns the properties of a hub, or of one of its partitions.
pub async fn describe(caller: &Caller, name: &str, partition: Option<&str>) -> Result<Item> {
    let hub = match Hub::open(caller, name, TopicAccess::Read).await {
        Err(Error::Forbidden { .. }) => Hub::open(caller, name, TopicAccess::Write).await?,
        hub => hub?,
    };
    let Some(id) = partition else {
        let ids = (0..hub.topic.partitions).map(|id| id.to_string().into());
        // The time of creation is 0, because a topic does not record it.
        return Ok(Item::map(vec![
            ("name", name.into()),
            ("created_at", Item::Timestamp(0)),
            // The hub is in one region. Microsoft's SDK for Go requires this property.
            ("georeplication_factor", Item::I32(1)),
            ("partition_count", Item::I32(hub.topic.partitions as i32)),
            ("partition_ids", Item::Array(ids.collect())),
        ]));
    };
    let (offsets, mut properties) = hub.last_event(hub.partition(id)?).await?;
    properties.extend([
        ("name", name.into()),
        ("partition", id.into()),
        ("begin_sequence_number", Item::I64(offsets.start)),
        ("is_partition_empty", offsets.is_empty().into()),
    ]);
    Ok(Item::map(properties))
}

struct Producer {
    hub: Hub,
    partition: Option<usize>,
}

pub async fn open_target(
    caller: &Caller,
    name: &str,
    partition: Option<&str>,
) -> Result<Arc<dyn Target>> {
    let hub = Hub::open(caller, name, TopicAccess::Write).await?;
    let partition = partition.map(|id| hub.partition(id)).transpose()?;
    Ok(Arc::new(Producer { hub, partition }))
}

impl Target for Producer {
    fn publish(&self, messages: Vec<Sections>) -> BoxFuture<'_, Result<Commit>> {
        Box::pin(async move {
            let (Caller { core, client }, topic) = (&self.hub.caller, &self.hub.topic);
            core.authorize_topic(client, &topic.name, TopicAccess::Write)?;
            let messages: Vec<_> = messages
                .into_iter()
                .map(|m| to_message(m, &client.user, now_ms()))
                .collect::<Result<_>>()?;
            let key = messages.first().and_then(|first| first.key.as_deref());
            let partition = self
                .partition
                .or(key.map(|key| core.partition_of(topic, key)));
            let partition = partition
                .unwrap_or_else(|| ROTATION.fetch_add(1, Ordering::Relaxed) % topic.partitions);
            let (pause, committed) =
                (core.produce_together(client, (topic, partition), &messages)).await;
            throttle(pause).await;
            Ok(Box::pin(async move { Ok(committed.await.map(|()| true)?) }) as Commit)
        })
    }
}
