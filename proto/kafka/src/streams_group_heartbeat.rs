//! StreamsGroupHeartbeat: the heartbeat of a streams group member (KIP-1071).

use kafka_protocol::protocol::StrBytes;

request!(StreamsGroupHeartbeatRequest 88 -> StreamsGroupHeartbeatResponse, 0-1, flexible 0+);
response!(StreamsGroupHeartbeatResponse, 0-1, flexible 0+);

tables! {
    StreamsGroupHeartbeatRequest {
        group_id: StrBytes, 0+;
        member_id: StrBytes, 0+;
        member_epoch: i32, 0+;
        endpoint_information_epoch: i32, 0+;
        instance_id: Option<StrBytes> = None, 0+, null 0+;
        rack_id: Option<StrBytes> = None, 0+, null 0+;
        rebalance_timeout_ms: i32 = -1, 0+;
        topology: Option<Topology> = None, 0+, null 0+;
        active_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        standby_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        warmup_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        process_id: Option<StrBytes> = None, 0+, null 0+;
        user_endpoint: Option<Endpoint> = None, 0+, null 0+;
        client_tags: Option<Vec<KeyValue>> = None, 0+, null 0+;
        task_offsets: Option<Vec<TaskOffset>> = None, 0+, null 0+;
        task_end_offsets: Option<Vec<TaskOffset>> = None, 0+, null 0+;
        shutdown_application: bool = false, 0+;
    }

    Topology {
        epoch: i32, 0+;
        subtopologies: Vec<Subtopology>, 0+;
    }

    Subtopology {
        subtopology_id: StrBytes, 0+;
        source_topics: Vec<StrBytes>, 0+;
        source_topic_regex: Vec<StrBytes>, 0+;
        state_changelog_topics: Vec<TopicInfo>, 0+;
        repartition_sink_topics: Vec<StrBytes>, 0+;
        repartition_source_topics: Vec<TopicInfo>, 0+;
        copartition_groups: Vec<CopartitionGroup>, 0+;
    }

    /// Indexes into the lists of the subtopology.
    CopartitionGroup {
        source_topics: Vec<i16>, 0+;
        source_topic_regex: Vec<i16>, 0+;
        repartition_source_topics: Vec<i16>, 0+;
    }

    TopicInfo {
        name: StrBytes, 0+;
        partitions: i32, 0+;
        replication_factor: i16, 0+;
        topic_configs: Vec<KeyValue>, 0+;
    }

    KeyValue {
        key: StrBytes, 0+;
        value: StrBytes, 0+;
    }

    Endpoint {
        host: StrBytes, 0+;
        port: u16, 0+;
    }

    TaskOffset {
        subtopology_id: StrBytes, 0+;
        partition: i32, 0+;
        offset: i64, 0+;
    }

    TaskIds {
        subtopology_id: StrBytes, 0+;
        partitions: Vec<i32>, 0+;
    }

    StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        member_id: StrBytes, 0+;
        member_epoch: i32, 0+;
        heartbeat_interval_ms: i32, 0+;
        acceptable_recovery_lag_legacy: i32, 0-0;
        task_offset_interval_ms: i32, 0+;
        acceptable_recovery_lag: i64 = -1, 1+;
        status: Option<Vec<Status>>, 0+, null 0+;
        active_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        standby_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        warmup_tasks: Option<Vec<TaskIds>> = None, 0+, null 0+;
        topology_description_required: bool = false, 1+;
        endpoint_information_epoch: i32, 0+;
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>> = None, 0+, null 0+;
    }

    Status {
        status_code: i8, 0+;
        status_detail: StrBytes, 0+;
    }

    EndpointToPartitions {
        user_endpoint: Endpoint, 0+;
        active_partitions: Vec<TopicPartition>, 0+;
        standby_partitions: Vec<TopicPartition>, 0+;
    }

    TopicPartition {
        topic: StrBytes, 0+;
        partitions: Vec<i32>, 0+;
    }
}
