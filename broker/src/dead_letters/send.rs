//! Dead letters on their way into the topic's partition, which another broker may lead.

use crate::metadata::Topic;
use crate::partitions::find::PartitionError;
use crate::peer_calls::{self, AppendLetters, PeerCall, Told};
use crate::produce::Appender;
use crate::produce::{ProduceError, Producing, RequestBudget};
use crate::shares::dead_letters::topic;
use crate::shares::dead_letters::topic::Trouble;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::batch::BatchError;
use tokio::time::timeout;

/// Largest batch, whatever the topic allows: it is sent to another broker in one piece.
pub const BYTES_MAX: usize = 32 << 20;
/// How long the partition's leader may need.
const CALL_LIMIT: Duration = Duration::from_secs(30);

/// Appends a batch to a partition of `topic`, wherever that is led. After an error it may be there
/// all the same.
///
/// # Errors
/// Why it is not, in words; its code is `MESSAGE_TOO_LARGE` where another try changes nothing.
pub async fn append(
    appender: &Arc<Appender>,
    topic: &Topic,
    partition: usize,
    records: Bytes,
) -> Result<(), (ResponseError, String)> {
    let cluster = &appender.cluster;
    let too_large = ResponseError::MessageTooLarge;
    if records.len() > BYTES_MAX {
        let reason = format!("it has {} bytes, the limit is {BYTES_MAX}", records.len());
        return Err((too_large, reason));
    }
    let leader = cluster.node.leader_of(topic.partitions[partition].group);
    let leader = leader.ok_or_else(|| {
        let reason = format!("partition {partition} has no leader");
        (ResponseError::LeaderNotAvailable, reason)
    })?;
    let letters = AppendLetters {
        topic: topic.name.clone(),
        partition: partition as i32,
        records,
    };
    let told = if leader.leader == cluster.id {
        let told = timeout(CALL_LIMIT, append_here(appender, letters)).await;
        told.map_err(|_| {
            let reason = format!("partition {partition} has not stored them in {CALL_LIMIT:?}");
            (ResponseError::RequestTimedOut, reason)
        })?
    } else {
        let call = PeerCall::AppendLetters(letters);
        let to = leader.leader;
        let reply = peer_calls::ask(cluster, to, call, CALL_LIMIT).await;
        let reply = reply.map_err(|error| (error, format!("broker {to} cannot be reached")))?;
        reply.told.ok_or_else(|| {
            let reason = format!("broker {to} takes no dead letters yet: upgrade it");
            (ResponseError::UnsupportedVersion, reason)
        })?
    };
    match i16::try_from(told.code).map(ResponseError::try_from_code) {
        Ok(None) => Ok(()),
        Ok(Some(error)) => Err((error, told.reason)),
        Err(_) => Err((ResponseError::UnknownServerError, told.reason)),
    }
}

/// Appends a batch to a partition that this broker leads. It has the last word on whether the topic
/// takes dead letters.
pub async fn append_here(appender: &Arc<Appender>, letters: AppendLetters) -> Told {
    let refused = |error: ResponseError, reason: String| Told {
        code: error.code().into(),
        reason,
        ..Told::default()
    };
    let topic = match topic::check(&appender.cluster, &letters.topic) {
        Ok(topic) => topic,
        Err(trouble) => return refused(code_of(&trouble), trouble.to_string()),
    };
    let appending = {
        let mut producing = Producing {
            appender,
            in_sync: true,
            without_codec: None,
            transaction: None,
            trace: None,
            budget: RequestBudget::default(),
        };
        let config = appender.cluster.settings().topic(&topic);
        producing.append(&topic, &config, letters.partition, Some(letters.records))
    };
    let outcome = match appending {
        Ok(appending) => appending.outcome().await,
        Err(error) => Err(error),
    };
    match outcome {
        Ok(_) => Told::default(),
        Err(error) => {
            let code = match &error {
                ProduceError::Batch(
                    BatchError::TooLarge { .. } | BatchError::DecompressedTooLarge { .. },
                ) => ResponseError::MessageTooLarge,
                ProduceError::Partition(PartitionError::NotHere) => {
                    ResponseError::NotLeaderOrFollower
                }
                _ => ResponseError::UnknownServerError,
            };
            refused(code, error.to_string())
        }
    }
}

fn code_of(trouble: &Trouble) -> ResponseError {
    match trouble {
        Trouble::Missing(_) => ResponseError::UnknownTopicOrPartition,
        _ => ResponseError::TopicAuthorizationFailed,
    }
}
