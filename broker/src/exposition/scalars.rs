//! Broker-wide metrics without labels, read at scrape time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_broker_cluster::audit;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::connections::adapters::AdapterTotals;
use tidelog_broker_cluster::health::Health;
use tidelog_broker_metadata::metadata::image::PartitionMeta;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Labels, Scrape};
use tidelog_broker_services::telemetry;
use tidelog_broker_services::traces::Traces;
use tidelog_replication::NodeMetrics;
use tidelog_replication::journal_volume::VolumeSpace;
use tidelog_storage::journal::JournalMetrics;

/// The state that the metrics are read from.
pub struct Sources<'a> {
    broker: &'a Broker,
    node: &'a NodeMetrics,
    health: Health,
    telemetry: telemetry::Counts,
    audit: audit::Counts,
    adapters: AdapterTotals,
    /// Total and free bytes.
    disk: (u64, u64),
    /// Zeros without `journal.dir`.
    journal_volume: VolumeSpace,
}

/// Name, help text, value.
type Scalar = (&'static str, &'static str, fn(&Sources<'_>) -> u64);

pub const GAUGES: [Scalar; 36] = [
    (
        "ready",
        "Whether this broker is ready, as reported by /readyz",
        |sources| sources.health.is_ready().into(),
    ),
    ("connections", "Client connections", |sources| {
        sources.broker.limits.connections() as u64
    }),
    (
        "dead_letter_targets_missing",
        "Declared queues whose dead-letter exchange leads to no queue",
        |sources| {
            let image = sources.broker.cluster.metadata.load_full();
            let found = image
                .catalog
                .without_dead_letter_target(image.catalog.queues());
            found.len() as u64
        },
    ),
    (
        "messaging_connections",
        "Connections of AMQP, MQTT, Redis and STOMP",
        |sources| sources.adapters.connections,
    ),
    (
        "messaging_blocked_connections",
        "AMQP connections that wait to publish because the disk is nearly full",
        |sources| sources.adapters.blocked,
    ),
    ("messaging_channels", "AMQP channels", |sources| {
        sources.adapters.channels
    }),
    (
        "messaging_consumers",
        "Consumers of adapter connections",
        |sources| sources.adapters.consumers,
    ),
    (
        "leaderless_partitions",
        "Partitions of the cluster without a leader, as far as this broker knows",
        |sources| leaderless(&sources.broker.cluster),
    ),
    (
        "unwritable_partitions",
        "Partitions led by this broker that reject writes, for lack of in-sync replicas or of a disk",
        |sources| sources.health.partitions.rejecting_writes() as u64,
    ),
    (
        "disk_syncs_hang",
        "Whether a sync of this broker has not returned for seconds",
        |sources| {
            let cluster = &sources.broker.cluster;
            cluster.node.disk_faults(cluster.id).hangs.into()
        },
    ),
    (
        "disk_failing",
        "Whether the disk of this broker keeps failing, and must be replaced",
        |sources| {
            let cluster = &sources.broker.cluster;
            cluster.node.disk_faults(cluster.id).is_failing.into()
        },
    ),
    (
        "raft_groups",
        "Raft groups with a replica on this broker",
        |sources| sources.node.groups,
    ),
    (
        "raft_groups_led",
        "Raft groups led by this broker",
        |sources| sources.node.groups_led,
    ),
    (
        "raft_groups_idle",
        "Idle replicas on this broker, which use little memory",
        |sources| sources.node.groups_idle,
    ),
    (
        "under_replicated_partitions",
        "Partitions led by this broker with a replica that is not in sync",
        |sources| sources.node.under_replicated,
    ),
    (
        "rebuilding_replicas",
        "Replicas being rebuilt from their peers",
        |sources| sources.node.rebuilding,
    ),
    (
        "history_conflicts",
        "Rejected copies of brokers and diverged replicas, plus 1 if this broker has halted",
        |sources| sources.node.conflicts,
    ),
    (
        "raft_log_bytes",
        "Raft log entries held in memory",
        |sources| sources.node.log_bytes,
    ),
    (
        "producer_states",
        "States of idempotent producers in all replicas of this broker",
        |sources| sources.broker.appender.producers.count(),
    ),
    (
        "producer_states_limit",
        "The value of max.broker.producer.states that is in effect",
        |sources| sources.broker.appender.producers.limit,
    ),
    (
        "recent_batches_bytes",
        "Memory of the produced batches that are kept for consumers at the end of the log",
        |sources| sources.broker.cluster.recent_batches.used_bytes() as u64,
    ),
    (
        "balance_unrelieved_disks",
        "On the controller, the data disks above balance.disk.max.percent that no move relieves",
        |sources| sources.broker.balancer.unrelieved_count(),
    ),
    ("disk_total_bytes", "Size of the data disk", |sources| {
        sources.disk.0
    }),
    (
        "disk_free_bytes",
        "Free space on the data disk",
        |sources| sources.disk.1,
    ),
    (
        "disk_reserve_bytes",
        "Free space below which produce requests are rejected (disk.reserve.bytes)",
        |sources| sources.broker.cluster.config.fixed.disk_reserve_bytes,
    ),
    (
        "disk_bandwidth_bytes",
        "Bytes per second at which the broker has recently saturated the journal's disk, or 0",
        |sources| sources.node.journal.journal_volume().bandwidth.unwrap_or(0),
    ),
    (
        "disk_overloaded",
        "Whether a disk has limited the broker within the last minute",
        |sources| is_overloaded(&sources.node.journal).into(),
    ),
    (
        "journal_volume_total_bytes",
        "Size of the volume of journal.dir, or 0 without that setting",
        |sources| sources.journal_volume.total,
    ),
    (
        "journal_volume_usable_bytes",
        "Free space on the volume of journal.dir, plus the journal's own files",
        |sources| sources.journal_volume.usable,
    ),
    (
        "journal_volume_needed_bytes",
        "Usable space below which the journal may have to wait for its volume",
        |sources| sources.journal_volume.needed,
    ),
    (
        "cleaner_dirty_permille_max",
        "Largest dirty ratio of a compacted replica, in thousandths",
        |sources| load(&sources.broker.cleaner.max_dirty_permille),
    ),
    (
        "cleaner_last_run_timestamp_ms",
        "When a compaction last ended, in milliseconds since the Unix epoch",
        |sources| {
            let last_run_ms = &sources.broker.cleaner.last_run_ms;
            last_run_ms.load(Ordering::Relaxed).unsigned_abs()
        },
    ),
    ("journal_files", "Journal files in use", |sources| {
        sources.node.journal.files
    }),
    (
        "journal_queued_bytes",
        "Bytes waiting for a journal sync",
        |sources| sources.node.journal.queued_bytes,
    ),
    (
        "telemetry_clients",
        "Clients that have requested their telemetry subscriptions",
        |sources| sources.telemetry.clients,
    ),
    (
        "telemetry_series",
        "Series of client metrics (telemetry.max.series)",
        |sources| sources.telemetry.series,
    ),
];

/// Their series names end with `_total`.
pub const COUNTERS: [Scalar; 27] = [
    (
        "audit_events",
        "Lines written to the audit log",
        |sources| sources.audit.written,
    ),
    (
        "audit_events_lost",
        "Events that could not be written to the audit log",
        |sources| sources.audit.lost,
    ),
    ("cleaner_runs", "Compactions of a replica", |sources| {
        load(&sources.broker.cleaner.runs)
    }),
    (
        "cleaner_bytes_read",
        "Bytes read by compaction",
        |sources| load(&sources.broker.cleaner.bytes_read),
    ),
    (
        "cleaner_bytes_written",
        "Bytes written by compaction",
        |sources| load(&sources.broker.cleaner.bytes_written),
    ),
    (
        "cleaner_records_removed",
        "Records that compaction has removed",
        |sources| load(&sources.broker.cleaner.records_removed),
    ),
    (
        "producer_refusals",
        "Batches of new producers that were refused at a limit on producer states",
        |sources| sources.broker.appender.producers.refusals(),
    ),
    (
        "recent_batches_read_bytes",
        "Bytes that consumers have fetched from memory instead of a segment",
        |sources| load(&sources.broker.metrics.counters.recent_bytes_read),
    ),
    (
        "disk_appended_bytes",
        "Bytes of the batches that were appended to this broker's replicas",
        |sources| sources.node.journal.data_volume.appended_bytes,
    ),
    (
        "disk_written_bytes",
        "Bytes written to the journal's files and to segments, including those of compaction",
        |sources| sources.node.journal.written_bytes(),
    ),
    ("leader_changes", "Leaderships gained", |sources| {
        sources.node.leader_changes
    }),
    (
        "elections",
        "Elections in which a replica on this broker was a candidate",
        |sources| sources.node.elections,
    ),
    ("peer_bytes_in", "Bytes from other brokers", |sources| {
        sources.node.peer_bytes_in
    }),
    ("peer_bytes_out", "Bytes to other brokers", |sources| {
        sources.node.peer_bytes_out
    }),
    (
        "cross_rack_peer_bytes_in",
        "Bytes from brokers in other racks",
        |sources| sources.node.cross_rack_bytes_in,
    ),
    (
        "cross_rack_fetched_bytes",
        "Bytes of records that consumers have fetched whose client.rack is not this broker's rack",
        |sources| load(&sources.broker.metrics.counters.cross_rack_bytes_read),
    ),
    (
        "remote_replication_bytes",
        "Bytes that followers have received from this broker through remote storage",
        |sources| sources.node.relay.relayed_bytes,
    ),
    (
        "remote_replication_direct_bytes",
        "Bytes that were meant for remote storage, and that followers have received directly",
        |sources| sources.node.relay.direct_bytes,
    ),
    (
        "remote_replication_uploads",
        "Objects uploaded for replication",
        |sources| sources.node.relay.uploads,
    ),
    (
        "remote_replication_failures",
        "Failed attempts to reach a follower through remote storage",
        |sources| sources.node.relay.failures,
    ),
    (
        "journal_busy_ms",
        "Milliseconds that the journal has spent writing; a rate of 1000 is always busy",
        |sources| sources.node.journal.sync_total_us / 1000,
    ),
    ("journal_bytes", "Bytes written to the journal", |sources| {
        sources.node.journal.bytes
    }),
    (
        "journal_referenced_bytes",
        "Bytes of records written only to segments, which the journal refers to",
        |sources| sources.node.journal.referenced_bytes,
    ),
    (
        "journal_records",
        "Records written to the journal",
        |sources| sources.node.journal.records,
    ),
    (
        "telemetry_dropped",
        "Client metric series dropped because they are too many or too long",
        |sources| sources.telemetry.dropped,
    ),
    (
        "trace_spans",
        "Trace spans accepted by the collector",
        |sources| trace_count(sources, |traces| &traces.counts.sent),
    ),
    (
        "trace_spans_lost",
        "Trace spans dropped because the collector was slow or unreachable",
        |sources| trace_count(sources, |traces| &traces.counts.lost),
    ),
];

pub fn collect(scrape: &mut Scrape, broker: &Broker, node: &NodeMetrics) {
    let sources = Sources {
        broker,
        node,
        health: Health::of(&broker.cluster),
        telemetry: broker.telemetry.counts(),
        audit: broker.audit.counts(),
        adapters: broker.adapter_connections.totals(),
        disk: broker.cluster.disk_space(),
        journal_volume: broker
            .cluster
            .node
            .journal_volume_space()
            .unwrap_or_default(),
    };
    for (metrics, kind) in [(&GAUGES[..], Gauge), (&COUNTERS, Counter)] {
        for &(name, help, read) in metrics {
            scrape.add((name, kind, help), [(Labels::NONE, read(&sources))]);
        }
    }
}

fn is_overloaded(journal: &JournalMetrics) -> bool {
    let volumes = [&journal.data_volume, journal.journal_volume()];
    let mut times = volumes
        .iter()
        .filter_map(|volume| volume.time_since_overload);
    times.any(|since| since < Duration::from_secs(60))
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// Returns 0 if tracing is disabled.
fn trace_count(sources: &Sources<'_>, count: fn(&Traces) -> &AtomicU64) -> u64 {
    let traces = sources.broker.traces.as_ref();
    traces.map_or(0, |traces| load(count(traces)))
}

fn leaderless(cluster: &Cluster) -> u64 {
    let image = cluster.metadata.load();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let is_led = |partition: &&PartitionMeta| cluster.node.leader_of(partition.group).is_some();
    partitions.filter(|partition| !is_led(partition)).count() as u64
}
