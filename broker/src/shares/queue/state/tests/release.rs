//! Records that return without an acknowledgement.

use super::*;
use crate::shares::isolation::Suspects;

/// Acquires without updating the model, which does not cover this behaviour.
fn acquire(world: &mut World, member: &str) -> Vec<(i64, i64, u16)> {
    world.state.end_pauses(world.now);
    let wants = Wants {
        member: &Arc::from(member),
        appetite: appetite(100, false),
        delay_ms: 0,
        log_end: world.end(),
    };
    let (rules, now) = (world.rules, world.now);
    let out = world.state.hand_out(&world.log, wants, &rules, now);
    world.decide(out.step);
    let ranges = out.ranges.iter();
    ranges.map(|r| (r.first, r.last, r.deliveries)).collect()
}

fn suspects(world: &World, member: &str) -> Suspects {
    world.state.suspects(member, || world.rules)
}

#[test]
fn a_record_that_makes_its_consumer_close_reaches_the_limit_alone() {
    let mut world = World::new(DEFAULT);
    world.append(10, true);
    for delivery in 1..=5 {
        assert_eq!(acquire(&mut world, "ann")[0].2, delivery);
        let step = world.state.close("ann", &DEFAULT, world.now);
        world.decide(step);
    }
    assert_eq!(world.state.progress().tally.exhausted, 1);
    assert_eq!(acquire(&mut world, "ann"), [(1, 9, 1)]);
}

#[test]
fn only_an_abandoned_record_is_a_suspect_and_is_staggered() {
    let rules = Rules {
        deliveries_max: Some(2),
        stagger_ms: 2_000,
        ..DEFAULT
    };
    let mut world = World::new(rules);
    world.append(2, true);
    acquire(&mut world, "ann");
    let release = Acknowledgement {
        first: 0,
        last: 0,
        types: vec![AcknowledgeType::Release],
    };
    let step = world.state.answer("ann", &[release], &rules, world.now);
    world.decide(step.expect("its own record"));
    assert_eq!(acquire(&mut world, "ben"), [(0, 0, 2)]);
    assert_eq!(suspects(&world, "ben"), Suspects::None);

    let step = world.state.release("ann", &rules, world.now);
    world.decide(step);
    assert_eq!(suspects(&world, "cleo"), Suspects::Waiting);
    world.now.run_ms += 1_999;
    assert_eq!(acquire(&mut world, "cleo"), []);
    world.now.run_ms += 1;
    assert_eq!(acquire(&mut world, "cleo"), [(1, 1, 2)]);
    assert_eq!(suspects(&world, "cleo"), Suspects::Acquired);
    assert_eq!(suspects(&world, "ben"), Suspects::None);
}
