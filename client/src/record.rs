//! The record types for producing and consuming.

use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::clock::now_ms;

/// A header of a record. Keys may repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The header name; may be empty.
    pub key: String,
    /// The value. `None` is null, which differs from empty.
    pub value: Option<Bytes>,
}

/// A record to produce.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The topic name, shared to avoid an allocation per record.
    pub topic: Arc<str>,
    /// The partition. With `None`, the partitioner chooses one.
    pub partition: Option<i32>,
    /// The key, if any. With the default partitioner, records with equal keys go to the same
    /// partition, in order, until partitions are added. Compaction keeps the latest of them.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone, which makes compaction delete the key.
    pub value: Option<Bytes>,
    /// The headers, whose order is preserved.
    pub headers: Vec<Header>,
    /// The timestamp in milliseconds since the Unix epoch. `None` uses the current time.
    pub timestamp_ms: Option<i64>,
}

impl Record {
    /// Creates a record with a value and no key, headers or explicit partition.
    pub fn new(topic: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Record {
        Record {
            topic: topic.into(),
            value: Some(value.into()),
            ..Record::default()
        }
    }

    /// Sets [`Record::key`].
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Record {
        self.key = Some(key.into());
        self
    }

    /// Sets [`Record::partition`]. Sending fails with
    /// [`Error::UnknownPartition`](crate::Error::UnknownPartition) if the partition does not exist.
    #[must_use]
    pub fn with_partition(mut self, partition: i32) -> Record {
        self.partition = Some(partition);
        self
    }

    /// Sets [`Record::timestamp_ms`].
    #[must_use]
    pub fn with_timestamp_ms(mut self, timestamp_ms: i64) -> Record {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Makes a [declared queue](crate::Admin::create_queue) deliver the record no earlier than
    /// `delay` from now, by this machine's clock. Other consumers see it at once.
    #[must_use]
    pub fn with_delay(self, delay: Duration) -> Record {
        let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        self.with_header("tl.due", now_ms().saturating_add(delay_ms).to_string())
    }

    /// Makes a declared queue with priorities deliver the record before those of a lower priority.
    #[must_use]
    pub fn with_priority(self, priority: u8) -> Record {
        self.with_header("tl.priority", priority.to_string())
    }

    /// Makes a declared queue deliver the record no later than `ttl` after it was written.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Record {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        self.with_header("tl.ttl", ttl_ms.to_string())
    }

    /// Appends a header.
    #[must_use]
    pub fn with_header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Record {
        self.headers.push(Header {
            key: key.into(),
            value: Some(value.into()),
        });
        self
    }
}

/// A consumed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic name, shared between clones.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The create time or log append time, depending on the topic, in milliseconds since the Unix
    /// epoch. It is -1 for records without one, as written by Apache Kafka before 0.10.
    pub timestamp_ms: i64,
    /// The key, if any, as a slice of the fetched batch.
    pub key: Option<Bytes>,
    /// The value, as a slice of the fetched batch; copy it if you keep it for long. `None` is a
    /// tombstone.
    pub value: Option<Bytes>,
    /// The headers, in the order in which they were written.
    pub headers: Vec<Header>,
}
