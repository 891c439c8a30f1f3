//! A partition that stores dead letters. A queue gives them up, whereas a stream or a plain topic
//! keeps them.

use crate::Core;
use crate::access::{DeliveryPermit, check_owner};
use std::sync::Arc;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_cluster::rpc::Disposition;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_queues::{LogSource, Receive, Record, Source as _};
use tidelog_messaging::catalog::{Queue, Use};
use tidelog_messaging::{Client, Error, Message, Result, StoredDeadLetters, record};
use tidelog_replication::Partition;
use tidelog_storage::log::ShareProgress;
use uuid::Uuid;

/// One call ends with the record that takes it past this size.
const CALL_BYTES: usize = 1 << 20;
/// Longer than a publish waits for a quorum.
const LEASE_MS: u64 = 45_000;

pub struct Store {
    core: Core,
    pub topic: String,
    partition: Arc<Partition>,
    /// The dead-letter queue, if the topic is that of one.
    pub queue: Option<Arc<Queue>>,
    holder: Arc<str>,
    _permit: DeliveryPermit,
}

fn not_leader() -> Error {
    Error::Unavailable("the broker does not lead the partition of the dead letters".to_owned())
}

impl Store {
    pub fn open(
        core: &Core,
        (client, api): (&Client, &str),
        image: &MetadataImage,
        stored: StoredDeadLetters<'_>,
    ) -> Result<Store> {
        let name = stored.topic;
        let permit = core.with_gate(client, api, |gate| gate.permit_topic_read(name))?;
        let topic = image.topic(name).ok_or_else(not_leader)?;
        let found = find_leader(&core.broker.cluster, topic, stored.partition, -1);
        let queue = image.catalog.queue_of_group(name);
        Ok(Store {
            core: core.clone(),
            _permit: permit,
            topic: name.to_owned(),
            partition: found.map_err(|_| not_leader())?.partition,
            queue: queue.filter(|queue| queue.has_share_group()).cloned(),
            holder: format!("redrive/{}", Uuid::new_v4()).into(),
        })
    }

    /// Checks that the client may consume the dead-letter queue.
    pub fn check_removal(&self, client: &Client, image: &MetadataImage) -> Result<()> {
        let Some(queue) = &self.queue else {
            return Ok(());
        };
        self.core.permit_delivery(client, queue, Use::Consume)?;
        check_owner(client, queue)?;
        let refusal = image
            .passive_mirror(&self.topic)
            .and_then(|mirror| mirror.read_only_reason());
        refusal.map_or(Ok(()), |reason| Err(Error::Invalid(reason)))
    }

    /// Returns the progress of the dead-letter queue.
    pub fn progress(&self) -> Option<ShareProgress> {
        self.partition
            .log()
            .share_progress(&self.queue.as_ref()?.resource)
    }

    /// Reads the records that exist at the first offsets, and returns the number of those offsets.
    pub fn read(&self, offsets: &[i64]) -> Result<(Vec<Record>, usize)> {
        let mut source = LogSource::new(self.core.broker.cluster.clone(), self.partition.clone());
        let ((start, end), mut records, mut bytes) = (source.bounds(), Vec::new(), 0);
        for (handled, offset) in offsets.iter().enumerate() {
            if bytes >= CALL_BYTES {
                return Ok((records, handled));
            }
            match (start..end)
                .contains(offset)
                .then(|| source.record(*offset))
            {
                Some(Ok(Some(mut record))) => {
                    bytes += record::decoded_bytes(&record.fields);
                    // A slice would keep its whole batch in memory.
                    record.fields = record.fields.to_vec().into();
                    records.push(record);
                }
                None | Some(Ok(None)) => {}
                Some(Err(_)) if handled > 0 => return Ok((records, handled)),
                Some(Err(_)) => {
                    return Err(Error::Unavailable(
                        "the dead letters are not readable yet".to_owned(),
                    ));
                }
            }
        }
        Ok((records, offsets.len()))
    }

    /// Like [`Store::read`], but leases the messages of a queue until [`Store::settle`], so that no
    /// consumer or other redrive gets them too.
    pub async fn take(&self, offsets: &[i64]) -> Result<(Vec<(i64, Message)>, usize)> {
        let Some(queue) = &self.queue else {
            let (records, handled) = blocking(|| self.read(offsets))?;
            let messages = records
                .into_iter()
                .map(|it| (it.offset, record::decode(it.fields)));
            return Ok((messages.collect(), handled));
        };
        loop {
            let request = Receive {
                holder: self.holder.clone(),
                messages: offsets.len(),
                bytes: CALL_BYTES,
                lease_ms: LEASE_MS,
            };
            let (key, wanted) = (
                (queue.id, self.partition.spec().partition),
                offsets.to_vec(),
            );
            let received = self.core.broker.queues.change(key, move |engine| {
                let (records, handled) = engine.receive_at(&request, &wanted);
                (handled > 0 || !engine.is_unreadable()).then_some((records, handled))
            });
            let (records, handled) = received.await.flatten().ok_or_else(not_leader)?;
            if handled > 0 || offsets.is_empty() {
                let messages = records
                    .into_iter()
                    .map(|it| (it.offset, record::decode(it.fields)));
                return Ok((messages.collect(), handled));
            }
        }
    }

    /// Removes the `redriven` messages from the queue, and returns the others to it.
    pub async fn settle(&self, redriven: Vec<i64>) -> Result<()> {
        let Some(queue) = &self.queue else {
            return Ok(());
        };
        let (key, holder) = (
            (queue.id, self.partition.spec().partition),
            self.holder.clone(),
        );
        let settled = self.core.broker.queues.change(key, move |engine| {
            for offset in redriven {
                if engine.lease_of(&holder, offset).is_some() {
                    engine.note_move();
                    engine.settle(offset, Disposition::Accept);
                }
            }
            engine.settle_all(&holder, Disposition::Unsent);
        });
        settled.await.ok_or_else(not_leader)
    }
}
