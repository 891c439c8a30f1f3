//! Step-by-step scenarios.

use super::*;
use crate::coordinator::group::share::topics::TopicsAsked;
use kafka_protocol::error::ResponseError;

fn error(result: Result<Reply, Refused>) -> ResponseError {
    result.expect_err("rejected").error
}

#[test]
fn members_share_partitions_and_nobody_waits_long() {
    let mut world = World::new(2);
    let mut a = Client::new("a", &["t"]);
    let mut b = Client::new("b", &["t"]);
    let mut c = Client::new("c", &["t"]);
    a.beat(&mut world, false).unwrap();
    assert_eq!((a.epoch, a.count(), a.next_ms), (1, 2, 5_000));
    assert_eq!(world.group.state_name(), "Stable");
    // The last assignment is recent, so `b` is asked to return when the next one is due.
    world.pass(100);
    b.beat(&mut world, false).unwrap();
    assert_eq!((b.count(), b.next_ms), (0, 900));
    world.pass(900);
    b.beat(&mut world, false).unwrap();
    assert_eq!((b.count(), b.next_ms), (2, 5_000));
    a.beat(&mut world, false).unwrap();
    assert_eq!(a.count(), 2);
    world.pass(1_000);
    for client in [&mut c, &mut a, &mut b] {
        client.beat(&mut world, false).unwrap();
    }
    assert_eq!((a.count(), b.count(), c.count()), (2, 2, 2));
    assert_eq!(world.group.durable(), world.replayed().durable());
}

#[test]
fn who_is_no_member_is_told_so() {
    let mut world = World::new(2);
    world.settings.max_size = 1;
    let mut a = Client::new("a", &["t"]);
    let b = Client::new("b", &["t"]);
    let unknown = ResponseError::UnknownMemberId;
    assert_eq!(error(world.beat(&a.heartbeat(1))), unknown);
    assert_eq!(error(world.beat(&a.heartbeat(-1))), unknown);
    a.beat(&mut world, false).unwrap();
    assert_eq!(
        error(world.beat(&b.heartbeat(0))),
        ResponseError::GroupMaxSizeReached
    );
    let fenced = ResponseError::FencedMemberEpoch;
    assert_eq!(error(world.beat(&a.heartbeat(7))), fenced);
    // The member may have missed the response that raised its epoch.
    world.grow("t", 4);
    world.pass(1_000);
    a.beat(&mut world, true).unwrap();
    let reply = a.beat(&mut world, false).unwrap();
    assert_eq!(reply.epoch, 2);
    // An epoch that is two behind is fenced, but the member may rejoin at any time.
    for partitions in [5, 6] {
        world.grow("t", partitions);
        world.pass(1_000);
        a.beat(&mut world, true).unwrap();
        a.epoch = world.group.members["a"].current.epoch;
    }
    assert_eq!(error(world.beat(&a.heartbeat(2))), fenced);
    a.epoch = 0;
    a.beat(&mut world, false).unwrap();
    assert_eq!(a.count(), 6);

    world.beat(&a.heartbeat(-1)).unwrap();
    assert_eq!(world.group.state_name(), "Empty");
    assert_eq!(error(world.beat(&a.heartbeat(a.epoch))), unknown);
    assert_eq!(world.group.durable(), world.replayed().durable());
}

#[test]
fn heartbeats_that_say_nothing_are_refused() {
    let mut world = World::new(1);
    let right = Client::new("a", &["t"]).heartbeat(0);
    type Spoil = fn(&mut Heartbeat);
    let spoils: [Spoil; 7] = [
        |h| h.group.clear(),
        |h| h.member_id.clear(),
        |h| h.member_id = "x".repeat(37),
        |h| h.rack_id = Some(" ".to_owned()),
        |h| h.epoch = -2,
        |h| h.topics = None,
        |h| h.topics = Some(Default::default()),
    ];
    for spoil in spoils {
        let mut wrong = right.clone();
        spoil(&mut wrong);
        let refused = world.beat(&wrong);
        assert_eq!(error(refused), ResponseError::InvalidRequest, "{wrong:?}");
    }
    world.beat(&right).unwrap();
}

/// Performs a [`TopicsAsked`] on topic `t`, and returns its partition count when the group first
/// used it.
fn first_partitions(world: &mut World, asked: fn(Vec<uuid::Uuid>) -> TopicsAsked) -> Option<i32> {
    let id = world.turn.image.topic("t").expect("a topic").id;
    let asked = asked(vec![id]);
    let topics = world
        .group
        .ask_topics(&world.turn, &asked, &mut world.written);
    topics.unwrap().get(&id).map(|topic| topic.first_partitions)
}

#[test]
fn partitions_that_are_added_to_a_known_topic_are_told_from_the_first() {
    let mut world = World::new(2);
    let mut a = Client::new("a", &["t", "later"]);
    a.beat(&mut world, false).unwrap();
    // The topic grows before the group has read from it, and before the coordinator has noticed.
    world.grow("t", 5);
    assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(2));
    a.beat(&mut world, false).unwrap();
    assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(2));
    // The count survives a coordinator change, even if no member subscribes any more.
    world.beat(&a.heartbeat(-1)).unwrap();
    world.group = world.replayed();
    assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(2));
    // A recreated topic is a different topic.
    world.set_topic("t", 3);
    assert_eq!(world.group.topics.used.len(), 0);
    assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(3));
    assert_eq!(world.group.durable(), world.replayed().durable());
}

#[test]
fn a_topic_that_is_newer_than_a_subscription_is_read_from_offset_0() {
    type Event = fn(&mut World, &mut Client);
    // Whatever the coordinator handles first after the topic is created.
    let events: [Event; 5] = [
        |_, _| {},
        |world, a| drop(a.beat(world, false)),
        |world, a| drop(world.beat(&a.heartbeat(-1))),
        |world, _| world.pass(45_000),
        |world, _| drop(Client::new("b", &["t"]).beat(world, false)),
    ];
    for existed in [false, true] {
        for event in events {
            let mut world = World::new(usize::from(existed));
            let mut a = Client::new("a", &["t"]);
            a.beat(&mut world, false).unwrap();
            world.set_topic("t", 3);
            event(&mut world, &mut a);
            world.group = world.replayed();
            assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(0));
        }
    }
}

#[test]
fn a_topic_that_is_older_than_its_subscription_follows_the_reset_policy() {
    let mut world = World::new(2);
    Client::new("a", &["u"]).beat(&mut world, false).unwrap();
    world.set_topic("t", 3);
    Client::new("b", &["t"]).beat(&mut world, false).unwrap();
    assert_eq!(first_partitions(&mut world, TopicsAsked::Read), Some(3));
}

#[test]
fn forgetting_is_finished_by_a_later_call() {
    let mut world = World::new(2);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut world, false).unwrap();
    let forget = TopicsAsked::Forget(None);
    let refused = world
        .group
        .ask_topics(&world.turn, &forget, &mut world.written);
    assert_eq!(refused.unwrap_err().error, ResponseError::NonEmptyGroup);
    world.pass(45_000);
    assert!(world.group.is_empty());
    let forget = |world: &mut World| {
        let topics = world
            .group
            .ask_topics(&world.turn, &forget, &mut world.written);
        topics.unwrap().len()
    };
    // The first caller may fail before it has contacted the leaders.
    assert_eq!((forget(&mut world), forget(&mut world)), (1, 1));
    world.group = world.replayed();
    assert_eq!(forget(&mut world), 1);
    assert!(!world.group.topics().is_empty());
    assert_eq!(first_partitions(&mut world, TopicsAsked::Forgotten), None);
    assert!(world.group.topics().is_empty());
    assert_eq!(forget(&mut world), 0);
    assert_eq!(world.group.durable(), world.replayed().durable());
}
