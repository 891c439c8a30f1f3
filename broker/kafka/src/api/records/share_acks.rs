//! Acknowledgement handling shared by ShareFetch and ShareAcknowledge.

use super::share_member::{ReadableTopics, to_api_error};
use crate::api::context::RequestContext;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::shares::sessions::{ShareSession, TopicIdPartition};
use tidelog_broker_services::shares::{
    AcknowledgeType, Acknowledgement, COMMIT_TIMEOUT, DeferredAck, ShareError, Shares,
};
use tidelog_proto_kafka::share_fetch::AcknowledgementBatch;
use tokio::time::{Instant, timeout_at};

/// The outcome of one partition's acknowledgements, available once they are committed.
pub type Pending = (TopicIdPartition, BoxFuture<'static, Result<(), ApiError>>);

/// Applies acknowledgements, partition by partition. They are in effect when this returns, and
/// committed when the returned futures complete, which requires writing each [`DeferredAck`] first.
/// An error leaves all records of that partition unchanged.
pub async fn acknowledge(
    context: &RequestContext,
    session: &ShareSession,
    acks: Vec<(TopicIdPartition, Vec<AcknowledgementBatch>)>,
    is_renewal: bool,
) -> (Vec<Pending>, Vec<DeferredAck>) {
    let image = context.broker.cluster.metadata.load_full();
    let mut readable = ReadableTopics::new(context, &image);
    let mut pending = Vec::with_capacity(acks.len());
    let mut all_unwritten = Vec::new();
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    for (partition_key, batches) in acks {
        let checked = readable.check(partition_key.0);
        let checked = checked.and_then(|()| parse_batches(&batches, is_renewal));
        let outcome: BoxFuture<'static, _> = match checked {
            Ok(all) if all.is_empty() => Box::pin(std::future::ready(Ok(()))),
            Ok(all) => {
                let (acknowledged, unwritten) =
                    apply(&context.broker.shares, session, partition_key, all).await;
                all_unwritten.extend(unwritten);
                Box::pin(async move {
                    // Bound the wait, because the response also has records of other partitions
                    // whose locks are running.
                    let acknowledged = timeout_at(deadline, acknowledged).await;
                    let acknowledged = acknowledged.unwrap_or(Err(ShareError::Lost));
                    acknowledged.map_err(|error| to_api_error(&error))
                })
            }
            Err(rejected) => Box::pin(std::future::ready(Err(rejected))),
        };
        pending.push((partition_key, outcome));
    }
    (pending, all_unwritten)
}

async fn apply(
    shares: &Arc<Shares>,
    session: &ShareSession,
    key: TopicIdPartition,
    all: Vec<Acknowledgement>,
) -> (
    BoxFuture<'static, Result<(), ShareError>>,
    Option<DeferredAck>,
) {
    if let Some(queue) = shares.queue_of(session.group(), key) {
        return (shares.acknowledge_queued(session, queue, all), None);
    }
    let error = match shares.initialized_partition(key, session.group()).await {
        Ok(Some(partition)) => return partition.acknowledge_deferred(session.member(), &all),
        Ok(None) => {
            let reason = "the group has not fetched any records from this partition";
            ShareError::InvalidState(reason.to_owned())
        }
        Err(error) => error,
    };
    (Box::pin(std::future::ready(Err(error))), None)
}

/// Validates one partition's acknowledgements as Kafka does: batches are in offset order, each with
/// one type for all its records or one type per record.
fn parse_batches(
    batches: &[AcknowledgementBatch],
    is_renewal: bool,
) -> Result<Vec<Acknowledgement>, ApiError> {
    let invalid = |reason: &str| ApiError::new(ResponseError::InvalidRequest, reason);
    let mut next = 0;
    let each = batches.iter().map(|batch| {
        let (first, last) = (batch.first_offset, batch.last_offset);
        if first < next || last < first {
            return Err(invalid("Acknowledgement batches must be in offset order."));
        }
        next = last.saturating_add(1);
        let acks = &batch.acknowledge_types;
        if acks.is_empty() || (acks.len() > 1 && last - first != acks.len() as i64 - 1) {
            let reason = "A batch must have one acknowledgement type, or one for each record.";
            return Err(invalid(reason));
        }
        let types = acks.iter().map(|acks| match acks {
            0 => Ok(AcknowledgeType::Gap),
            1 => Ok(AcknowledgeType::Accept),
            2 => Ok(AcknowledgeType::Release),
            3 => Ok(AcknowledgeType::Reject),
            4 if is_renewal => Ok(AcknowledgeType::Renew),
            4 => Err(invalid("Renew acknowledgements require IsRenewAck.")),
            _ => Err(invalid("Unknown acknowledgement type.")),
        });
        Ok(Acknowledgement {
            first,
            last,
            types: types.collect::<Result<_, _>>()?,
        })
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(first_offset: i64, last_offset: i64, types: &[i8]) -> AcknowledgementBatch {
        AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        }
    }

    #[test]
    fn acknowledgements_are_validated_as_in_kafka() {
        let is_valid = |batches: &[AcknowledgementBatch]| parse_batches(batches, false).is_ok();
        assert!(is_valid(&[]));
        assert!(is_valid(&[batch(0, 2, &[1]), batch(3, 5, &[0, 2, 3])]));
        assert!(is_valid(&[batch(7, i64::MAX, &[1])]));
        let rejected = [
            vec![batch(2, 1, &[1])],
            vec![batch(-1, 1, &[1])],
            vec![batch(4, 5, &[1]), batch(0, 1, &[1])],
            vec![batch(0, 2, &[1]), batch(2, 3, &[1])],
            vec![batch(0, 2, &[])],
            vec![batch(0, 2, &[1, 1])],
            vec![batch(0, 2, &[1, 1, 1, 1])],
            vec![batch(0, 0, &[-1])],
            vec![batch(0, 0, &[5])],
            vec![batch(0, 0, &[4])],
        ];
        for batches in rejected {
            let error = parse_batches(&batches, false).expect_err("rejected").error;
            assert_eq!(error, ResponseError::InvalidRequest, "{batches:?}");
        }
        let renewed = parse_batches(&[batch(0, 1, &[4, 1])], true).expect("a renewal");
        let types = [AcknowledgeType::Renew, AcknowledgeType::Accept];
        assert_eq!(renewed[0].types, types);
    }
}
