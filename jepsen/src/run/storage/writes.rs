//! Creates the topics of a case, and writes to them.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use futures_util::future::try_join_all;
use tidelog_client::{
    Compression, ConfigChange, ConfigResource, NewTopic, Producer, ProducerConfig, Record,
};
use tokio::time::sleep;

use super::plan::MIB;
use super::trial::{BROKERS, Site, Trial};
use crate::check::storage::{Fate, Goal, Written};
use crate::history::Value;
use crate::run::writers::next_value;
use crate::run::{APPENDED, TRANSACTED, key_of};

/// Its compaction and the tiering of [`TIERED`] wait until a case allows them.
pub const COMPACTED: &str = "compacted";
pub const TIERED: &str = "tiered";
/// The topics of the slow load. Broker N prefers to lead their partitions with the index N - 1.
pub const TOPICS: [&str; 4] = [APPENDED, TRANSACTED, COMPACTED, TIERED];
/// One partition with large records, which the victim follows.
pub const BULK: &str = "bulk";
const BULK_RECORD_BYTES: usize = 256 << 10;
/// The load is faster until each partition has so many records.
const FIRST_RECORDS: usize = 60;
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_millis(500);

/// The value's digits and a space, repeated, so that blocks differ.
pub fn payload(value: Value, bytes: usize) -> String {
    let unit = format!("{value} ");
    unit.repeat(bytes / unit.len())
}

fn record(topic: &str, partition: i32, bytes: usize) -> (Record, Written) {
    let value = next_value();
    let timestamp_ms = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_millis() as i64;
    let (key, fate) = match topic == COMPACTED && !value.is_multiple_of(5) {
        true => ("shared".to_owned(), Fate::Compactable),
        false => (value.to_string(), Fate::Kept),
    };
    let record = Record::new(topic, payload(value, bytes)).with_key(key);
    (
        record
            .with_partition(partition)
            .with_timestamp_ms(timestamp_ms),
        Written {
            value,
            timestamp_ms,
            fate,
        },
    )
}

impl<S: Site> Trial<'_, S> {
    pub(super) async fn create_topics(&self) -> Result<()> {
        for name in TOPICS.into_iter().chain([BULK]) {
            let mut configs = vec![("segment.bytes", "1048576"), ("segment.ms", "2000")];
            let mut assignments =
                Vec::from(BROKERS.map(|id| vec![id, id % 3 + 1, (id + 1) % 3 + 1]));
            match name {
                BULK => assignments = vec![[&self.others()[..], &[self.plan.victim]].concat()],
                COMPACTED => configs.extend([
                    ("cleanup.policy", "compact"),
                    ("min.cleanable.dirty.ratio", "0.01"),
                    ("min.compaction.lag.ms", "3600000"),
                ]),
                _ => {}
            }
            let topic = NewTopic {
                name: name.to_owned(),
                assignments,
                configs: configs
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                    .collect(),
                ..NewTopic::default()
            };
            self.achieve(Goal::Client, "a topic is created", async || {
                let admin = self.admin().await?;
                if admin
                    .list_topics()
                    .await?
                    .iter()
                    .all(|known| known.name != name)
                {
                    admin.create_topic(&topic, false).await?;
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    pub(super) async fn configure(&self, topic: &str, settings: &[(&str, &str)]) -> Result<()> {
        let set = |(name, value): &(&str, &str)| {
            ConfigChange::Set((*name).to_owned(), (*value).to_owned())
        };
        let (resource, changes) = (
            ConfigResource::Topic(topic.to_owned()),
            Vec::from_iter(settings.iter().map(set)),
        );
        self.achieve(Goal::Client, "a topic is changed", async || {
            Ok(self
                .admin()
                .await?
                .alter_configs(&resource, &changes, false)
                .await?)
        })
        .await
    }

    async fn producer(&self, is_transactional: bool) -> Result<Producer> {
        let mut config = ProducerConfig::default().with_compression(Compression::None);
        if is_transactional {
            config = config.with_transactional_id(TRANSACTED);
        }
        Ok(Producer::new(self.site.client(), config).await?)
    }

    fn acknowledge(&self, topic: &str, partition: i32, offset: Option<i64>, written: Written) {
        // The broker may have forgotten the offset of a batch that it gets again.
        let Some(offset) = offset else { return };
        let (mut seen, key) = (self.seen.borrow_mut(), key_of(topic, partition));
        if seen
            .written
            .entry(key.clone())
            .or_default()
            .insert(offset, written)
            .is_some()
        {
            seen.mistakes.push((
                "lost-write",
                format!("offset {offset} of {key} was acknowledged twice"),
            ));
        }
    }

    async fn write(
        &self,
        producer: &Producer,
        topic: &str,
        partition: i32,
        bytes: usize,
    ) -> Result<()> {
        let (record, written) = record(topic, partition, bytes);
        let position = producer.send(record).await?.await?;
        self.acknowledge(topic, partition, position.offset, written);
        Ok(())
    }

    async fn transact(&self, producer: &Producer, fate: Fate) -> Result<()> {
        let (transaction, mut sent) = (producer.begin().await?, Vec::new());
        for partition in 0..3 {
            let (record, written) = record(TRANSACTED, partition, self.plan.record_bytes);
            sent.push((
                partition,
                transaction.send(record).await?.await?.offset,
                written,
            ));
        }
        match fate {
            Fate::Aborted => transaction.abort().await?,
            _ => transaction.commit().await?,
        }
        for (partition, offset, written) in sent {
            self.acknowledge(TRANSACTED, partition, offset, Written { fate, ..written });
        }
        Ok(())
    }

    /// Writes to every partition of the [`TOPICS`] in rounds, until a round misses its goal.
    pub(super) async fn write_slowly(&self) -> Result<()> {
        let mut kept = None;
        for round in 0.. {
            self.achieve(Goal::Client, "every partition takes a write", async || {
                // A failed round starts with new producers, as a supervised application would.
                let (plain, transactional) = match kept.take() {
                    Some(producers) => producers,
                    None => (self.producer(false).await?, self.producer(true).await?),
                };
                let partitions = [APPENDED, COMPACTED, TIERED]
                    .into_iter()
                    .flat_map(|topic| (0..3).map(move |index| (topic, index)));
                let writes = partitions
                    .map(|(topic, index)| self.write(&plain, topic, index, self.plan.record_bytes));
                let fate = if round % 3 == 1 {
                    Fate::Aborted
                } else {
                    Fate::Kept
                };
                tokio::try_join!(try_join_all(writes), self.transact(&transactional, fate))?;
                kept = Some((plain, transactional));
                Ok(())
            })
            .await?;
            sleep(if round < FIRST_RECORDS {
                FIRST_PAUSE
            } else {
                PAUSE
            })
            .await;
        }
        Ok(())
    }

    pub(super) async fn await_records(&self) {
        while self
            .seen
            .borrow()
            .written
            .values()
            .next()
            .map_or(0, |records| records.len())
            < FIRST_RECORDS
        {
            sleep(PAUSE).await;
        }
    }

    /// Fences the load's producer, whose last transaction may be open.
    pub(super) async fn end_transaction(&self) -> Result<()> {
        self.achieve(Goal::Client, "a transaction ends", async || {
            self.transact(&self.producer(true).await?, Fate::Kept).await
        })
        .await
    }

    pub(super) async fn write_bulk(&self, bytes: u64) -> Result<()> {
        self.site.note(&format!("{} MiB are written", bytes / MIB));
        let producer = self
            .achieve(Goal::Client, "a producer starts", async || {
                self.producer(false).await
            })
            .await?;
        for _ in 0..bytes / BULK_RECORD_BYTES as u64 {
            self.achieve(Goal::Client, "a large record is written", async || {
                self.write(&producer, BULK, 0, BULK_RECORD_BYTES).await
            })
            .await?;
        }
        Ok(())
    }
}
