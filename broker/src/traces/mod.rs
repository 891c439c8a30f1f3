//! Traces of records, for OpenTelemetry: what this broker did with them, and how long that took.
//!
//! A [`request`] notes which batches it writes and reads. When it was answered, a task of its own
//! looks for the traces that their records belong to, as the [`sampler`] says, and makes the
//! [`spans`]; another one sends them to the [`collector`]. No client ever waits for either: what is
//! too much for them is left out and counted.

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

/// Of batches that wait to be looked into, in KiB: one request may have 55 MiB of them.
const WAITING_KIB_MAX: usize = 64 * 1024;
/// Spans that wait to be sent, about a KiB each.
const SPANS_MAX: usize = 4096;
/// What is kept of a client's name for itself, which may be long.
const CLIENT_ID_MAX: usize = 200;

/// What this broker tells a collector.
pub struct Traces {
    answered: mpsc::UnboundedSender<Answered>,
    waiting: Arc<Semaphore>,
    pub counts: Counts,
}

/// For metrics of the broker's own.
#[derive(Debug, Default)]
pub struct Counts {
    /// Spans that the collector took.
    pub sent: AtomicU64,
    /// Spans that it did not get, and batches that nobody had time to look into.
    pub lost: AtomicU64,
}

impl Counts {
    fn lose(&self, count: usize) {
        self.lost.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// A request whose answer was sent.
struct Answered {
    request: Arc<Request>,
    steps: Vec<request::Step>,
    sent: Instant,
    _waiting: OwnedSemaphorePermit,
}

impl Traces {
    /// Starts to send traces, until `stop`.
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

    /// Begins to note what a request does that came at `began`.
    pub fn begin(&self, cluster: &Cluster, client_id: &str, began: Instant) -> Arc<Request> {
        let ratio = cluster.settings().broker.otel_traces_sampler_arg;
        let client_id: String = client_id.chars().take(CLIENT_ID_MAX).collect();
        Arc::new(Request::new(client_id, Sampler::new(ratio), began))
    }

    /// Takes what was noted of a request whose answer was sent.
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

/// Makes spans of what was answered.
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
