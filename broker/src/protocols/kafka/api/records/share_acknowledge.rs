//! ShareAcknowledge (versions 1 and 2): acknowledges a share group member's records without
//! fetching more (KIP-932).

use super::share_acks::acknowledge;
use super::share_member::{Leaders, admit, lock_ms};
use crate::api_error::Refused;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{Layout, Shape};
use crate::protocols::kafka::wire::text::text;
use crate::shares::Unwritten;
use crate::shares::sessions::{Asker, FIRST_EPOCH, LAST_EPOCH, SessionError};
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
    served.unwrap_or_else(|refused| ShareAcknowledgeResponse {
        error_code: refused.error.code(),
        error_message: Some(text(refused.message)),
        ..ShareAcknowledgeResponse::default()
    })
}

async fn serve(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Refused> {
    let ids = (request.group_id.as_ref(), request.member_id.as_ref());
    let (group, member) = admit(context, ids.0, ids.1)?;
    let epoch = request.share_session_epoch;
    if epoch == FIRST_EPOCH {
        return Err(SessionError::WrongEpoch.into());
    }
    let shares = &context.broker.shares;
    let asker = Asker {
        group,
        member,
        connection: &context.session,
    };
    let session = shares.sessions.next(&asker, epoch, Vec::new(), &[])?;
    let said = request.topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| {
            let place = (topic.topic_id, partition.partition_index);
            (place, partition.acknowledgement_batches)
        })
    });
    let said = said.collect();
    let (pending, unwritten) = acknowledge(context, &session, said, request.is_renew_ack).await;
    unwritten.iter().for_each(Unwritten::write);
    let image = context.broker.cluster.metadata.load_full();
    let mut leaders = Leaders::new(context, &image);
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (place, outcome) in pending {
        let refused = outcome.await.err();
        let error_code = refused.as_ref().map_or(0, |refused| refused.error.code());
        let leader = leaders.instead(place, error_code).unwrap_or_default();
        let told = PartitionData {
            partition_index: place.1,
            error_code,
            error_message: refused.map(|refused| text(refused.message)),
            current_leader: LeaderIdAndEpoch {
                leader_id: leader.0,
                leader_epoch: leader.1,
            },
        };
        match responses.last_mut() {
            Some(last) if last.topic_id == place.0 => last.partitions.push(told),
            _ => responses.push(ShareAcknowledgeTopicResponse {
                topic_id: place.0,
                partitions: vec![told],
            }),
        }
    }
    if epoch == LAST_EPOCH {
        shares.close_session(&session).await;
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
