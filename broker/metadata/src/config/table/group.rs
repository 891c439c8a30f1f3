//! Group settings.

use super::entries::{settings, topic};
use super::{COUNT, DELIVERIES, Kind, NOT_NEGATIVE, TopicSetting};

settings! {
    /// Settings of consumer groups (`consumer.`), share groups (`share.`, `errors.`) and streams
    /// groups (`streams.`).
    GroupValues, GROUP: TopicSetting = topic;

    /// minimum time between two assignments of the group; members that join or leave in between do
    /// not change the assignment until then
    consumer_assignment_interval_ms: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "consumer.assignment.interval.ms", "group.consumer.assignment.interval.ms";

    /// accepted for compatibility: assignments take microseconds
    consumer_assignor_offload_enable: bool = true, Kind::Bool,
        "consumer.assignor.offload.enable", "group.consumer.assignor.offload.enable";

    /// how often members send heartbeats
    consumer_heartbeat_interval_ms: i32 = 5000, COUNT,
        "consumer.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms";

    /// a member is removed if it sends no heartbeat for this long
    consumer_session_timeout_ms: i32 = 45000, COUNT,
        "consumer.session.timeout.ms", "group.consumer.session.timeout.ms";

    /// copies the record's key and value into a share group's dead letters; otherwise they have
    /// only headers that identify the record
    errors_deadletterqueue_copy_record_enable: bool = false, Kind::Bool,
        "errors.deadletterqueue.copy.record.enable";

    /// the dead-letter topic for records that the share group archives as undeliverable; empty:
    /// none
    errors_deadletterqueue_topic_name: String = "", Kind::Topic,
        "errors.deadletterqueue.topic.name";

    /// minimum time between two assignments of the share group
    share_assignment_interval_ms: i32 = 1000, Kind::Int(0, i32::MAX as i64),
        "share.assignment.interval.ms", "group.share.assignment.interval.ms";

    /// accepted for compatibility: assignments take microseconds
    share_assignor_offload_enable: bool = true, Kind::Bool,
        "share.assignor.offload.enable", "group.share.assignor.offload.enable";

    /// where the share group starts in a topic: latest, earliest, or by_duration:PT1H for the last
    /// hour. In partitions that are added later, it starts at offset 0
    share_auto_offset_reset: String = "latest", Kind::OffsetReset, "share.auto.offset.reset";

    /// how many times a record is delivered before it is archived; -1: no limit
    share_delivery_count_limit: i32 = 5, DELIVERIES, "share.delivery.count.limit",
        "group.share.delivery.count.limit";

    /// how often members send heartbeats
    share_heartbeat_interval_ms: i32 = 5000, COUNT, "share.heartbeat.interval.ms",
        "group.share.heartbeat.interval.ms";

    /// whether the share group receives records of uncommitted transactions
    share_isolation_level: String = "read_uncommitted",
        Kind::Word(&["read_uncommitted", "read_committed"]), "share.isolation.level";

    /// maximum number of in-flight records per partition: acquired by members, or awaiting
    /// redelivery
    share_partition_max_record_locks: i32 = 2000, COUNT, "share.partition.max.record.locks",
        "group.share.partition.max.record.locks";

    /// how long a member holds the lock on an acquired record
    share_record_lock_duration_ms: i32 = 30000, COUNT, "share.record.lock.duration.ms",
        "group.share.record.lock.duration.ms";

    /// allows members to renew their record locks
    share_renew_acknowledge_enable: bool = true, Kind::Bool, "share.renew.acknowledge.enable";

    /// maximum delay before a released record is redelivered
    share_retry_backoff_max_ms: i64 = 60000, NOT_NEGATIVE, "share.retry.backoff.max.ms";

    /// delay before a released record is redelivered, doubled with each delivery; 0: no delay
    share_retry_backoff_ms: i64 = 0, NOT_NEGATIVE, "share.retry.backoff.ms";

    /// a member is removed if it sends no heartbeat for this long
    share_session_timeout_ms: i32 = 45000, COUNT, "share.session.timeout.ms",
        "group.share.session.timeout.ms";

    /// the lag up to which a member's state counts as caught up; it is passed on to the members
    streams_acceptable_recovery_lag: i64 = 10000, Kind::Int(0, i64::MAX),
        "streams.acceptable.recovery.lag", "group.streams.acceptable.recovery.lag";

    /// minimum time between two assignments of the group; members that join or leave in between do
    /// not change the assignment until then
    streams_assignment_interval_ms: i32 = 1000, Kind::Int(0, i32::MAX as i64),
        "streams.assignment.interval.ms", "group.streams.assignment.interval.ms";

    /// the assignor that distributes tasks among the members
    streams_assignor_name: String = "sticky", Kind::Word(&["sticky"]),
        "streams.assignor.name", "group.streams.assignors";

    /// accepted for compatibility: assignments take microseconds
    streams_assignor_offload_enable: bool = true, Kind::Bool,
        "streams.assignor.offload.enable", "group.streams.assignor.offload.enable";

    /// how often members send heartbeats
    streams_heartbeat_interval_ms: i32 = 5000, COUNT,
        "streams.heartbeat.interval.ms", "group.streams.heartbeat.interval.ms";

    /// how long the first assignment of the empty group waits for more members
    streams_initial_rebalance_delay_ms: i32 = 3000, Kind::Int(0, i32::MAX as i64),
        "streams.initial.rebalance.delay.ms", "group.streams.initial.rebalance.delay.ms";

    /// number of other instances that keep a copy of a task's state, so that they can take over
    /// without restoring it
    streams_num_standby_replicas: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "streams.num.standby.replicas", "group.streams.num.standby.replicas";

    /// accepted for compatibility: the assignor moves tasks without warming them up
    streams_num_warmup_replicas: i32 = 2, Kind::Int(0, i32::MAX as i64),
        "streams.num.warmup.replicas", "group.streams.num.warmup.replicas";

    /// accepted for compatibility: the assignor ignores the members' tags
    streams_rack_aware_assignment_tags: String = "", Kind::List,
        "streams.rack.aware.assignment.tags", "group.streams.rack.aware.assignment.tags";

    /// a member is removed if it sends no heartbeat for this long
    streams_session_timeout_ms: i32 = 45000, COUNT,
        "streams.session.timeout.ms", "group.streams.session.timeout.ms";

    /// how often members report the offsets of their tasks
    streams_task_offset_interval_ms: i32 = 60000, COUNT,
        "streams.task.offset.interval.ms", "group.streams.task.offset.interval.ms";
}
