//! Reads single records wherever they are.

use std::ops::Range;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, Isolation, OffsetReset, ProducerConfig,
    Result, StartPosition, TopicPartition,
};

/// Records further away than this are looked up, and not read up to.
const NEAR: i64 = 1_000;

/// How records are reached, with the limits of whoever reads and writes them.
#[derive(Debug, Clone)]
pub struct Reach {
    pub client: ClientConfig,
    pub reading: ConsumerConfig,
    pub writing: ProducerConfig,
}

impl From<ClientConfig> for Reach {
    fn from(client: ClientConfig) -> Reach {
        Reach {
            client,
            reading: ConsumerConfig::default(),
            writing: ProducerConfig::default(),
        }
    }
}

impl Reach {
    /// A consumer that begins with what is kept.
    pub(crate) async fn consumer(&self, isolation: Isolation) -> Result<Consumer> {
        let config = self.reading.clone().with_isolation(isolation);
        let config = config.with_offset_reset(OffsetReset::Earliest);
        Consumer::new(self.client.clone(), config).await
    }
}

pub struct Reader(Consumer);

impl Reader {
    /// # Errors
    /// When no broker answers.
    pub async fn new(reach: &Reach) -> Result<Reader> {
        // Share groups get records of open transactions, too, unless they are told otherwise.
        Ok(Reader(reach.consumer(Isolation::ReadUncommitted).await?))
    }

    /// The records at these offsets, which are in order and before the partition's end. Those that
    /// are not there are left out.
    ///
    /// # Errors
    /// When the partition cannot be read.
    pub async fn at(
        &mut self,
        place: &TopicPartition,
        offsets: Vec<i64>,
    ) -> Result<Vec<ConsumerRecord>> {
        let mut wanted = offsets.into_iter().peekable();
        let mut found = Vec::new();
        let mut next = None;
        while let Some(&first) = wanted.peek() {
            if next.is_none_or(|next| first - next > NEAR) {
                let start = StartPosition::Offset(first);
                let partition = (place.topic.clone(), place.partition, start);
                self.0.assign([partition]).await?;
            }
            let fetched = self.0.next().await?;
            next = Some(fetched.next_offset);
            for record in fetched.records {
                while wanted.next_if(|&offset| offset < record.offset).is_some() {}
                if wanted.next_if_eq(&record.offset).is_some() {
                    found.push(record);
                }
            }
            while wanted.next_if(|&o| o < fetched.next_offset).is_some() {}
            if fetched.next_offset >= fetched.high_watermark {
                break;
            }
        }
        Ok(found)
    }

    /// The first `count` wanted records in a range of offsets.
    ///
    /// # Errors
    /// When the partition cannot be read.
    pub async fn from(
        &mut self,
        place: &TopicPartition,
        Range { start, end }: Range<i64>,
        count: usize,
        is_wanted: impl Fn(&ConsumerRecord) -> bool,
    ) -> Result<Vec<ConsumerRecord>> {
        let mut found: Vec<ConsumerRecord> = Vec::new();
        if start >= end || count == 0 {
            return Ok(found);
        }
        let partition = (
            place.topic.clone(),
            place.partition,
            StartPosition::Offset(start),
        );
        self.0.assign([partition]).await?;
        loop {
            let fetched = self.0.next().await?;
            let records = fetched.records.into_iter();
            found.extend(records.filter(|record| record.offset < end && is_wanted(record)));
            if found.len() >= count || fetched.next_offset >= end {
                found.truncate(count);
                return Ok(found);
            }
        }
    }
}
