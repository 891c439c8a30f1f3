//! Share group requests (KIP-932), in every version.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{
    ApiKey, DeleteShareGroupOffsetsRequest, GroupId, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
};
use tidelog_proto_kafka::alter_share_group_offsets::{RequestPartition, RequestTopic};
use tidelog_proto_kafka::describe_share_group_offsets as described;
use tidelog_proto_kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;

use super::calls::{MISSING, TOPIC, code, ensure_codes, text};
use super::groups::wait_for_coordinator;

/// First version of DescribeShareGroupOffsets that reports lag.
const WITH_LAG: i16 = 1;

/// Sends the request for `api` and checks the response. Passes other APIs on to `transactions`.
pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    match api {
        ApiKey::ShareGroupHeartbeat => heartbeat(wire, version).await,
        ApiKey::ShareGroupDescribe => describe(wire, version).await,
        ApiKey::DescribeShareGroupOffsets => describe_offsets(wire, version).await,
        ApiKey::AlterShareGroupOffsets => alter_offsets(wire, version).await,
        ApiKey::DeleteShareGroupOffsets => delete_offsets(wire, version).await,
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
            super::share_records::call(wire, api, version).await
        }
        other => super::transactions::call(wire, other, version).await,
    }
}

/// Builds the heartbeat of a member that subscribes to `topic`. Only a joining member (epoch 0)
/// sends the subscription.
pub fn member(group: &str, id: &str, epoch: i32, topic: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text(id))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names((epoch == 0).then(|| vec![topic_name(topic)]))
}

/// Builds a request that resets an empty group's start offset to `start` in the given partitions.
pub fn reset_request(
    group: &str,
    topic: &str,
    partitions: &[i32],
    start: i64,
) -> AlterShareGroupOffsetsRequest {
    let partitions = partitions.iter().map(|index| RequestPartition {
        partition_index: *index,
        start_offset: start,
        ..RequestPartition::default()
    });
    AlterShareGroupOffsetsRequest {
        group_id: text(group),
        topics: vec![RequestTopic {
            topic_name: text(topic),
            partitions: partitions.collect(),
        }],
    }
}

/// Builds a request for the offsets of all partitions that the group uses.
pub fn all_offsets_request(group: &str) -> DescribeShareGroupOffsetsRequest {
    DescribeShareGroupOffsetsRequest {
        groups: vec![described::RequestGroup {
            group_id: text(group),
            topics: None,
        }],
    }
}

pub fn codes(altered: &AlterShareGroupOffsetsResponse) -> impl Iterator<Item = i16> {
    let partitions = altered.responses.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.map(|partition| partition.error_code);
    std::iter::once(altered.error_code).chain(partitions)
}

async fn heartbeat(wire: &mut Wire, version: i16) -> Result<()> {
    wait_for_coordinator(wire, "share").await?;
    let joined = wire.call(&member("share", "me", 0, TOPIC), version).await?;
    ensure_codes([joined.error_code], &[0])?;
    let epoch = joined.member_epoch;
    ensure!(epoch > 0 && joined.heartbeat_interval_ms == 5_000);
    ensure!(joined.assignment.is_some(), "{joined:?}");
    let heartbeat_response = wire
        .call(&member("share", "me", epoch, ""), version)
        .await?;
    ensure_codes([heartbeat_response.error_code], &[0])?;
    for (request, rejection) in [
        (
            member("share", "me", 99, ""),
            ResponseError::FencedMemberEpoch,
        ),
        (
            member("share", "nobody", 1, ""),
            ResponseError::UnknownMemberId,
        ),
        (member("none", "me", 1, ""), ResponseError::GroupIdNotFound),
        (member("", "me", 0, TOPIC), ResponseError::InvalidRequest),
        (member("share", "", 0, TOPIC), ResponseError::InvalidRequest),
        (
            member("share", "you", 0, TOPIC).with_subscribed_topic_names(None),
            ResponseError::InvalidRequest,
        ),
    ] {
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[code(rejection)])?;
    }
    Ok(())
}

async fn describe(wire: &mut Wire, version: i16) -> Result<()> {
    let groups = ["share", "none"].map(|group| GroupId(text(group)));
    let request = ShareGroupDescribeRequest::default()
        .with_group_ids(groups.into())
        .with_include_authorized_operations(true);
    let response = wire.call(&request, version).await?;
    let not_found = code(ResponseError::GroupIdNotFound);
    ensure_codes(
        response.groups.iter().map(|g| g.error_code),
        &[0, not_found],
    )?;
    let group = response.groups.iter().find(|g| g.error_code == 0);
    let group = group.context("group missing from the response")?;
    ensure!(&*group.group_state == "Stable" && &*group.assignor_name == "simple");
    let member = group.members.first().context("the group has no member")?;
    ensure!(&*member.member_id == "me" && member.subscribed_topic_names.len() == 1);
    Ok(())
}

async fn describe_offsets(wire: &mut Wire, version: i16) -> Result<()> {
    wait_for_coordinator(wire, "share-moved").await?;
    let moved = wire
        .call(&reset_request("share-moved", TOPIC, &[0], 1), 0)
        .await?;
    ensure_codes(codes(&moved), &[0, 0])?;
    let mut request = all_offsets_request("share-moved");
    request.groups.extend(all_offsets_request("none").groups);
    let named = described::RequestTopic {
        topic_name: text(MISSING),
        partitions: vec![3],
    };
    request.groups.push(described::RequestGroup {
        group_id: text("share-moved"),
        topics: Some(vec![named]),
    });
    let response = wire.call(&request, version).await?;
    ensure_codes(response.groups.iter().map(|g| g.error_code), &[0, 0, 0])?;
    let [all, none, missing] = &response.groups[..] else {
        anyhow::bail!("{response:?}");
    };
    let partitions = all.topics.iter().flat_map(|topic| &topic.partitions);
    let first = partitions.into_iter().find(|p| p.partition_index == 0);
    let first = first.context("partition missing from the response")?;
    ensure!(
        first.start_offset == 1 && first.error_code == 0,
        "{first:?}"
    );
    ensure!((first.lag >= 0) == (version >= WITH_LAG), "{first:?}");
    ensure!(none.topics.is_empty());
    ensure!(missing.topics[0].partitions[0].start_offset == -1);
    Ok(())
}

async fn alter_offsets(wire: &mut Wire, version: i16) -> Result<()> {
    let not_empty = code(ResponseError::NonEmptyGroup);
    let rejection = wire
        .call(&reset_request("share", TOPIC, &[0], 0), version)
        .await?;
    ensure_codes([rejection.error_code], &[not_empty])?;
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    let mut request = reset_request("share-moved", TOPIC, &[0, 9], 0);
    request
        .topics
        .extend(reset_request("", MISSING, &[0], 0).topics);
    let response = wire.call(&request, version).await?;
    ensure_codes(codes(&response), &[0, 0, unknown, unknown])
}

async fn delete_offsets(wire: &mut Wire, version: i16) -> Result<()> {
    let delete = |group: &str| {
        let topics = [TOPIC, MISSING].map(|topic| {
            DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic))
        });
        DeleteShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics.into())
    };
    for (group, rejection) in [
        ("share", ResponseError::NonEmptyGroup),
        ("none", ResponseError::GroupIdNotFound),
    ] {
        let response = wire.call(&delete(group), version).await?;
        ensure_codes([response.error_code], &[code(rejection)])?;
    }
    let response = wire.call(&delete("share-moved"), version).await?;
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    let topics = response.responses.iter().map(|topic| topic.error_code);
    ensure_codes(topics, &[0, unknown])?;
    // The offsets are already deleted.
    let response = wire.call(&delete("share-moved"), version).await?;
    let topics = response.responses.iter().map(|topic| topic.error_code);
    ensure_codes(topics, &[unknown, unknown])
}
