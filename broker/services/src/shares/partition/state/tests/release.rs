//! Records that return without an acknowledgement.

use super::*;
use crate::shares::isolation::Suspects;

/// Acquires without updating the model, which does not cover this behaviour.
fn acquire(fixture: &mut Fixture, member: &str) -> Vec<(i64, i64, u16)> {
    fixture.state.expire_backoffs(fixture.now);
    let request = AcquireRequest {
        member: &Arc::from(member),
        limits: limits(100, false),
        delay_ms: 0,
        log_end: fixture.end(),
    };
    let (config, now) = (fixture.config, fixture.now);
    let out = fixture.state.acquire(&fixture.log, request, &config, now);
    fixture.apply(out.step);
    let ranges = out.ranges.iter();
    ranges.map(|r| (r.first, r.last, r.deliveries)).collect()
}

fn suspects(fixture: &Fixture, member: &str) -> Suspects {
    fixture.state.suspects(member, || fixture.config)
}

#[test]
fn a_record_that_makes_its_consumer_close_reaches_the_limit_alone() {
    let mut fixture = Fixture::new(DEFAULT);
    fixture.append(10, true);
    for delivery in 1..=5 {
        assert_eq!(acquire(&mut fixture, "ann")[0].2, delivery);
        let step = fixture.state.close("ann", true, &DEFAULT, fixture.now);
        fixture.apply(step);
    }
    assert_eq!(fixture.state.progress().totals.exhausted, 1);
    assert_eq!(acquire(&mut fixture, "ann"), [(1, 9, 1)]);
}

#[test]
fn only_an_abandoned_record_is_a_suspect_and_is_staggered() {
    let config = SharePartitionConfig {
        delivery_limit: Some(2),
        stagger_ms: 2_000,
        ..DEFAULT
    };
    let mut fixture = Fixture::new(config);
    fixture.append(2, true);
    acquire(&mut fixture, "ann");
    let release = Acknowledgement {
        first: 0,
        last: 0,
        types: vec![AcknowledgeType::Release],
    };
    let step = fixture
        .state
        .apply_acks("ann", &[release], &config, fixture.now);
    fixture.apply(step.expect("its own record"));
    assert_eq!(acquire(&mut fixture, "ben"), [(0, 0, 2)]);
    assert_eq!(suspects(&fixture, "ben"), Suspects::None);

    let step = fixture.state.release("ann", &config, fixture.now);
    fixture.apply(step);
    assert_eq!(suspects(&fixture, "cleo"), Suspects::Waiting);
    fixture.now.monotonic_ms += 1_999;
    assert_eq!(acquire(&mut fixture, "cleo"), []);
    fixture.now.monotonic_ms += 1;
    assert_eq!(acquire(&mut fixture, "cleo"), [(1, 1, 2)]);
    assert_eq!(suspects(&fixture, "cleo"), Suspects::Acquired);
    assert_eq!(suspects(&fixture, "ben"), Suspects::None);
}
