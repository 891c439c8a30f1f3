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

pub use request::{Decision, Failure, Request};

use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::config::collector::CollectorSettings;
use collector::Collector;
use otlp::Span;
use sampler::Sampler;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tidelog_replication::BrokerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

/// Limit on the batches awaiting inspection, in KiB. A single request may have 55 MiB of them.
const WAITING_KIB_MAX: usize = 64 * 1024;
/// Limit on the spans awaiting export, about 1 KiB each.
const SPANS_MAX: usize = 4096;
/// Client ids are truncated to this many characters.
const CLIENT_ID_MAX: usize = 200;

/// The broker's trace exporter.
pub struct Traces {
    answered: mpsc::UnboundedSender<Answered>,
    waiting: Arc<Semaphore>,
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
    fn lose(&self, count: usize) {
        self.lost.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// A request whose response has been sent.
struct Answered {
    request: Arc<Request>,
    steps: Vec<request::Step>,
    sent: Instant,
    _waiting: OwnedSemaphorePermit,
}

impl Traces {
    /// Starts exporting traces until `stop` is set.
    pub fn start(
        settings: CollectorSettings,
        broker: BrokerId,
        stop: watch::Receiver<bool>,
    ) -> Arc<Traces> {
        let (answered, to_look_into) = mpsc::unbounded_channel();
        let (found, to_send) = mpsc::channel(SPANS_MAX);
        let traces = Arc::new(Traces {
            answered,
            waiting: Arc::new(Semaphore::new(WAITING_KIB_MAX)),
            counts: Counts::default(),
        });
        let collector = Collector::new(settings, broker);
        tokio::spawn(look_into(to_look_into, found, traces.clone(), stop.clone()));
        tokio::spawn(collector.run(to_send, traces.clone(), stop));
        traces
    }

    /// Starts tracing a request that arrived at `began`.
    pub fn begin(&self, cluster: &Cluster, client_id: &str, began: Instant) -> Arc<Request> {
        let ratio = cluster.settings().broker.otel_traces_sampler_arg;
        let client_id: String = client_id.chars().take(CLIENT_ID_MAX).collect();
        Arc::new(Request::new(client_id, Sampler::new(ratio), began))
    }

    /// Queues a request for inspection after its response has been sent.
    pub fn end(&self, request: &Arc<Request>) {
        let steps = request.steps();
        if steps.is_empty() {
            return;
        }
        let bytes: usize = steps.iter().map(|step| step.batches.len()).sum();
        let kib = (bytes / 1024 + 1).min(WAITING_KIB_MAX) as u32;
        let Ok(waiting) = self.waiting.clone().try_acquire_many_owned(kib) else {
            return self.counts.lose(steps.len());
        };
        let _ = self.answered.send(Answered {
            request: request.clone(),
            steps,
            sent: Instant::now(),
            _waiting: waiting,
        });
    }
}

/// Builds spans from completed requests.
async fn look_into(
    mut answered: mpsc::UnboundedReceiver<Answered>,
    found: mpsc::Sender<Span>,
    traces: Arc<Traces>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let next = tokio::select! {
            next = answered.recv() => next,
            _ = stop.wait_for(|s| *s) => return,
        };
        let Some(done) = next else { return };
        // Batches may have to be decompressed.
        let spans = blocking(|| spans::of(&done.request, &done.steps, done.sent));
        let mut lost = 0;
        for span in spans {
            lost += usize::from(found.try_send(span).is_err());
        }
        traces.counts.lose(lost);
    }
}

#[cfg(test)]
mod tests;
