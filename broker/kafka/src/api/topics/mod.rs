//! APIs for topics and the placement of their partitions.

mod alter_partition_reassignments;
mod create_partitions;
pub mod create_topics;
pub(super) mod delete_topics;
mod describe_topic_partitions;
mod elect_leaders;
mod list_partition_reassignments;
mod metadata;
pub mod mutation_quota;
mod recover_topic;
mod restore_topic;
pub mod view;

use super::table::apis;
use kafka_protocol::messages::*;

apis! {
    MetadataRequest, 13, metadata, [Describe Topic, Create Cluster, Create Topic];
    CreateTopicsRequest, 7, create_topics, [Create Cluster, Create Topic, DescribeConfigs Topic, Alter Cluster];
    DeleteTopicsRequest, 6, delete_topics, [Delete Topic, Delete Cluster, Describe Topic];
    CreatePartitionsRequest, 3, create_partitions, [Alter Topic];
    ElectLeadersRequest, 2, elect_leaders, [Alter Cluster];
    AlterPartitionReassignmentsRequest, 1, alter_partition_reassignments, [Alter Cluster];
    ListPartitionReassignmentsRequest, 0, list_partition_reassignments, [Describe Cluster];
    DescribeTopicPartitionsRequest, 0, describe_topic_partitions, [Describe Topic];
}
