//! The clients that have requested a telemetry subscription, and the latest metrics of each.

use super::rate_limit::RateLimit;
use super::series::Series;
use super::subscriptions::{ClientSubscription, Origin, Subscriptions};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::PushTelemetryRequest;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_storage::compression::Compression;
use tokio::time::Instant;
use uuid::Uuid;

/// The same limit as in Kafka. Beyond it, the client that has been inactive longest is evicted.
const MAX_CLIENTS: usize = 16_384;
/// A client's metrics are retained for three push intervals, and at least long enough to be scraped
/// once.
const MIN_RETENTION: Duration = Duration::from_secs(60);
const RETAINED_INTERVALS: u32 = 3;

#[derive(Default)]
pub struct Clients {
    subscriptions: Subscriptions,
    by_id: HashMap<Uuid, Client>,
}

struct Client {
    subscription: ClientSubscription,
    rate_limit: RateLimit,
    /// The time of the client's last request.
    last_seen: Instant,
    series: Arc<Series>,
    /// When `series` was pushed.
    last_push: Instant,
}

impl Clients {
    /// Refreshes the subscriptions from the metadata.
    pub fn update(&mut self, image: &MetadataImage) {
        self.subscriptions.update(image);
    }

    fn client(&mut self, id: Uuid, origin: &Origin, now: Instant) -> &mut Client {
        if self.by_id.len() >= MAX_CLIENTS && !self.by_id.contains_key(&id) {
            let oldest = self.by_id.iter().min_by_key(|(_, client)| client.last_seen);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.by_id.remove(&oldest);
            }
        }
        let subscriptions = &self.subscriptions;
        let client = self.by_id.entry(id).or_insert_with(|| Client {
            subscription: subscriptions.for_client(id, origin),
            rate_limit: RateLimit::default(),
            last_seen: now,
            series: Arc::default(),
            last_push: now,
        });
        if client.subscription.version != subscriptions.version {
            client.subscription = subscriptions.for_client(id, origin);
            client.rate_limit.reset();
        }
        client.last_seen = now;
        client
    }

    /// Returns the subscription for a client.
    ///
    /// # Errors
    /// Fails if the client requests it too early.
    pub fn get_subscription(
        &mut self,
        id: Uuid,
        origin: &Origin,
        now: Instant,
    ) -> Result<ClientSubscription, ResponseError> {
        let client = self.client(id, origin, now);
        client
            .rate_limit
            .subscribe(client.subscription.interval, now)?;
        Ok(client.subscription.clone())
    }

    /// Validates a push, with Kafka's checks in Kafka's order.
    ///
    /// # Errors
    /// The error code of the first check that fails.
    pub fn admit(
        &mut self,
        push: &PushTelemetryRequest,
        origin: &Origin,
        max_bytes: usize,
        now: Instant,
    ) -> Result<(), ResponseError> {
        // Kafka reserves these two ids and never assigns them to a client.
        if push.client_instance_id.as_u128() <= 1 {
            return Err(ResponseError::InvalidRequest);
        }
        let client = self.client(push.client_instance_id, origin, now);
        let subscription = &client.subscription;
        let check = || {
            if push.subscription_id != subscription.subscription_id {
                Err(ResponseError::UnknownSubscriptionId)
            } else if Compression::from_id(push.compression_type.into()).is_none() {
                Err(ResponseError::UnsupportedCompressionType)
            } else if push.metrics.len() > max_bytes {
                Err(ResponseError::TelemetryTooLarge)
            } else {
                Ok(())
            }
        };
        client
            .rate_limit
            .push(push.terminating, subscription.interval, now, check)
    }

    /// The series that a client pushed last, and the number of series of all other clients.
    pub fn previous_series(&self, id: Uuid) -> (Arc<Series>, usize) {
        let series = self.by_id.get(&id).map(|client| client.series.clone());
        let series = series.unwrap_or_default();
        let others = self.series_count() - series.count;
        (series, others)
    }

    /// Replaces a client's series.
    pub fn store(&mut self, id: Uuid, series: Series, now: Instant) {
        if let Some(client) = self.by_id.get_mut(&id) {
            (client.series, client.last_push) = (Arc::new(series), now);
        }
    }

    /// Removes inactive clients and outdated series.
    pub fn expire(&mut self, now: Instant) {
        self.by_id.retain(|_, client| {
            let retention = MIN_RETENTION.max(client.subscription.interval * RETAINED_INTERVALS);
            let series_retention = if client.rate_limit.has_terminated() {
                MIN_RETENTION
            } else {
                retention
            };
            if now.duration_since(client.last_push) >= series_retention {
                client.series = Arc::default();
            }
            now.duration_since(client.last_seen) < retention
        });
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    pub fn series_count(&self) -> usize {
        self.by_id.values().map(|client| client.series.count).sum()
    }

    pub fn series(&self) -> Vec<Arc<Series>> {
        let series = self.by_id.values().map(|client| client.series.clone());
        series.collect()
    }
}

#[cfg(test)]
mod tests;
