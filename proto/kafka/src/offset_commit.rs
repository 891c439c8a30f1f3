//! OffsetCommit: version 10 identifies topics by ID (KIP-848).

use kafka_protocol::messages::OffsetCommitResponse;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(OffsetCommitRequest 8 -> OffsetCommitResponse, 2-10, flexible 8+);

tables! {
    OffsetCommitRequest {
        group_id: StrBytes, 0+;
        generation_id_or_member_epoch: i32 = -1, 1+;
        member_id: StrBytes, 1+;
        group_instance_id: Option<StrBytes> = None, 7+, null 7+;
        retention_time_ms: i64 = -1, 2-4;
        topics: Vec<OffsetCommitRequestTopic>, 0+;
    }

    OffsetCommitRequestTopic {
        name: StrBytes, 0-9;
        topic_id: Uuid, 10+;
        partitions: Vec<OffsetCommitRequestPartition>, 0+;
    }

    OffsetCommitRequestPartition {
        partition_index: i32, 0+;
        committed_offset: i64, 0+;
        committed_leader_epoch: i32 = -1, 6+;
        committed_metadata: Option<StrBytes>, 0+, null 0+;
    }
}
