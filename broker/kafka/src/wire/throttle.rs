//! Patches `throttle_time_ms` into an encoded response, because the throttle time is known only
//! once the response exists.

use super::bounds_check::length_of;
use super::layout::{BYTES, Field, INT16, INT32, INT64, STRING, Shape, UUID, nested, structs};
use super::response::EncodedResponse;
use crate::api::table::Api;
use bytes::BytesMut;
use kafka_protocol::messages::ApiKey;
use tidelog_storage::log::Outgoing;

/// The length and correlation ID with which every response starts.
const HEAD_BYTES: usize = 8;

/// The first version with `throttle_time_ms`, and the fields that precede it. `None` if no version
/// has it.
fn throttle_field(api: i16) -> Option<(i16, &'static [Field])> {
    let Ok(api) = ApiKey::try_from(api) else {
        // An API that is newer than those the codec knows.
        return Some((0, &[]));
    };
    Some(match api {
        ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::WriteTxnMarkers
        | ApiKey::DescribeQuorum => return None,
        ApiKey::Produce => (1, PRODUCED),
        ApiKey::ApiVersions => (1, VERSIONS),
        ApiKey::OffsetDelete => (0, &[INT16]),
        ApiKey::CreateDelegationToken => (0, NEW_TOKEN),
        ApiKey::DescribeDelegationToken => (0, TOKENS),
        ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken => (0, &[INT16, INT64]),
        ApiKey::ListOffsets | ApiKey::JoinGroup => (2, &[]),
        ApiKey::Metadata | ApiKey::OffsetCommit | ApiKey::OffsetFetch => (3, &[]),
        ApiKey::FindCoordinator
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::SyncGroup
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups => (1, &[]),
        _ => (0, &[]),
    })
}

const VERSIONS: &[Field] = &[INT16, structs(&[INT16, INT16, INT16])];

const PRODUCED: &[Field] = &[structs(&[
    STRING.until(12),
    UUID.since(13),
    structs(&[
        INT32,
        INT16,
        INT64,
        INT64,
        INT64.since(5),
        structs(&[INT32, STRING]).since(8),
        STRING.since(8),
        nested(&[INT32, INT32]).since(10).tagged(0),
    ]),
])];

const NEW_TOKEN: &[Field] = &[
    INT16,
    STRING,
    STRING,
    STRING.since(3),
    STRING.since(3),
    INT64,
    INT64,
    INT64,
    STRING,
    BYTES,
];

const TOKENS: &[Field] = &[
    INT16,
    structs(&[
        STRING,
        STRING,
        STRING.since(3),
        STRING.since(3),
        INT64,
        INT64,
        INT64,
        STRING,
        BYTES,
        structs(&[STRING, STRING]),
    ]),
];

/// Whether any version of the API's response has a throttle time.
pub fn has_throttle_time(api: &Api) -> bool {
    throttle_field(api.key).is_some()
}

/// Sets the throttle time in a response. With versions that lack the field, the client notices only
/// that its connection is not read.
pub fn set_throttle_time(reply: &mut EncodedResponse, api: &Api, version: i16, throttle_ms: u64) {
    let Some(Outgoing::Memory(first)) = reply.slices.first_mut() else {
        return;
    };
    let Some(at) = field_position(first, api, version) else {
        return;
    };
    let mut bytes = BytesMut::from(&first[..]);
    if let Some(field) = bytes.get_mut(at..at + 4) {
        let throttle_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
        field.copy_from_slice(&throttle_ms.to_be_bytes());
        *first = bytes.freeze();
    }
}

fn field_position(response: &[u8], api: &Api, version: i16) -> Option<usize> {
    let (_, before) = throttle_field(api.key).filter(|(since, _)| *since <= version)?;
    let flexible = api.layout.flexible;
    // A flexible response header ends with an empty list of tagged fields. ApiVersions is the
    // exception, because the client does not yet know which version it will receive.
    let has_tags = version >= flexible && api.key != ApiKey::ApiVersions as i16;
    let body = HEAD_BYTES + usize::from(has_tags);
    let first = Shape {
        flexible,
        fields: before,
    };
    Some(body + length_of(&first, version, response.get(body..)?).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::supported;
    use crate::wire::response::Head;
    use kafka_protocol::messages::api_versions_response::ApiVersion;
    use kafka_protocol::messages::describe_delegation_token_response::{
        DescribedDelegationToken, DescribedDelegationTokenRenewer,
    };
    use kafka_protocol::messages::produce_response::{
        LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
    };
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Request, StrBytes};
    use std::collections::BTreeSet;
    use tidelog_proto_kafka::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteGroupsResponse,
        DescribeLogDirsResponse, DescribeShareGroupOffsetsRequest,
        DescribeShareGroupOffsetsResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
        ShareFetchRequest, ShareFetchResponse, StreamsGroupDescribeRequest,
        StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
        TxnOffsetCommitResponse,
    };

    /// Checks that a response with a patched throttle time equals one that was encoded with it.
    macro_rules! check {
        ($checked:ident: $($request:ident $response:expr;)*) => {$(
            $checked.insert(<$request as Request>::KEY);
            if let Some(api) = supported::find(<$request as Request>::KEY) {
                let (lowest, newest) = api.versions;
                for version in lowest..=newest {
                    let head = Head { version, correlation_id: 7 };
                    let encode = |throttle_ms: i32| {
                        let mut responses = [$response];
                        responses[0].throttle_time_ms = throttle_ms;
                        head.encode(&responses[0]).expect("a response")
                    };
                    let mut patched = encode(0);
                    set_throttle_time(&mut patched, api, version, 16_909_060);
                    let expected = encode(16_909_060);
                    assert_eq!(patched.to_bytes().ok(), expected.to_bytes().ok(), "{} v{version}", api.name());
                }
            }
        )*};
    }

    fn produced() -> ProduceResponse {
        let leader = LeaderIdAndEpoch::default().with_leader_id(3.into());
        let partition = PartitionProduceResponse::default()
            .with_error_message(Some(StrBytes::from_static_str("no")))
            .with_current_leader(leader);
        let topic = TopicProduceResponse::default()
            .with_partition_responses(vec![PartitionProduceResponse::default(), partition]);
        ProduceResponse::default()
            .with_responses(vec![topic])
            .with_node_endpoints(vec![NodeEndpoint::default().with_port(9)])
    }

    fn versions() -> ApiVersionsResponse {
        let api = ApiVersion::default().with_api_key(3).with_max_version(9);
        ApiVersionsResponse::default().with_api_keys(vec![api.clone(), api])
    }

    fn token() -> CreateDelegationTokenResponse {
        CreateDelegationTokenResponse::default()
            .with_principal_name(StrBytes::from_static_str("ann"))
            .with_hmac(vec![1, 2, 3].into())
    }

    fn tokens() -> DescribeDelegationTokenResponse {
        let renewer = DescribedDelegationTokenRenewer::default()
            .with_principal_name(StrBytes::from_static_str("bob"));
        let token = DescribedDelegationToken::default()
            .with_hmac(vec![1, 2, 3].into())
            .with_renewers(vec![renewer]);
        DescribeDelegationTokenResponse::default().with_tokens(vec![token.clone(), token])
    }

    #[test]
    fn every_response_can_carry_a_throttle_time() {
        let mut checked = BTreeSet::new();
        check! {
            checked:
            ProduceRequest produced();
            ApiVersionsRequest versions();
            CreateDelegationTokenRequest token();
            DescribeDelegationTokenRequest tokens();
            AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse::default();
            DescribeLogDirsRequest DescribeLogDirsResponse::default();
            UnregisterBrokerRequest UnregisterBrokerResponse::default();
            UpdateFeaturesRequest UpdateFeaturesResponse::default();
            DescribeClusterRequest DescribeClusterResponse::default();
            GetTelemetrySubscriptionsRequest GetTelemetrySubscriptionsResponse::default();
            PushTelemetryRequest PushTelemetryResponse::default();
            DescribeConfigsRequest DescribeConfigsResponse::default();
            AlterConfigsRequest AlterConfigsResponse::default();
            IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse::default();
            ListConfigResourcesRequest ListConfigResourcesResponse::default();
            OffsetCommitRequest OffsetCommitResponse::default();
            OffsetFetchRequest OffsetFetchResponse::default();
            FindCoordinatorRequest FindCoordinatorResponse::default();
            JoinGroupRequest JoinGroupResponse::default();
            HeartbeatRequest HeartbeatResponse::default();
            LeaveGroupRequest LeaveGroupResponse::default();
            SyncGroupRequest SyncGroupResponse::default();
            DescribeGroupsRequest DescribeGroupsResponse::default();
            ListGroupsRequest ListGroupsResponse::default();
            DeleteGroupsRequest DeleteGroupsResponse::default();
            OffsetDeleteRequest OffsetDeleteResponse::default();
            ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse::default();
            ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse::default();
            StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse::default();
            StreamsGroupDescribeRequest StreamsGroupDescribeResponse::default();
            ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse::default();
            ShareGroupDescribeRequest ShareGroupDescribeResponse::default();
            DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse::default();
            AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse::default();
            DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse::default();
            ListOffsetsRequest ListOffsetsResponse::default();
            DeleteRecordsRequest DeleteRecordsResponse::default();
            OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse::default();
            FetchRequest FetchResponse::default();
            ShareFetchRequest ShareFetchResponse::default();
            ShareAcknowledgeRequest ShareAcknowledgeResponse::default();
            DescribeAclsRequest DescribeAclsResponse::default();
            CreateAclsRequest CreateAclsResponse::default();
            DeleteAclsRequest DeleteAclsResponse::default();
            DescribeClientQuotasRequest DescribeClientQuotasResponse::default();
            AlterClientQuotasRequest AlterClientQuotasResponse::default();
            DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse::default();
            AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse::default();
            RenewDelegationTokenRequest RenewDelegationTokenResponse::default();
            ExpireDelegationTokenRequest ExpireDelegationTokenResponse::default();
            MetadataRequest MetadataResponse::default();
            CreateTopicsRequest CreateTopicsResponse::default();
            DeleteTopicsRequest DeleteTopicsResponse::default();
            CreatePartitionsRequest CreatePartitionsResponse::default();
            ElectLeadersRequest ElectLeadersResponse::default();
            AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse::default();
            ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse::default();
            DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse::default();
            InitProducerIdRequest InitProducerIdResponse::default();
            AddPartitionsToTxnRequest AddPartitionsToTxnResponse::default();
            AddOffsetsToTxnRequest AddOffsetsToTxnResponse::default();
            EndTxnRequest EndTxnResponse::default();
            TxnOffsetCommitRequest TxnOffsetCommitResponse::default();
            DescribeProducersRequest DescribeProducersResponse::default();
            DescribeTransactionsRequest DescribeTransactionsResponse::default();
            ListTransactionsRequest ListTransactionsResponse::default();
        }
        let without_field = supported::all()
            .iter()
            .filter(|api| !has_throttle_time(api));
        checked.extend(without_field.map(|api| api.key));
        let unchecked = supported::all()
            .iter()
            .filter(|api| !checked.contains(&api.key));
        let unchecked: Vec<_> = unchecked.map(|api| api.name()).collect();
        assert!(unchecked.is_empty(), "add {unchecked:?} above");
    }
}
