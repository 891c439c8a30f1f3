//! TxnOffsetCommit: version 6 identifies topics by ID (KIP-1319).

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(TxnOffsetCommitRequest 28 -> TxnOffsetCommitResponse, 0-6, flexible 3+);
response!(TxnOffsetCommitResponse, 0-6, flexible 3+);

tables! {
    TxnOffsetCommitRequest {
        transactional_id: StrBytes, 0+;
        group_id: StrBytes, 0+;
        producer_id: i64, 0+;
        producer_epoch: i16, 0+;
        generation_id_or_member_epoch: i32 = -1, 3+;
        member_id: StrBytes, 3+;
        group_instance_id: Option<StrBytes> = None, 3+, null 3+;
        topics: Vec<TxnOffsetCommitRequestTopic>, 0+;
    }

    TxnOffsetCommitRequestTopic {
        name: StrBytes, 0-5;
        topic_id: Uuid, 6+;
        partitions: Vec<TxnOffsetCommitRequestPartition>, 0+;
    }

    TxnOffsetCommitRequestPartition {
        partition_index: i32, 0+;
        committed_offset: i64, 0+;
        committed_leader_epoch: i32 = -1, 2+;
        committed_metadata: Option<StrBytes>, 0+, null 0+;
    }

    TxnOffsetCommitResponse {
        throttle_time_ms: i32, 0+;
        topics: Vec<TxnOffsetCommitResponseTopic>, 0+;
    }

    TxnOffsetCommitResponseTopic {
        name: StrBytes, 0-5;
        topic_id: Uuid, 6+;
        partitions: Vec<TxnOffsetCommitResponsePartition>, 0+;
    }

    TxnOffsetCommitResponsePartition {
        partition_index: i32, 0+;
        error_code: i16, 0+;
    }
}
