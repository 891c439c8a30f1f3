//! Streams group requests (KIP-1071), in every version.

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::Request;
use tidelog_proto_kafka::streams_group_heartbeat::{Subtopology, TaskIds, TopicInfo, Topology};
use tidelog_proto_kafka::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;

use super::calls::{LEADER_LIMIT, TOPIC, code, ensure_codes, text};
use super::groups::wait_for_coordinator;

const RESOURCE_GROUP: i8 = 32;

/// Whether `key` is a streams group API. `kafka-protocol` has no `ApiKey` variants for these.
pub fn is_streams_api(key: i16) -> bool {
    matches!(
        key,
        StreamsGroupHeartbeatRequest::KEY | StreamsGroupDescribeRequest::KEY
    )
}

pub async fn call(wire: &mut Wire, key: i16, version: i16) -> Result<()> {
    match key {
        StreamsGroupHeartbeatRequest::KEY => heartbeat(wire, version).await,
        StreamsGroupDescribeRequest::KEY => describe(wire, version).await,
        _ => bail!("{key} is not a streams group API"),
    }
}

fn join_request(group: &str, member: &str) -> StreamsGroupHeartbeatRequest {
    join_request_for(group, member, TOPIC)
}

/// Builds a join heartbeat with one stateful subtopology that reads `topic`.
pub fn join_request_for(group: &str, member: &str, topic: &str) -> StreamsGroupHeartbeatRequest {
    let changelog = TopicInfo {
        name: text(format!("{group}-state-changelog")),
        ..TopicInfo::default()
    };
    let subtopology = Subtopology {
        subtopology_id: text("0"),
        source_topics: vec![text(topic)],
        state_changelog_topics: vec![changelog],
        ..Subtopology::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: text(group),
        member_id: text(member),
        rebalance_timeout_ms: 30_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: vec![subtopology],
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(text("process")),
        client_tags: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

pub fn heartbeat_request(
    joined: &StreamsGroupHeartbeatResponse,
    group: &str,
) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: text(group),
        member_id: joined.member_id.clone(),
        member_epoch: joined.member_epoch,
        ..StreamsGroupHeartbeatRequest::default()
    }
}

async fn join(
    wire: &mut Wire,
    group: &str,
    version: i16,
) -> Result<(StreamsGroupHeartbeatResponse, Vec<TaskIds>)> {
    join_reading(wire, group, TOPIC, version).await
}

/// Joins the group, and returns the member and its tasks once the group's internal topics exist.
pub async fn join_reading(
    wire: &mut Wire,
    group: &str,
    topic: &str,
    version: i16,
) -> Result<(StreamsGroupHeartbeatResponse, Vec<TaskIds>)> {
    wait_for_coordinator(wire, group).await?;
    let config = AlterableConfig::default()
        .with_name(text("streams.initial.rebalance.delay.ms"))
        .with_value(Some(text("0")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(RESOURCE_GROUP)
        .with_resource_name(text(group))
        .with_configs(vec![config]);
    let no_delay = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let altered = wire.call(&no_delay, 1).await?;
    ensure_codes(altered.responses.iter().map(|r| r.error_code), &[0])?;
    let mut reply = wire
        .call(&join_request_for(group, "me", topic), version)
        .await?;
    wait::until("tasks", LEADER_LIMIT, async || {
        ensure_codes([reply.error_code], &[0])?;
        let tasks = reply.active_tasks.clone().unwrap_or_default();
        if !tasks.is_empty() {
            return Ok(Some((reply.clone(), tasks)));
        }
        reply = wire
            .call(&heartbeat_request(&reply, group), version)
            .await?;
        Ok(None)
    })
    .await
}

async fn heartbeat(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("streams-{version}");
    let (joined, tasks) = join(wire, &group, version).await?;
    ensure!(joined.heartbeat_interval_ms == 5_000 && joined.member_epoch > 1);
    ensure!(tasks.len() == 1 && &*tasks[0].subtopology_id == "0");
    let steady = StreamsGroupHeartbeatRequest {
        active_tasks: Some(tasks),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..heartbeat_request(&joined, &group)
    };
    let heartbeat_response = wire.call(&steady, version).await?;
    ensure_codes([heartbeat_response.error_code], &[0])?;
    let heartbeat_response = wire
        .call(&heartbeat_request(&joined, &group), version)
        .await?;
    ensure_codes([heartbeat_response.error_code], &[0])?;
    ensure!(
        heartbeat_response.active_tasks.is_none(),
        "an unchanged assignment must be omitted"
    );

    let mut internal = join_request(&group, "you");
    let topology = internal.topology.as_mut().context("no topology")?;
    topology.subtopologies[0].source_topics = vec![text("__consumer_offsets")];
    let rejected = [
        (
            StreamsGroupHeartbeatRequest {
                member_epoch: 99,
                ..steady.clone()
            },
            ResponseError::FencedMemberEpoch,
        ),
        (
            StreamsGroupHeartbeatRequest {
                member_id: text("nobody"),
                ..steady.clone()
            },
            ResponseError::UnknownMemberId,
        ),
        (
            StreamsGroupHeartbeatRequest {
                group_id: text("none"),
                ..steady.clone()
            },
            ResponseError::GroupIdNotFound,
        ),
        (
            StreamsGroupHeartbeatRequest {
                warmup_tasks: None,
                ..steady.clone()
            },
            ResponseError::InvalidRequest,
        ),
        (internal, ResponseError::StreamsInvalidTopology),
    ];
    for (request, error) in rejected {
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[code(error)])?;
        ensure!(response.error_message.is_some());
    }
    let leaving = StreamsGroupHeartbeatRequest {
        member_epoch: -1,
        ..heartbeat_request(&joined, &group)
    };
    let left = wire.call(&leaving, version).await?;
    ensure_codes([left.error_code], &[0])?;
    ensure!(left.member_epoch == -1);
    Ok(())
}

async fn describe(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("streams-described-{version}");
    let (joined, tasks) = join(wire, &group, 0).await?;
    let request = StreamsGroupDescribeRequest {
        group_ids: [group.as_str(), "none", ""].map(text).to_vec(),
        ..StreamsGroupDescribeRequest::default()
    };
    let described = wire.call(&request, version).await?.groups;
    let missing = code(ResponseError::GroupIdNotFound);
    let codes = described.iter().map(|g| g.error_code);
    ensure_codes(codes, &[0, missing, code(ResponseError::InvalidGroupId)])?;
    let known = described.iter().find(|known| *known.group_id == *group);
    let known = known.context("group missing from the response")?;
    ensure!(&*known.group_state == "Stable" && known.assignment_epoch == known.group_epoch);
    let topology = known.topology.as_ref().context("no topology")?;
    let subtopologies = topology.subtopologies.as_ref().context("subtopologies")?;
    let changelog = &subtopologies[0].state_changelog_topics[0];
    ensure!(changelog.partitions as usize == tasks[0].partitions.len());
    let member = &known.members[0];
    ensure!(member.member_epoch == joined.member_epoch && &*member.process_id == "process");
    ensure!(member.assignment == member.target_assignment);
    ensure!(member.assignment.active_tasks[0].partitions == tasks[0].partitions);
    Ok(())
}
