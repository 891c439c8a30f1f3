//! Renders the response of `/metrics`.

use super::{
    authentication, budget, copies, front_end, links, peers, process, quotas, records, registry,
    remote, renamed, rest, scalars, shares, status, tls, transactions,
};
use std::fmt::Write as _;
use tidelog_broker_services::broker::Broker;
use tidelog_storage::journal::JournalMetrics;

/// The name of the journal sync latency histogram.
pub const JOURNAL_SYNC: &str = "tidelog_journal_sync_seconds";

/// Renders all metrics.
pub fn render(broker: &Broker) -> String {
    let mut text = broker.metrics.encode();
    if text.is_empty() {
        return text;
    }
    // The registry's text ends with an EOF marker, which must come after the other metrics.
    let end = "# EOF\n";
    text.truncate(text.len() - if text.ends_with(end) { end.len() } else { 0 });
    let node = broker.cluster.node.metrics();
    scalars::render(&mut text, broker, &node);
    journal_latency(&mut text, &node.journal);
    peers::render(&mut text, &broker.cluster);
    copies::render(&mut text, &broker.cluster);
    status::render(&mut text, &broker.cluster);
    tls::render(&mut text, &broker.tls);
    quotas::render(&mut text, &broker.quotas);
    authentication::render(&mut text, &broker.sasl_listeners);
    budget::render(&mut text, broker);
    shares::render(&mut text, broker);
    transactions::render(&mut text, &broker.cluster);
    records::render(
        &mut text,
        &broker.stats.history,
        &broker.cluster.metadata.load(),
    );
    if let Some(storage) = &broker.cluster.remote {
        remote::render(&mut text, storage);
    }
    if let Some(schemas) = broker.cluster.schema_registry() {
        front_end::render(&mut text, &registry::METRICS, &schemas.stats());
    }
    if let Some(api) = broker.cluster.rest_api() {
        front_end::render(&mut text, &rest::METRICS, &api.stats());
    }
    if let Some(service) = broker.cluster.link_service() {
        links::render(&mut text, &service.stats());
    }
    process::render(&mut text);
    renamed::append_former_names(&mut text);
    broker.telemetry.render(&mut text);
    text.push_str(end);
    text
}

fn journal_latency(text: &mut String, journal: &JournalMetrics) {
    let name = JOURNAL_SYNC;
    let _ = writeln!(
        text,
        "# HELP {name} Time of a journal sync.\n# TYPE {name} histogram"
    );
    let mut below = 0;
    for (bound_us, count) in JournalMetrics::bucket_bounds_us()
        .iter()
        .zip(&journal.sync_buckets)
    {
        below += count;
        let bound = *bound_us as f64 / 1e6;
        let _ = writeln!(text, "{name}_bucket{{le=\"{bound}\"}} {below}");
    }
    let _ = writeln!(
        text,
        "{name}_bucket{{le=\"+Inf\"}} {}\n{name}_sum {}\n{name}_count {}",
        journal.syncs,
        journal.sync_total_us as f64 / 1e6,
        journal.syncs
    );
}
