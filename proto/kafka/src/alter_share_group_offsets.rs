//! AlterShareGroupOffsets: resets the offsets of a share group (KIP-932).
//!
//! Tidelog adds a tagged field that lists records to redeliver, which also works while the group
//! has members. Apache Kafka would ignore that field and reset the group's offsets, so send it only
//! to a cluster whose DescribeShareGroupOffsets response includes queue details.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(AlterShareGroupOffsetsRequest 91 -> AlterShareGroupOffsetsResponse, 0-0, flexible 0+);
response!(AlterShareGroupOffsetsResponse, 0-0, flexible 0+);

tables! {
    AlterShareGroupOffsetsRequest {
        group_id: StrBytes, 0+;
        topics: Vec<RequestTopic>, 0+;
    }

    RequestTopic {
        topic_name: StrBytes, 0+;
        partitions: Vec<RequestPartition>, 0+;
    }

    RequestPartition {
        partition_index: i32, 0+;
        start_offset: i64, 0+;
        /// Offsets to redeliver. If there are any, `start_offset` is ignored.
        redeliver: Vec<i64>, 0+, tag 10000;
    }

    AlterShareGroupOffsetsResponse {
        throttle_time_ms: i32, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        responses: Vec<ResponseTopic>, 0+;
    }

    ResponseTopic {
        topic_name: StrBytes, 0+;
        topic_id: Uuid, 0+;
        partitions: Vec<ResponsePartition>, 0+;
    }

    ResponsePartition {
        partition_index: i32, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        /// The requested offsets that are no longer in the log.
        deleted: Vec<i64>, 0+, tag 10000;
    }
}
