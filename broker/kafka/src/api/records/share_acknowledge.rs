//! ShareAcknowledge (versions 1 and 2): acknowledges a share group member's records without
//! fetching more (KIP-932).

use super::share_acks::acknowledge;
use super::share_member::{LeaderRedirects, admit, lock_ms};
use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::text;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::DeferredAck;
use tidelog_broker_services::shares::sessions::{FIRST_EPOCH, LAST_EPOCH, Requester, SessionError};
use tidelog_proto_kafka::share_acknowledge::{PartitionData, ShareAcknowledgeTopicResponse};
use tidelog_proto_kafka::share_fetch::{LeaderIdAndEpoch, NodeEndpoint};
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

impl Layout for ShareAcknowledgeRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn handle(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
    _version: i16,
) -> ShareAcknowledgeResponse {
    let served = serve(context, request).await;
    served.unwrap_or_else(|rejection| ShareAcknowledgeResponse {
        error_code: rejection.error.code(),
        error_message: Some(text(rejection.message)),
        ..ShareAcknowledgeResponse::default()
    })
}

async fn serve(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ApiError> {
    let ids = (request.group_id.as_ref(), request.member_id.as_ref());
    let (group, member) = admit(context, ids.0, ids.1)?;
    let epoch = request.share_session_epoch;
    if epoch == FIRST_EPOCH {
        return Err(SessionError::WrongEpoch.into());
    }
    let shares = &context.broker.shares;
    let requester = Requester {
        group,
        member,
        connection: &context.session,
    };
    let session = shares.sessions.next(&requester, epoch, Vec::new(), &[])?;
    let acks = request.topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| {
            let partition_key = (topic.topic_id, partition.partition_index);
            (partition_key, partition.acknowledgement_batches)
        })
    });
    let acks = acks.collect();
    let (pending, unwritten) = acknowledge(context, &session, acks, request.is_renew_ack).await;
    unwritten.iter().for_each(DeferredAck::flush);
    let image = context.broker.cluster.metadata.load_full();
    let mut leaders = LeaderRedirects::new(context, &image);
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (partition_key, outcome) in pending {
        let rejection = outcome.await.err();
        let error_code = rejection
            .as_ref()
            .map_or(0, |rejection| rejection.error.code());
        let leader = leaders
            .redirect(partition_key, error_code)
            .unwrap_or_default();
        let data = PartitionData {
            partition_index: partition_key.1,
            error_code,
            error_message: rejection.map(|rejection| text(rejection.message)),
            current_leader: LeaderIdAndEpoch {
                leader_id: leader.0,
                leader_epoch: leader.1,
            },
        };
        match responses.last_mut() {
            Some(last) if last.topic_id == partition_key.0 => last.partitions.push(data),
            _ => responses.push(ShareAcknowledgeTopicResponse {
                topic_id: partition_key.0,
                partitions: vec![data],
            }),
        }
    }
    if epoch == LAST_EPOCH {
        shares.close_session(&session, request.is_rest_unseen).await;
    }
    let endpoints = leaders.endpoints().into_iter().map(|broker| NodeEndpoint {
        node_id: broker.id.0,
        host: text(broker.host),
        port: broker.port.into(),
        rack: broker.rack.map(text),
    });
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_ms(context, group),
        responses,
        node_endpoints: endpoints.collect(),
        ..ShareAcknowledgeResponse::default()
    })
}
