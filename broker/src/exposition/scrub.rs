//! The metrics of scrubbing and of repairs.

use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};
use tidelog_broker_services::scrub::Scrubber;

pub const METRICS: [Descriptor; 4] = [
    (
        "damage_repaired",
        Counter,
        "Damaged ranges of records, and indexes, that were repaired in this data directory",
    ),
    (
        "damage_unrepaired",
        Gauge,
        "Damaged ranges of records on this broker that could not be repaired yet",
    ),
    (
        "scrub_remaining_bytes",
        Gauge,
        "Bytes that the running pass of the scrub has yet to verify",
    ),
    (
        "scrub_overdue",
        Gauge,
        "1 if this broker has not verified all its records within log.scrub.interval.ms",
    ),
];

pub fn collect(scrape: &mut Scrape, scrubber: &Scrubber) {
    let values = scrubber.report().map(|report| {
        [
            report.repaired,
            report.unrepaired.len() as u64,
            report.running.map_or(0, |pass| pass.remaining_bytes),
            u64::from(report.is_overdue),
        ]
    });
    for (index, descriptor) in METRICS.into_iter().enumerate() {
        scrape.add(descriptor, values.map(|all| (Labels::NONE, all[index])));
    }
}
