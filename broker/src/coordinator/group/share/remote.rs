//! Asks the coordinator of a share group, wherever it is.

use super::topics::{TopicsAsked, UsedTopic};
use crate::api_error::Refused;
use crate::coordinator::Coordinator;
use crate::coordinator::group::{Answer, GroupShard, Request};
use crate::coordinator::topic::partition_for;
use crate::coordinator::transaction::remote::Retry;
use crate::peer_calls::{self, PeerCall, ToldTopic, UseTopic};
use crate::topic_name::CONSUMER_OFFSETS;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How long one call to another broker may take,
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// and all of them, while the coordinator moves.
const LIMIT: Duration = Duration::from_secs(5);

/// Whether a partition in which `group` has not begun was created after the group subscribed to
/// its topic. Then the group begins at 0 there: what was written before anybody came for it is
/// for the group, too. Notes that the group uses the topic.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND` when the name is that of another kind of group; others will pass.
pub async fn begins_at_zero(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
    partition: i32,
) -> Result<bool, ResponseError> {
    let mut retry = Retry::until(Instant::now() + LIMIT);
    loop {
        match use_topic(groups, group, topic).await {
            Ok(first_partitions) => return Ok(partition >= first_partitions),
            Err(error) if retry.after(error).await => {}
            Err(error) => return Err(error),
        }
    }
}

/// How many partitions the topic had when the group came to it, which may be just now.
async fn use_topic(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
) -> Result<i32, ResponseError> {
    let cluster = &groups.cluster;
    let leader = {
        let image = cluster.metadata.load();
        let offsets = image.topic(CONSUMER_OFFSETS);
        let offsets = offsets.ok_or(ResponseError::CoordinatorNotAvailable)?;
        let index = partition_for(group, offsets.partitions.len());
        let leader = cluster.node.leader_of(offsets.partitions[index].group);
        leader.ok_or(ResponseError::CoordinatorNotAvailable)?.leader
    };
    if leader == cluster.id {
        return use_topic_here(groups, group, topic).await;
    }
    let call = PeerCall::UseTopic(UseTopic {
        group: group.to_owned(),
        topic: topic.as_bytes().to_vec(),
    });
    let reply = peer_calls::ask(cluster, leader, call, CALL_LIMIT).await?;
    let told = reply.topic.ok_or(ResponseError::NetworkException)?;
    peer_calls::outcome(told.code)?;
    Ok(told.first_partitions)
}

/// As [`use_topic`], when this broker is the coordinator.
async fn use_topic_here(
    groups: &Coordinator<GroupShard>,
    group: &str,
    topic: Uuid,
) -> Result<i32, ResponseError> {
    let asked = TopicsAsked::Read(vec![topic]);
    let topics = ask_here(groups, group, asked).await;
    let topics = topics.map_err(|refused| refused.error)?;
    // A coordinator that has not heard of the topic is asked again.
    let used = topics.get(&topic);
    Ok(used
        .ok_or(ResponseError::CoordinatorNotAvailable)?
        .first_partitions)
}

/// Asks a share group that this broker coordinates about its topics.
///
/// # Errors
/// Why it does not do it, or that this broker is not its coordinator.
pub async fn ask_here(
    groups: &Coordinator<GroupShard>,
    group: &str,
    asked: TopicsAsked,
) -> Result<BTreeMap<Uuid, UsedTopic>, Refused> {
    let request = Request::ShareTopics {
        group: group.to_owned(),
        asked,
    };
    let error = match groups.call(group, request).await {
        Ok(Answer::ShareTopics(topics)) => return topics,
        Ok(_) => ResponseError::UnknownServerError,
        Err(unavailable) => unavailable.error(),
    };
    Err(Refused::new(error, error.to_string()))
}

/// Answers another broker's call.
pub async fn answer(groups: &Coordinator<GroupShard>, used: UseTopic) -> ToldTopic {
    let told = match Uuid::from_slice(&used.topic) {
        Ok(topic) => use_topic_here(groups, &used.group, topic).await,
        Err(_) => Err(ResponseError::InvalidRequest),
    };
    match told {
        Ok(first_partitions) => ToldTopic {
            code: 0,
            first_partitions,
        },
        Err(error) => ToldTopic {
            code: i32::from(error.code()),
            first_partitions: 0,
        },
    }
}
