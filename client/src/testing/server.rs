//! Accepts connections, decodes their requests, and applies the injected faults.

use super::faults::{Api, Fault};
use super::state::{Outcome, Shared};
use super::{classic, records, shares, topics};
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, ProduceRequest, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareFetchRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Kafka's default of `socket.request.max.bytes`.
const REQUEST_BYTES_MAX: u32 = 100 << 20;

/// The latest version of each API that the brokers offer.
const VERSIONS: [(ApiKey, i16); 24] = [
    (ApiKey::ApiVersions, ApiVersionsResponse::VERSIONS.max),
    (ApiKey::Metadata, 12),
    (ApiKey::CreateTopics, 7),
    (ApiKey::DeleteTopics, 6),
    (ApiKey::IncrementalAlterConfigs, 1),
    (ApiKey::Produce, 13),
    (ApiKey::Fetch, 13),
    (ApiKey::ListOffsets, 7),
    (ApiKey::FindCoordinator, 4),
    (ApiKey::JoinGroup, 7),
    (ApiKey::SyncGroup, 5),
    (ApiKey::Heartbeat, 4),
    (ApiKey::LeaveGroup, 5),
    (ApiKey::ConsumerGroupHeartbeat, 1),
    (ApiKey::OffsetCommit, 10),
    (ApiKey::OffsetFetch, 9),
    (ApiKey::InitProducerId, 4),
    (ApiKey::AddPartitionsToTxn, 3),
    (ApiKey::AddOffsetsToTxn, 3),
    (ApiKey::TxnOffsetCommit, 3),
    (ApiKey::EndTxn, 3),
    (ApiKey::ShareGroupHeartbeat, 1),
    (ApiKey::ShareFetch, 2),
    (ApiKey::ShareAcknowledge, 2),
];

pub(super) async fn accept(listener: TcpListener, broker: i32, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let shared = shared.clone();
        let mut stopped = shared.stopped.subscribe();
        let stops = stopped.borrow().get(&broker).copied();
        if shared.lock().brokers[&broker].is_running {
            connections.spawn(async move {
                tokio::select! {
                    biased;
                    _ = stopped.wait_for(|now| now.get(&broker).copied() != stops) => {}
                    _ = serve(stream, broker, &shared) => {}
                }
            });
        }
    }
}

/// Responds to the requests in their order. Any failure closes the connection.
async fn serve(mut stream: TcpStream, broker: i32, shared: &Shared) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    loop {
        let length = stream.read_u32().await.ok()?;
        let mut frame =
            vec![0; Some(length).filter(|it| (4..=REQUEST_BYTES_MAX).contains(it))? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let request = Incoming::parse(frame.into())?;
        let fault = request.take_fault(shared);
        let mut injected = Ok(());
        match fault {
            Some((_, Fault::Disconnect)) => return None,
            Some((_, Fault::Delay(time))) => tokio::time::sleep(time).await,
            Some((_, Fault::Error(code))) => injected = Err(code),
            Some((_, Fault::LostResponse)) | None => {}
        }
        let response = request
            .respond(shared, broker, injected, fault.map(|it| it.0))
            .await?;
        if let Some((_, Fault::LostResponse)) = fault {
            return None;
        }
        stream.write_all(&response).await.ok()?;
    }
}

struct Incoming {
    key: ApiKey,
    header: RequestHeader,
    body: Bytes,
}

impl Incoming {
    fn parse(mut body: Bytes) -> Option<Incoming> {
        let key = ApiKey::try_from((&body[..2]).get_i16()).ok()?;
        let version = (&body[2..4]).get_i16();
        if !versions(key)?.contains(&version) {
            return None;
        }
        let header = RequestHeader::decode(&mut body, key.request_header_version(version)).ok()?;
        Some(Incoming { key, header, body })
    }

    fn decode<R: Decodable>(&self) -> Option<R> {
        R::decode(&mut self.body.clone(), self.header.request_api_version).ok()
    }

    fn encode<R: Encodable + HeaderVersion>(&self, response: &R) -> Option<BytesMut> {
        let version = self.header.request_api_version;
        let mut frame = BytesMut::from(&[0; 4][..]);
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        header.encode(&mut frame, R::header_version(version)).ok()?;
        response.encode(&mut frame, version).ok()?;
        let length = u32::try_from(frame.len() - 4).ok()?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Some(frame)
    }

    fn take_fault(&self, shared: &Shared) -> Option<(Api, Fault)> {
        let acknowledges = match self.key {
            ApiKey::ShareAcknowledge => {
                !self.decode::<ShareAcknowledgeRequest>()?.topics.is_empty()
            }
            ApiKey::ShareFetch => {
                let mut partitions = self
                    .decode::<ShareFetchRequest>()?
                    .topics
                    .into_iter()
                    .flat_map(|it| it.partitions);
                partitions.any(|it| !it.acknowledgement_batches.is_empty())
            }
            _ => false,
        };
        let apis = [acknowledges.then_some(Api::Acknowledge), Api::of(self.key)];
        apis.into_iter()
            .flatten()
            .find_map(|api| Some((api, shared.lock().faults.take(api)?)))
    }

    /// `injected` is the error for the part of the request that belongs to `api`.
    async fn respond(
        &self,
        shared: &Shared,
        broker: i32,
        injected: Outcome,
        api: Option<Api>,
    ) -> Option<BytesMut> {
        macro_rules! at_once {
            ($handler:ident $(, $argument:expr)*) => {{
                let request = self.decode()?;
                self.encode(&shared.change(|state| state.$handler(request $(, $argument)*)))
            }};
        }
        match self.key {
            ApiKey::ApiVersions => self.encode(&api_versions()),
            ApiKey::Metadata => at_once!(metadata, injected),
            ApiKey::CreateTopics => at_once!(create_topics),
            ApiKey::DeleteTopics => at_once!(delete_topics),
            ApiKey::IncrementalAlterConfigs => self.encode(&topics::alter_configs(self.decode()?)),
            ApiKey::Produce => {
                let has_response = self.decode::<ProduceRequest>()?.acks != 0;
                at_once!(produce, injected)
                    .map(|frame| if has_response { frame } else { BytesMut::new() })
            }
            ApiKey::Fetch => self.encode(&records::fetch(shared, self.decode()?, injected).await),
            ApiKey::ListOffsets => at_once!(list_offsets, injected),
            ApiKey::FindCoordinator => at_once!(find_coordinator),
            ApiKey::JoinGroup => {
                self.encode(&classic::join(shared, self.decode()?, injected).await)
            }
            ApiKey::SyncGroup => self.encode(&classic::sync(shared, self.decode()?).await),
            ApiKey::Heartbeat => at_once!(classic_heartbeat, injected),
            ApiKey::LeaveGroup => at_once!(leave_group),
            ApiKey::ConsumerGroupHeartbeat => at_once!(consumer_heartbeat, injected),
            ApiKey::OffsetCommit => at_once!(commit_offsets, injected),
            ApiKey::OffsetFetch => at_once!(fetch_offsets),
            ApiKey::InitProducerId => at_once!(init_producer_id, injected),
            ApiKey::AddPartitionsToTxn => at_once!(add_partitions),
            ApiKey::AddOffsetsToTxn => at_once!(add_offsets),
            ApiKey::TxnOffsetCommit => at_once!(commit_in_transaction, injected),
            ApiKey::EndTxn => at_once!(end_transaction, injected),
            ApiKey::ShareGroupHeartbeat => at_once!(share_heartbeat, injected),
            ApiKey::ShareFetch => {
                let (fetch, acks) = if api == Some(Api::Fetch) {
                    (injected, Ok(()))
                } else {
                    (Ok(()), injected)
                };
                self.encode(&shares::fetch(shared, broker, self.decode()?, fetch, acks).await)
            }
            ApiKey::ShareAcknowledge => at_once!(share_acknowledge, broker, injected),
            _ => None,
        }
    }
}

fn versions(key: ApiKey) -> Option<RangeInclusive<i16>> {
    let (_, latest) = VERSIONS.into_iter().find(|(offered, _)| *offered == key)?;
    Some(match key {
        ApiKey::ApiVersions => 0..=latest,
        // Transactions of version 1 need this version.
        ApiKey::Produce => 11..=latest,
        // A client that knows no ID of a topic commits by its name.
        ApiKey::OffsetCommit => 9..=latest,
        _ => latest..=latest,
    })
}

fn api_versions() -> ApiVersionsResponse {
    let keys = ApiKey::iter().filter_map(|key| {
        let (min, max) = versions(key)?.into_inner();
        Some(
            ApiVersion::default()
                .with_api_key(key as i16)
                .with_min_version(min)
                .with_max_version(max),
        )
    });
    ApiVersionsResponse::default().with_api_keys(keys.collect())
}
