use super::super::record::{duplicate, tests::record};
use super::*;

const ID: [u8; 16] = [1; 16];

fn orders(partition: i32) -> TopicPartition {
    TopicPartition::new("orders", partition)
}

fn dead_letter(group: Option<&str>, offset: i64, has_copy: bool) -> DeadLetter {
    let copy = duplicate(&record(&[], Some("v")), &orders(0));
    DeadLetter {
        group: group.map(str::to_owned),
        topic_partition: orders(0),
        topic_id: group.map(|_| ID),
        offset,
        reason: String::new(),
        delivery_count: None,
        written_ms: 100,
        copy: has_copy.then_some(copy),
        is_unsigned: false,
        declared: None,
    }
}

fn topic(is_compacted: Option<bool>) -> Option<Topic> {
    Some(Topic {
        id: ID,
        partitions: 2,
        is_compacted,
    })
}

/// Partition 0 has the offsets 10 to 19. Lookups found the copied value at 10, and a newer record
/// at 11.
fn planner(is_compacted: Option<bool>) -> Planner {
    let queues = [
        ("able", QueueSupport::Redelivery([orders(0)].into())),
        ("plain", QueueSupport::NoRedelivery),
        ("missing", QueueSupport::Missing),
    ];
    let original = |value: &'static str, timestamp_ms| Original {
        fingerprint: fingerprint(None, Some(&value.into())),
        timestamp_ms,
    };
    let originals = [(10, original("v", 50)), (11, original("other", 150))];
    Planner {
        force: false,
        dead_letter_topic: "orders.dlq".to_owned(),
        selected_group: None,
        sources: ["able", "plain"]
            .map(|name| (name.to_owned(), ["orders".to_owned()].into()))
            .into(),
        queues: queues.map(|(name, queue)| (name.to_owned(), queue)).into(),
        topics: [("orders".to_owned(), topic(is_compacted))].into(),
        retained: [(orders(0), Some(10..20))].into(),
        originals: [(orders(0), originals.into())].into(),
    }
}

#[test]
fn prefers_the_original_to_a_copy_and_one_queue_to_all_consumers() {
    let mut planner = planner(Some(false));
    for (group, offset, has_copy, action) in [
        (Some("able"), 10, true, RedriveAction::Redeliver),
        (Some("able"), 9, true, RedriveAction::CopyForQueue),
        (Some("able"), 9, false, RedriveAction::Gone),
        (Some("able"), 20, false, RedriveAction::Gone),
        (Some("plain"), 10, false, RedriveAction::CopyForAll),
        (Some("plain"), 9, true, RedriveAction::CopyForAll),
        (Some("plain"), 9, false, RedriveAction::Gone),
        (Some("missing"), 10, true, RedriveAction::Defer),
        (None, 9, true, RedriveAction::CopyForAll),
        (None, 10, false, RedriveAction::Gone),
    ] {
        let dead_letter = dead_letter(group, offset, has_copy);
        assert_eq!(
            planner.action(&dead_letter),
            action,
            "{group:?} {offset} {has_copy}"
        );
    }
    let from_consumer = dead_letter(None, 9, true);
    assert_eq!(planner.topic_for(&from_consumer), "orders");
    let retry = "orders.retry.1".to_owned();
    planner.topics.insert(retry, topic(Some(false)));
    assert_eq!(planner.topic_for(&from_consumer), "orders.retry.1");
    assert_eq!(
        planner.topic_for(&dead_letter(Some("plain"), 9, true)),
        "orders"
    );
}

#[test]
fn nothing_is_redriven_to_a_deleted_topic() {
    let mut planner = planner(Some(false));
    planner.topics.clear();
    planner.retained.clear();
    assert_eq!(
        planner.action(&dead_letter(Some("able"), 10, true)),
        RedriveAction::Gone
    );
    assert_eq!(
        planner.action(&dead_letter(None, 10, true)),
        RedriveAction::Gone
    );
}

#[test]
fn no_copy_is_written_to_a_compacted_topic_unless_forced() {
    let mut planner = planner(Some(true));
    assert_eq!(
        planner.action(&dead_letter(Some("able"), 10, true)),
        RedriveAction::Redeliver
    );
    assert_eq!(
        planner.action(&dead_letter(Some("able"), 12, false)),
        RedriveAction::Gone
    );
    for (group, offset, forced) in [
        (Some("able"), 12, RedriveAction::CopyForQueue),
        (Some("plain"), 10, RedriveAction::CopyForAll),
        (None, 10, RedriveAction::CopyForAll),
    ] {
        let dead_letter = dead_letter(group, offset, true);
        planner.force = false;
        assert_eq!(
            planner.action(&dead_letter),
            RedriveAction::Skip(Risk::Compacted)
        );
        planner.force = true;
        assert_eq!(planner.action(&dead_letter), forced);
    }
}

#[test]
fn with_an_unknown_cleanup_policy_only_keyless_copies_are_written() {
    let planner = planner(None);
    let mut dead_letter = dead_letter(Some("able"), 9, true);
    assert_eq!(planner.action(&dead_letter), RedriveAction::CopyForQueue);
    dead_letter.copy = dead_letter.copy.map(|copy| copy.with_key("tea"));
    assert_eq!(
        planner.action(&dead_letter),
        RedriveAction::Skip(Risk::UnknownCleanupPolicy)
    );
}

#[test]
fn a_record_of_a_recreated_topic_is_not_mistaken_for_the_original() {
    let planner = planner(Some(false));
    let earlier = Some([2; 16]);
    for (topic_id, offset, has_copy, action) in [
        (earlier, 10, true, RedriveAction::CopyForQueue),
        (earlier, 10, false, RedriveAction::Gone),
        (None, 10, true, RedriveAction::Redeliver),
        (None, 10, false, RedriveAction::Redeliver),
        (None, 11, true, RedriveAction::CopyForQueue),
        (None, 11, false, RedriveAction::Skip(Risk::NewerRecord)),
    ] {
        let dead_letter = DeadLetter {
            topic_id,
            ..dead_letter(Some("able"), offset, has_copy)
        };
        assert_eq!(
            planner.action(&dead_letter),
            action,
            "{topic_id:?} {offset} {has_copy}"
        );
    }
}

#[test]
fn a_copy_is_written_only_where_its_queue_has_started() {
    let planner = planner(Some(false));
    for (partition, action) in [(1, RedriveAction::Defer), (4, RedriveAction::CopyForQueue)] {
        let dead_letter = DeadLetter {
            topic_partition: orders(partition),
            ..dead_letter(Some("able"), 3, true)
        };
        assert_eq!(planner.action(&dead_letter), action, "{partition}");
    }
}

#[test]
fn headers_alone_never_choose_the_topic_of_a_copy() {
    let mut planner = planner(Some(false));
    (planner.dead_letter_topic, planner.sources) = ("other.dlq".to_owned(), HashMap::new());
    for group in [None, Some("able"), Some("plain")] {
        let action = planner.action(&dead_letter(group, 9, true));
        assert_eq!(
            action,
            RedriveAction::Skip(Risk::ForeignTarget),
            "{group:?}"
        );
    }
    planner.force = true;
    assert_eq!(
        planner.action(&dead_letter(None, 9, true)),
        RedriveAction::CopyForAll
    );
}

#[test]
fn an_unsigned_dead_letter_needs_the_name_of_its_queue_and_its_copy_needs_force() {
    let (mut planner, skip) = (planner(Some(false)), RedriveAction::Skip(Risk::Unsigned));
    for (is_named, force, actions) in [
        (false, false, [skip, skip]),
        (false, true, [skip, skip]),
        (true, false, [RedriveAction::Redeliver, skip]),
        (
            true,
            true,
            [RedriveAction::Redeliver, RedriveAction::CopyForQueue],
        ),
    ] {
        (planner.selected_group, planner.force) = (is_named.then(|| "able".to_owned()), force);
        let unsigned = |offset| DeadLetter {
            is_unsigned: true,
            ..dead_letter(Some("able"), offset, true)
        };
        assert_eq!(
            [10, 9].map(|offset| planner.action(&unsigned(offset))),
            actions
        );
    }
}
