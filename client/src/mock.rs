//! In-process mock brokers for tests. The test supplies the responses, and each connection is an
//! in-memory pipe.

use crate::batch::{BatchBuilder, ProducerStamp};
use crate::config::ClientConfig;
use crate::connector::{ByteStream, Connector};
use crate::metadata::PartitionInfo;
use crate::record::Record;
use crate::retry::RetryPolicy;
use crate::versions::NO_MAJORITY_TAG;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, BrokerId, FetchRequest, MetadataResponse,
    RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_kafka::{
    OffsetCommitRequest, ShareAcknowledgeRequest, ShareFetchRequest, TxnOffsetCommitRequest,
};
use tidelog_records::Compression;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// The default call timeout in these tests.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_millis(200);
/// A client with this ID sees the API versions of Apache Kafka 4.1.
pub(crate) const BEFORE_RENEWALS: &str = "kafka-4.1";
/// A client with this ID sees a broker that announces that it reaches no majority.
pub(crate) const WITHOUT_MAJORITY: &str = "without-majority";
/// The delay of a fetch, which stands in for long polling.
const POLL: Duration = Duration::from_millis(2);
const PIPE_BYTES: usize = 1 << 20;

/// A request received by a mock broker.
pub(crate) struct MockRequest {
    /// The ID of the broker.
    pub broker: i32,
    header: RequestHeader,
    body: Bytes,
}

impl MockRequest {
    /// Encodes the response from `respond` if this request has type `R`.
    pub(crate) fn with<R: Request>(
        &self,
        respond: impl FnOnce(R) -> R::Response,
    ) -> Option<BytesMut> {
        if self.header.request_api_key != R::KEY {
            return None;
        }
        let version = self.header.request_api_version;
        let request = R::decode(&mut self.body.clone(), version).expect("the request decodes");
        Some(self.encode(&respond(request), version))
    }

    fn encode<T: Encodable + HeaderVersion>(&self, response: &T, version: i16) -> BytesMut {
        let mut frame = BytesMut::from(&[0; 4][..]);
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        let header_version = T::header_version(version);
        header
            .encode(&mut frame, header_version)
            .expect("the response header encodes");
        response
            .encode(&mut frame, version)
            .expect("the response encodes");
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame
    }

    fn versions(&self) -> Option<BytesMut> {
        let old = self.header.client_id.as_deref() == Some(BEFORE_RENEWALS);
        self.with(|_: ApiVersionsRequest| {
            let keys = ApiKey::iter().map(|key| {
                let versions = match key {
                    ApiKey::ShareFetch | ApiKey::ShareAcknowledge if old => {
                        VersionRange { min: 1, max: 1 }
                    }
                    ApiKey::ShareFetch => ShareFetchRequest::VERSIONS,
                    ApiKey::ShareAcknowledge => ShareAcknowledgeRequest::VERSIONS,
                    ApiKey::OffsetCommit => OffsetCommitRequest::VERSIONS,
                    ApiKey::TxnOffsetCommit => TxnOffsetCommitRequest::VERSIONS,
                    other => other.valid_versions(),
                };
                ApiVersion::default()
                    .with_api_key(key as i16)
                    .with_min_version(versions.min)
                    .with_max_version(versions.max)
            });
            let response = ApiVersionsResponse::default().with_api_keys(keys.collect());
            match self.header.client_id.as_deref() {
                Some(WITHOUT_MAJORITY) => {
                    response.with_unknown_tagged_field(NO_MAJORITY_TAG, Bytes::new())
                }
                _ => response,
            }
        })
    }
}

type Handler = dyn Fn(&MockRequest) -> Option<BytesMut> + Send + Sync;

/// A marker that makes the broker never respond.
pub(crate) fn never() -> BytesMut {
    BytesMut::new()
}

/// Brokers that respond through a handler. If the handler returns `None`, the connection is closed.
struct Mock(Arc<Handler>);

impl fmt::Debug for Mock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mock")
    }
}

impl Connector for Mock {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let port = address.rsplit(':').next().and_then(|it| it.parse().ok());
        let broker = port.unwrap_or(PORT) - PORT;
        let handler = self.0.clone();
        async move {
            let (client, server) = tokio::io::duplex(PIPE_BYTES);
            tokio::spawn(serve(server, broker, handler));
            Ok(Box::new(client) as Box<dyn ByteStream>)
        }
        .boxed()
    }
}

/// The port of broker 0.
const PORT: i32 = 9000;

async fn serve(mut stream: DuplexStream, broker: i32, handler: Arc<Handler>) {
    while let Ok(length) = stream.read_u32().await {
        let mut frame = vec![0; length as usize];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let mut body = Bytes::from(frame);
        let key = ApiKey::try_from((&body[..2]).get_i16()).expect("the API key is known");
        let header_version = key.request_header_version((&body[2..4]).get_i16());
        let header =
            RequestHeader::decode(&mut body, header_version).expect("the request header decodes");
        let incoming = MockRequest {
            broker,
            header,
            body,
        };
        if [FetchRequest::KEY, ShareFetchRequest::KEY].contains(&incoming.header.request_api_key) {
            tokio::time::sleep(POLL).await;
        }
        let Some(respond) = incoming.versions().or_else(|| handler(&incoming)) else {
            return;
        };
        if respond.is_empty() {
            return std::future::pending().await;
        }
        if stream.write_all(&respond).await.is_err() {
            return;
        }
    }
}

/// Returns a client configuration with short timeouts whose brokers respond through `handler`.
pub(crate) fn client(
    handler: impl Fn(&MockRequest) -> Option<BytesMut> + Send + Sync + 'static,
) -> ClientConfig {
    let ms = Duration::from_millis;
    ClientConfig::new(&format!("mock:{PORT}"))
        .with_connector(Arc::new(Mock(Arc::new(handler))))
        .with_call_timeout(CALL_TIMEOUT)
        .with_retry(RetryPolicy::exponential(ms(1), ms(5)))
}

/// Metadata for one topic whose partitions have these leaders among brokers 0 to 2.
pub(crate) fn cluster(topic: &'static str, leaders: &[Option<i32>]) -> MetadataResponse {
    let brokers = (0..3).map(|id| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(id))
            .with_host(StrBytes::from_static_str("mock"))
            .with_port(PORT + id)
    });
    let partitions = leaders.iter().zip(0..).map(|(leader, index)| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(leader.unwrap_or(-1)))
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_static_str(topic))))
        .with_topic_id(uuid::Uuid::from_u128(7))
        .with_partitions(partitions.collect());
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_topics(vec![topic])
}

/// A batch of one record at offset 0.
pub(crate) fn batch(value: &'static str) -> Bytes {
    let builder = BatchBuilder::new(&Record::new("t", value), 0, Vec::new());
    let closed = builder
        .close(Compression::None)
        .expect("an uncompressed batch closes");
    closed.seal(ProducerStamp::NONE)
}

/// Partitions with and without a leader.
pub(crate) fn partitions(has_leader: &[bool]) -> Vec<PartitionInfo> {
    let partitions = has_leader
        .iter()
        .zip(0..)
        .map(|(&has_leader, index)| PartitionInfo {
            index,
            leader: has_leader.then_some(1),
            leader_epoch: 0,
            replicas: vec![1],
            in_sync: vec![1],
            offline: Vec::new(),
        });
    partitions.collect()
}
