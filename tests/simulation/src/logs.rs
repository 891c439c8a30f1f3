//! Prints the log lines that `SIMULATION_LOG` selects, and keeps those of single runs of brokers.

use parking_lot::Mutex;
use std::fmt::{Debug, Write as _};
use std::sync::Arc;
use tokio::runtime::{Handle, Id};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

/// A host gets a new runtime at each start, so a runtime identifies one run of one broker.
static CAPTURED: Mutex<Vec<(Id, Log)>> = Mutex::new(Vec::new());

/// What a broker has logged since one of its starts.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<String>>);

impl Log {
    /// Receives the lines of the calling host until it crashes.
    pub fn capture(&self) {
        CAPTURED.lock().push((Handle::current().id(), self.clone()));
    }

    pub fn text(&self) -> String {
        self.0.lock().clone()
    }
}

struct Capture;

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let current = Handle::try_current().ok().map(|runtime| runtime.id());
        let captured = CAPTURED.lock();
        if let Some((_, log)) = captured.iter().find(|(id, _)| Some(*id) == current) {
            let mut text = log.0.lock();
            event.record(&mut |_: &Field, value: &dyn Debug| {
                write!(text, "{value:?} ").expect("a string accepts any text");
            });
            text.push('\n');
        }
    }
}

/// Call it once in a process.
pub fn install() {
    let printed = std::env::var("SIMULATION_LOG").ok().map(|filter| {
        let layer = tracing_subscriber::fmt::layer().with_ansi(false);
        layer.with_filter(EnvFilter::new(filter)).boxed()
    });
    let captured = Capture.with_filter(Targets::new().with_target("tidelog", Level::INFO));
    let layers = Vec::from_iter(printed.into_iter().chain([captured.boxed()]));
    tracing_subscriber::registry().with(layers).init();
}
