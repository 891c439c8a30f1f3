//! Tidelog's extension for the queues of its catalog.
//!
//! A [`QueueRequest`] of version 0 travels in the tagged field [`TAG`] of a request without
//! resources: DescribeConfigs for [`DESCRIBE`], [`LIST`] and [`LIST_PAUSED`], and
//! IncrementalAlterConfigs for the other actions. The response has a [`QueueResponse`] in the same
//! field. Any broker without the extension does nothing, and responds without the field.

use kafka_protocol::protocol::StrBytes;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_001;

pub const DESCRIBE: i8 = 0;
/// Lists the queues without their settings and counts.
pub const LIST: i8 = 1;
pub const CREATE: i8 = 2;
pub const ALTER: i8 = 3;
pub const PURGE: i8 = 4;
pub const DELETE: i8 = 5;
pub const SEEK: i8 = 6;
/// Lists the queues whose forwarding is paused, with the reason as the setting [`PAUSE`].
pub const LIST_PAUSED: i8 = 7;
/// The name is an MQTT client id. [`QueueResponse::removed`] is 1 if it had a session.
pub const DELETE_MQTT_SESSION: i8 = 8;
/// Like [`PURGE`], but also discards the dead letters that wait for their target.
pub const PURGE_WITH_DEAD_LETTERS: i8 = 9;

pub const PAUSE: &str = "pause";

/// Values of [`QueueRequest::seek_ms`], as in ListOffsets.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

response!(QueueRequest, 0-0, flexible 0+);
response!(QueueResponse, 0-0, flexible 0+);

tables! {
    QueueRequest {
        action: i8, 0+;
        /// The name of the queue's share group.
        name: StrBytes, 0+;
        /// For a new topic. 0 means one.
        partitions: i32, 0+;
        settings: Vec<QueueSetting>, 0+;
        /// The conditions of a deletion.
        if_empty: bool, 0+;
        if_unused: bool, 0+;
        /// Makes the new queue a subscription of this topic, with an optional SQL selector.
        topic: Option<StrBytes> = None, 0+, null 0+;
        filter: Option<StrBytes> = None, 0+, null 0+;
        /// The target of a seek: another queue, or else a time in milliseconds since the Unix epoch.
        seek_queue: Option<StrBytes> = None, 0+, null 0+;
        seek_ms: i64, 0+;
    }

    QueueSetting {
        name: StrBytes, 0+;
        /// Null turns the setting off.
        value: Option<StrBytes> = None, 0+, null 0+;
    }

    QueueResponse {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        /// False if the queue existed with the requested settings.
        is_new: bool, 0+;
        /// The number of messages that were purged or deleted.
        removed: i64, 0+;
        queues: Vec<DescribedQueue>, 0+;
    }

    DescribedQueue {
        /// The name of the share group and, unless the queue is temporary, of the topic.
        name: StrBytes, 0+;
        /// The namespace, and the name that the queue was declared with there.
        namespace: StrBytes, 0+;
        declared_name: StrBytes, 0+;
        is_temporary: bool, 0+;
        /// Only for a subscription.
        topic: Option<StrBytes> = None, 0+, null 0+;
        filter: Option<StrBytes> = None, 0+, null 0+;
        policy: Option<StrBytes> = None, 0+, null 0+;
        /// The settings that are on, including those of the policy.
        settings: Vec<QueueSetting>, 0+;
        /// False if the leader did not report the counts in time.
        has_counts: bool, 0+;
        ready: i64, 0+;
        in_flight: i64, 0+;
        delayed: i64, 0+;
        consumers: i64, 0+;
        /// The dead letters that have not reached all their targets, and those that have.
        waiting_dead_letters: i64, 0+, tag 0;
        dead_lettered: i64, 0+, tag 1;
        discards: Vec<QueueDiscards>, 0+, tag 2;
        /// The topics that the queue's dead letters can reach. Only [`DESCRIBE`] returns them.
        dead_letter_topics: Vec<StrBytes>, 0+, tag 4;
        /// The stored settings of the queue's share group that have no effect.
        ignored_settings: Vec<QueueSetting>, 0+, tag 5;
        /// The reasons for which the forwarder or the dead letters are held up.
        obstacles: Vec<StrBytes>, 0+, tag 6;
        /// What the queue is for another protocol, and the entry that it belongs to. Either may be
        /// empty.
        role: StrBytes, 0+, tag 7;
        parent: StrBytes, 0+, tag 8;
        /// The queue that gets the failed records because no target is set, or else empty.
        default_dead_letter_queue: StrBytes, 0+, tag 9;
        /// The code of each of the `obstacles`, in the same order.
        obstacle_codes: Vec<i32>, 0+, tag 20;
    }

    /// The messages that a queue has discarded for one reason.
    QueueDiscards {
        reason: StrBytes, 0+;
        messages: i64, 0+;
    }
}
