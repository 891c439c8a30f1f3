//! Reads the throttle time from responses: how long a client that has exceeded its quota must stop
//! sending.
//!
//! Older API versions also report a throttle time, but there the broker has already delayed the
//! response (KIP-219).

use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, ApiKey, ConsumerGroupHeartbeatResponse,
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse, EndTxnResponse,
    FetchResponse, FindCoordinatorResponse, HeartbeatResponse, InitProducerIdResponse,
    JoinGroupResponse, ListOffsetsResponse, MetadataResponse, OffsetCommitResponse,
    OffsetFetchResponse, ProduceResponse, ShareGroupHeartbeatResponse, SyncGroupResponse,
    TxnOffsetCommitResponse,
};
use std::any::Any;
use std::time::Duration;
use tidelog_proto_kafka::{ShareAcknowledgeResponse, ShareFetchResponse};

macro_rules! throttled_responses {
    ($($response:ident from $first:literal,)*) => {
        /// Returns the time that the client must wait after a response of this version.
        pub(crate) fn pause(response: &dyn Any, version: i16) -> Duration {
            $(if let Some(response) = response.downcast_ref::<$response>() {
                let asked = if version >= $first { response.throttle_time_ms } else { 0 };
                return Duration::from_millis(u64::try_from(asked).unwrap_or(0));
            })*
            Duration::ZERO
        }
    };
}

// The APIs that a client sends repeatedly, each with the first version that uses client-side
// throttling.
throttled_responses! {
    ProduceResponse from 6,
    FetchResponse from 8,
    MetadataResponse from 6,
    HeartbeatResponse from 2,
    ConsumerGroupHeartbeatResponse from 0,
    OffsetCommitResponse from 4,
    OffsetFetchResponse from 4,
    ListOffsetsResponse from 3,
    FindCoordinatorResponse from 2,
    JoinGroupResponse from 3,
    SyncGroupResponse from 2,
    InitProducerIdResponse from 1,
    AddPartitionsToTxnResponse from 1,
    AddOffsetsToTxnResponse from 1,
    TxnOffsetCommitResponse from 1,
    EndTxnResponse from 1,
    CreateTopicsResponse from 3,
    CreatePartitionsResponse from 1,
    DeleteTopicsResponse from 2,
    ShareGroupHeartbeatResponse from 0,
    ShareFetchResponse from 0,
    ShareAcknowledgeResponse from 0,
}

/// The quotas for which a broker throttles a response of this API. It does not say which one applies.
pub(crate) fn quotas_of(api: i16) -> &'static str {
    match ApiKey::try_from(api) {
        Ok(ApiKey::Produce) => "producer_byte_rate or request_percentage",
        Ok(ApiKey::Fetch | ApiKey::ShareFetch) => "consumer_byte_rate or request_percentage",
        Ok(ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics) => {
            "controller_mutation_rate or request_percentage"
        }
        _ => "request_percentage",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::ApiVersionsResponse;

    #[test]
    fn only_client_side_throttle_times_count() {
        let response = ProduceResponse::default().with_throttle_time_ms(70);
        assert_eq!(pause(&response, 6), Duration::from_millis(70));
        assert_eq!(pause(&response, 5), Duration::ZERO);
        let odd = FetchResponse::default().with_throttle_time_ms(-1);
        assert_eq!(pause(&odd, 12), Duration::ZERO);
        assert_eq!(pause(&ApiVersionsResponse::default(), 3), Duration::ZERO);
    }
}
