//! ShareAcknowledge: carries the acknowledgements of a share group member (KIP-932). Version 2 adds
//! lock renewal (KIP-1222).

use crate::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(ShareAcknowledgeRequest 79 -> ShareAcknowledgeResponse, 1-2, flexible 0+);
response!(ShareAcknowledgeResponse, 1-2, flexible 0+);

tables! {
    ShareAcknowledgeRequest {
        group_id: Option<StrBytes> = None, 0+, null 0+;
        member_id: Option<StrBytes>, 0+, null 0+;
        share_session_epoch: i32, 0+;
        is_renew_ack: bool, 2+;
        topics: Vec<AcknowledgeTopic>, 0+;
        /// Tidelog's extension for the request that closes a session: the application has seen none
        /// of the records that are still acquired, so their deliveries do not count.
        is_rest_unseen: bool, 0+, tag 10000;
    }

    AcknowledgeTopic {
        topic_id: Uuid, 0+;
        partitions: Vec<AcknowledgePartition>, 0+;
    }

    AcknowledgePartition {
        partition_index: i32, 0+;
        acknowledgement_batches: Vec<AcknowledgementBatch>, 0+;
    }

    ShareAcknowledgeResponse {
        throttle_time_ms: i32, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        acquisition_lock_timeout_ms: i32, 2+;
        responses: Vec<ShareAcknowledgeTopicResponse>, 0+;
        node_endpoints: Vec<NodeEndpoint>, 0+;
    }

    ShareAcknowledgeTopicResponse {
        topic_id: Uuid, 0+;
        partitions: Vec<PartitionData>, 0+;
    }

    PartitionData {
        partition_index: i32, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        current_leader: LeaderIdAndEpoch, 0+;
    }
}
