//! Offset removal: retention, deleted topics and deleted groups.

use super::*;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_replication::GroupId;
use uuid::Uuid;

const DAY_MS: i64 = 86_400_000;

fn retaining() -> World {
    World::new(GroupConfig {
        offsets_retention_ms: 7 * DAY_MS,
        ..config()
    })
}

fn simple_commit(world: &mut World, offset: i64) {
    let response = world.call(Request::Commit(commit_request("", -1, offset)));
    assert_eq!(committed(response), Ok(()));
}

#[test]
fn offsets_without_a_group_expire_after_their_own_commit() {
    let mut world = retaining();
    simple_commit(&mut world, 5);
    world.advance(6 * DAY_MS);
    simple_commit(&mut world, 6);
    world.advance(6 * DAY_MS);
    assert_eq!(fetch(&mut world), Some(6));
    world.advance(DAY_MS + 700_000);
    assert_eq!(fetch(&mut world), None);
    assert!(
        world.shard.groups.is_empty(),
        "the group is removed with its offsets"
    );
    assert_eq!(world.replayed().offsets.len(), 0);
}

#[test]
fn a_groups_offsets_expire_when_it_has_been_empty_for_long() {
    let mut world = retaining();
    let generation = form(&mut world, &["a"]);
    let response = world.call(Request::Commit(commit_request("a", generation, 5)));
    assert_eq!(committed(response), Ok(()));
    // Offsets of a non-empty group never expire, however old they are.
    for _ in 0..2_500 {
        world.advance(9_000_000 / 1_000);
        assert_eq!(heartbeat(&mut world, "a", generation), Ok(()));
    }
    world.now_ms += 20 * DAY_MS;
    assert_eq!(fetch(&mut world), Some(5));
    // The member's session expires, so the group is empty from now on.
    world.advance(60_000);
    world.commit_all();
    assert_eq!(world.state(), State::Empty);
    world.advance(6 * DAY_MS);
    assert_eq!(fetch(&mut world), Some(5));
    world.fail_over();
    world.advance(DAY_MS + 700_000);
    assert_eq!(fetch(&mut world), None);
    assert!(
        world.replayed().groups.is_empty(),
        "a tombstone was written"
    );
}

#[test]
fn an_old_clients_retention_time_applies() {
    let mut world = retaining();
    let mut request = commit_request("", -1, 5);
    request.retention_ms = Some(DAY_MS);
    world.call(Request::Commit(request));
    world.fail_over();
    world.advance(DAY_MS - 1_000_000);
    assert_eq!(fetch(&mut world), Some(5));
    world.advance(2_000_000);
    assert_eq!(fetch(&mut world), None);
}

#[test]
fn only_the_offsets_of_deleted_topics_are_removed() {
    let mut world = World::new(config());
    let mut deletions = 0;
    let mut image = |topics: &[(&str, u128)]| {
        let mut image = MetadataImage::default();
        // Each image has a new deletion, of this topic or another.
        deletions += 1;
        for group in 0..deletions {
            image.deleted.insert(GroupId(group), "gone-0");
        }
        for (name, id) in topics {
            let id = Uuid::from_u128(*id);
            let topic = Topic {
                name: (*name).to_owned(),
                id,
                partitions: Vec::new(),
                configs: BTreeMap::new(),
                first_sequences: false,
                remote: None,
            };
            image.topics.insert((*name).to_owned(), Arc::new(topic));
            image.topic_names.insert(id, (*name).to_owned());
        }
        Arc::new(image)
    };
    simple_commit(&mut world, 5);
    let mut apply_image = |topics: &[(&str, u128)]| {
        world.image = image(topics);
        world.turn(Shard::metadata_changed);
        fetch(&mut world)
    };
    // A topic that was never seen does not count as deleted.
    assert_eq!(apply_image(&[]), Some(5));
    assert_eq!(apply_image(&[("t", 1), ("u", 2)]), Some(5));
    assert_eq!(apply_image(&[("t", 1)]), Some(5));
    // Deleted and recreated between two images.
    assert_eq!(apply_image(&[("t", 3)]), None);
}

#[test]
fn deleting_a_group_deletes_its_offsets() {
    let mut world = World::new(config());
    let delete = |world: &mut World| {
        let response = world.call(Request::DeleteGroups(vec![GROUP.to_owned()]));
        match response {
            Some(GroupResponse::Left(results)) => results[0],
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(delete(&mut world), Err(ResponseError::GroupIdNotFound));
    let generation = form(&mut world, &["a"]);
    world.call(Request::Commit(commit_request("a", generation, 5)));
    assert_eq!(delete(&mut world), Err(ResponseError::NonEmptyGroup));
    world.advance(60_000);
    assert_eq!(delete(&mut world), Ok(()));
    assert_eq!(fetch(&mut world), None);
    let replayed = world.replayed();
    assert!(replayed.groups.is_empty() && replayed.offsets.is_empty());
}

#[test]
fn oversized_metadata_is_rejected_per_partition() {
    let mut world = World::new(config());
    let mut request = commit_request("", -1, 5);
    request.topics[0].1[0].metadata = "x".repeat(101);
    let response = world.call(Request::Commit(request));
    let large = Err(ResponseError::OffsetMetadataTooLarge);
    assert_eq!(committed(response), large);
    assert!(world.log.is_empty());
    // The limit is in characters, provided that the bytes fit in a record.
    let mut commit = |max, metadata: String| {
        world.shard.config.metadata_max_chars = max;
        let mut request = commit_request("", -1, 5);
        request.topics[0].1[0].metadata = metadata;
        committed(world.call(Request::Commit(request)))
    };
    assert_eq!(commit(100, "\u{fc}".repeat(100)), Ok(()));
    assert_eq!(commit(100, "\u{1f30a}".repeat(51)), large);
    assert_eq!(commit(40_000, "\u{fc}".repeat(16_383)), Ok(()));
    assert_eq!(commit(40_000, "\u{fc}".repeat(16_384)), large);
}

#[test]
fn offsets_expire_although_failovers_are_more_frequent_than_checks() {
    let mut world = retaining();
    simple_commit(&mut world, 5);
    world.now_ms += 7 * DAY_MS;
    world.fail_over();
    world.advance(world.config.retention_check_ms / 10);
    assert_eq!(fetch(&mut world), None);
}

#[test]
fn offsets_from_a_fast_clock_expire_after_one_period_despite_failovers() {
    for has_member in [false, true] {
        let mut world = retaining();
        world.now_ms += 365 * DAY_MS;
        world.fail_over();
        if has_member {
            let generation = form(&mut world, &["a"]);
            world.call(Request::Commit(commit_request("a", generation, 5)));
            world.advance(60_000);
            world.commit_all();
            assert_eq!(world.state(), State::Empty);
        } else {
            simple_commit(&mut world, 5);
        }
        world.now_ms -= 365 * DAY_MS;
        let days = (1..30).find(|_| {
            world.fail_over();
            world.advance(DAY_MS);
            fetch(&mut world).is_none()
        });
        assert_eq!(days, Some(8));
    }
}

#[test]
fn a_clock_that_is_briefly_behind_expires_no_offset() {
    let mut world = retaining();
    world.now_ms += 365 * DAY_MS;
    simple_commit(&mut world, 5);
    for error_ms in [-365 * DAY_MS, 365 * DAY_MS] {
        world.now_ms += error_ms;
        world.fail_over();
        world.advance(DAY_MS / 24);
        assert_eq!(fetch(&mut world), Some(5));
    }
}
