//! Encodes a ShareFetch response. All versions have the same flexible layout.

use super::response_buffer::ResponseBuffer;
use crate::wire::response::{EncodedResponse, Head, start};
use bytes::BufMut;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::BrokerMeta;
use tidelog_broker_services::shares::Acquired;
use tidelog_proto_kafka::ShareFetchResponse;
use uuid::Uuid;

#[derive(Debug, Default)]
pub struct ShareFetchResult {
    /// The top-level error. If it is set, the rest is empty.
    pub rejection: Option<ApiError>,
    pub lock_ms: i32,
    /// By topic and partition.
    pub topics: Vec<(Uuid, Vec<SharePartitionResult>)>,
    /// The addresses of the leaders named in `leader`.
    pub endpoints: Vec<BrokerMeta>,
}

#[derive(Debug, Default)]
pub struct SharePartitionResult {
    pub index: i32,
    pub rejection: Option<ApiError>,
    /// Why the partition's acknowledgements were rejected.
    pub ack_rejection: Option<ApiError>,
    /// The current leader and its epoch.
    pub leader: Option<(i32, i32)>,
    pub acquired: Acquired,
}

pub fn encode(head: Head, result: ShareFetchResult) -> anyhow::Result<EncodedResponse> {
    let mut out = ResponseBuffer::new(start::<ShareFetchResponse>(head)?, true);
    out.buffer.put_i32(0);
    put_error(&mut out, result.rejection.as_ref());
    out.buffer.put_i32(result.lock_ms);
    out.length(Some(result.topics.len()));
    for (id, partitions) in result.topics {
        out.buffer.put_slice(id.as_bytes());
        out.length(Some(partitions.len()));
        for partition in partitions {
            put_partition(&mut out, partition);
        }
        out.no_tags();
    }
    out.endpoints(&result.endpoints);
    out.no_tags();
    Ok(out.finish())
}

/// Writes an error code and message.
fn put_error(out: &mut ResponseBuffer, rejection: Option<&ApiError>) {
    out.buffer
        .put_i16(rejection.map_or(0, |rejection| rejection.error.code()));
    out.string_or_null(rejection.map(|rejection| rejection.message.as_str()));
}

fn put_partition(out: &mut ResponseBuffer, partition: SharePartitionResult) {
    out.buffer.put_i32(partition.index);
    put_error(out, partition.rejection.as_ref());
    put_error(out, partition.ack_rejection.as_ref());
    let (leader, epoch) = partition.leader.unwrap_or_default();
    out.buffer.put_i32(leader);
    out.buffer.put_i32(epoch);
    out.no_tags();
    out.records(
        partition
            .acquired
            .records
            .into_iter()
            .map(Into::into)
            .collect(),
    );
    out.length(Some(partition.acquired.ranges.len()));
    for range in partition.acquired.ranges {
        out.buffer.put_i64(range.first);
        out.buffer.put_i64(range.last);
        out.buffer
            .put_i16(range.deliveries.try_into().unwrap_or(i16::MAX));
        out.no_tags();
    }
    out.no_tags();
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Buf, Bytes};
    use kafka_protocol::error::ResponseError;
    use kafka_protocol::messages::ResponseHeader;
    use kafka_protocol::protocol::{Decodable, HeaderVersion};
    use tidelog_broker_services::shares::AcquiredRange;
    use tidelog_proto_kafka::share_fetch::{AcquiredRecords, LeaderIdAndEpoch};
    use tidelog_replication::BrokerId;

    fn sample_result() -> ShareFetchResult {
        let range = AcquiredRange {
            first: 5,
            last: 6,
            deliveries: 40_000,
        };
        let served = SharePartitionResult {
            index: 1,
            acquired: Acquired {
                is_isolated: false,
                records: vec![
                    Bytes::from_static(b"abc").into(),
                    Bytes::from(vec![7; 300]).into(),
                ],
                ranges: vec![range],
            },
            ..SharePartitionResult::default()
        };
        let failed = SharePartitionResult {
            index: 2,
            rejection: Some(ApiError::new(ResponseError::NotLeaderOrFollower, "no")),
            ack_rejection: Some(ApiError::new(ResponseError::InvalidRecordState, "why")),
            leader: Some((2, 9)),
            ..SharePartitionResult::default()
        };
        ShareFetchResult {
            rejection: None,
            lock_ms: 30_000,
            topics: vec![(Uuid::from_u128(7), vec![served, failed])],
            endpoints: vec![BrokerMeta {
                id: BrokerId(2),
                host: "host".to_owned(),
                port: 9093,
                endpoints: Vec::new(),
                rack: Some("east".to_owned()),
                peer_address: String::new(),
                incarnation: Uuid::nil(),
            }],
        }
    }

    #[test]
    fn the_response_is_read_back_by_the_table_decoder() {
        for version in 1..=2 {
            let head = Head {
                version,
                correlation_id: 42,
            };
            let reply = encode(head, sample_result()).expect("encodes");
            let mut bytes = reply.to_bytes().expect("in memory");
            assert_eq!(bytes.get_u32() as usize, bytes.len());
            let header_version = ShareFetchResponse::header_version(version);
            let header = ResponseHeader::decode(&mut bytes, header_version).expect("header");
            assert_eq!(header.correlation_id, 42);
            let response = ShareFetchResponse::decode(&mut bytes, version).expect("body");
            assert!(bytes.is_empty(), "v{version}: {} bytes left", bytes.len());
            assert_eq!(response.acquisition_lock_timeout_ms, 30_000);
            assert_eq!(response.responses[0].topic_id, Uuid::from_u128(7));
            let [served, failed] = &response.responses[0].partitions[..] else {
                panic!("two partitions");
            };
            assert_eq!(served.records.as_ref().map(Bytes::len), Some(303));
            let acquired = AcquiredRecords {
                first_offset: 5,
                last_offset: 6,
                delivery_count: i16::MAX,
            };
            assert_eq!(served.acquired_records, [acquired]);
            assert_eq!((failed.error_code, failed.acknowledge_error_code), (6, 121));
            assert_eq!(failed.acknowledge_error_message.as_deref(), Some("why"));
            let leader = LeaderIdAndEpoch {
                leader_id: 2,
                leader_epoch: 9,
            };
            assert_eq!(failed.current_leader, leader);
            let endpoint = &response.node_endpoints[0];
            assert_eq!(
                (endpoint.port, endpoint.rack.as_deref()),
                (9093, Some("east"))
            );
        }
    }
}
