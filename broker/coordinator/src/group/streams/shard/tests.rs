//! Streams groups in a shard with groups of other protocols.

use crate::group::consumer::heartbeat::Heartbeat as ConsumerHeartbeat;
use crate::group::consumer::shard::tests::World;
use crate::group::streams::heartbeat::{Heartbeat, Reply};
use crate::group::streams::topology::{Subtopology, Topology};
use crate::group::{
    CommitOffset, CommitRequest, FetchRequest, GroupResponse, JoinRequest, Request,
};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_metadata::api_error::ApiError;

/// The heartbeat of an application that reads the topic of [`World`].
fn heartbeat(epoch: i32) -> Heartbeat {
    let part = Subtopology {
        sources: vec!["t".to_owned()],
        ..Subtopology::default()
    };
    let topology = Topology {
        epoch: 0,
        subtopologies: [("0".to_owned(), part)].into(),
    };
    Heartbeat {
        group: "g".to_owned(),
        member_id: "m".to_owned(),
        epoch,
        rebalance_timeout_ms: Some(30_000),
        topology: (epoch == 0).then_some(topology),
        ..Heartbeat::default()
    }
}

fn send_heartbeat(world: &mut World, epoch: i32) -> Result<Box<Reply>, ApiError> {
    match world.call(Request::StreamsHeartbeat(Box::new(heartbeat(epoch)))) {
        GroupResponse::StreamsHeartbeat(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn listed(world: &mut World) -> Vec<(&'static str, &'static str)> {
    let all = Request::List {
        states: Vec::new(),
        types: Vec::new(),
    };
    match world.call(all) {
        GroupResponse::Listed(groups) => groups.into_iter().map(|g| (g.kind, g.state)).collect(),
        other => panic!("{other:?}"),
    }
}

fn commit(generation: i32) -> Request {
    let offset = CommitOffset {
        offset: 7,
        ..CommitOffset::default()
    };
    Request::Commit(CommitRequest {
        group: "g".to_owned(),
        generation,
        version: 9,
        topics: vec![("t".to_owned(), vec![offset])],
        ..CommitRequest::default()
    })
}

#[test]
fn an_empty_group_becomes_a_streams_group_and_keeps_its_offsets() {
    let mut world = World::new(&[("group.streams.initial.rebalance.delay.ms", "0")]);
    world.call(commit(-1));
    assert_eq!(listed(&mut world), [("classic", "Empty")]);
    assert_eq!(
        send_heartbeat(&mut world, 1).unwrap_err().error,
        ResponseError::GroupIdNotFound
    );
    let reply = send_heartbeat(&mut world, 0).unwrap();
    assert_eq!(reply.tasks.expect("tasks").active.len(), 4);
    assert_eq!(listed(&mut world), [("streams", "Stable")]);
    let fetch = FetchRequest {
        group: "g".to_owned(),
        ..FetchRequest::default()
    };
    let GroupResponse::Fetched(Ok(offsets)) = world.call(Request::Fetch(fetch)) else {
        panic!("no offsets");
    };
    assert_eq!(
        offsets[0].1[0].committed.as_ref().map(|c| c.offset),
        Some(7)
    );
    world.check_replay();

    // Once its member has expired, the group can be deleted with its offsets.
    let delete = || Request::DeleteGroups(vec!["g".to_owned()]);
    let rejected = GroupResponse::Left(vec![Err(ResponseError::NonEmptyGroup)]);
    assert_eq!(world.call(delete()), rejected);
    world.advance_clock(45_000);
    assert_eq!(listed(&mut world), [("streams", "Empty")]);
    world.check_replay();
    assert_eq!(world.call(delete()), GroupResponse::Left(vec![Ok(())]));
    assert!(listed(&mut world).is_empty());
    world.check_replay();
}

#[test]
fn other_protocols_are_rejected_while_there_are_members() {
    let mut world = World::new(&[]);
    send_heartbeat(&mut world, 0).unwrap();
    let join = JoinRequest {
        group: "g".to_owned(),
        new_member_id: "new".to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::new())],
        session_timeout_ms: 10_000,
        ..JoinRequest::default()
    };
    let GroupResponse::Join(joined) = world.call(Request::Join(join)) else {
        panic!("no response");
    };
    let expected = ResponseError::InconsistentGroupProtocol.code();
    assert_eq!(joined.error_code, expected);
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_member_id(StrBytes::from_static_str("c"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()));
    let consumer = ConsumerHeartbeat {
        request,
        version: 1,
        new_member_id: String::new(),
        client_id: String::new(),
        client_host: String::new(),
        visibility: Default::default(),
    };
    let GroupResponse::ConsumerHeartbeat(rejected) =
        world.call(Request::ConsumerHeartbeat(Box::new(consumer)))
    else {
        panic!("no response");
    };
    assert_eq!(rejected.error_code, ResponseError::GroupIdNotFound.code());
    assert_eq!(listed(&mut world), [("streams", "Assigning")]);
}
