use super::PathState::*;
use super::*;
use proptest::prelude::*;

const STATES: [PathState; 5] = [Down, Tunnelled, Lossy, Doubtful, Good];

fn ids(brokers: i32) -> Vec<BrokerId> {
    (1..=brokers).map(BrokerId).collect()
}

/// What `observer` knows, if `state` gives the path between a lower and a higher id.
fn seen_by(observer: i32, brokers: i32, state: impl Fn(i32, i32) -> PathState) -> Connectivity {
    let report = |from: i32| {
        let paths = (1..=brokers)
            .filter(|to| *to != from)
            .map(|to| (BrokerId(to), state(from.min(to), from.max(to))));
        Arc::new(Report::from_iter(paths.filter(|(_, state)| *state != Down)))
    };
    let own = report(observer);
    let reporters = own.keys().copied().chain([BrokerId(observer)]);
    Connectivity::of(reporters.map(|id| (id, report(id.0))).collect())
}

fn unfit(all: &Connectivity, voters: &[BrokerId]) -> Vec<i32> {
    let is_unfit = |id: &&BrokerId| all.fitness(**id, Condition::default(), voters) != Fitness::Fit;
    voters.iter().filter(is_unfit).map(|id| id.0).collect()
}

#[test]
fn every_broker_names_a_broken_pair_and_finds_both_up_and_fit() {
    for brokers in 3..=6 {
        for state in [Down, Tunnelled, Lossy] {
            for observer in 1..=brokers {
                let all = seen_by(observer, brokers, |a, b| {
                    if (a, b) == (1, 2) { state } else { Good }
                });
                assert_eq!(
                    *all.faults(),
                    [NetworkFault::Pair(BrokerId(1), BrokerId(2))].into()
                );
                assert_eq!(all.up().len(), brokers as usize);
                assert_eq!(unfit(&all, &ids(3)), [0; 0]);
            }
        }
    }
}

#[test]
fn a_broker_with_lossy_paths_is_named_and_one_without_any_is_down() {
    let with = |state| seen_by(2, 5, move |a, _| if a == 1 { state } else { Good });
    assert_eq!(
        *with(Lossy).faults(),
        [NetworkFault::Broker(BrokerId(1))].into()
    );
    assert_eq!(unfit(&with(Lossy), &ids(3)), [1]);
    assert!(with(Down).faults().is_empty() && !with(Down).up().contains(&BrokerId(1)));
}

#[test]
fn fitness_depends_on_the_paths_to_the_voters() {
    let all = seen_by(1, 5, |a, b| if a == 1 && b <= 3 { Lossy } else { Good });
    assert_eq!(unfit(&all, &ids(3)), [1]);
    assert_eq!(unfit(&all, &[1, 3, 4].map(BrokerId)), [0; 0]);
}

#[test]
fn builds_without_reports_raise_no_alarm() {
    let own = Report::from([(BrokerId(2), Good), (BrokerId(3), Good)]);
    let all = Connectivity::of([(BrokerId(1), Arc::new(own))].into());
    assert!(all.faults().is_empty() && all.up().len() == 3);
}

proptest! {
    #[test]
    fn the_faults_of_one_broker_never_blame_another(
        brokers in 3..8_i32,
        states in prop::array::uniform8(prop::sample::select(&STATES[..])),
    ) {
        for observer in 1..=brokers {
            let all = seen_by(observer, brokers, |a, b| if a == 1 { states[b as usize] } else { Good });
            for NetworkFault::Broker(id) | NetworkFault::Pair(id, _) in all.faults() {
                prop_assert_eq!(id.0, 1);
            }
            prop_assert!(unfit(&all, &ids(3)).iter().all(|id| *id == 1));
        }
    }

    #[test]
    fn no_broker_is_unfit_unless_a_fit_one_has_good_paths(
        brokers in 2..6_i32,
        states in prop::array::uniform32(prop::sample::select(&STATES[..])),
    ) {
        let state = |a: i32, b: i32| states[(a * 5 + b) as usize];
        let voters = ids(brokers);
        prop_assert!(unfit(&seen_by(1, brokers, state), &voters).len() < voters.len());
        let without_good = seen_by(1, brokers, |a, b| state(a, b).min(Doubtful));
        prop_assert_eq!(unfit(&without_good, &voters), [0; 0]);
    }
}
