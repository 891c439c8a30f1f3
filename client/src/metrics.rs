//! The measurements that a client passes to the application's exporter.

use crate::error::Error;
use std::fmt::Debug;
use std::time::Duration;

/// Receives a client's measurements, for the counters and histograms of any metrics library. The client
/// measures requests and batches, and never single records.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use tidelog_client::{ClientConfig, Measurement, MetricsHook};
///
/// #[derive(Debug, Default)]
/// struct Retries(AtomicU64);
///
/// impl MetricsHook for Retries {
///     fn record(&self, measurement: &Measurement<'_>) {
///         if let Measurement::Retry { .. } = measurement {
///             self.0.fetch_add(1, Ordering::Relaxed);
///         }
///     }
/// }
///
/// let config = ClientConfig::new("localhost:9092").with_metrics_hook(Arc::new(Retries::default()));
/// ```
pub trait MetricsHook: Debug + Send + Sync {
    /// Is called from the client's tasks, also from several at once. It must not block.
    fn record(&self, measurement: &Measurement<'_>);
}

/// Something that a client has done.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Measurement<'a> {
    /// A request has got its response, or has lost its connection.
    #[non_exhaustive]
    Request {
        /// The broker, as `host:port`.
        address: &'a str,
        /// The key of the API in Kafka's protocol, such as 0 for Produce and 1 for Fetch.
        api_key: i16,
        /// That of a fetch includes the broker's wait for records, and the time until the consumer's next poll.
        latency: Duration,
        /// The size of the response, or why there is none.
        response_bytes: Result<usize, &'a Error>,
    },
    /// An attempt has failed with an error that may pass. The client repeats it unless its time is over.
    #[non_exhaustive]
    Retry {
        /// The error.
        cause: &'a Error,
    },
    /// A producer has finished a batch.
    #[non_exhaustive]
    Delivery {
        /// The topic.
        topic: &'a str,
        /// The partition.
        partition: i32,
        /// The number of its records.
        records: usize,
        /// Its size before compression.
        bytes: usize,
        /// The time since its first record was sent, including the linger and all retries.
        latency: Duration,
        /// Why it has failed.
        error: Option<&'a Error>,
        /// The size of the producer's queue, as in [`Progress`](crate::Progress), including this batch.
        buffered_bytes: usize,
    },
    /// A [`Consumer`](crate::Consumer) has fetched from a partition.
    #[non_exhaustive]
    Fetch {
        /// The topic.
        topic: &'a str,
        /// The partition.
        partition: i32,
        /// The ID of the broker that has served it.
        broker: i32,
        /// The compressed size of the records.
        bytes: usize,
        /// The number of offsets between the next record to return and the end of the partition.
        lag: i64,
        /// The compressed size of the records of all partitions that wait for the application. Those in
        /// streams count with their decoded size.
        prefetched_bytes: usize,
    },
}
