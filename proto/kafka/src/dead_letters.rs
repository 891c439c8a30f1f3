//! Tidelog's extension that inspects and redrives dead letters.
//!
//! A [`DeadLetterRequest`] of version 0 goes to the leader of the partition that stores the dead
//! letters, in the tagged field [`TAG`] of a request without resources. DescribeConfigs inspects
//! them, and IncrementalAlterConfigs redrives them. The response has a [`DeadLetterResponse`] in the
//! same field. A broker without the extension responds without the field.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_030;
/// The most offsets in one request.
pub const OFFSETS_MAX: usize = 500;
/// The consumer group whose committed offsets record which dead letters of a topic were redriven.
pub const CHECKPOINT_GROUP: &str = "tidelog-redrive";

response!(DeadLetterRequest, 0-0, flexible 0+);
response!(DeadLetterResponse, 0-0, flexible 0+);

tables! {
    DeadLetterRequest {
        topic: StrBytes, 0+;
        partition: i32, 0+;
        /// In ascending order.
        offsets: Vec<i64>, 0+;
        /// For a redrive, the share group of the declared queue that gets the messages.
        queue: StrBytes, 0+;
        /// Whether a redrive may write a copy if it cannot redeliver the original.
        may_copy: bool, 0+;
    }

    DeadLetterResponse {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        /// How many of the first offsets the broker has handled. The others need another request.
        handled: i32, 0+;
        /// The inspected records that no broker of this cluster has signed.
        unsigned: Vec<i64>, 0+;
        /// The inspected records that are pending dead letters of declared queues.
        histories: Vec<DeadLetterHistory>, 0+;
        /// The dead letters that a redrive has returned, in either way.
        redelivered: Vec<i64>, 0+;
        copied: Vec<i64>, 0+;
    }

    DeadLetterHistory {
        offset: i64, 0+;
        /// Whether the dead letter is in a queue, from which a redrive removes it.
        is_queued: bool, 0+;
        /// The share group and the topic of the queue that the message came from.
        queue: StrBytes, 0+;
        topic: StrBytes, 0+;
        /// The original record. Its offset is -1 if it is unknown.
        original_topic_id: Uuid, 0+;
        original_partition: i32, 0+;
        original_offset: i64, 0+;
        /// Whether a redrive redelivers the original if the topic still has it.
        prefers_original: bool, 0+;
        reason: StrBytes, 0+;
    }
}
