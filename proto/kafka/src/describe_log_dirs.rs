//! DescribeLogDirs: version 5 reports whether a log directory is cordoned, and so accepts no new
//! partitions. Tidelog adds tagged fields for the partitions of tiered topics.

use kafka_protocol::protocol::StrBytes;

request!(DescribeLogDirsRequest 35 -> DescribeLogDirsResponse, 1-5, flexible 2+);
response!(DescribeLogDirsResponse, 1-5, flexible 2+);

tables! {
    DescribeLogDirsRequest {
        topics: Option<Vec<DescribableLogDirTopic>>, 0+, null 0+;
    }

    DescribableLogDirTopic {
        topic: StrBytes, 0+;
        partitions: Vec<i32>, 0+;
    }

    DescribeLogDirsResponse {
        throttle_time_ms: i32, 0+;
        error_code: i16, 3+;
        results: Vec<DescribeLogDirsResult>, 0+;
    }

    DescribeLogDirsResult {
        error_code: i16, 0+;
        log_dir: StrBytes, 0+;
        topics: Vec<DescribeLogDirsTopic>, 0+;
        total_bytes: i64 = -1, 4+;
        usable_bytes: i64 = -1, 4+;
        is_cordoned: bool, 5+;
    }

    DescribeLogDirsTopic {
        name: StrBytes, 0+;
        partitions: Vec<DescribeLogDirsPartition>, 0+;
    }

    DescribeLogDirsPartition {
        partition_index: i32, 0+;
        partition_size: i64, 0+;
        offset_lag: i64, 0+;
        is_future_key: bool, 0+;
        /// The size in remote storage, or −1 if the topic is not tiered.
        remote_bytes: i64 = -1, 2+, tag 10000;
        /// The size of the closed segments that have yet to be uploaded.
        upload_lag_bytes: i64, 2+, tag 10001;
        /// The first offset on this broker's disk.
        local_start_offset: i64, 2+, tag 10002;
        /// The first offset that has yet to be uploaded.
        pending_upload_offset: i64, 2+, tag 10003;
    }
}
