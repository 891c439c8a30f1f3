//! OpenTelemetry traces of what this broker did with records, and how long it took.
//!
//! A [`request`] records the batches that it writes and reads. After the response is sent, a
//! background task finds the traces of their records with the [`sampler`] and builds the [`spans`].
//! Another task exports them to the [`collector`]. Clients never wait for either task: excess work
//! is dropped and counted.

mod collector;
mod context;
mod otlp;
mod request;
mod sampler;
mod spans;

pub use context::TRACEPARENT;
pub use request::{AppendResult, Failure, RequestTrace};

use collector::Collector;
use otlp::Span;
use sampler::Sampler;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::config::collector::CollectorSettings;
use tidelog_replication::BrokerId;
use tidelog_replication::tasks::Tasks;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Limit on the batches awaiting inspection, in KiB. A single request may have 55 MiB of them.
const MAX_QUEUED_KIB: usize = 64 * 1024;
/// Limit on the spans awaiting export, about 1 KiB each.
const MAX_QUEUED_SPANS: usize = 4096;
/// Client ids are truncated to this many characters.
const MAX_CLIENT_ID_CHARS: usize = 200;

/// The broker's trace exporter.
pub struct Traces {
    completed: mpsc::UnboundedSender<CompletedRequest>,
    queued_kib: Arc<Semaphore>,
    pub counts: Counts,
}

/// Counts for the broker's own metrics.
#[derive(Debug, Default)]
pub struct Counts {
    /// Spans that the collector accepted.
    pub sent: AtomicU64,
    /// Spans that did not reach the collector, and batches dropped before inspection.
    pub lost: AtomicU64,
}

impl Counts {
    fn add_lost(&self, count: usize) {
        self.lost.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// A request whose response has been sent.
struct CompletedRequest {
    request: Arc<RequestTrace>,
    steps: Vec<request::Step>,
    sent: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Traces {
    /// Starts exporting traces.
    pub fn start(settings: CollectorSettings, broker: BrokerId, tasks: &Tasks) -> Arc<Traces> {
        let (completed, to_inspect) = mpsc::unbounded_channel();
        let (span_sender, to_send) = mpsc::channel(MAX_QUEUED_SPANS);
        let traces = Arc::new(Traces {
            completed,
            queued_kib: Arc::new(Semaphore::new(MAX_QUEUED_KIB)),
            counts: Counts::default(),
        });
        let collector = Collector::new(settings, broker);
        let building = build_spans(to_inspect, span_sender, traces.clone(), tasks.clone());
        tasks.essential("traces", building);
        tasks.graceful(
            "traces",
            collector.run(to_send, traces.clone(), tasks.clone()),
        );
        traces
    }

    /// Starts tracing a request that arrived at `began`.
    pub fn begin(&self, cluster: &Cluster, client_id: &str, began: Instant) -> Arc<RequestTrace> {
        let ratio = cluster.settings().broker.otel_traces_sampler_arg;
        let client_id: String = client_id.chars().take(MAX_CLIENT_ID_CHARS).collect();
        Arc::new(RequestTrace::new(client_id, Sampler::new(ratio), began))
    }

    /// Queues a request for inspection after its response has been sent.
    pub fn end(&self, request: &Arc<RequestTrace>) {
        let steps = request.steps();
        if steps.is_empty() {
            return;
        }
        let bytes: usize = steps.iter().map(|step| step.batches.len()).sum();
        let kib = (bytes / 1024 + 1).min(MAX_QUEUED_KIB) as u32;
        let Ok(permit) = self.queued_kib.clone().try_acquire_many_owned(kib) else {
            return self.counts.add_lost(steps.len());
        };
        let _ = self.completed.send(CompletedRequest {
            request: request.clone(),
            steps,
            sent: Instant::now(),
            _permit: permit,
        });
    }
}

/// Builds spans from completed requests.
async fn build_spans(
    mut completed: mpsc::UnboundedReceiver<CompletedRequest>,
    span_sender: mpsc::Sender<Span>,
    traces: Arc<Traces>,
    tasks: Tasks,
) {
    while let Some(done) = completed.recv().await {
        // Batches may have to be decompressed.
        let build = async move { blocking(|| spans::of(&done.request, &done.steps, done.sent)) };
        let spans = tasks.catch("traces", build).await.unwrap_or_default();
        let mut lost = 0;
        for span in spans {
            lost += usize::from(span_sender.try_send(span).is_err());
        }
        traces.counts.add_lost(lost);
    }
}

#[cfg(test)]
mod tests;
