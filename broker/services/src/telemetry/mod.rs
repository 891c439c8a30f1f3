//! Client metrics (KIP-714): the subscriptions sent to clients, and the metrics they push, which
//! are exposed on `/metrics`.
//!
//! [`subscriptions`] matches a client against the subscriptions in the metadata, [`rate_limit`]
//! enforces the push interval, [`otlp`] defines the payload, [`series`] converts it, and
//! [`clients`] holds the state of each client. A client picks a broker and may switch, so brokers
//! share none of this state.

mod clients;
pub(crate) mod otlp;
mod rate_limit;
mod series;
mod subscriptions;

pub use subscriptions::{ClientSubscription, Origin};

use crate::metrics::scrape::Scrape;
use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clients::Clients;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::PushTelemetryRequest;
use otlp::MetricsData;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use series::{Labels, Series};
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_storage::compression::Compression;
use tokio::time::Instant;
use uuid::Uuid;

/// Interval between scans for inactive clients.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// A client instance id in the format of Kafka's clients and tools.
fn instance(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id)
}

/// The metrics that clients have pushed to this broker.
pub struct Telemetry {
    /// `telemetry.max.bytes`.
    pub max_bytes: i32,
    max_series: usize,
    metadata: Arc<ArcSwap<MetadataImage>>,
    clients: Mutex<Clients>,
    /// Serializes decoding, because a decoded payload may take thirty times its size in memory.
    decode_lock: tokio::sync::Mutex<()>,
    dropped: AtomicU64,
}

/// Counts for the broker's own metrics.
pub struct Counts {
    pub clients: u64,
    pub series: u64,
    pub dropped: u64,
}

impl Telemetry {
    pub fn new(config: &BrokerConfig, metadata: Arc<ArcSwap<MetadataImage>>) -> Telemetry {
        Telemetry {
            max_bytes: config.fixed.telemetry_max_bytes,
            max_series: config.fixed.telemetry_max_series,
            metadata,
            clients: Mutex::default(),
            decode_lock: tokio::sync::Mutex::default(),
            dropped: AtomicU64::new(0),
        }
    }

    /// The clients, updated with the current subscriptions.
    fn clients(&self) -> MutexGuard<'_, Clients> {
        let mut clients = self.clients.lock();
        clients.update(&self.metadata.load());
        clients
    }

    /// Returns the subscription for a client.
    ///
    /// # Errors
    /// Fails if the client requests it too early.
    pub fn subscription(
        &self,
        id: Uuid,
        origin: &Origin,
    ) -> Result<ClientSubscription, ResponseError> {
        self.clients().get_subscription(id, origin, Instant::now())
    }

    /// Accepts a client's pushed metrics.
    ///
    /// # Errors
    /// Fails if the push is not allowed by the subscription or cannot be decoded.
    pub async fn push(
        &self,
        push: &PushTelemetryRequest,
        origin: &Origin,
    ) -> Result<(), ResponseError> {
        let max_bytes = self.max_bytes as usize;
        self.clients()
            .admit(push, origin, max_bytes, Instant::now())?;
        if push.metrics.is_empty() {
            return Ok(());
        }
        let _decoding = self.decode_lock.lock().await;
        blocking(|| self.read(push, origin, max_bytes))
    }

    fn read(
        &self,
        push: &PushTelemetryRequest,
        origin: &Origin,
        max_bytes: usize,
    ) -> Result<(), ResponseError> {
        let id = push.client_instance_id;
        // Logged because this error makes the client stop pushing.
        let unreadable = |error: &dyn Display| {
            let (client, instance) = (&origin.client_id, instance(id));
            tracing::warn!(client, instance, "cannot decode client metrics: {error}");
            ResponseError::InvalidRecord
        };
        let codec = Compression::from_id(push.compression_type.into())
            .ok_or(ResponseError::UnsupportedCompressionType)?;
        let bytes = codec
            .decompress(&push.metrics, max_bytes)
            .map_err(|error| match error.kind() {
                io::ErrorKind::FileTooLarge => ResponseError::TelemetryTooLarge,
                _ => unreadable(&error),
            })?;
        let sent = MetricsData::decode(&bytes[..]).map_err(|error| unreadable(&error))?;
        let mut labels = Labels::default();
        labels.add("client_id", &origin.client_id);
        labels.add("client_instance_id", &instance(id));
        let (before, others) = self.clients.lock().previous_series(id);
        let capacity = self.max_series.saturating_sub(others);
        let read = Series::read(&sent, labels, &before, capacity);
        self.dropped.fetch_add(read.dropped, Ordering::Relaxed);
        self.clients.lock().store(id, read.series, Instant::now());
        Ok(())
    }

    pub fn counts(&self) -> Counts {
        let clients = self.clients.lock();
        Counts {
            clients: clients.count() as u64,
            series: clients.series_count() as u64,
            dropped: self.dropped.load(Ordering::Relaxed),
        }
    }

    /// Appends the client metrics in the OpenMetrics text format.
    pub fn collect(&self, scrape: &mut Scrape) {
        let clients = self.clients.lock().series();
        series::collect(&clients, scrape);
    }

    /// Expires inactive clients.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            self.clients.lock().expire(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests;
