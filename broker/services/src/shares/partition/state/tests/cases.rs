//! Scenarios for the share partition state machine.

use super::*;
use proptest::prelude::*;

fn any_config() -> impl Strategy<Value = SharePartitionConfig> {
    let limit = prop_oneof![Just(None), (1..6u16).prop_map(Some)];
    (
        limit,
        3..20u64,
        prop_oneof![Just(0), Just(40)],
        any::<bool>(),
    )
        .prop_map(|(deliveries_max, under_way_max, retry_ms, dead_letters)| {
            SharePartitionConfig {
                delivery_limit: deliveries_max,
                max_in_flight: under_way_max,
                lock_ms: 100,
                backoff_ms: retry_ms,
                max_backoff_ms: 90,
                dead_letters,
                ..DEFAULT
            }
        })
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
    fn any_sequence_of_events_matches_the_model(
        config in any_config(),
        events in prop::collection::vec(any_event(), 1..80),
    ) {
        use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
        let mut fixture = Fixture::new(config);
        for (event, member, size, bits) in events {
            let member = MEMBERS[member];
            match event {
                0..3 => fixture.append(size + 1, bits % 5 > 0),
                3..8 => {
                    fixture.acquire(member, limits(size, bits % 2 == 0));
                }
                8..11 => {
                    let some = |(index, _): &(usize, _)| bits >> (index % 32) & 1 == 0;
                    let acquired = fixture.acquired_by(member).into_iter().enumerate().filter(some);
                    let acquired: Vec<_> = acquired.map(|(_, acquired)| acquired).collect();
                    let kinds = [Accept, Accept, Release, Reject, Renew, Gap];
                    fixture.acknowledge(member, &acquired, &kinds[size % 6..]);
                }
                11 => fixture.advance_time(u64::from(bits) % 70),
                12 => fixture.release(member),
                13 => fixture.replicate(size),
                14 => fixture.delete_below(fixture.log_start + size as i64),
                _ => {
                    fixture.replicate(size);
                    fixture.fail_over();
                }
            }
            fixture.check();
        }
        // Drain the partition: eventually every record is finished.
        for member in MEMBERS {
            fixture.release(member);
        }
        let mut idle = 0;
        while idle < 3 {
            let before = fixture.state.progress().clone();
            fixture.acquire("ann", limits(4, false));
            let is_idle = *fixture.state.progress() == before;
            idle = if is_idle { idle + 1 } else { 0 };
            let acquired = fixture.acquired_by("ann");
            fixture.acknowledge("ann", &acquired, &[Accept]);
            let dead = fixture.model.records.iter().enumerate();
            let dead = dead.filter(|(_, record)| **record == Record::Dead);
            let dead: Vec<i64> = dead.map(|(offset, _)| offset as i64).collect();
            let step = fixture.state.archive_dead(&dead, true);
            for offset in dead {
                fixture.model.records[offset as usize] = Record::Done;
            }
            fixture.apply(step);
            fixture.advance_time(90);
            fixture.check();
        }
        fixture.replicate(usize::MAX);
        prop_assert_eq!(&fixture.replica, fixture.state.progress());
        prop_assert_eq!((fixture.replica.start, fixture.replica.len()), (fixture.end(), 0));
    }
}

/// A fixture in which `member` has acquired a batch of `count` records.
fn with_batch(config: SharePartitionConfig, count: usize, member: &'static str) -> Fixture {
    let mut fixture = Fixture::new(config);
    fixture.append(count, true);
    let ranges = fixture.acquire(member, limits(count, true));
    assert_eq!(ranges.len(), 1);
    fixture
}

#[test]
fn a_member_can_acknowledge_only_its_own_records() {
    let fixture = with_batch(DEFAULT, 10, "ann");
    let accept = |first, last| Acknowledgement {
        first,
        last,
        types: vec![AcknowledgeType::Accept],
    };
    let result = |member, all: &[Acknowledgement]| {
        let result = fixture
            .state
            .acknowledge(member, all, &DEFAULT, fixture.now);
        result.map(|result| result.step.totals.acknowledged)
    };
    assert_eq!(result("ann", &[accept(0, 3), accept(5, 9)]), Ok(9));
    let is_state = |result| matches!(result, Err(ShareError::InvalidState(_)));
    assert!(is_state(result("ben", &[accept(0, 3)])));
    let is_request = |result| matches!(result, Err(ShareError::InvalidRequest(_)));
    assert!(is_request(result("ann", &[accept(0, 3), accept(8, 10)])));
    assert!(is_request(result("ann", &[accept(0, i64::MAX)])));
    assert!(is_request(result("ann", &[accept(5, 6), accept(6, 7)])));
    assert!(is_request(result("ann", &[accept(7, 6)])));
    let types = vec![AcknowledgeType::Accept; 3];
    assert!(is_request(result(
        "ann",
        &[Acknowledgement {
            types,
            ..accept(0, 3)
        }]
    )));
}

#[test]
fn renewal_fails_when_it_is_disabled() {
    let fixture = with_batch(DEFAULT, 1, "ann");
    let config = SharePartitionConfig {
        allows_renew: false,
        ..DEFAULT
    };
    let renew = Acknowledgement {
        first: 0,
        last: 0,
        types: vec![AcknowledgeType::Renew],
    };
    let result = fixture
        .state
        .acknowledge("ann", &[renew], &config, fixture.now);
    assert!(matches!(result, Err(ShareError::InvalidState(_))));
}

#[test]
fn one_stuck_record_does_not_block_others() {
    let mut fixture = with_batch(DEFAULT, 1, "ann");
    for _ in 0..100 {
        fixture.append(100, true);
        let ranges = fixture.acquire("ben", limits(100, true));
        assert_eq!(ranges.len(), 1);
        let acquired = fixture.acquired_by("ben");
        fixture.acknowledge("ben", &acquired, &[AcknowledgeType::Accept]);
    }
    let progress = fixture.state.progress();
    assert_eq!((progress.start, progress.len()), (0, 2));
    assert_eq!(progress.counts().done, 10_000);
}

#[test]
fn redelivered_records_come_before_new_ones() {
    let mut fixture = with_batch(DEFAULT, 10, "ann");
    let acquired = fixture.acquired_by("ann");
    fixture.acknowledge("ann", &acquired, &[AcknowledgeType::Accept]);
    fixture.append(5, true);
    fixture.acquire("ben", limits(1, true));
    // 10 is acquired and 12 is new, so both will be delivered anyway.
    let step = fixture.state.redeliver(&[2, 3, 7, 10, 12]);
    fixture.apply(step);
    let progress = fixture.state.progress();
    assert_eq!((progress.start, progress.first_undelivered()), (2, 11));
    assert_eq!(progress.counts().available, 3);
    for offset in [2, 3, 7] {
        fixture.model.records[offset] = Record::Available {
            deliveries: 0,
            not_before: 0,
        };
    }
    fixture.check();
    let firsts = fixture.acquire("ann", limits(5, true));
    let firsts: Vec<_> = firsts
        .iter()
        .map(|range| (range.first, range.last))
        .collect();
    assert_eq!(firsts, [(2, 3), (7, 7), (11, 12)]);
}

#[test]
fn redelivery_works_after_a_failover() {
    let mut fixture = with_batch(DEFAULT, 10, "ann");
    let acquired = fixture.acquired_by("ann");
    fixture.acknowledge("ann", &acquired, &[AcknowledgeType::Accept]);
    fixture.replicate(1000);
    fixture.fail_over();
    let redeliver = |fixture: &mut Fixture, offsets: &[i64], redelivered: &[usize]| {
        let step = fixture.state.redeliver(offsets);
        fixture.apply(step);
        for offset in redelivered {
            fixture.model.records[*offset] = Record::Available {
                deliveries: 0,
                not_before: 0,
            };
        }
        fixture.check();
    };
    redeliver(&mut fixture, &[2, 5], &[2, 5]);
    fixture.acquire("ben", limits(1, true));
    fixture.acknowledge("ben", &[(2, 1)], &[AcknowledgeType::Accept]);
    fixture.check();
    fixture.delete_below(7);
    fixture.check();
    assert_eq!(fixture.state.progress().start, 10);
    // One of the offsets was deleted from the log after the lookup.
    redeliver(&mut fixture, &[6, 8], &[8]);
}

#[test]
fn a_delayed_topic_wakes_the_queue_when_its_records_are_due() {
    let mut fixture = Fixture::new(DEFAULT);
    fixture.append(1, true);
    let found = fixture.log.clone();
    let member = Arc::from("ann");
    let request = AcquireRequest {
        member: &member,
        limits: limits(1, true),
        delay_ms: 50,
        log_end: 1,
    };
    // The batch's timestamp is 1, so it is due at 51.
    fixture.now.wall_ms = 11;
    let out = fixture
        .state
        .acquire(&found, request, &DEFAULT, fixture.now);
    assert!(out.step.is_empty());
    assert_eq!(fixture.state.next_deadline_in(fixture.now), 40);
    assert!(!fixture.state.expire_backoffs(fixture.now));
    fixture.now.wall_ms = 51;
    assert!(fixture.state.expire_backoffs(fixture.now));
    let out = fixture
        .state
        .acquire(&found, request, &DEFAULT, fixture.now);
    assert_eq!(out.ranges.len(), 1);
}

#[test]
fn a_clock_jump_does_not_extend_a_backoff() {
    let config = SharePartitionConfig {
        backoff_ms: 100,
        max_backoff_ms: 1000,
        ..DEFAULT
    };
    for skew_ms in [-70_000, 70_000] {
        let mut fixture = Fixture::new(config);
        fixture.append(1, true);
        let acquire_and_release = |fixture: &mut Fixture| {
            assert_eq!(fixture.acquire("ann", limits(1, true)).len(), 1);
            fixture.release("ann");
        };
        acquire_and_release(&mut fixture);
        fixture.now.wall_ms += skew_ms;
        fixture.advance_time(99);
        assert!(fixture.acquire("ben", limits(1, true)).is_empty());
        fixture.advance_time(1);
        assert!(fixture.state.expire_backoffs(fixture.now), "{skew_ms}");
        // The next leader's clock may be skewed by as much.
        fixture.model.records[0] = Record::Available {
            deliveries: 1,
            not_before: 0,
        };
        acquire_and_release(&mut fixture);
        fixture.replicate(usize::MAX);
        fixture.now.wall_ms += skew_ms;
        fixture.fail_over();
        fixture.advance_time(1000);
        assert!(fixture.state.expire_backoffs(fixture.now), "{skew_ms}");
    }
}

/// Measures the cost of acquiring and acknowledging 500 records. Run with `--release` and
/// `--ignored --nocapture`.
#[test]
#[ignore = "a measurement; run by hand"]
fn acquire_and_acknowledge_benchmark() {
    const ROUNDS: i64 = 20_000;
    const COUNT: i64 = 500;
    let mut state = State::new(ShareProgress::begin(7, 0), &DEFAULT, Moment::default());
    let (member, batch) = (Arc::from("ann"), header(0, COUNT as usize));
    let began = std::time::Instant::now();
    for round in 0..ROUNDS {
        let first = round * COUNT;
        let found = FoundRange {
            first,
            last: first + COUNT - 1,
            batch: Some(batch),
        };
        let request = AcquireRequest {
            member: &member,
            limits: limits(COUNT as usize, true),
            delay_ms: 0,
            log_end: found.last + 1,
        };
        let offset_ranges = state.offset_ranges(COUNT as usize, 0, &DEFAULT);
        assert_eq!(offset_ranges, [(first, found.last)]);
        let out = state.acquire(&[found], request, &DEFAULT, Moment::default());
        state.advance(&out.step, &DEFAULT, Moment::default());
        // One type per offset, as the Java client sends them.
        let all = [Acknowledgement {
            first,
            last: found.last,
            types: vec![AcknowledgeType::Accept; COUNT as usize],
        }];
        let result = state.acknowledge("ann", &all, &DEFAULT, Moment::default());
        let step = result.expect("its own records").step;
        state.advance(&step, &DEFAULT, Moment::default());
    }
    assert_eq!(state.progress().start, ROUNDS * COUNT);
    println!("{:?} each", began.elapsed() / ROUNDS as u32);
}
