//! StreamsGroupDescribe: streams groups with their topology and tasks (KIP-1071).

use kafka_protocol::protocol::StrBytes;

request!(StreamsGroupDescribeRequest 89 -> StreamsGroupDescribeResponse, 0-1, flexible 0+);
response!(StreamsGroupDescribeResponse, 0-1, flexible 0+);

tables! {
    StreamsGroupDescribeRequest {
        group_ids: Vec<StrBytes>, 0+;
        include_authorized_operations: bool, 0+;
        include_topology_description: bool = false, 1+;
    }

    StreamsGroupDescribeResponse {
        throttle_time_ms: i32, 0+;
        groups: Vec<DescribedGroup>, 0+;
    }

    DescribedGroup {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        group_id: StrBytes, 0+;
        group_state: StrBytes, 0+;
        group_epoch: i32, 0+;
        assignment_epoch: i32, 0+;
        topology: Option<Topology> = None, 0+, null 0+;
        members: Vec<Member>, 0+;
        authorized_operations: i32 = -2147483648, 0+;
        topology_description: Option<TopologyDescription> = None, 1+, null 1+;
        topology_description_status: i8 = 0, 1+;
        assignor_name: Option<StrBytes> = None, 1+, null 1+;
    }

    Topology {
        epoch: i32, 0+;
        subtopologies: Option<Vec<Subtopology>> = None, 0+, null 0+;
    }

    Subtopology {
        subtopology_id: StrBytes, 0+;
        source_topics: Vec<StrBytes>, 0+;
        repartition_sink_topics: Vec<StrBytes>, 0+;
        state_changelog_topics: Vec<TopicInfo>, 0+;
        repartition_source_topics: Vec<TopicInfo>, 0+;
    }

    Member {
        member_id: StrBytes, 0+;
        member_epoch: i32, 0+;
        instance_id: Option<StrBytes> = None, 0+, null 0+;
        rack_id: Option<StrBytes> = None, 0+, null 0+;
        client_id: StrBytes, 0+;
        client_host: StrBytes, 0+;
        topology_epoch: i32, 0+;
        process_id: StrBytes, 0+;
        user_endpoint: Option<Endpoint> = None, 0+, null 0+;
        client_tags: Vec<KeyValue>, 0+;
        task_offsets: Vec<TaskOffset>, 0+;
        task_end_offsets: Vec<TaskOffset>, 0+;
        assignment: Assignment, 0+;
        target_assignment: Assignment, 0+;
        is_classic: bool, 0+;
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

    Assignment {
        active_tasks: Vec<TaskIds>, 0+;
        standby_tasks: Vec<TaskIds>, 0+;
        warmup_tasks: Vec<TaskIds>, 0+;
    }

    TaskIds {
        subtopology_id: StrBytes, 0+;
        partitions: Vec<i32>, 0+;
    }

    KeyValue {
        key: StrBytes, 0+;
        value: StrBytes, 0+;
    }

    TopicInfo {
        name: StrBytes, 0+;
        partitions: i32, 0+;
        replication_factor: i16, 0+;
        topic_configs: Vec<KeyValue>, 0+;
    }

    /// The description of a topology that a broker plugin provides (KIP-1331).
    TopologyDescription {
        subtopologies: Vec<TopologyDescriptionSubtopology>, 1+;
        global_stores: Vec<TopologyDescriptionGlobalStore>, 1+;
    }

    TopologyDescriptionSubtopology {
        subtopology_id: StrBytes, 1+;
        nodes: Vec<TopologyDescriptionNode>, 1+;
    }

    TopologyDescriptionNode {
        name: StrBytes, 1+;
        node_type: i8, 1+;
        source_topics: Vec<StrBytes>, 1+;
        sink_topic: Option<StrBytes> = None, 1+, null 1+;
        stores: Vec<StrBytes>, 1+;
        successors: Vec<StrBytes>, 1+;
    }

    TopologyDescriptionGlobalStore {
        source: TopologyDescriptionNode, 1+;
        processor: TopologyDescriptionNode, 1+;
    }
}
