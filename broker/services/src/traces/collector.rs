//! Exports spans to a collector, using OTLP over HTTP with protobuf.

use super::Traces;
use super::otlp::{ExportRequest, ExportResponse, ResourceSpans, Scope, ScopeSpans, Span, text};
use crate::telemetry::otlp::Resource;
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::config::collector::CollectorSettings;
use tidelog_http_client::{Fetcher, HttpResponse};
use tidelog_replication::BrokerId;
use tidelog_replication::tasks::Tasks;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

/// Maximum number of spans per export request.
const MAX_BATCH_SPANS: usize = 512;
/// How long a span waits for others to fill its batch.
const LINGER: Duration = Duration::from_millis(500);
/// The backoffs between retries. After the last retry, the batch is dropped.
const BACKOFFS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(5),
    Duration::from_secs(15),
];
/// A longer `Retry-After` is treated as a mistake and capped at this.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the final export at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// HTTP statuses that are retryable.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];

pub struct Collector {
    settings: CollectorSettings,
    fetcher: Fetcher,
    resource: Resource,
    /// Whether the last export succeeded. Changes are logged.
    is_healthy: bool,
    /// The collector has asked for no requests before this time.
    throttled_until: Instant,
}

/// Why an export failed.
struct ExportError {
    reason: String,
    /// Whether the export may be retried.
    is_retryable: bool,
    /// From the `Retry-After` header.
    retry_after: Option<Duration>,
}

impl Collector {
    pub fn new(settings: CollectorSettings, broker: BrokerId) -> Collector {
        Collector {
            fetcher: Fetcher {
                trust_roots: settings.trust_roots.clone(),
                timeout: EXPORT_TIMEOUT,
                max_response_bytes: MAX_RESPONSE_BYTES,
            },
            resource: Resource {
                attributes: vec![
                    text("service.name", &settings.service),
                    text("service.version", env!("CARGO_PKG_VERSION")),
                    text("service.instance.id", broker.0.to_string()),
                ],
            },
            settings,
            is_healthy: true,
            throttled_until: Instant::now(),
        }
    }

    /// Exports spans until the broker stops, then flushes the rest.
    pub async fn run(mut self, mut spans: mpsc::Receiver<Span>, traces: Arc<Traces>, tasks: Tasks) {
        let mut batch = Vec::new();
        let mut stop = tasks.stop_signal();
        let export = async {
            while let Err(delay) = tasks
                .catch("traces", self.send_all(&mut spans, &mut batch, &traces))
                .await
            {
                tokio::time::sleep(delay).await;
            }
        };
        tokio::select! {
            () = export => {}
            _ = stop.wait_for(|s| *s) => {}
        }
        while let Ok(span) = spans.try_recv() {
            batch.push(span);
        }
        if !batch.is_empty() {
            let (count, message) = (batch.len(), self.message(&mut batch));
            let sent = timeout(SHUTDOWN_TIMEOUT, self.post(message)).await;
            self.count(count, sent.ok().and_then(Result::ok), &traces);
        }
    }

    async fn send_all(
        &mut self,
        spans: &mut mpsc::Receiver<Span>,
        batch: &mut Vec<Span>,
        traces: &Traces,
    ) {
        while spans.recv_many(batch, MAX_BATCH_SPANS).await > 0 {
            let gathering = async {
                while batch.len() < MAX_BATCH_SPANS
                    && spans.recv_many(batch, MAX_BATCH_SPANS - batch.len()).await > 0
                {
                }
            };
            let _ = timeout(LINGER, gathering).await;
            let (count, message) = (batch.len(), self.message(batch));
            let rejected = self.send(message).await;
            self.count(count, rejected, traces);
        }
    }

    fn message(&self, spans: &mut Vec<Span>) -> Bytes {
        let scope = Scope {
            name: "tidelog".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let export = ExportRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(self.resource.clone()),
                scope_spans: vec![ScopeSpans {
                    scope: Some(scope),
                    spans: std::mem::take(spans),
                }],
            }],
        };
        export.encode_to_vec().into()
    }

    /// Sends a message, with retries. Returns the number of rejected spans, or `None` if the export
    /// failed.
    async fn send(&mut self, message: Bytes) -> Option<usize> {
        let mut backoffs = BACKOFFS.into_iter();
        loop {
            let failure = match self.post(message.clone()).await {
                Ok(rejected) => {
                    if !std::mem::replace(&mut self.is_healthy, true) {
                        tracing::info!(
                            "the trace collector at {} is accepting spans again",
                            self.settings.url
                        );
                    }
                    return Some(rejected);
                }
                Err(failure) => failure,
            };
            if std::mem::replace(&mut self.is_healthy, false) {
                let reason = failure.reason;
                tracing::warn!("cannot export traces; spans will be dropped: {reason}");
            }
            if !failure.is_retryable {
                return None;
            }
            if let Some(delay) = failure.retry_after {
                self.throttled_until = Instant::now() + with_jitter(delay.min(MAX_RETRY_AFTER));
            }
            sleep(with_jitter(backoffs.next()?)).await;
        }
    }

    async fn post(&self, message: Bytes) -> Result<usize, ExportError> {
        sleep_until(self.throttled_until).await;
        let kind = ("content-type", "application/x-protobuf");
        let headers = self.settings.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.reveal()));
        let headers: Vec<(&str, &str)> = headers.chain([kind]).collect();
        let url = &self.settings.url;
        let response = self.fetcher.post(url, &headers, message).await;
        let response = response.map_err(|error| ExportError {
            reason: error.to_string(),
            is_retryable: true,
            retry_after: None,
        })?;
        rejected(url, response)
    }

    /// Updates the counters after exporting `count` spans. `rejected` is `None` if all were lost.
    fn count(&self, count: usize, rejected: Option<usize>, traces: &Traces) {
        let lost = rejected.map_or(count, |rejected| rejected.min(count));
        let sent = (count - lost) as u64;
        traces.counts.sent.fetch_add(sent, Ordering::Relaxed);
        traces.counts.add_lost(lost);
    }
}

/// Extends a delay by up to 50%, so that brokers do not all retry at the same moment.
fn with_jitter(pause: Duration) -> Duration {
    let random = f64::from(Uuid::new_v4().as_fields().0) / f64::from(u32::MAX);
    pause.mul_f64(1.0 + random / 2.0)
}

/// Parses the collector's response and returns the number of spans that it rejected.
fn rejected(url: &str, response: HttpResponse) -> Result<usize, ExportError> {
    let (status, retry_after) = (response.status, response.retry_after);
    let body = response.document().map_err(|reason| ExportError {
        reason: format!("{url}: {reason}"),
        is_retryable: RETRYABLE.contains(&status),
        retry_after,
    })?;
    let partial = ExportResponse::decode(body)
        .ok()
        .and_then(|e| e.partial_success);
    let Some(partial) = partial.filter(|partial| partial.rejected_spans > 0) else {
        return Ok(0);
    };
    let (count, reason) = (partial.rejected_spans, partial.error_message);
    tracing::warn!("{url} rejected {count} spans: {reason}");
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn jitter_varies_and_never_shortens_a_pause() {
        let pause = Duration::from_secs(10);
        let backoffs: BTreeSet<_> = (0..100).map(|_| with_jitter(pause)).collect();
        assert!(backoffs.len() > 50);
        assert!(backoffs.iter().all(|p| (pause..=pause * 3 / 2).contains(p)));
    }
}
