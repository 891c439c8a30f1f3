use super::progress::{Age, Workload};
use super::reports::{Source, Symptom};
use super::*;

const PASSES: [&str; 0] = [];

/// Three brokers that report nothing, during a fault from 100 to 200.
fn quiet() -> Observations {
    let mut seen = Observations {
        fault_ms: 100..200,
        ..Observations::default()
    };
    for at_ms in [105, 110, 150, 190] {
        let readyz = [1, 2, 3].map(|id| (Source::Readyz, id));
        for (source, broker) in readyz
            .into_iter()
            .chain([(Source::Status, 2), (Source::Check, 2)])
        {
            seen.readings.push(Reading {
                at_ms,
                source,
                broker,
                named: Vec::new(),
                error: None,
                details: Vec::new(),
            });
        }
    }
    seen
}

fn reporting(reports: &[(Source, Symptom, &[i32])]) -> Observations {
    let mut seen = quiet();
    for &(source, symptom, ids) in reports {
        for reading in seen.readings.iter_mut().filter(|r| r.source == source) {
            if source != Source::Readyz || ids == [reading.broker] {
                reading.named.push((symptom, ids.iter().copied().collect()));
            }
        }
    }
    seen
}

fn failed(seen: &Observations, culprit: Culprit) -> Vec<&'static str> {
    let expected = Expectation {
        culprit,
        stall_max_ms: 40,
        report_delay_ms: 20,
        leader_changes_max: 2,
    };
    violations(seen, &expected)
        .iter()
        .map(|v| v.check)
        .collect()
}

fn failed_with_activity(age: Age, began_ms: u64, successes_ms: &[u64]) -> Vec<&'static str> {
    let mut seen = quiet();
    let activity = |successes_ms| Activity {
        workload: Workload::Group,
        age,
        began_ms,
        successes_ms,
    };
    seen.activities
        .insert("tested".into(), activity(successes_ms.to_vec()));
    seen.activities
        .insert("working".into(), activity((began_ms..200).collect()));
    failed(&seen, Culprit::None)
}

/// Each placement is an epoch, a leader and the replicas. Broker 1 is faulty.
fn failed_with_placements(placements: &[(i32, i32, &[i32])]) -> Vec<&'static str> {
    let mut seen = reporting(&[(Source::Check, Symptom::Network, &[1])]);
    let each = placements
        .iter()
        .map(|&(epoch, leader, replicas)| Placement {
            leader: Some(leader),
            epoch,
            replicas: replicas.iter().copied().collect(),
        });
    seen.placements.insert("t-0".into(), each.collect());
    failed(&seen, Culprit::Lossy(1))
}

#[test]
fn a_running_client_must_succeed_throughout_the_fault() {
    assert_eq!(
        failed_with_activity(Age::Running, 0, &[1, 140, 160, 900]),
        PASSES
    );
    for successes_ms in [&[141, 170][..], &[120, 161], &[130, 159, 201], &[]] {
        assert_eq!(
            failed_with_activity(Age::Running, 0, successes_ms),
            ["stall"]
        );
    }
}

#[test]
fn a_new_client_must_succeed_once_soon_after_its_start() {
    assert_eq!(failed_with_activity(Age::New, 110, &[150]), PASSES);
    assert_eq!(failed_with_activity(Age::New, 110, &[151]), ["stall"]);
    assert_eq!(failed_with_activity(Age::New, 110, &[]), ["stall"]);
}

#[test]
fn every_source_must_name_an_unreachable_broker_or_a_hanging_disk() {
    let cut = [Symptom::Down, Symptom::Unchecked, Symptom::NotReady];
    for (culprit, [status, check, readyz]) in [
        (Culprit::Unreachable(1), cut),
        (Culprit::Disk(1), [Symptom::DiskHangs; 3]),
    ] {
        let seen = reporting(&[
            (Source::Status, status, &[1]),
            (Source::Check, check, &[1]),
            (Source::Readyz, readyz, &[1]),
        ]);
        assert_eq!(failed(&seen, culprit), PASSES);
        assert_eq!(failed(&seen, Culprit::None), ["wrong-report"; 3]);
        assert_eq!(failed(&seen, Culprit::Lossy(3)), ["wrong-report"; 3]);
        assert_eq!(failed(&quiet(), culprit), ["wrong-report"; 3]);
    }
}

#[test]
fn a_broken_pair_is_named_only_as_a_pair() {
    let pair = (Source::Check, Symptom::NetworkPair, &[1, 2][..]);
    assert_eq!(failed(&reporting(&[pair]), Culprit::Pair(2, 1)), PASSES);
    assert_eq!(
        failed(&reporting(&[pair]), Culprit::Pair(1, 3)),
        ["wrong-report"]
    );
    for seen in [
        quiet(),
        reporting(&[pair, (Source::Status, Symptom::Down, &[1])]),
    ] {
        assert_eq!(failed(&seen, Culprit::Pair(1, 2)), ["wrong-report"]);
    }
}

#[test]
fn a_fault_of_all_paths_singles_out_no_broker() {
    let pair = reporting(&[(Source::Check, Symptom::NetworkPair, &[1, 2])]);
    assert_eq!(failed(&pair, Culprit::AllPairs), PASSES);
    let broker = reporting(&[(Source::Check, Symptom::Network, &[1])]);
    assert_eq!(failed(&broker, Culprit::AllPairs), ["wrong-report"]);
}

#[test]
fn early_readings_and_one_later_reading_may_be_wrong() {
    let failing_until = |until_ms| {
        let mut seen = quiet();
        for reading in &mut seen.readings {
            if reading.source == Source::Status && reading.at_ms <= until_ms {
                reading.error = Some("no controller".into());
            }
        }
        failed(&seen, Culprit::None)
    };
    assert_eq!(failing_until(150), PASSES);
    assert_eq!(failing_until(190), ["wrong-report"]);
}

#[test]
fn a_source_without_readings_does_not_pass() {
    assert_eq!(
        failed(&Observations::default(), Culprit::None),
        ["wrong-report"; 3]
    );
}

#[test]
fn no_broker_is_named_after_the_healing() {
    let mut seen = reporting(&[(Source::Check, Symptom::Network, &[1])]);
    seen.final_readings = seen.readings.clone();
    assert_eq!(failed(&seen, Culprit::Lossy(1)), ["stale-report"]);
}

#[test]
fn leadership_neither_keeps_changing_nor_returns_to_the_faulty_broker() {
    let led = |leaders: &[(i32, i32)]| {
        let each = leaders
            .iter()
            .map(|&(epoch, id)| (epoch, id, &[1, 2, 3][..]));
        failed_with_placements(&Vec::from_iter(each))
    };
    // The third response is outdated, and the fourth is a re-election.
    assert_eq!(led(&[(1, 1), (2, 2), (1, 1), (3, 2), (4, 3)]), PASSES);
    assert_eq!(led(&[(1, 1), (2, 2), (3, 1)]), ["flapping"]);
    assert_eq!(led(&[(1, 2), (2, 3), (3, 2), (4, 3)]), ["flapping"]);
}

#[test]
fn only_the_replicas_of_the_faulty_broker_move() {
    let moved = |from: &[i32], to: &[i32]| failed_with_placements(&[(1, 2, from), (1, 2, to)]);
    assert_eq!(moved(&[1, 2, 3], &[2, 3, 4]), PASSES);
    assert_eq!(moved(&[1, 2, 3], &[1, 2, 4]), ["moved-replica"]);
    assert_eq!(moved(&[2, 3, 4], &[2, 3, 4, 5]), ["moved-replica"]);
}

#[test]
fn every_acknowledged_record_is_stored_once() {
    let mut seen = quiet();
    seen.acknowledged = vec![1, 2];
    seen.stored = [(1, 1), (2, 1), (3, 1)].into();
    assert_eq!(failed(&seen, Culprit::None), PASSES);
    seen.stored = [(1, 2)].into();
    assert_eq!(failed(&seen, Culprit::None), ["lost-write", "duplicate"]);
}
