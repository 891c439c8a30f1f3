//! Requests to partition leaders that read or change a share group's state.

use super::Shares;
use crate::api_error::Refused;
use crate::peer_calls::{self, AskQueue, AskQueues, Offsets, PeerCall, QueueAsked, ToldQueue};
use crate::shares::{QueueRun, QueueStatus, ShareError};
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_kafka::DescribeShareGroupOffsetsResponse;
use tidelog_proto_kafka::describe_share_group_offsets as wire;
use tidelog_replication::BrokerId;
use tokio::time::Instant;

/// Timeout for one call to another broker.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// Total time to retry while leadership is moving.
const LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The response version in which descriptions are encoded between brokers.
const DESCRIPTION_VERSION: i16 = 1;

/// A leader's result for one partition.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Told {
    /// The offsets requested for redelivery that are no longer in the log.
    pub gone: Vec<i64>,
    /// Set if a description was requested.
    pub description: Option<wire::ResponsePartition>,
}

/// Sends the requests to the leaders of all partitions, and returns the results in order. Returns
/// within seconds, even if a partition has no leader.
pub async fn ask(
    shares: &Arc<Shares>,
    group: &str,
    partitions: Vec<AskQueue>,
) -> Vec<Result<Told, Refused>> {
    let give_up = Instant::now() + LIMIT;
    let mut told: Vec<Option<Result<Told, Refused>>> = vec![None; partitions.len()];
    loop {
        let mut by_leader: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (at, asked) in partitions.iter().enumerate() {
            if told[at].as_ref().is_none_or(is_passing) {
                match leader(shares, asked) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(at),
                    Err(error) => told[at] = Some(Err(Refused::new(error, error.to_string()))),
                }
            }
        }
        let calls = by_leader.into_iter().map(async |(leader, places)| {
            let asked = AskQueues {
                group: group.to_owned(),
                partitions: places.iter().map(|at| partitions[*at].clone()).collect(),
            };
            let answers = ask_at(shares, leader, asked).await;
            (places, answers)
        });
        for (places, answers) in join_all(calls).await {
            for (at, answer) in places.into_iter().zip(answers) {
                told[at] = Some(answer);
            }
        }
        let is_done = !told.iter().flatten().any(is_passing);
        if is_done || Instant::now() + RETRY_PAUSE >= give_up {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    told.into_iter().flatten().collect()
}

/// Whether the error is transient, so that a retry may reach another leader.
fn is_passing(told: &Result<Told, Refused>) -> bool {
    let error = told.as_ref().err().map(|refused| refused.error);
    matches!(
        error,
        Some(ResponseError::NotLeaderOrFollower | ResponseError::NetworkException)
    )
}

fn leader(shares: &Shares, asked: &AskQueue) -> Result<BrokerId, ResponseError> {
    let image = shares.cluster.metadata.load();
    let topic = image.topic(&asked.topic);
    let partition = topic.and_then(|topic| {
        let index = usize::try_from(asked.partition).ok()?;
        topic.partitions.get(index)
    });
    let partition = partition.ok_or(ResponseError::UnknownTopicOrPartition)?;
    let leader = shares.cluster.node.leader_of(partition.group);
    Ok(leader.ok_or(ResponseError::NotLeaderOrFollower)?.leader)
}

async fn ask_at(
    shares: &Arc<Shares>,
    leader: BrokerId,
    asked: AskQueues,
) -> Vec<Result<Told, Refused>> {
    let count = asked.partitions.len();
    let answers = if leader == shares.cluster.id {
        Ok(answer(shares, asked).await)
    } else {
        let call = PeerCall::AskQueues(asked);
        let reply = peer_calls::ask(&shares.cluster, leader, call, CALL_LIMIT).await;
        reply.map(|reply| reply.queues)
    };
    match answers {
        Ok(answers) if answers.len() == count => answers.into_iter().map(read).collect(),
        // A broker whose version has no queues returns no results.
        _ => {
            let error = ResponseError::NetworkException;
            vec![Err(Refused::new(error, "The partition leader did not respond.")); count]
        }
    }
}

fn read(told: ToldQueue) -> Result<Told, Refused> {
    peer_calls::outcome(told.code).map_err(|error| Refused::new(error, told.reason))?;
    let mut description = told.description;
    let described = (!description.is_empty())
        .then(|| DescribeShareGroupOffsetsResponse::decode(&mut description, DESCRIPTION_VERSION))
        .transpose()
        .map_err(|error| Refused::new(ResponseError::UnknownServerError, error.to_string()))?;
    let mut groups = described.map_or(Vec::new(), |described| described.groups);
    let topic = groups.pop().and_then(|mut group| group.topics.pop());
    Ok(Told {
        gone: told.gone,
        description: topic.and_then(|mut topic| topic.partitions.pop()),
    })
}

/// Handles the requests for the partitions that this broker leads.
pub async fn answer(shares: &Arc<Shares>, asked: AskQueues) -> Vec<ToldQueue> {
    let group = asked.group.as_str();
    let each = asked.partitions.into_iter().map(async |partition| {
        let told = answer_one(shares, group, partition).await;
        told.unwrap_or_else(|error| ToldQueue {
            code: i32::from(ResponseError::from(&error).code()),
            reason: error.to_string(),
            ..ToldQueue::default()
        })
    });
    join_all(each).await
}

async fn answer_one(
    shares: &Arc<Shares>,
    group: &str,
    asked: AskQueue,
) -> Result<ToldQueue, ShareError> {
    let index = asked.partition;
    let image = shares.cluster.metadata.load_full();
    let topic = crate::partitions::find::find_topic(&image, &asked.topic, None)?;
    let mut told = ToldQueue::default();
    match asked.asked {
        Some(QueueAsked::Describe(())) => {
            let queue = shares.find(&topic, index, group)?;
            let trouble = shares.dead_letters.trouble(topic.id, index, group);
            let status = queue.map(|queue| queue.status());
            told.description = written(description(index, status, trouble));
        }
        Some(QueueAsked::BeginAt(start)) => shares.begin_at(&topic, index, group, start).await?,
        Some(QueueAsked::OfferAgain(Offsets { offsets })) => {
            let queue = shares.open(&topic, index, group).await?;
            told.gone = queue.offer_again(&offsets).await?;
        }
        Some(QueueAsked::Forget(())) => shares.forget(&topic, index, group).await?,
        None => {
            let message = "this broker's version does not support the requested operation";
            return Err(ShareError::InvalidRequest(message.to_owned()));
        }
    }
    Ok(told)
}

fn written(partition: wire::ResponsePartition) -> Bytes {
    let topic = wire::ResponseTopic {
        partitions: vec![partition],
        ..wire::ResponseTopic::default()
    };
    let group = wire::ResponseGroup {
        topics: vec![topic],
        ..wire::ResponseGroup::default()
    };
    let response = DescribeShareGroupOffsetsResponse {
        groups: vec![group],
        ..DescribeShareGroupOffsetsResponse::default()
    };
    let mut bytes = BytesMut::new();
    match response.encode(&mut bytes, DESCRIPTION_VERSION) {
        Ok(()) => bytes.freeze(),
        Err(error) => {
            tracing::error!("cannot encode the description of a share partition: {error}");
            Bytes::new()
        }
    }
}

/// Without a `status`, the group has no state in the partition.
fn description(
    index: i32,
    status: Option<QueueStatus>,
    trouble: Option<String>,
) -> wire::ResponsePartition {
    let Some(status) = status else {
        return wire::ResponsePartition {
            partition_index: index,
            start_offset: -1,
            ..wire::ResponsePartition::default()
        };
    };
    let tally = status.tally;
    wire::ResponsePartition {
        partition_index: index,
        start_offset: status.start,
        leader_epoch: status.leader_epoch,
        lag: status.lag,
        queue: Some(wire::Queue {
            in_flight: count(status.in_flight),
            tried: count(status.tried),
            oldest_ms: status.oldest_ms.unwrap_or(-1),
            acknowledged: tally.acknowledged as i64,
            rejected: tally.rejected as i64,
            exhausted: tally.exhausted as i64,
            lost: tally.lost as i64,
            dead_letters: tally.dead_letters as i64,
            next_offset: status.next,
            dead: count(status.dead),
            trouble: trouble.map(StrBytes::from_string),
            records: status.runs.into_iter().map(records).collect(),
        }),
        ..wire::ResponsePartition::default()
    }
}

fn count(records: usize) -> i32 {
    i32::try_from(records).unwrap_or(i32::MAX)
}

fn records(run: QueueRun) -> wire::QueueRecords {
    wire::QueueRecords {
        first_offset: run.first,
        last_offset: run.last,
        deliveries: i32::from(run.deliveries),
        member_id: run.member.map(|id| StrBytes::from_string(id.to_string())),
        until_ms: run.until_ms.unwrap_or(-1),
    }
}
