//! Upgrades and downgrades of groups that have members.

use super::*;

/// A classic member is asked to rejoin, joins and syncs. Returns its new generation.
fn reconcile(world: &mut World, member: &str, generation: i32) -> i32 {
    let settings = world.shard.consumer_settings(&world.turn, "g");
    world.advance_clock(settings.assignment_interval_ms.into());
    assert_eq!(
        world.heartbeat(member, generation),
        Err(ResponseError::RebalanceInProgress)
    );
    let token = world.join(member, "range");
    let generation = world.joined(token).generation_id;
    assert_eq!(world.sync(member, generation, &[]).error_code, 0);
    generation
}

#[test]
fn a_classic_group_upgrades_online_and_downgrades() {
    let mut world = World::new(&[]);
    let (old, generation) = world.classic_group();
    let response = world.consumer_heartbeat("new", 0);
    assert_eq!(
        (response.error_code, response.member_epoch),
        (0, generation + 1)
    );
    assert_eq!(world.listed(), [("Reconciling", "consumer")]);
    world.check_replay();

    // The classic member is asked to rejoin, revokes two partitions and keeps the rest.
    let again = Err(ResponseError::RebalanceInProgress);
    assert_eq!(world.heartbeat(&old, generation), again);
    let token = world.join(&old, "range");
    let joined = world.joined(token);
    assert_eq!(
        (joined.error_code, joined.generation_id),
        (0, generation + 1)
    );
    let synced = world.sync(&old, joined.generation_id, &[]);
    assert_eq!(synced.assignment, assignment(&[0, 1]));
    let response = world.consumer_heartbeat("new", generation + 1);
    let assigned = response.assignment.unwrap().topic_partitions;
    assert_eq!(assigned[0].partitions, [2, 3]);
    assert_eq!(world.listed(), [("Stable", "consumer")]);
    assert_eq!(world.commit(&old, generation + 1, 7), None);
    world.check_replay();

    // The new member leaves. The classic member can still commit.
    assert_eq!(world.consumer_heartbeat("new", -1).error_code, 0);
    assert_eq!(world.commit(&old, generation + 1, 7), None);

    // The group is downgraded, and starts a rebalance.
    assert_eq!(world.listed(), [("PreparingRebalance", "classic")]);
    world.check_replay();
    assert_eq!(world.heartbeat(&old, generation + 1), again);
    let token = world.join(&old, "range");
    let joined = world.joined(token);
    assert_eq!(
        (joined.error_code, joined.generation_id),
        (0, generation + 2)
    );
    assert_eq!(&*joined.leader, old.as_str());
    let fetched = world.call(Request::Fetch(FetchRequest {
        group: "g".to_owned(),
        ..FetchRequest::default()
    }));
    let GroupResponse::Fetched(Ok(topics)) = fetched else {
        panic!("{fetched:?}");
    };
    assert_eq!(topics[0].1[0].committed.as_ref().unwrap().offset, 3);
}

#[test]
fn a_downgrade_waits_for_members_of_older_generations() {
    let mut world = World::new(&[]);
    let (slow, slow_generation) = world.classic_group();
    world.consumer_heartbeat("new", 0);
    let token = world.join("", "range");
    let joined = world.joined(token);
    let fast = joined.member_id.to_string();
    world.consumer_heartbeat("new", -1);

    let generation = reconcile(&mut world, &fast, joined.generation_id);
    assert!(generation > slow_generation);
    assert_eq!(world.commit(&slow, slow_generation, 7), None);
    assert_eq!(reconcile(&mut world, &slow, slow_generation), generation);
    assert_eq!(world.listed(), [("Reconciling", "consumer")]);

    assert_eq!(reconcile(&mut world, &fast, generation), generation);
    assert_eq!(world.listed(), [("PreparingRebalance", "classic")]);
    for member in [&slow, &fast] {
        assert_eq!(world.commit(member, generation, 7), None);
    }
    world.check_replay();
}

#[test]
fn parked_joins_fail_when_the_group_is_upgraded() {
    let mut world = World::new(&[]);
    let (_, _) = world.classic_group();
    // A second member waits until the first joins again.
    let parked = world.join("", "range");
    assert!(!world.responses.contains_key(&parked));
    assert_eq!(world.consumer_heartbeat("new", 0).error_code, 0);
    let error = world.joined(parked).error_code;
    assert_eq!(error, ResponseError::RebalanceInProgress.code());
    world.check_replay();
}

#[test]
fn the_migration_policy_is_enforced() {
    let mut world = World::new(&[("group.consumer.migration.policy", "downgrade")]);
    let (old, generation) = world.classic_group();
    let error = world.consumer_heartbeat("new", 0).error_code;
    assert_eq!(error, ResponseError::GroupIdNotFound.code());
    assert_eq!(world.heartbeat(&old, generation), Ok(()));

    let mut world = World::new(&[("group.consumer.migration.policy", "upgrade")]);
    let (old, generation) = world.classic_group();
    assert_eq!(world.consumer_heartbeat("new", 0).error_code, 0);
    world.consumer_heartbeat("new", -1);
    reconcile(&mut world, &old, generation);
    assert_eq!(world.listed(), [("Stable", "consumer")]);

    // A group with another protocol type cannot be upgraded.
    let mut world = World::new(&[]);
    let token = world.start(Request::Join(JoinRequest {
        group: "g".to_owned(),
        new_member_id: "m".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "connect".to_owned(),
        protocols: vec![("p".to_owned(), Bytes::new())],
        ..JoinRequest::default()
    }));
    assert_eq!(world.joined(token).error_code, 0);
    let error = world.consumer_heartbeat("new", 0).error_code;
    assert_eq!(error, ResponseError::GroupIdNotFound.code());
}

fn assignment_with_user_data() -> Bytes {
    let mut with_data = assignment(&[0, 1, 2, 3]).to_vec();
    let none = with_data.split_off(with_data.len() - 4);
    assert_eq!(none, [0xff; 4]);
    with_data.extend([0, 0, 0, 1, 9]);
    with_data.into()
}

#[test]
fn a_cooperative_sticky_group_of_librdkafka_upgrades_despite_its_user_data() {
    let mut world = World::new(&[]);
    world.classic_group_with("cooperative-sticky", assignment_with_user_data());
    assert_eq!(world.consumer_heartbeat("new", 0).error_code, 0);
    assert_eq!(world.listed(), [("Reconciling", "consumer")]);
    world.check_replay();
}

/// Kafka Streams sends its tasks with the assignment, which a consumer group cannot carry.
#[test]
fn a_group_with_assignment_user_data_stays_classic() {
    let mut world = World::new(&[]);
    let (old, generation) = world.classic_group_with("stream", assignment_with_user_data());
    let rejected = world.consumer_heartbeat("new", 0);
    assert_eq!(rejected.error_code, ResponseError::GroupIdNotFound.code());
    assert_eq!(world.heartbeat(&old, generation), Ok(()));
    assert_eq!(world.listed(), [("Stable", "classic")]);
}

#[test]
fn no_classic_member_joins_if_migration_is_disabled() {
    let mut world = World::new(&[("group.consumer.migration.policy", "disabled")]);
    world.consumer_heartbeat("new", 0);
    for id in ["", "new", "other"] {
        let token = world.join(id, "range");
        let joined = world.joined(token);
        let inconsistent = ResponseError::InconsistentGroupProtocol.code();
        assert_eq!((joined.error_code, &*joined.member_id), (inconsistent, ""));
    }
    assert_eq!(world.listed(), [("Stable", "consumer")]);
}

#[test]
fn a_member_gets_its_id_before_its_subscription_is_read() {
    let mut world = World::new(&[]);
    world.consumer_heartbeat("new", 0);
    let token = world.start(Request::Join(JoinRequest {
        group: "g".to_owned(),
        new_member_id: "m".to_owned(),
        version: 9,
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocols: vec![("range".to_owned(), Bytes::new())],
        ..JoinRequest::default()
    }));
    assert_eq!(
        world.joined(token).error_code,
        ResponseError::MemberIdRequired.code()
    );
}

#[test]
fn members_of_one_generation_are_downgraded_at_once() {
    let mut world = World::new(&[]);
    let (old, generation) = world.classic_group();
    world.consumer_heartbeat("new", 0);
    let generation = reconcile(&mut world, &old, generation);
    world.consumer_heartbeat("new", -1);
    assert_eq!(world.listed(), [("PreparingRebalance", "classic")]);
    assert_eq!(world.commit(&old, generation, 7), None);

    // Two partitions have no owner, so the next coordinator must rebalance too.
    world.shard = GroupShard::new(GroupConfig::of(&config(&[])));
    for record in &world.written {
        let record = Record {
            offset: 0,
            timestamp_ms: world.turn.now_ms,
            key: &record.key,
            value: record.value.as_deref(),
            transaction: None,
        };
        world.shard.replay(&record).unwrap();
    }
    world.shard.loaded(&world.turn, &mut Effects::default());
    assert_eq!(world.listed(), [("PreparingRebalance", "classic")]);
    let token = world.join(&old, "range");
    assert_eq!(world.joined(token).generation_id, generation + 1);
}

#[test]
fn a_member_whose_removal_downgraded_its_group_is_told_to_rejoin() {
    let mut world = World::new(&[]);
    world.classic_group();
    let epoch = world.consumer_heartbeat("new", 0).member_epoch;
    world.consumer_heartbeat("new", -1);
    assert_eq!(world.listed(), [("PreparingRebalance", "classic")]);
    let rejected = world.consumer_heartbeat("new", epoch);
    assert_eq!(rejected.error_code, ResponseError::UnknownMemberId.code());
    assert_eq!(world.consumer_heartbeat("new", 0).error_code, 0);
}
