use super::super::letter::{again, tests::record};
use super::*;

const ID: [u8; 16] = [1; 16];

fn orders(partition: i32) -> TopicPartition {
    TopicPartition::new("orders", partition)
}

fn letter(group: Option<&str>, offset: i64, has_copy: bool) -> Letter {
    let copy = again(&record(&[], Some("v")), &orders(0));
    Letter {
        group: group.map(str::to_owned),
        place: orders(0),
        topic_id: group.map(|_| ID),
        offset,
        reason: String::new(),
        tries: None,
        written_ms: 100,
        copy: has_copy.then_some(copy),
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
fn ground(is_compacted: Option<bool>) -> Ground {
    let queues = [
        ("able", Queue::Able([orders(0)].into())),
        ("plain", Queue::Plain),
        ("missing", Queue::Missing),
    ];
    let original = |value: &'static str, timestamp_ms| Original {
        fingerprint: fingerprint(None, Some(&value.into())),
        timestamp_ms,
    };
    let originals = [(10, original("v", 50)), (11, original("other", 150))];
    Ground {
        force: false,
        queues: queues.map(|(name, queue)| (name.to_owned(), queue)).into(),
        topics: [("orders".to_owned(), topic(is_compacted))].into(),
        kept: [(orders(0), Some(10..20))].into(),
        originals: [(orders(0), originals.into())].into(),
    }
}

#[test]
fn the_original_comes_before_a_copy_and_one_queue_before_all() {
    let mut ground = ground(Some(false));
    for (group, offset, has_copy, way) in [
        (Some("able"), 10, true, Way::Again),
        (Some("able"), 9, true, Way::CopyForQueue),
        (Some("able"), 9, false, Way::Gone),
        (Some("able"), 20, false, Way::Gone),
        (Some("plain"), 10, false, Way::CopyForAll),
        (Some("plain"), 9, true, Way::CopyForAll),
        (Some("plain"), 9, false, Way::Gone),
        (Some("missing"), 10, true, Way::Stay),
        (None, 9, true, Way::CopyForAll),
        (None, 10, false, Way::Gone),
    ] {
        let letter = letter(group, offset, has_copy);
        assert_eq!(ground.way(&letter), way, "{group:?} {offset} {has_copy}");
    }
    let aside = letter(None, 9, true);
    assert_eq!(ground.topic_for(&aside), "orders");
    let retry = "orders.retry.1".to_owned();
    ground.topics.insert(retry, topic(Some(false)));
    assert_eq!(ground.topic_for(&aside), "orders.retry.1");
    assert_eq!(ground.topic_for(&letter(Some("plain"), 9, true)), "orders");
}

#[test]
fn nothing_comes_back_to_a_topic_that_is_gone() {
    let mut ground = ground(Some(false));
    ground.topics.clear();
    ground.kept.clear();
    assert_eq!(ground.way(&letter(Some("able"), 10, true)), Way::Gone);
    assert_eq!(ground.way(&letter(None, 10, true)), Way::Gone);
}

#[test]
fn no_kind_of_copy_goes_into_a_compacted_topic_unless_forced() {
    let mut ground = ground(Some(true));
    assert_eq!(ground.way(&letter(Some("able"), 10, true)), Way::Again);
    assert_eq!(ground.way(&letter(Some("able"), 12, false)), Way::Gone);
    for (group, offset, forced) in [
        (Some("able"), 12, Way::CopyForQueue),
        (Some("plain"), 10, Way::CopyForAll),
        (None, 10, Way::CopyForAll),
    ] {
        let letter = letter(group, offset, true);
        ground.force = false;
        assert_eq!(ground.way(&letter), Way::Skip(Risk::Compacted));
        ground.force = true;
        assert_eq!(ground.way(&letter), forced);
    }
}

#[test]
fn with_an_unknown_cleanup_policy_only_keyless_copies_are_written() {
    let ground = ground(None);
    let mut letter = letter(Some("able"), 9, true);
    assert_eq!(ground.way(&letter), Way::CopyForQueue);
    letter.copy = letter.copy.map(|copy| copy.with_key("tea"));
    assert_eq!(ground.way(&letter), Way::Skip(Risk::UnknownCleanupPolicy));
}

#[test]
fn a_record_of_a_recreated_topic_is_not_taken_for_the_original() {
    let ground = ground(Some(false));
    let earlier = Some([2; 16]);
    for (topic_id, offset, has_copy, way) in [
        (earlier, 10, true, Way::CopyForQueue),
        (earlier, 10, false, Way::Gone),
        (None, 10, true, Way::Again),
        (None, 10, false, Way::Again),
        (None, 11, true, Way::CopyForQueue),
        (None, 11, false, Way::Skip(Risk::NewerRecord)),
    ] {
        let letter = Letter {
            topic_id,
            ..letter(Some("able"), offset, has_copy)
        };
        assert_eq!(ground.way(&letter), way, "{topic_id:?} {offset} {has_copy}");
    }
}

#[test]
fn a_copy_is_written_only_where_its_queue_has_started() {
    let ground = ground(Some(false));
    for (partition, way) in [(1, Way::Stay), (4, Way::CopyForQueue)] {
        let letter = Letter {
            place: orders(partition),
            ..letter(Some("able"), 3, true)
        };
        assert_eq!(ground.way(&letter), way, "{partition}");
    }
}
