//! Prints the consumer's warnings, such as a position that was reset, on standard error.

use std::fmt;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber, span};

/// Other warnings of the client repeat what the command's wait notices say.
const TARGET: &str = "tidelog_client::consumer::fetcher::validation";

struct Warnings;

/// Starts printing the warnings, unless the process has a log.
pub fn print() {
    let _ = tracing::subscriber::set_global_default(Warnings);
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN && metadata.target() == TARGET
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, message: &dyn fmt::Debug| eprintln!("tidelog: {message:?}"));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
