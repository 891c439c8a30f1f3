//! Topic settings.

use super::entries::{settings, topic};
use super::{
    CODECS, COUNT, GZIP_LEVEL, I32, Kind, LOCAL_RETENTION, LZ4_LEVEL, NEVER_UNCLEAN,
    NO_RECORD_LIMIT, NOT_NEGATIVE, OR_NONE, POSITIVE, SUBJECT_STRATEGIES, TIMESTAMPS,
    TOPIC_CLEANUP, TopicSetting, ZSTD_LEVEL,
};
use crate::config::value::{Cleanup, TimestampType};
use tidelog_broker_api::SubjectNameStrategy;
use tidelog_storage::compression::Compression;

settings! {
    /// The settings of a topic: its overrides, and the broker's defaults for the rest.
    TopicValues, TOPIC: TopicSetting = topic;

    /// any of delete (old segments), compact (by key) and consumed (see retention.consumed.ms);
    /// empty: records are kept forever
    cleanup_policy: Cleanup = "delete", TOPIC_CLEANUP, "cleanup.policy", "log.cleanup.policy";

    /// accepted for compatibility: the broker compresses at the codec's default level
    compression_gzip_level: i64 = -1, GZIP_LEVEL,
        "compression.gzip.level", "compression.gzip.level";

    /// accepted for compatibility; see compression.gzip.level
    compression_lz4_level: i64 = 9, LZ4_LEVEL, "compression.lz4.level", "compression.lz4.level";

    /// producer: batches are stored as received; otherwise every batch is stored with this codec
    compression_type: Option<Compression> = "producer", CODECS,
        "compression.type", "compression.type";

    /// accepted for compatibility; see compression.gzip.level
    compression_zstd_level: i64 = 3, ZSTD_LEVEL, "compression.zstd.level", "compression.zstd.level";

    /// rejects records whose key names no schema that is [registered](../guides/schema-registry.md)
    /// for the topic
    confluent_key_schema_validation: bool = false, Kind::Bool, "confluent.key.schema.validation";

    /// the subject in which the schema of a key must be registered
    confluent_key_subject_name_strategy: SubjectNameStrategy =
        "io.confluent.kafka.serializers.subject.TopicNameStrategy", SUBJECT_STRATEGIES,
        "confluent.key.subject.name.strategy";

    /// like confluent.key.schema.validation, for values
    confluent_value_schema_validation: bool = false, Kind::Bool,
        "confluent.value.schema.validation";

    /// like confluent.key.subject.name.strategy, for values
    confluent_value_subject_name_strategy: SubjectNameStrategy =
        "io.confluent.kafka.serializers.subject.TopicNameStrategy", SUBJECT_STRATEGIES,
        "confluent.value.subject.name.strategy";

    /// how long compaction keeps tombstones
    delete_retention_ms: i64 = 86400000, NOT_NEGATIVE,
        "delete.retention.ms", "log.cleaner.delete.retention.ms";

    /// allows [`tidelog topic erase`](../guides/erase.md) to remove records from this topic
    erase_enable: bool = true, Kind::Bool, "erase.enable";

    /// allows share groups to use this topic as their dead-letter topic
    errors_deadletterqueue_group_enable: bool = false, Kind::Bool,
        "errors.deadletterqueue.group.enable";

    /// delay before an expired object is deleted from remote storage; local files are deleted
    /// immediately
    file_delete_delay_ms: i64 = 60000, NOT_NEGATIVE,
        "file.delete.delay.ms", "log.segment.delete.delay.ms";

    /// accepted for compatibility: every acknowledged record is already on disk on a majority of
    /// replicas
    flush_messages: i64 = 9223372036854775807, POSITIVE,
        "flush.messages", "log.flush.interval.messages";

    /// accepted for compatibility; see flush.messages
    flush_ms: i64 = 9223372036854775807, NOT_NEGATIVE, "flush.ms", "log.flush.interval.ms";

    /// accepted for compatibility; see leader.replication.throttled.replicas
    follower_replication_throttled_replicas: String = "", Kind::Replicas,
        "follower.replication.throttled.replicas";

    /// bytes between two entries of a segment's index
    index_interval_bytes: u32 = 4096, Kind::Int(0, i32::MAX as i64),
        "index.interval.bytes", "log.index.interval.bytes";

    /// the racks in which the [leaders](../guides/balancing.md#pin-leaders-to-racks) should be, in
    /// order of preference
    leader_racks: String = "", Kind::List, "leader.racks";

    /// accepted for compatibility: a throttle applies to all partitions being reassigned, and to no
    /// others
    leader_replication_throttled_replicas: String = "", Kind::Replicas,
        "leader.replication.throttled.replicas";

    /// size of a tiered replica above which its oldest uploaded segments are dropped; -2: the same as
    /// retention.bytes; -1: no limit
    local_retention_bytes: i64 = -2, LOCAL_RETENTION,
        "local.retention.bytes", "log.local.retention.bytes";

    /// age at which an uploaded segment is dropped; -2: the same as retention.ms; -1: no limit
    local_retention_ms: i64 = -2, LOCAL_RETENTION, "local.retention.ms", "log.local.retention.ms";

    /// maximum time that a record stays uncompacted
    max_compaction_lag_ms: i64 = 9223372036854775807, POSITIVE,
        "max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms";

    /// only the default is accepted: individual records have no separate size limit
    max_decompressed_message_bytes: i64 = 2147483639, NO_RECORD_LIMIT,
        "max.decompressed.message.bytes";

    /// maximum size of a record batch
    max_message_bytes: usize = 1048588, Kind::Int(0, 1 << 29),
        "max.message.bytes", "message.max.bytes";

    /// share groups receive a record only this long after it was written; other consumers receive
    /// it immediately
    message_delay_ms: i64 = 0, NOT_NEGATIVE, "message.delay.ms";

    /// how far ahead of the broker's clock a timestamp may be
    message_timestamp_after_max_ms: i64 = 3600000, NOT_NEGATIVE,
        "message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms";

    /// how far behind the broker's clock a timestamp may be
    message_timestamp_before_max_ms: i64 = 9223372036854775807, NOT_NEGATIVE,
        "message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms";

    /// whether a record's timestamp is set by the producer or by the broker
    message_timestamp_type: TimestampType = "CreateTime", TIMESTAMPS,
        "message.timestamp.type", "log.message.timestamp.type";

    /// fraction of uncompacted bytes at which compaction starts
    min_cleanable_dirty_ratio: f64 = 0.5, Kind::Double,
        "min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio";

    /// minimum time that a record stays uncompacted
    min_compaction_lag_ms: i64 = 0, NOT_NEGATIVE,
        "min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms";

    /// writes with acks=all are rejected while fewer replicas are in sync; a majority of replicas
    /// always has every acknowledged record
    min_insync_replicas: usize = 1, COUNT, "min.insync.replicas", "min.insync.replicas";

    /// accepted for compatibility
    preallocate: bool = false, Kind::Bool, "preallocate", "log.preallocate";

    /// a closed segment is uploaded once this many bytes follow it, or after remote.copy.lag.ms;
    /// -1: the same as the local retention
    remote_copy_lag_bytes: i64 = -1, OR_NONE, "remote.copy.lag.bytes", "log.remote.copy.lag.bytes";

    /// a closed segment is uploaded at this age, or after remote.copy.lag.bytes; -1: the same as
    /// the local retention
    remote_copy_lag_ms: i64 = 0, OR_NONE, "remote.copy.lag.ms", "log.remote.copy.lag.ms";

    /// stops uploading and dropping segments; the remote records stay readable
    remote_log_copy_disable: bool = false, Kind::Bool, "remote.log.copy.disable";

    /// must be true to turn remote.storage.enable off, which deletes the remote records
    remote_log_delete_on_disable: bool = false, Kind::Bool, "remote.log.delete.on.disable";

    /// sends batches to the followers in other racks [through remote
    /// storage](../guides/zones.md#replicate-through-the-object-store), which delays each write
    remote_replication_enable: bool = false, Kind::Bool, "remote.replication.enable";

    /// uploads closed segments to [remote storage](../guides/tiered-storage.md)
    remote_storage_enable: bool = false, Kind::Bool, "remote.storage.enable";

    /// partition size above which the oldest records are deleted; segments then roll at a quarter of
    /// this size, but not below 1 MiB; -1: no limit
    retention_bytes: i64 = -1, OR_NONE, "retention.bytes", "log.retention.bytes";

    /// with cleanup.policy=consumed, how long a record is kept after all share groups have finished
    /// it. A consumer group whose committed offset has not passed the record keeps it longer
    retention_consumed_ms: u64 = 300000, NOT_NEGATIVE, "retention.consumed.ms";

    /// age at which a segment is deleted; -1: no limit
    retention_ms: i64 = 604800000, OR_NONE, "retention.ms", "log.retention.ms";

    /// maximum size of a segment; at 64 MiB and above, some segments roll up to a quarter earlier,
    /// so that partitions do not all roll at once
    segment_bytes: u64 = 1073741824, Kind::Int(1048576, i32::MAX as i64),
        "segment.bytes", "log.segment.bytes";

    /// accepted for compatibility: indexes grow as needed
    segment_index_bytes: i64 = 10485760, I32, "segment.index.bytes", "log.index.size.max.bytes";

    /// maximum jitter applied to segment.ms
    segment_jitter_ms: i64 = 0, NOT_NEGATIVE, "segment.jitter.ms", "log.roll.jitter.ms";

    /// age at which a segment is rolled
    segment_ms: i64 = 604800000, POSITIVE, "segment.ms", "log.roll.ms";

    /// only false is accepted: a replica that lacks acknowledged records is never elected leader
    unclean_leader_election_enable: bool = false, NEVER_UNCLEAN,
        "unclean.leader.election.enable", "unclean.leader.election.enable";
}
