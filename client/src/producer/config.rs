//! Producer settings.

use crate::batch::Codec;
use crate::error::{Error, Result};
use crate::partitioner::Partitioner;
use std::time::Duration;
use tidelog_records::Compression;

/// The acknowledgement required before a record counts as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// `acks=0`: the broker does not respond, and offsets stay unknown.
    None,
    /// `acks=1`: the leader has the record.
    Leader,
    /// `acks=all`: every in-sync replica has the record; with Tidelog, a majority has it on disk.
    #[default]
    All,
}

impl Acks {
    pub(super) fn code(self) -> i16 {
        match self {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// Producer settings.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ProducerConfig {
    /// The acknowledgement required before a record counts as written.
    pub acks: Acks,
    /// Adds sequence numbers to batches, so that retries cannot duplicate or reorder records.
    /// Requires [`Acks::All`].
    pub idempotent: bool,
    /// The compression codec for batches.
    pub compression: Compression,
    /// One of the codec's [levels](Compression::levels). `None` uses its default.
    pub compression_level: Option<i32>,
    /// Chooses the partition for records that do not specify one.
    pub partitioner: Partitioner,
    /// A batch is sent once the next record would take it beyond this uncompressed size, or after
    /// `linger`. The range is 1 KiB to 1 GiB. If a topic's limit is lower, rejected batches are
    /// split and resent, and later batches are smaller.
    pub batch_bytes: usize,
    /// How long a batch waits for more records before it is sent. It keeps growing beyond that
    /// while earlier batches of its partition are waiting.
    pub linger: Duration,
    /// The maximum size of the records that are queued or in flight, from 1 KiB to 1 GiB.
    /// [`Producer::send`](crate::Producer::send) waits while the buffer is full, up to the call
    /// timeout.
    pub buffer_bytes: usize,
    /// Batches of several partitions share a request up to this size.
    pub request_bytes_max: usize,
    /// The maximum number of in-flight requests per broker, from 1 to 5. Brokers cannot preserve
    /// ordering for more.
    pub in_flight_max: usize,
    /// The time limit from the first record of a batch to its last attempt.
    pub delivery_timeout: Duration,
    /// Lets the broker create missing topics, if it has `auto.create.topics.enable` set.
    pub create_topics: bool,
    /// Adds the `traceparent` header of the current [`TraceContext`](crate::TraceContext) to
    /// records.
    pub trace: bool,
    /// Whether the other records of a batch are sent again, in order, when the broker names some as
    /// invalid. By default they fail too, as they always do in a transaction or an atomic batch.
    pub isolate_invalid_records: bool,
    /// Makes the producer transactional. It must then send through a
    /// [`Transaction`](crate::Transaction), and it fences any earlier producer with the same ID.
    pub transactional_id: Option<String>,
    /// The coordinator aborts a transaction that stays open longer than this.
    pub transaction_timeout: Duration,
}

impl Default for ProducerConfig {
    fn default() -> ProducerConfig {
        ProducerConfig {
            acks: Acks::All,
            idempotent: true,
            compression: Compression::None,
            compression_level: None,
            partitioner: Partitioner::default(),
            batch_bytes: 512 << 10,
            linger: Duration::from_millis(5),
            buffer_bytes: 32 << 20,
            request_bytes_max: 4 << 20,
            in_flight_max: 5,
            delivery_timeout: Duration::from_secs(120),
            create_topics: true,
            trace: true,
            isolate_invalid_records: false,
            transactional_id: None,
            transaction_timeout: Duration::from_secs(60),
        }
    }
}

impl ProducerConfig {
    /// Sets [`ProducerConfig::acks`]. Any value other than [`Acks::All`] also disables idempotence.
    #[must_use]
    pub fn with_acks(mut self, acks: Acks) -> ProducerConfig {
        self.acks = acks;
        self.idempotent &= acks == Acks::All;
        self
    }

    /// Sets [`ProducerConfig::idempotent`].
    #[must_use]
    pub fn with_idempotent(mut self, idempotent: bool) -> ProducerConfig {
        self.idempotent = idempotent;
        self
    }

    /// Sets [`ProducerConfig::compression`].
    #[must_use]
    pub fn with_compression(mut self, compression: Compression) -> ProducerConfig {
        self.compression = compression;
        self
    }

    /// Sets [`ProducerConfig::compression_level`].
    #[must_use]
    pub fn with_compression_level(mut self, level: i32) -> ProducerConfig {
        self.compression_level = Some(level);
        self
    }

    /// Sets [`ProducerConfig::partitioner`].
    #[must_use]
    pub fn with_partitioner(mut self, partitioner: Partitioner) -> ProducerConfig {
        self.partitioner = partitioner;
        self
    }

    /// Sets [`ProducerConfig::batch_bytes`].
    #[must_use]
    pub fn with_batch_bytes(mut self, bytes: usize) -> ProducerConfig {
        self.batch_bytes = bytes;
        self
    }

    /// Sets [`ProducerConfig::linger`].
    #[must_use]
    pub fn with_linger(mut self, linger: Duration) -> ProducerConfig {
        self.linger = linger;
        self
    }

    /// Sets [`ProducerConfig::buffer_bytes`].
    #[must_use]
    pub fn with_buffer_bytes(mut self, bytes: usize) -> ProducerConfig {
        self.buffer_bytes = bytes;
        self
    }

    /// Sets [`ProducerConfig::delivery_timeout`].
    #[must_use]
    pub fn with_delivery_timeout(mut self, timeout: Duration) -> ProducerConfig {
        self.delivery_timeout = timeout;
        self
    }

    /// Sets [`ProducerConfig::create_topics`].
    #[must_use]
    pub fn with_create_topics(mut self, create: bool) -> ProducerConfig {
        self.create_topics = create;
        self
    }

    /// Sets [`ProducerConfig::trace`].
    #[must_use]
    pub fn with_trace(mut self, trace: bool) -> ProducerConfig {
        self.trace = trace;
        self
    }

    /// Sets [`ProducerConfig::transactional_id`].
    #[must_use]
    pub fn with_transactional_id(mut self, id: impl Into<String>) -> ProducerConfig {
        self.transactional_id = Some(id.into());
        self
    }

    /// Sets [`ProducerConfig::transaction_timeout`].
    #[must_use]
    pub fn with_transaction_timeout(mut self, timeout: Duration) -> ProducerConfig {
        self.transaction_timeout = timeout;
        self
    }

    pub(super) fn codec(&self) -> Codec {
        Codec(self.compression, self.compression_level)
    }

    pub(crate) fn check(&self) -> Result<()> {
        let bad = |setting, reason: String| Err(Error::Config { setting, reason });
        if self.idempotent && self.acks != Acks::All {
            return bad("idempotent", "needs acks=all".to_owned());
        }
        if self.transactional_id.is_some() && !self.idempotent {
            return bad("transactional_id", "needs idempotence".to_owned());
        }
        if self.transactional_id.as_deref() == Some("") {
            return bad("transactional_id", "must not be empty".to_owned());
        }
        if !(1..=5).contains(&self.in_flight_max) {
            let reason = format!("{} is not between 1 and 5", self.in_flight_max);
            return bad("in_flight_max", reason);
        }
        match (self.compression_level, self.compression.levels()) {
            (Some(_), None) => return bad("compression_level", "needs gzip or zstd".to_owned()),
            (Some(level), Some(levels)) if !levels.contains(&level) => {
                let (lowest, highest) = levels.into_inner();
                let reason = format!("{level} is not between {lowest} and {highest}");
                return bad("compression_level", reason);
            }
            _ => {}
        }
        let range = 1024..=1 << 30;
        for (setting, bytes) in [
            ("batch_bytes", self.batch_bytes),
            ("buffer_bytes", self.buffer_bytes),
        ] {
            if !range.contains(&bytes) {
                return bad(setting, format!("{bytes} is not between 1024 and 2^30"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_settings_are_rejected_by_name() {
        let setting = |config: ProducerConfig| match config.check() {
            Err(Error::Config { setting, .. }) => setting,
            other => panic!("{other:?}"),
        };
        let config = ProducerConfig::default;
        config().check().unwrap();
        config().with_acks(Acks::Leader).check().unwrap();
        let conflicting = config().with_acks(Acks::None).with_idempotent(true);
        assert_eq!(setting(conflicting), "idempotent");
        let not_idempotent = config().with_transactional_id("t").with_acks(Acks::Leader);
        assert_eq!(setting(not_idempotent), "transactional_id");
        assert_eq!(
            setting(config().with_transactional_id("")),
            "transactional_id"
        );
        for (codec, level) in [
            (Compression::Lz4, 1),
            (Compression::Gzip, 10),
            (Compression::Zstd, 23),
        ] {
            let config = config()
                .with_compression(codec)
                .with_compression_level(level);
            assert_eq!(setting(config), "compression_level");
        }
        assert_eq!(setting(config().with_batch_bytes(1)), "batch_bytes");
        assert_eq!(setting(config().with_buffer_bytes(1 << 31)), "buffer_bytes");
    }
}
