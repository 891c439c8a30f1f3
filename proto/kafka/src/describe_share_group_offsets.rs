//! DescribeShareGroupOffsets: the start offsets of a share group (KIP-932). Version 1 adds the lag
//! (KIP-1226).
//!
//! Tidelog adds queue details to each partition, in a tagged field that other clients skip.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(DescribeShareGroupOffsetsRequest 90 -> DescribeShareGroupOffsetsResponse, 0-1, flexible 0+);
response!(DescribeShareGroupOffsetsResponse, 0-1, flexible 0+);

tables! {
    DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestGroup>, 0+;
    }

    RequestGroup {
        group_id: StrBytes, 0+;
        topics: Option<Vec<RequestTopic>>, 0+, null 0+;
    }

    RequestTopic {
        topic_name: StrBytes, 0+;
        partitions: Vec<i32>, 0+;
    }

    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32, 0+;
        groups: Vec<ResponseGroup>, 0+;
    }

    ResponseGroup {
        group_id: StrBytes, 0+;
        topics: Vec<ResponseTopic>, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
    }

    ResponseTopic {
        topic_name: StrBytes, 0+;
        topic_id: Uuid, 0+;
        partitions: Vec<ResponsePartition>, 0+;
    }

    ResponsePartition {
        partition_index: i32, 0+;
        start_offset: i64, 0+;
        leader_epoch: i32, 0+;
        lag: i64 = -1, 1+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        queue: Option<Queue> = None, 0+, null 0+, tag 10000;
    }

    /// A group's delivery statistics for one partition. Times are milliseconds since the Unix
    /// epoch, or -1 if absent.
    Queue {
        /// Records acquired by members.
        in_flight: i32, 0+;
        /// Released records that await redelivery.
        released: i32, 0+;
        /// Timestamp of the oldest unfinished record.
        oldest_ms: i64 = -1, 0+;
        acknowledged: i64, 0+;
        /// Records archived because a member rejected them.
        rejected: i64, 0+;
        /// Records archived because they reached the delivery limit.
        exhausted: i64, 0+;
        /// Records archived because they were deleted from the log.
        lost: i64, 0+;
        dead_letters: i64, 0+;
        /// The offset from which no record has been delivered.
        next_offset: i64 = -1, 0+;
        /// Archived records whose dead letters are not written yet.
        dead: i32, 0+;
        /// The reason why dead letters cannot be written, or null if they can.
        dead_letter_error: Option<StrBytes> = None, 0+, null 0+;
        /// The first acquired or released records, in offset order.
        records: Vec<QueueRecords>, 0+;
    }

    /// Consecutive records in the same state.
    QueueRecords {
        first_offset: i64, 0+;
        last_offset: i64, 0+;
        deliveries: i32, 0+;
        /// The member that has acquired the records, or null.
        member_id: Option<StrBytes> = None, 0+, null 0+;
        /// The time at which their lock expires, or the earliest time of redelivery.
        until_ms: i64 = -1, 0+;
    }
}
