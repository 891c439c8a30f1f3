//! Tidelog's extension that explains the balancing of replicas and leaders.
//!
//! The empty tagged field [`TAG`] travels in a DescribeConfigs request without resources. The response
//! has a [`BalanceResponse`] of version 0 in the same field. A broker without the extension responds
//! without the field.

use kafka_protocol::protocol::StrBytes;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_012;

response!(BalanceResponse, 0-0, flexible 0+);

tables! {
    BalanceResponse {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        /// `balance.disk.max.percent`
        disk_max_percent: i32, 0+;
        brokers: Vec<BalanceBroker>, 0+;
        /// The reassignments in progress.
        moves: Vec<BalanceMove>, 0+;
        /// The moves that would start if the balancer did not have to wait.
        planned: Vec<BalanceMove>, 0+;
        /// Sentences that say why something does not move.
        obstacles: Vec<StrBytes>, 0+;
    }

    BalanceBroker {
        id: i32, 0+;
        rack: Option<StrBytes> = None, 0+, null 0+;
        /// One word, such as `up` or `cordoned`.
        state: StrBytes, 0+;
        /// 0 if the broker has not reported its disk.
        disk_total_bytes: i64, 0+;
        disk_used_bytes: i64, 0+;
        replicas: i32, 0+;
        replica_bytes: i64, 0+;
        preferred_leaders: i32, 0+;
        /// The writes to the partitions whose preferred leader is this broker.
        led_bytes_per_second: i64, 0+;
    }

    BalanceMove {
        /// Null if the user may not describe the topic.
        topic: Option<StrBytes> = None, 0+, null 0+;
        partition: i32, 0+;
        original: Vec<i32>, 0+;
        target: Vec<i32>, 0+;
        /// The size of the partition.
        bytes: i64, 0+;
        /// One word, such as `disk` or `racks`.
        reason: StrBytes, 0+;
    }
}
