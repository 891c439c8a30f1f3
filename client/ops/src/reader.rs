//! Reads individual records at arbitrary offsets.

use crate::boxed;
use std::ops::Range;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, Isolation, OffsetReset, ProducerConfig,
    Result, StartPosition, TopicPartition,
};

/// The reader seeks to a record that is more than this many offsets ahead, instead of reading up to
/// it.
const SEEK_DISTANCE: i64 = 1_000;

/// The client, consumer and producer settings for reading and writing records, including the
/// caller's limits.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    pub client: ClientConfig,
    pub consumer_config: ConsumerConfig,
    pub producer_config: ProducerConfig,
}

impl From<ClientConfig> for ClientSettings {
    fn from(client: ClientConfig) -> ClientSettings {
        ClientSettings {
            client,
            consumer_config: ConsumerConfig::default(),
            producer_config: ProducerConfig::default(),
        }
    }
}

impl ClientSettings {
    /// Creates a consumer that resets to the earliest offset.
    pub(crate) async fn consumer(&self, isolation: Isolation) -> Result<Consumer> {
        let config = self.consumer_config.clone().with_isolation(isolation);
        let config = config.with_offset_reset(OffsetReset::Earliest);
        Consumer::new(self.client.clone(), config).await
    }
}

pub struct Reader(Consumer);

impl Reader {
    /// # Errors
    /// Fails if no broker responds.
    #[boxed]
    pub async fn new(clients: &ClientSettings) -> Result<Reader> {
        // By default, share groups also receive records of open transactions.
        Reader::with_isolation(clients, Isolation::ReadUncommitted).await
    }

    /// With `read_committed`, the caller must not read beyond the last stable offset.
    pub(crate) async fn with_isolation(
        clients: &ClientSettings,
        isolation: Isolation,
    ) -> Result<Reader> {
        Ok(Reader(clients.consumer(isolation).await?))
    }

    /// Reads the records at these offsets, which must be sorted and below the partition's end.
    /// Offsets without a record are omitted.
    ///
    /// # Errors
    /// Fails if the partition cannot be read.
    #[boxed]
    pub async fn at(
        &mut self,
        topic_partition: &TopicPartition,
        offsets: Vec<i64>,
    ) -> Result<Vec<ConsumerRecord>> {
        let mut remaining = offsets.into_iter().peekable();
        let mut found = Vec::new();
        let mut next = None;
        while let Some(&first) = remaining.peek() {
            if next.is_none_or(|next| first - next > SEEK_DISTANCE) {
                let start = StartPosition::Offset(first);
                let partition = (
                    topic_partition.topic.clone(),
                    topic_partition.partition,
                    start,
                );
                self.0.assign([partition]).await?;
            }
            let fetched = self.0.next().await?;
            next = Some(fetched.next_offset);
            for record in fetched.records {
                while remaining
                    .next_if(|&offset| offset < record.offset)
                    .is_some()
                {}
                if remaining.next_if_eq(&record.offset).is_some() {
                    found.push(record);
                }
            }
            while remaining.next_if(|&o| o < fetched.next_offset).is_some() {}
            if fetched.next_offset >= fetched.high_watermark {
                break;
            }
        }
        Ok(found)
    }

    /// Reads the first `count` matching records in an offset range.
    ///
    /// # Errors
    /// Fails if the partition cannot be read.
    pub async fn from(
        &mut self,
        topic_partition: &TopicPartition,
        Range { start, end }: Range<i64>,
        count: usize,
        matches: impl Fn(&ConsumerRecord) -> bool,
    ) -> Result<Vec<ConsumerRecord>> {
        let mut found: Vec<ConsumerRecord> = Vec::new();
        if start >= end || count == 0 {
            return Ok(found);
        }
        let partition = (
            topic_partition.topic.clone(),
            topic_partition.partition,
            StartPosition::Offset(start),
        );
        self.0.assign([partition]).await?;
        loop {
            let fetched = self.0.next().await?;
            let records = fetched.records.into_iter();
            found.extend(records.filter(|record| record.offset < end && matches(record)));
            if found.len() >= count || fetched.next_offset >= end {
                found.truncate(count);
                return Ok(found);
            }
        }
    }
}
