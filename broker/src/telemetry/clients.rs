//! The clients that have requested a telemetry subscription, and the latest metrics of each.

use super::pace::Pace;
use super::series::Series;
use super::wanted::{Origin, Subscriptions, Wanted};
use crate::metadata::MetadataImage;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::PushTelemetryRequest;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::compression::Compression;
use tokio::time::Instant;
use uuid::Uuid;

/// The same limit as in Kafka. Beyond it, the client that has been inactive longest is evicted.
const CLIENTS_MAX: usize = 16_384;
/// A client's metrics are retained for three push intervals, and at least long enough to be scraped
/// once.
const KEPT_MIN: Duration = Duration::from_secs(60);
const KEPT_INTERVALS: u32 = 3;

#[derive(Default)]
pub struct Clients {
    subscriptions: Subscriptions,
    known: HashMap<Uuid, Client>,
}

struct Client {
    wanted: Wanted,
    pace: Pace,
    /// The time of the client's last request.
    seen: Instant,
    series: Arc<Series>,
    /// When `series` was pushed.
    sent: Instant,
}

impl Clients {
    /// Refreshes the subscriptions from the metadata.
    pub fn update(&mut self, image: &MetadataImage) {
        self.subscriptions.update(image);
    }

    fn client(&mut self, id: Uuid, origin: &Origin, now: Instant) -> &mut Client {
        if self.known.len() >= CLIENTS_MAX && !self.known.contains_key(&id) {
            let silent = self.known.iter().min_by_key(|(_, client)| client.seen);
            if let Some(silent) = silent.map(|(id, _)| *id) {
                self.known.remove(&silent);
            }
        }
        let subscriptions = &self.subscriptions;
        let client = self.known.entry(id).or_insert_with(|| Client {
            wanted: subscriptions.wanted(id, origin),
            pace: Pace::default(),
            seen: now,
            series: Arc::default(),
            sent: now,
        });
        if client.wanted.version != subscriptions.version {
            client.wanted = subscriptions.wanted(id, origin);
            client.pace.restart();
        }
        client.seen = now;
        client
    }

    /// Returns the subscription for a client.
    ///
    /// # Errors
    /// Fails if the client requests it too early.
    pub fn ask(
        &mut self,
        id: Uuid,
        origin: &Origin,
        now: Instant,
    ) -> Result<Wanted, ResponseError> {
        let client = self.client(id, origin, now);
        client.pace.ask(client.wanted.interval, now)?;
        Ok(client.wanted.clone())
    }

    /// Validates a push, with Kafka's checks in Kafka's order.
    ///
    /// # Errors
    /// The error code of the first check that fails.
    pub fn admit(
        &mut self,
        push: &PushTelemetryRequest,
        origin: &Origin,
        bytes_max: usize,
        now: Instant,
    ) -> Result<(), ResponseError> {
        // Kafka reserves these two ids and never assigns them to a client.
        if push.client_instance_id.as_u128() <= 1 {
            return Err(ResponseError::InvalidRequest);
        }
        let client = self.client(push.client_instance_id, origin, now);
        let wanted = &client.wanted;
        let check = || {
            if push.subscription_id != wanted.subscription_id {
                Err(ResponseError::UnknownSubscriptionId)
            } else if Compression::from_id(push.compression_type.into()).is_none() {
                Err(ResponseError::UnsupportedCompressionType)
            } else if push.metrics.len() > bytes_max {
                Err(ResponseError::TelemetryTooLarge)
            } else {
                Ok(())
            }
        };
        client
            .pace
            .push(push.terminating, wanted.interval, now, check)
    }

    /// The series that a client pushed last, and the number of series of all other clients.
    pub fn before(&self, id: Uuid) -> (Arc<Series>, usize) {
        let series = self.known.get(&id).map(|client| client.series.clone());
        let series = series.unwrap_or_default();
        let others = self.series_count() - series.count;
        (series, others)
    }

    /// Replaces a client's series.
    pub fn keep(&mut self, id: Uuid, series: Series, now: Instant) {
        if let Some(client) = self.known.get_mut(&id) {
            (client.series, client.sent) = (Arc::new(series), now);
        }
    }

    /// Removes inactive clients and outdated series.
    pub fn expire(&mut self, now: Instant) {
        self.known.retain(|_, client| {
            let kept = KEPT_MIN.max(client.wanted.interval * KEPT_INTERVALS);
            let series_kept = if client.pace.has_ended() {
                KEPT_MIN
            } else {
                kept
            };
            if now.duration_since(client.sent) >= series_kept {
                client.series = Arc::default();
            }
            now.duration_since(client.seen) < kept
        });
    }

    pub fn count(&self) -> usize {
        self.known.len()
    }

    pub fn series_count(&self) -> usize {
        self.known.values().map(|client| client.series.count).sum()
    }

    pub fn series(&self) -> Vec<Arc<Series>> {
        let series = self.known.values().map(|client| client.series.clone());
        series.collect()
    }
}

#[cfg(test)]
mod tests;
