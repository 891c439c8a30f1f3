//! Streams groups in a shard with groups of other protocols.

use crate::api_error::Refused;
use crate::coordinator::group::consumer::heartbeat::Heartbeat as ConsumerHeartbeat;
use crate::coordinator::group::consumer::shard::tests::World;
use crate::coordinator::group::streams::heartbeat::{Heartbeat, Reply};
use crate::coordinator::group::streams::topology::{Subtopology, Topology};
use crate::coordinator::group::{
    Answer, CommitOffset, CommitRequest, FetchRequest, JoinRequest, Request,
};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;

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

fn beat(world: &mut World, epoch: i32) -> Result<Box<Reply>, Refused> {
    match world.ask(Request::StreamsHeartbeat(Box::new(heartbeat(epoch)))) {
        Answer::StreamsHeartbeat(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn listed(world: &mut World) -> Vec<(&'static str, &'static str)> {
    let all = Request::List {
        states: Vec::new(),
        types: Vec::new(),
    };
    match world.ask(all) {
        Answer::Listed(groups) => groups.into_iter().map(|g| (g.kind, g.state)).collect(),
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
fn a_group_without_members_becomes_one_of_streams_and_keeps_its_offsets() {
    let mut world = World::new(&[("group.streams.initial.rebalance.delay.ms", "0")]);
    world.ask(commit(-1));
    assert_eq!(listed(&mut world), [("classic", "Empty")]);
    assert_eq!(
        beat(&mut world, 1).unwrap_err().error,
        ResponseError::GroupIdNotFound
    );
    let reply = beat(&mut world, 0).unwrap();
    assert_eq!(reply.tasks.expect("tasks").active.len(), 4);
    assert_eq!(listed(&mut world), [("streams", "Stable")]);
    let fetch = FetchRequest {
        group: "g".to_owned(),
        ..FetchRequest::default()
    };
    let Answer::Fetched(Ok(offsets)) = world.ask(Request::Fetch(fetch)) else {
        panic!("no offsets");
    };
    assert_eq!(
        offsets[0].1[0].committed.as_ref().map(|c| c.offset),
        Some(7)
    );
    world.check_replay();

    // Once its member has expired, the group can be deleted with its offsets.
    let delete = || Request::DeleteGroups(vec!["g".to_owned()]);
    let refused = Answer::Left(vec![Err(ResponseError::NonEmptyGroup)]);
    assert_eq!(world.ask(delete()), refused);
    world.pass(45_000);
    assert_eq!(listed(&mut world), [("streams", "Empty")]);
    world.check_replay();
    assert_eq!(world.ask(delete()), Answer::Left(vec![Ok(())]));
    assert!(listed(&mut world).is_empty());
    world.check_replay();
}

#[test]
fn other_protocols_are_refused_while_there_are_members() {
    let mut world = World::new(&[]);
    beat(&mut world, 0).unwrap();
    let join = JoinRequest {
        group: "g".to_owned(),
        new_member_id: "new".to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::new())],
        session_timeout_ms: 10_000,
        ..JoinRequest::default()
    };
    let Answer::Join(joined) = world.ask(Request::Join(join)) else {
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
        sight: Default::default(),
    };
    let Answer::ConsumerHeartbeat(refused) =
        world.ask(Request::ConsumerHeartbeat(Box::new(consumer)))
    else {
        panic!("no response");
    };
    assert_eq!(refused.error_code, ResponseError::GroupIdNotFound.code());
    assert_eq!(listed(&mut world), [("streams", "Assigning")]);
}
