//! What is one number for the whole broker, read when somebody asks for the page.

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

/// What several of them are read from.
pub struct Seen<'a> {
    broker: &'a Broker,
    node: &'a NodeMetrics,
    telemetry: telemetry::Counts,
    audit: audit::Counts,
    /// Total and free bytes.
    disk: (u64, u64),
}

/// Name, meaning, value.
type Number = (&'static str, &'static str, fn(&Seen<'_>) -> u64);

pub const GAUGES: [Number; 18] = [
    (
        "ready",
        "Whether this broker serves clients, as /readyz tells",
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
    ("raft_groups", "Raft groups with a replica here", |seen| {
        seen.node.groups
    }),
    ("raft_groups_led", "Raft groups led from here", |seen| {
        seen.node.groups_led
    }),
    (
        "raft_groups_idle",
        "Replicas here that nothing was asked of for long, and that take little memory",
        |seen| seen.node.groups_at_rest,
    ),
    (
        "under_replicated_partitions",
        "Partitions led here with a replica that is not in sync",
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
    ("disk_free_bytes", "Space left on the data disk", |seen| {
        seen.disk.1
    }),
    (
        "disk_reserve_bytes",
        "Space below which producers are refused (disk.reserve.bytes)",
        |seen| seen.broker.cluster.config.fixed.disk_reserve_bytes,
    ),
    (
        "cleaner_dirty_permille_max",
        "Largest share of a compacted replica's bytes that wait for compaction, in thousandths",
        |seen| now(&seen.broker.cleaner.dirty_permille_max),
    ),
    (
        "cleaner_last_run_timestamp_ms",
        "When a compaction last ended, in milliseconds since 1970",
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
        "Clients that have asked whether their metrics are wanted",
        |seen| seen.telemetry.clients,
    ),
    (
        "telemetry_series",
        "Series of clients' metrics (telemetry.max.series)",
        |seen| seen.telemetry.series,
    ),
];

/// Their series end with `_total`.
pub const COUNTERS: [Number; 16] = [
    ("audit_events", "Lines written to the audit log", |seen| {
        seen.audit.written
    }),
    (
        "audit_events_lost",
        "Events that the audit log lacks, as it could not be written",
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
        "Elections in which a replica here has stood",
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
        "Bytes of records that went to segments only, as the journal refers to them",
        |seen| seen.node.journal.referred_bytes,
    ),
    (
        "journal_records",
        "Records written to the journal",
        |seen| seen.node.journal.records,
    ),
    (
        "telemetry_dropped",
        "Series that clients sent and that are not kept, as they are too many or too long",
        |seen| seen.telemetry.left_out,
    ),
    (
        "trace_spans",
        "Spans of traces that the collector has taken",
        |seen| of_traces(seen, |traces| &traces.counts.sent),
    ),
    (
        "trace_spans_lost",
        "Spans that the collector did not get, as it was slow or away",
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

/// 0 where nobody wants traces.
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
