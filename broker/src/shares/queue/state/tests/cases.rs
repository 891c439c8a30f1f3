//! Scenarios for the share partition state machine.

use super::*;
use proptest::prelude::*;

fn any_rules() -> impl Strategy<Value = Rules> {
    let limit = prop_oneof![Just(None), (1..6u16).prop_map(Some)];
    (
        limit,
        3..20u64,
        prop_oneof![Just(0), Just(40)],
        any::<bool>(),
    )
        .prop_map(
            |(deliveries_max, under_way_max, retry_ms, dead_letters)| Rules {
                deliveries_max,
                under_way_max,
                lock_ms: 100,
                retry_ms,
                retry_ms_max: 90,
                dead_letters,
                ..DEFAULT
            },
        )
}

/// The event kind, the member, a size, and random bits for other choices.
fn any_event() -> impl Strategy<Value = (u8, usize, usize, u32)> {
    (0..16u8, 0..MEMBERS.len(), 0..9usize, any::<u32>())
}

fn config() -> ProptestConfig {
    ProptestConfig {
        cases: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_order_of_events_is_as_in_the_model(
        rules in any_rules(),
        events in prop::collection::vec(any_event(), 1..80),
    ) {
        use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
        let mut world = World::new(rules);
        for (event, member, size, bits) in events {
            let member = MEMBERS[member];
            match event {
                0..3 => world.append(size + 1, bits % 5 > 0),
                3..8 => {
                    world.take(member, appetite(size, bits % 2 == 0));
                }
                8..11 => {
                    let some = |(place, _): &(usize, _)| bits >> (place % 32) & 1 == 0;
                    let held = world.held_by(member).into_iter().enumerate().filter(some);
                    let held: Vec<_> = held.map(|(_, held)| held).collect();
                    let kinds = [Accept, Accept, Release, Reject, Renew, Gap];
                    world.answer(member, &held, &kinds[size % 6..]);
                }
                11 => world.pass(u64::from(bits) % 70),
                12 => world.release(member),
                13 => world.replicate(size),
                14 => world.lose_below(world.log_start + size as i64),
                _ => {
                    world.replicate(size);
                    world.fail_over();
                }
            }
            world.check();
        }
        // Drain the partition: eventually every record is finished.
        for member in MEMBERS {
            world.release(member);
        }
        let mut idle = 0;
        while idle < 3 {
            let before = world.state.progress().clone();
            world.take("ann", appetite(4, false));
            let is_idle = *world.state.progress() == before;
            idle = if is_idle { idle + 1 } else { 0 };
            let held = world.held_by("ann");
            world.answer("ann", &held, &[Accept]);
            let dead = world.model.records.iter().enumerate();
            let dead = dead.filter(|(_, record)| **record == Record::Dead);
            let dead: Vec<i64> = dead.map(|(offset, _)| offset as i64).collect();
            let step = world.state.bury(&dead, true);
            for offset in dead {
                world.model.records[offset as usize] = Record::Done;
            }
            world.decide(step);
            world.pass(90);
            world.check();
        }
        world.replicate(usize::MAX);
        prop_assert_eq!(&world.replica, world.state.progress());
        prop_assert_eq!((world.replica.start, world.replica.len()), (world.end(), 0));
    }
}

/// A fixture in which `member` has acquired a batch of `count` records.
fn with_batch(rules: Rules, count: usize, member: &'static str) -> World {
    let mut world = World::new(rules);
    world.append(count, true);
    let ranges = world.take(member, appetite(count, true));
    assert_eq!(ranges.len(), 1);
    world
}

#[test]
fn a_member_answers_for_its_own_records_only() {
    let world = with_batch(DEFAULT, 10, "ann");
    let accept = |first, last| Acknowledgement {
        first,
        last,
        types: vec![AcknowledgeType::Accept],
    };
    let answer = |member, all: &[Acknowledgement]| {
        let answer = world.state.acknowledge(member, all, &DEFAULT, world.now);
        answer.map(|answer| answer.step.tally.acknowledged)
    };
    assert_eq!(answer("ann", &[accept(0, 3), accept(5, 9)]), Ok(9));
    let is_state = |answer| matches!(answer, Err(ShareError::InvalidState(_)));
    assert!(is_state(answer("ben", &[accept(0, 3)])));
    let is_request = |answer| matches!(answer, Err(ShareError::InvalidRequest(_)));
    assert!(is_request(answer("ann", &[accept(0, 3), accept(8, 10)])));
    assert!(is_request(answer("ann", &[accept(0, i64::MAX)])));
    assert!(is_request(answer("ann", &[accept(5, 6), accept(6, 7)])));
    assert!(is_request(answer("ann", &[accept(7, 6)])));
    let types = vec![AcknowledgeType::Accept; 3];
    assert!(is_request(answer(
        "ann",
        &[Acknowledgement {
            types,
            ..accept(0, 3)
        }]
    )));
}

#[test]
fn who_may_not_renew_is_told_so() {
    let world = with_batch(DEFAULT, 1, "ann");
    let rules = Rules {
        renews: false,
        ..DEFAULT
    };
    let renew = Acknowledgement {
        first: 0,
        last: 0,
        types: vec![AcknowledgeType::Renew],
    };
    let answer = world.state.acknowledge("ann", &[renew], &rules, world.now);
    assert!(matches!(answer, Err(ShareError::InvalidState(_))));
}

#[test]
fn one_record_that_hangs_holds_nobody_up() {
    let mut world = with_batch(DEFAULT, 1, "ann");
    for _ in 0..100 {
        world.append(100, true);
        let ranges = world.take("ben", appetite(100, true));
        assert_eq!(ranges.len(), 1);
        let held = world.held_by("ben");
        world.answer("ben", &held, &[AcknowledgeType::Accept]);
    }
    let progress = world.state.progress();
    assert_eq!((progress.start, progress.len()), (0, 2));
    assert_eq!(progress.counts().done, 10_000);
}

#[test]
fn what_is_offered_again_comes_before_what_is_new() {
    let mut world = with_batch(DEFAULT, 10, "ann");
    let held = world.held_by("ann");
    world.answer("ann", &held, &[AcknowledgeType::Accept]);
    world.append(5, true);
    world.take("ben", appetite(1, true));
    // 10 is acquired and 12 is new, so both will be delivered anyway.
    let step = world.state.offer_again(&[2, 3, 7, 10, 12]);
    world.decide(step);
    let progress = world.state.progress();
    assert_eq!((progress.start, progress.new_from()), (2, 11));
    assert_eq!(progress.counts().tried, 3);
    for offset in [2, 3, 7] {
        world.model.records[offset] = Record::Tried {
            tries: 0,
            not_before: 0,
        };
    }
    world.check();
    let firsts = world.take("ann", appetite(5, true));
    let firsts: Vec<_> = firsts
        .iter()
        .map(|range| (range.first, range.last))
        .collect();
    assert_eq!(firsts, [(2, 3), (7, 7), (11, 12)]);
}

#[test]
fn the_next_leader_knows_what_is_offered_again_from_what_is_over() {
    let mut world = with_batch(DEFAULT, 10, "ann");
    let held = world.held_by("ann");
    world.answer("ann", &held, &[AcknowledgeType::Accept]);
    world.replicate(1000);
    world.fail_over();
    let offer = |world: &mut World, offsets: &[i64], offered: &[usize]| {
        let step = world.state.offer_again(offsets);
        world.decide(step);
        for offset in offered {
            world.model.records[*offset] = Record::Tried {
                tries: 0,
                not_before: 0,
            };
        }
        world.check();
    };
    offer(&mut world, &[2, 5], &[2, 5]);
    world.take("ben", appetite(1, true));
    world.answer("ben", &[(2, 1)], &[AcknowledgeType::Accept]);
    world.check();
    world.lose_below(7);
    world.check();
    assert_eq!(world.state.progress().start, 10);
    // One of the offsets was deleted from the log after the lookup.
    offer(&mut world, &[6, 8], &[8]);
}

#[test]
fn a_delayed_topic_wakes_the_queue_when_its_records_are_due() {
    let mut world = World::new(DEFAULT);
    world.append(1, true);
    let found = world.log.clone();
    let member = Arc::from("ann");
    let wants = Wants {
        member: &member,
        appetite: appetite(1, true),
        delay_ms: 50,
        log_end: 1,
    };
    // The batch's timestamp is 1, so it is due at 51.
    world.now.wall_ms = 11;
    let out = world.state.hand_out(&found, wants, &DEFAULT, world.now);
    assert!(out.step.is_empty());
    assert_eq!(world.state.wakes_in(world.now), 40);
    assert!(!world.state.end_pauses(world.now));
    world.now.wall_ms = 51;
    assert!(world.state.end_pauses(world.now));
    let out = world.state.hand_out(&found, wants, &DEFAULT, world.now);
    assert_eq!(out.ranges.len(), 1);
}

#[test]
fn no_pause_is_longer_because_a_clock_is_set() {
    let rules = Rules {
        retry_ms: 100,
        retry_ms_max: 1000,
        ..DEFAULT
    };
    for set_by in [-70_000, 70_000] {
        let mut world = World::new(rules);
        world.append(1, true);
        let given_back = |world: &mut World| {
            assert_eq!(world.take("ann", appetite(1, true)).len(), 1);
            world.release("ann");
        };
        given_back(&mut world);
        world.now.wall_ms += set_by;
        world.pass(99);
        assert!(world.take("ben", appetite(1, true)).is_empty());
        world.pass(1);
        assert!(world.state.end_pauses(world.now), "{set_by}");
        // The next leader's clock may be skewed by as much.
        world.model.records[0] = Record::Tried {
            tries: 1,
            not_before: 0,
        };
        given_back(&mut world);
        world.replicate(usize::MAX);
        world.now.wall_ms += set_by;
        world.fail_over();
        world.pass(1000);
        assert!(world.state.end_pauses(world.now), "{set_by}");
    }
}

/// Measures the cost of acquiring and acknowledging 500 records. Run with `--release` and
/// `--ignored --nocapture`.
#[test]
#[ignore = "a measurement"]
fn time_of_a_hand_out() {
    const ROUNDS: i64 = 20_000;
    const COUNT: i64 = 500;
    let mut state = State::new(ShareProgress::begin(7, 0), &DEFAULT, Moment::default());
    let (member, batch) = (Arc::from("ann"), header(0, COUNT as usize));
    let began = std::time::Instant::now();
    for round in 0..ROUNDS {
        let first = round * COUNT;
        let found = Found {
            first,
            last: first + COUNT - 1,
            batch: Some(batch),
        };
        let wants = Wants {
            member: &member,
            appetite: appetite(COUNT as usize, true),
            delay_ms: 0,
            log_end: found.last + 1,
        };
        let places = state.places(COUNT as usize, 0, &DEFAULT);
        assert_eq!(places, [(first, found.last)]);
        let out = state.hand_out(&[found], wants, &DEFAULT, Moment::default());
        state.advance(&out.step, &DEFAULT, Moment::default());
        // One type per offset, as the Java client sends them.
        let all = [Acknowledgement {
            first,
            last: found.last,
            types: vec![AcknowledgeType::Accept; COUNT as usize],
        }];
        let answer = state.acknowledge("ann", &all, &DEFAULT, Moment::default());
        let step = answer.expect("its own records").step;
        state.advance(&step, &DEFAULT, Moment::default());
    }
    assert_eq!(state.progress().start, ROUNDS * COUNT);
    println!("{:?} each", began.elapsed() / ROUNDS as u32);
}
