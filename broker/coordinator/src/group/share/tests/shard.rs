//! Share groups in a shard with groups of other protocols.

use crate::group::consumer::heartbeat::Heartbeat as ConsumerHeartbeat;
use crate::group::consumer::shard::tests::World;
use crate::group::share::heartbeat::{Heartbeat, Reply};
use crate::group::share::topics::TopicsOperation;
use crate::group::streams::heartbeat::Heartbeat as StreamsHeartbeat;
use crate::group::streams::topology::Topology;
use crate::group::{CommitOffset, CommitRequest, GroupResponse, JoinRequest, Request};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_metadata::api_error::ApiError;

/// Sends the heartbeat of a member that subscribes to the topic of [`World`].
fn send_heartbeat(world: &mut World, group: &str, epoch: i32) -> Result<Reply, ApiError> {
    let heartbeat = Heartbeat {
        group: group.to_owned(),
        member_id: "m".to_owned(),
        epoch,
        topics: (epoch == 0).then(|| ["t".to_owned()].into()),
        ..Heartbeat::default()
    };
    match world.call(Request::ShareHeartbeat(Box::new(heartbeat))) {
        GroupResponse::ShareHeartbeat(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn listed(world: &mut World) -> Vec<(String, &'static str, &'static str)> {
    let all = Request::List {
        states: Vec::new(),
        types: vec!["share".to_owned()],
    };
    match world.call(all) {
        GroupResponse::Listed(groups) => {
            let groups = groups.into_iter();
            groups.map(|g| (g.protocol_type, g.kind, g.state)).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn commit(group: &str) -> Request {
    Request::Commit(CommitRequest {
        group: group.to_owned(),
        generation: -1,
        version: 9,
        topics: vec![("t".to_owned(), vec![CommitOffset::default()])],
        ..CommitRequest::default()
    })
}

fn topics(world: &mut World, operation: TopicsOperation) -> Result<usize, ResponseError> {
    let group = "g".to_owned();
    match world.call(Request::ShareTopics { group, operation }) {
        GroupResponse::ShareTopics(topics) => topics.map(|t| t.len()).map_err(|r| r.error),
        other => panic!("{other:?}"),
    }
}

/// The errors that members of the other protocols get when they try to join.
fn join_with_other_protocols(world: &mut World) -> [ResponseError; 3] {
    let code = |code| ResponseError::try_from_code(code).expect("an error code");
    let join = JoinRequest {
        group: "g".to_owned(),
        new_member_id: "new".to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::new())],
        session_timeout_ms: 10_000,
        ..JoinRequest::default()
    };
    let GroupResponse::Join(classic) = world.call(Request::Join(join)) else {
        panic!("no response");
    };
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_member_id(StrBytes::from_static_str("c"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()));
    let consumer = Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
        request,
        version: 1,
        new_member_id: String::new(),
        client_id: String::new(),
        client_host: String::new(),
        visibility: Default::default(),
    }));
    let GroupResponse::ConsumerHeartbeat(consumer) = world.call(consumer) else {
        panic!("no response");
    };
    let streams = Request::StreamsHeartbeat(Box::new(StreamsHeartbeat {
        group: "g".to_owned(),
        member_id: "s".to_owned(),
        rebalance_timeout_ms: Some(30_000),
        topology: Some(Topology::default()),
        ..StreamsHeartbeat::default()
    }));
    let GroupResponse::StreamsHeartbeat(Err(streams)) = world.call(streams) else {
        panic!("not rejected");
    };
    [
        code(classic.error_code),
        code(consumer.error_code),
        streams.error,
    ]
}

#[test]
fn a_group_id_keeps_its_type_until_it_is_deleted() {
    let not_found = ResponseError::GroupIdNotFound;
    let rejections = [
        ResponseError::InconsistentGroupProtocol,
        not_found,
        not_found,
    ];
    let mut world = World::new(&[]);
    world.call(commit("other"));
    assert_eq!(
        send_heartbeat(&mut world, "other", 0).unwrap_err().error,
        not_found
    );
    assert_eq!(
        send_heartbeat(&mut world, "g", 1).unwrap_err().error,
        not_found
    );
    let reply = send_heartbeat(&mut world, "g", 0).unwrap();
    assert_eq!(reply.partitions.expect("partitions").len(), 1);
    assert_eq!(join_with_other_protocols(&mut world), rejections);
    assert_eq!(
        world.call(commit("g")),
        GroupResponse::Committed(Err(not_found))
    );

    // The group remains after its last member has left, for any length of time.
    world.advance_clock(45_000);
    let empty = ("share".to_owned(), "share", "Empty");
    assert_eq!(listed(&mut world), std::slice::from_ref(&empty));
    world.turn.now_ms += 365 * 86_400_000;
    world.advance_clock(86_400_000);
    assert_eq!(listed(&mut world), [empty]);
    assert_eq!(join_with_other_protocols(&mut world), rejections);
    world.check_replay();

    // The group's partition state must be deleted first.
    let delete = || Request::DeleteGroups(vec!["g".to_owned()]);
    let left = GroupResponse::Left(vec![Err(ResponseError::NonEmptyGroup)]);
    assert_eq!(world.call(delete()), left);
    let used = world.turn.image.topic("t").expect("a topic").id;
    assert_eq!(topics(&mut world, TopicsOperation::Delete(None)), Ok(1));
    assert_eq!(world.call(delete()), left);
    let deleted = TopicsOperation::Deleted(vec![used]);
    assert_eq!(topics(&mut world, deleted), Ok(0));
    assert_eq!(world.call(delete()), GroupResponse::Left(vec![Ok(())]));
    assert!(listed(&mut world).is_empty());
    world.check_replay();
    assert_eq!(
        topics(&mut world, TopicsOperation::Delete(None)),
        Err(not_found)
    );
}

#[test]
fn reading_or_resetting_offsets_creates_the_group() {
    let mut world = World::new(&[]);
    let used = world.turn.image.topic("t").expect("a topic").id;
    assert_eq!(topics(&mut world, TopicsOperation::List), Ok(0));
    assert!(listed(&mut world).is_empty());
    assert_eq!(topics(&mut world, TopicsOperation::Read(vec![used])), Ok(1));
    assert_eq!(
        topics(&mut world, TopicsOperation::Reset(vec![used])),
        Ok(1)
    );
    assert_eq!(listed(&mut world).len(), 1);
    world.check_replay();
    send_heartbeat(&mut world, "g", 0).unwrap();
    let reset = topics(&mut world, TopicsOperation::Reset(vec![used]));
    assert_eq!(reset, Err(ResponseError::NonEmptyGroup));
    world.check_replay();
}
