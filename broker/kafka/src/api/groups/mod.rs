//! APIs for groups and their committed offsets.

mod alter_share_group_offsets;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod delete_groups;
mod delete_share_group_offsets;
mod describe_groups;
mod describe_share_group_offsets;
mod find_coordinator;
mod heartbeat;
mod join_group;
mod leave_group;
mod list_groups;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod share_group_describe;
mod share_group_heartbeat;
pub mod share_version;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;

use super::table::apis;
use kafka_protocol::messages::*;
use tidelog_proto_kafka::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DescribeShareGroupOffsetsRequest,
    OffsetCommitRequest, OffsetFetchRequest, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest,
};

apis! {
    OffsetCommitRequest, 10, offset_commit, [Read Group, Read Topic];
    OffsetFetchRequest, 10, offset_fetch::try_handle, [Describe Group, Describe Topic];
    FindCoordinatorRequest, 6, find_coordinator, [Describe Group, Describe TransactionalId];
    JoinGroupRequest, 9, join_group, [Read Group];
    HeartbeatRequest, 4, heartbeat, [Read Group];
    LeaveGroupRequest, 5, leave_group, [Read Group];
    SyncGroupRequest, 5, sync_group, [Read Group];
    DescribeGroupsRequest, 6, describe_groups::try_handle, [Describe Group];
    ListGroupsRequest, 5, list_groups, [Describe Cluster, Describe Group];
    DeleteGroupsRequest, 3, delete_groups, [Delete Group];
    OffsetDeleteRequest, 0, offset_delete, [Delete Group, Read Topic];
    ConsumerGroupHeartbeatRequest, 1, consumer_group_heartbeat, [Read Group, Describe Topic];
    ConsumerGroupDescribeRequest, 1, consumer_group_describe::try_handle, [Describe Group, Describe Topic];
    StreamsGroupHeartbeatRequest, 1, streams_group_heartbeat, [Read Group, Describe Topic, Create Cluster, Create Topic];
    StreamsGroupDescribeRequest, 1, streams_group_describe::try_handle, [Describe Group, Describe Topic];
    ShareGroupHeartbeatRequest, 1, share_group_heartbeat, [Read Group, Describe Topic];
    ShareGroupDescribeRequest, 1, share_group_describe::try_handle, [Describe Group, Describe Topic];
    DescribeShareGroupOffsetsRequest, 1, describe_share_group_offsets::try_handle, [Describe Group, Describe Topic];
    AlterShareGroupOffsetsRequest, 0, alter_share_group_offsets, [Read Group, Read Topic];
    DeleteShareGroupOffsetsRequest, 0, delete_share_group_offsets, [Delete Group, Read Topic];
}
