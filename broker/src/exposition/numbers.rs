//! Broker-wide metrics without labels, read at scrape time.

use crate::audit;
use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::health::Health;
use crate::metadata::image::PartitionMeta;
use crate::telemetry;
use crate::traces::Traces;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use tidelog_replication::NodeMetrics;

/// The state that the metrics are read from.
pub struct Seen<'a> {
    broker: &'a Broker,
    node: &'a NodeMetrics,
    telemetry: telemetry::Counts,
    audit: audit::Counts,
    /// Total and free bytes.
    disk: (u64, u64),
}

/// Name, help text, value.
type Number = (&'static str, &'static str, fn(&Seen<'_>) -> u64);

pub const GAUGES: [Number; 18] = [
    (
        "ready",
        "Whether this broker is ready, as reported by /readyz",
        |seen| Health::of(&seen.broker.cluster).is_ready().into(),
    ),
    ("connections", "Client connections", |seen| {
        seen.broker.limits.connections() as u64
    }),
    (
        "leaderless_partitions",
        "Partitions of the cluster without a leader, as far as this broker knows",
        |seen| leaderless(&seen.broker.cluster),
    ),
    (
        "raft_groups",
        "Raft groups with a replica on this broker",
        |seen| seen.node.groups,
    ),
    (
        "raft_groups_led",
        "Raft groups led by this broker",
        |seen| seen.node.groups_led,
    ),
    (
        "raft_groups_idle",
        "Idle replicas on this broker, which use little memory",
        |seen| seen.node.groups_at_rest,
    ),
    (
        "under_replicated_partitions",
        "Partitions led by this broker with a replica that is not in sync",
        |seen| seen.node.under_replicated,
    ),
    (
        "rebuilding_replicas",
        "Replicas being rebuilt from their peers",
        |seen| seen.node.rebuilding,
    ),
    (
        "raft_log_bytes",
        "Raft log entries held in memory",
        |seen| seen.node.log_bytes,
    ),
    ("disk_total_bytes", "Size of the data disk", |seen| {
        seen.disk.0
    }),
    ("disk_free_bytes", "Free space on the data disk", |seen| {
        seen.disk.1
    }),
    (
        "disk_reserve_bytes",
        "Free space below which produce requests are rejected (disk.reserve.bytes)",
        |seen| seen.broker.cluster.config.fixed.disk_reserve_bytes,
    ),
    (
        "cleaner_dirty_permille_max",
        "Largest dirty ratio of a compacted replica, in thousandths",
        |seen| now(&seen.broker.cleaner.dirty_permille_max),
    ),
    (
        "cleaner_last_run_timestamp_ms",
        "When a compaction last ended, in milliseconds since the Unix epoch",
        |seen| {
            let last_run_ms = &seen.broker.cleaner.last_run_ms;
            last_run_ms.load(Ordering::Relaxed).unsigned_abs()
        },
    ),
    ("journal_files", "Journal files in use", |seen| {
        seen.node.journal.files
    }),
    (
        "journal_queued_bytes",
        "Bytes waiting for a journal sync",
        |seen| seen.node.journal.queued_bytes,
    ),
    (
        "telemetry_clients",
        "Clients that have requested their telemetry subscriptions",
        |seen| seen.telemetry.clients,
    ),
    (
        "telemetry_series",
        "Series of client metrics (telemetry.max.series)",
        |seen| seen.telemetry.series,
    ),
];

/// Their series names end with `_total`.
pub const COUNTERS: [Number; 16] = [
    ("audit_events", "Lines written to the audit log", |seen| {
        seen.audit.written
    }),
    (
        "audit_events_lost",
        "Events that could not be written to the audit log",
        |seen| seen.audit.lost,
    ),
    ("cleaner_runs", "Compactions of a replica", |seen| {
        now(&seen.broker.cleaner.runs)
    }),
    ("cleaner_bytes_read", "Bytes read by compaction", |seen| {
        now(&seen.broker.cleaner.bytes_read)
    }),
    (
        "cleaner_bytes_written",
        "Bytes written by compaction",
        |seen| now(&seen.broker.cleaner.bytes_written),
    ),
    (
        "cleaner_records_removed",
        "Records that compaction has removed",
        |seen| now(&seen.broker.cleaner.records_removed),
    ),
    ("leader_changes", "Leaderships gained", |seen| {
        seen.node.leader_changes
    }),
    (
        "elections",
        "Elections in which a replica on this broker was a candidate",
        |seen| seen.node.elections,
    ),
    ("peer_bytes_in", "Bytes from other brokers", |seen| {
        seen.node.peer_bytes_in
    }),
    ("peer_bytes_out", "Bytes to other brokers", |seen| {
        seen.node.peer_bytes_out
    }),
    ("journal_bytes", "Bytes written to the journal", |seen| {
        seen.node.journal.bytes
    }),
    (
        "journal_referenced_bytes",
        "Bytes of records written only to segments, which the journal refers to",
        |seen| seen.node.journal.referred_bytes,
    ),
    (
        "journal_records",
        "Records written to the journal",
        |seen| seen.node.journal.records,
    ),
    (
        "telemetry_dropped",
        "Client metric series dropped because they are too many or too long",
        |seen| seen.telemetry.left_out,
    ),
    (
        "trace_spans",
        "Trace spans accepted by the collector",
        |seen| of_traces(seen, |traces| &traces.counts.sent),
    ),
    (
        "trace_spans_lost",
        "Trace spans dropped because the collector was slow or unreachable",
        |seen| of_traces(seen, |traces| &traces.counts.lost),
    ),
];

pub fn render(text: &mut String, broker: &Broker, node: &NodeMetrics) {
    let seen = Seen {
        broker,
        node,
        telemetry: broker.telemetry.counts(),
        audit: broker.audit.counts(),
        disk: broker.cluster.disk_space(),
    };
    for (numbers, kind, ending) in [(&GAUGES[..], "gauge", ""), (&COUNTERS, "counter", "_total")] {
        for (name, help, read) in numbers {
            let value = read(&seen);
            let _ = writeln!(
                text,
                "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}\n\
                 tidelog_{name}{ending} {value}"
            );
        }
    }
}

fn now(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// Returns 0 if tracing is disabled.
fn of_traces(seen: &Seen<'_>, count: fn(&Traces) -> &AtomicU64) -> u64 {
    let traces = seen.broker.traces.as_ref();
    traces.map_or(0, |traces| now(count(traces)))
}

fn leaderless(cluster: &Cluster) -> u64 {
    let image = cluster.metadata.load();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let is_led = |partition: &&PartitionMeta| cluster.node.leader_of(partition.group).is_some();
    partitions.filter(|partition| !is_led(partition)).count() as u64
}
