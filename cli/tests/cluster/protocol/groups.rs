//! Classic group and offset requests, in every version.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::*;
use tidelog_proto_kafka::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use tidelog_proto_kafka::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use tidelog_proto_kafka::{DeleteGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{group, wait};
use uuid::Uuid;

use super::calls::{LEADER_LIMIT, MISSING, TOPIC, code, ensure_codes, text, topic_id};

/// A member of a generation.
struct Joined {
    member: String,
    generation: i32,
}

fn group_id(name: &str) -> GroupId {
    GroupId(text(name))
}

/// Sends the request for `api` and checks the response. Passes other APIs on to `consumer_groups`.
pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    match api {
        ApiKey::FindCoordinator => find_coordinator(wire, version).await,
        ApiKey::JoinGroup => join_group(wire, version).await,
        ApiKey::SyncGroup => sync_group(wire, version).await,
        ApiKey::Heartbeat => heartbeat(wire, version).await,
        ApiKey::LeaveGroup => leave_group(wire, version).await,
        ApiKey::OffsetCommit => offset_commit(wire, version).await,
        ApiKey::OffsetFetch => offset_fetch(wire, version).await,
        ApiKey::OffsetDelete => offset_delete(wire, version).await,
        ApiKey::DescribeGroups => describe_groups(wire, version).await,
        ApiKey::ListGroups => list_groups(wire, version).await,
        ApiKey::DeleteGroups => delete_groups(wire, version).await,
        other => super::consumer_groups::call(wire, other, version).await,
    }
}

/// Waits until the group's coordinator serves requests. The first call creates the offsets topic.
pub async fn wait_for_coordinator(wire: &mut Wire, group: &str) -> Result<()> {
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
    let fetch = OffsetFetchRequest {
        group_id: text(group),
        ..OffsetFetchRequest::default()
    };
    wait::until("a coordinator", LEADER_LIMIT, async || {
        let found = wire.call(&find, 4).await?;
        if found.coordinators[0].error_code != 0 {
            return Ok(None);
        }
        let fetched = wire.call(&fetch, 5).await?;
        Ok((fetched.error_code == 0).then_some(()))
    })
    .await
}

async fn find_coordinator(wire: &mut Wire, version: i16) -> Result<()> {
    wait_for_coordinator(wire, "found").await?;
    // The group and transaction key types are accepted, and an unknown type is rejected.
    let kinds: &[(i8, i16)] = match version {
        0 => &[(0, 0)],
        _ => &[(0, 0), (1, 0), (7, 42)],
    };
    for (kind, expected) in kinds {
        let request = FindCoordinatorRequest::default();
        let request = match version {
            0 => request.with_key(text("found")),
            1..4 => request.with_key(text("found")).with_key_type(*kind),
            _ => request
                .with_key_type(*kind)
                .with_coordinator_keys(vec![text("found"), text("other")]),
        };
        wait::until("the coordinators", LEADER_LIMIT, async || {
            let response = wire.call(&request, version).await?;
            let (codes, nodes): (Vec<_>, Vec<_>) = if version < 4 {
                (vec![response.error_code], vec![response.node_id.0])
            } else {
                ensure!(response.coordinators[1].key == text("other"));
                let each = response.coordinators.iter();
                each.map(|c| (c.error_code, c.node_id.0)).unzip()
            };
            if codes.contains(&code(ResponseError::CoordinatorNotAvailable)) {
                return Ok(None);
            }
            ensure_codes(codes.clone(), &vec![*expected; codes.len()])?;
            ensure!(nodes.iter().all(|n| (*n >= 0) == (*expected == 0)));
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

/// A consumer's subscription to the sample topic, in version 0 of Kafka's format.
fn subscription() -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, TOPIC.len() as u8];
    bytes.extend(TOPIC.as_bytes());
    bytes.extend([0xff; 4]);
    bytes.into()
}

fn join_request(group: &str, member: &str, version: i16) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(subscription());
    let request = JoinGroupRequest::default()
        .with_group_id(group_id(group))
        .with_session_timeout_ms(30_000)
        .with_member_id(text(member))
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    match version {
        0 => request,
        _ => request.with_rebalance_timeout_ms(60_000),
    }
}

/// Joins as the only member.
async fn join(wire: &mut Wire, group: &str, version: i16) -> Result<Joined> {
    wait_for_coordinator(wire, group).await?;
    let mut response = wire
        .call(&join_request(group, "", version), version)
        .await?;
    if version >= 4 {
        let required = code(ResponseError::MemberIdRequired);
        ensure_codes([response.error_code], &[required])?;
        ensure!(response.generation_id == -1 && response.members.is_empty());
        let again = join_request(group, &response.member_id, version);
        response = wire.call(&again, version).await?;
    }
    ensure_codes([response.error_code], &[0])?;
    ensure!(response.leader == response.member_id && response.members.len() == 1);
    ensure!(response.members[0].metadata == subscription());
    ensure!(response.protocol_name == Some(text("range")));
    ensure!((response.protocol_type == Some(text("consumer"))) == (version >= 7));
    ensure!(!response.skip_assignment);
    Ok(Joined {
        member: response.member_id.to_string(),
        generation: response.generation_id,
    })
}

async fn join_group(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("join-{version}");
    let joined = join(wire, &group, version).await?;
    ensure!(joined.generation == 1);
    let unknown = join_request(&group, "nobody", version);
    let short = join_request(&group, "", version).with_session_timeout_ms(1);
    let none = join_request("", "", version);
    let mut other = join_request(&group, "", version);
    other.protocol_type = text("connect");
    for (request, expected) in [
        (unknown, ResponseError::UnknownMemberId),
        (short, ResponseError::InvalidSessionTimeout),
        (none, ResponseError::InvalidGroupId),
        (other, ResponseError::InconsistentGroupProtocol),
    ] {
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[code(expected)])?;
    }
    Ok(())
}

fn sync_request(group: &str, joined: &Joined) -> SyncGroupRequest {
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(text(joined.member.clone()))
        .with_assignment(Bytes::from_static(b"yours"));
    SyncGroupRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id(joined.generation)
        .with_member_id(text(joined.member.clone()))
        .with_assignments(vec![assignment])
}

/// Joins and syncs as the only member.
async fn join_and_sync(wire: &mut Wire, group: &str) -> Result<Joined> {
    let joined = join(wire, group, 5).await?;
    let response = wire.call(&sync_request(group, &joined), 3).await?;
    ensure_codes([response.error_code], &[0])?;
    Ok(joined)
}

async fn sync_group(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("sync-{version}");
    let joined = join(wire, &group, 5).await?;
    let mut request = sync_request(&group, &joined);
    if version >= 5 {
        // The request must name the protocol that the coordinator selected.
        let inconsistent = code(ResponseError::InconsistentGroupProtocol);
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[inconsistent])?;
        request.protocol_type = Some(text("consumer"));
        request.protocol_name = Some(text("other"));
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[inconsistent])?;
        request.protocol_name = Some(text("range"));
    }
    let stale = request.clone().with_generation_id(9);
    let response = wire.call(&stale, version).await?;
    let illegal = code(ResponseError::IllegalGeneration);
    ensure_codes([response.error_code], &[illegal])?;
    // The second request finds the group already stable.
    for _ in 0..2 {
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[0])?;
        ensure!(&response.assignment[..] == b"yours");
        ensure!((response.protocol_name == Some(text("range"))) == (version >= 5));
    }
    Ok(())
}

async fn heartbeat(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("heartbeat-{version}");
    let joined = join_and_sync(wire, &group).await?;
    let request = |group: &str, generation, member: &str| {
        HeartbeatRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id(generation)
            .with_member_id(text(member))
    };
    let generation = joined.generation;
    let mut cases = vec![
        (request(&group, generation, &joined.member), 0),
        (
            request(&group, generation, "nobody"),
            code(ResponseError::UnknownMemberId),
        ),
        (
            request(&group, generation + 1, &joined.member),
            code(ResponseError::IllegalGeneration),
        ),
        (
            request("no-such-group", generation, &joined.member),
            code(ResponseError::UnknownMemberId),
        ),
    ];
    if version >= 3 {
        let instance = request(&group, generation, &joined.member)
            .with_group_instance_id(Some(text("static")));
        cases.push((instance, code(ResponseError::UnknownMemberId)));
    }
    for (request, expected) in cases {
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[expected])?;
    }
    Ok(())
}

async fn leave_group(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("leave-{version}");
    let joined = join_and_sync(wire, &group).await?;
    let unknown = code(ResponseError::UnknownMemberId);
    if version < 3 {
        let request = LeaveGroupRequest::default()
            .with_group_id(group_id(&group))
            .with_member_id(text(joined.member));
        for expected in [0, unknown] {
            let response = wire.call(&request, version).await?;
            ensure_codes([response.error_code], &[expected])?;
        }
        return Ok(());
    }
    let leaving = |member: &str| MemberIdentity::default().with_member_id(text(member));
    let request = LeaveGroupRequest::default()
        .with_group_id(group_id(&group))
        .with_members(vec![leaving("nobody"), leaving(&joined.member)]);
    let response = wire.call(&request, version).await?;
    ensure_codes([response.error_code], &[0])?;
    ensure_codes(response.members.iter().map(|m| m.error_code), &[unknown, 0])
}

/// A topic's name and ID. Each request version serializes only one of them.
type TopicRef<'a> = (&'a str, Uuid);

/// A topic that does not exist.
const ABSENT: TopicRef<'static> = (MISSING, Uuid::from_u128(5));

/// Index, offset and metadata of partitions.
type Committed<'a> = [(i32, i64, &'a str)];

fn commit_request(
    (group, generation, member): (&str, i32, &str),
    topics: &[(TopicRef<'_>, &Committed<'_>)],
) -> OffsetCommitRequest {
    let topics = topics.iter().map(|((name, topic_id), partitions)| {
        let partitions =
            partitions
                .iter()
                .map(|(index, offset, metadata)| OffsetCommitRequestPartition {
                    partition_index: *index,
                    committed_offset: *offset,
                    committed_metadata: Some(text(*metadata)),
                    ..OffsetCommitRequestPartition::default()
                });
        OffsetCommitRequestTopic {
            name: text(*name),
            topic_id: *topic_id,
            partitions: partitions.collect(),
        }
    });
    OffsetCommitRequest {
        group_id: text(group),
        generation_id_or_member_epoch: generation,
        member_id: text(member),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

async fn offset_commit(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("commit-{version}");
    wait_for_coordinator(wire, &group).await?;
    let sample = (TOPIC, topic_id(wire, TOPIC).await?);
    let long = "x".repeat(5_000);
    // Commit as a non-member.
    let request = commit_request(
        (&group, -1, ""),
        &[
            (sample, &[(0, 1, "a"), (1, 0, &long), (9, 1, "")]),
            (ABSENT, &[(0, 1, "")]),
        ],
    );
    let response = wire.call(&request, version).await?;
    let missing = code(ResponseError::UnknownTopicOrPartition);
    let large = code(ResponseError::OffsetMetadataTooLarge);
    let absent = match version {
        10.. => code(ResponseError::UnknownTopicId),
        _ => missing,
    };
    let codes = |response: &OffsetCommitResponse| -> Vec<i16> {
        let each = response.topics.iter().flat_map(|t| &t.partitions);
        each.map(|p| p.error_code).collect()
    };
    ensure_codes(codes(&response), &[0, large, missing, absent])?;
    for (_, id) in [sample, ABSENT] {
        let returned = response.topics.iter().any(|t| t.topic_id == id);
        ensure!(returned == (version >= 10), "{response:?}");
    }
    // Commit as a member, with a stale generation, as an unknown member, and without a generation.
    let group = format!("commit-member-{version}");
    let joined = join_and_sync(wire, &group).await?;
    let illegal = code(ResponseError::IllegalGeneration);
    let unknown = code(ResponseError::UnknownMemberId);
    for (generation, member, expected) in [
        (joined.generation, joined.member.as_str(), 0),
        (joined.generation - 1, joined.member.as_str(), illegal),
        (joined.generation, "nobody", unknown),
        (-1, "", unknown),
    ] {
        let commit = commit_request((&group, generation, member), &[(sample, &[(0, 1, "")])]);
        let response = wire.call(&commit, version).await?;
        ensure_codes(codes(&response), &[expected])?;
    }
    let unknown_group = commit_request(("no-such-group", 3, "m"), &[(sample, &[(0, 1, "")])]);
    wait_for_coordinator(wire, "no-such-group").await?;
    let response = wire.call(&unknown_group, version).await?;
    let expected = if version >= 9 {
        ResponseError::GroupIdNotFound
    } else {
        ResponseError::IllegalGeneration
    };
    ensure_codes(codes(&response), &[code(expected)])
}

async fn commit(wire: &mut Wire, group: &str, offset: i64) -> Result<()> {
    wait_for_coordinator(wire, group).await?;
    let sample = (TOPIC, Uuid::nil());
    let request = commit_request((group, -1, ""), &[(sample, &[(0, offset, "note")])]);
    let response = wire.call(&request, 8).await?;
    ensure_codes([response.topics[0].partitions[0].error_code], &[0])
}

async fn offset_fetch(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("fetch-{version}");
    commit(wire, &group, 1).await?;
    if version >= 8 {
        return offset_fetch_multiple_groups(wire, &group, version).await;
    }
    let topic = OffsetFetchRequestTopic {
        name: text(TOPIC),
        partition_indexes: vec![0, 1],
    };
    let mut request = OffsetFetchRequest {
        group_id: text(group),
        topics: Some(vec![topic]),
        ..OffsetFetchRequest::default()
    };
    let response = wire.call(&request, version).await?;
    ensure_codes([response.error_code], &[0])?;
    let partitions = &response.topics[0].partitions;
    for (got, (index, offset, metadata)) in partitions.iter().zip([(0, 1, "note"), (1, -1, "")]) {
        ensure!(
            got.partition_index == index && got.committed_offset == offset && got.error_code == 0
        );
        ensure!(got.metadata == Some(text(metadata)));
    }
    ensure!(partitions.len() == 2);
    if version >= 2 {
        request.topics = None;
        let response = wire.call(&request, version).await?;
        ensure!(response.topics.len() == 1 && response.topics[0].partitions.len() == 1);
    }
    Ok(())
}

async fn offset_fetch_multiple_groups(wire: &mut Wire, group: &str, version: i16) -> Result<()> {
    let sample = topic_id(wire, TOPIC).await?;
    let topic = |(name, topic_id): TopicRef<'_>, partitions: &[i32]| OffsetFetchRequestTopics {
        name: text(name),
        topic_id,
        partition_indexes: partitions.to_vec(),
    };
    let requested = |name: &str, topics| OffsetFetchRequestGroup {
        group_id: text(name),
        topics,
        ..OffsetFetchRequestGroup::default()
    };
    let topics = vec![topic(ABSENT, &[3]), topic((TOPIC, sample), &[0, 1])];
    let request = OffsetFetchRequest {
        groups: vec![
            requested(group, Some(topics)),
            requested(group, None),
            requested("nothing", None),
        ],
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    wait_for_coordinator(wire, "nothing").await?;
    let response = wire.call(&request, version).await?;
    ensure_codes(response.groups.iter().map(|g| g.error_code), &[0, 0, 0])?;
    let group_result = |index: usize| {
        let topics = response.groups[index].topics.iter();
        let mut returned: Vec<_> = topics
            .flat_map(|t| t.partitions.iter().map(move |p| (t.topic_id, p)))
            .map(|(id, p)| {
                let metadata = p.metadata.as_deref().unwrap_or_default();
                let committed = (p.committed_offset, metadata.to_owned());
                (p.partition_index, committed, p.error_code, id)
            })
            .collect();
        returned.sort();
        returned
    };
    // An unknown topic name is not an error, but an unknown topic ID is.
    let (id, absent_id, absent) = match version {
        10.. => (sample, ABSENT.1, code(ResponseError::UnknownTopicId)),
        _ => (Uuid::nil(), Uuid::nil(), 0),
    };
    let committed = (0, (1, "note".to_owned()), 0, id);
    let expected = [
        committed.clone(),
        (1, (-1, String::new()), 0, id),
        (3, (-1, String::new()), absent, absent_id),
    ];
    ensure!(group_result(0) == expected, "{:?}", group_result(0));
    ensure!(
        group_result(1) == [committed] && group_result(2).is_empty(),
        "{:?}",
        group_result(1)
    );
    Ok(())
}

async fn offset_delete(wire: &mut Wire, version: i16) -> Result<()> {
    let delete = |group: &str| {
        let partition = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partitions(vec![partition(0), partition(9)]);
        OffsetDeleteRequest::default()
            .with_group_id(group_id(group))
            .with_topics(vec![topic])
    };
    let codes = |response: &OffsetDeleteResponse| -> Vec<i16> {
        let each = response.topics.iter().flat_map(|t| &t.partitions);
        each.map(|p| p.error_code).collect()
    };
    let missing = code(ResponseError::UnknownTopicOrPartition);
    commit(wire, "deleted-offsets", 1).await?;
    let response = wire.call(&delete("deleted-offsets"), version).await?;
    ensure_codes([response.error_code], &[0])?;
    ensure_codes(codes(&response), &[0, missing])?;
    // A member is subscribed to the topic.
    join_and_sync(wire, "subscribed").await?;
    let response = wire.call(&delete("subscribed"), version).await?;
    let subscribed = code(ResponseError::GroupSubscribedToTopic);
    ensure_codes(codes(&response), &[subscribed, missing])?;
    wait_for_coordinator(wire, "no-such-group").await?;
    let response = wire.call(&delete("no-such-group"), version).await?;
    let not_found = code(ResponseError::GroupIdNotFound);
    ensure_codes([response.error_code], &[not_found])
}

async fn describe_groups(wire: &mut Wire, version: i16) -> Result<()> {
    let (group, absent) = (format!("described-{version}"), "no-such-group");
    let joined = join_and_sync(wire, &group).await?;
    wait_for_coordinator(wire, absent).await?;
    let request =
        DescribeGroupsRequest::default().with_groups(vec![group_id(&group), group_id(absent)]);
    let response = wire.call(&request, version).await?;
    let not_found = match version {
        6.. => code(ResponseError::GroupIdNotFound),
        _ => 0,
    };
    ensure_codes(
        response.groups.iter().map(|g| g.error_code),
        &[0, not_found],
    )?;
    let group_result = |name: &str| {
        let mut groups = response.groups.iter();
        groups
            .find(|g| &*g.group_id.0 == name)
            .context("group missing from the response")
    };
    let described = group_result(&group)?;
    ensure!(&*described.group_state == "Stable" && &*described.protocol_type == "consumer");
    ensure!(&*described.protocol_data == "range" && described.members.len() == 1);
    let member = &described.members[0];
    ensure!(*member.member_id == *joined.member && &member.member_assignment[..] == b"yours");
    ensure!(member.member_metadata == subscription() && &*member.client_id == "tidelog-tests");
    ensure!(&*group_result(absent)?.group_state == "Dead");
    Ok(())
}

async fn list_groups(wire: &mut Wire, version: i16) -> Result<()> {
    let (with_member, without) = (format!("listed-{version}"), format!("offsets-{version}"));
    join_and_sync(wire, &with_member).await?;
    commit(wire, &without, 1).await?;
    let request = ListGroupsRequest::default();
    let listed = |groups: &[ListedGroup], name: &str| groups.iter().any(|g| &*g.group_id.0 == name);
    let response = group::list(wire, &request, version).await?;
    ensure!(listed(&response, &with_member) && listed(&response, &without));
    if version >= 4 {
        let request = request.clone().with_states_filter(vec![text("stable")]);
        let response = group::list(wire, &request, version).await?;
        ensure!(listed(&response, &with_member) && !listed(&response, &without));
        ensure!(response.iter().all(|g| &*g.group_state == "Stable"));
    }
    if version >= 5 {
        for (kind, expected) in [("Classic", true), ("consumer", false)] {
            let request = request.clone().with_types_filter(vec![text(kind)]);
            let response = group::list(wire, &request, version).await?;
            ensure!(listed(&response, &without) == expected, "{kind}");
        }
    }
    Ok(())
}

async fn delete_groups(wire: &mut Wire, version: i16) -> Result<()> {
    let (full, empty) = (format!("full-{version}"), format!("empty-{version}"));
    join_and_sync(wire, &full).await?;
    commit(wire, &empty, 1).await?;
    wait_for_coordinator(wire, "no-such-group").await?;
    let names = [full.as_str(), empty.as_str(), "no-such-group"].map(text);
    let request = DeleteGroupsRequest {
        groups_names: names.to_vec(),
    };
    let response = wire.call(&request, version).await?;
    ensure_codes(
        response.results.iter().map(|r| r.error_code),
        &[
            code(ResponseError::NonEmptyGroup),
            0,
            code(ResponseError::GroupIdNotFound),
        ],
    )
}
