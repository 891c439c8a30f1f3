use super::*;

fn reading(source: Source, broker: i32, named: &[(Symptom, i32)]) -> Reading {
    Reading {
        at_ms: 0,
        source,
        broker,
        named: named
            .iter()
            .map(|(symptom, id)| (*symptom, [*id].into()))
            .collect(),
        error: None,
        details: Vec::new(),
    }
}

/// Broker 3 has a full disk that hangs, and has aborted after a failed sync.
fn valid() -> Observations {
    let written = |value, fate| Written {
        value,
        timestamp_ms: 0,
        fate,
    };
    let fates = [
        written(10, Fate::Kept),
        written(11, Fate::Compactable),
        written(12, Fate::Aborted),
    ];
    let read = |broker| Read {
        broker,
        partition: "t-0".to_owned(),
        offsets: 0..3,
        values: [(0, Some(10))].into(),
        digest: Some(7),
    };
    let conditions = [(Symptom::DiskFull, 3), (Symptom::DiskHangs, 3)];
    Observations {
        waits: vec![Wait {
            goal: Goal::Client,
            what: "a read".to_owned(),
            took: Duration::ZERO,
            error: None,
        }],
        exits: vec![Exit {
            broker: 3,
            signal: Some(SIGABRT),
            is_documented: true,
            last_line: String::new(),
        }],
        memory_bytes: [(3, 100..100 + MEMORY_GROWTH_BYTES_MAX)].into(),
        written: [("t-0".to_owned(), (0..).zip(fates).collect())].into(),
        reads: vec![read(1), read(2)],
        reports: vec![Report {
            conditions: conditions.into(),
            damaged: [2].into(),
            readings: vec![
                reading(Source::Check, 1, &conditions),
                reading(Source::Readyz, 1, &[]),
                reading(Source::Readyz, 2, &[(Symptom::DiskFails, 2)]),
                reading(Source::Readyz, 3, &conditions),
            ],
        }],
        ..Observations::default()
    }
}

fn checks_after<T>(change: impl FnOnce(&mut Observations) -> T) -> Vec<&'static str> {
    let mut seen = valid();
    change(&mut seen);
    violations(&seen).iter().map(|found| found.check).collect()
}

#[test]
fn a_correct_case_has_no_violation() {
    assert_eq!(violations(&valid()), []);
}

#[test]
fn only_a_documented_abort_is_no_crash() {
    assert_eq!(
        checks_after(|seen| seen.exits[0].signal = Some(7)),
        ["crash"]
    );
    assert_eq!(
        checks_after(|seen| seen.exits[0].is_documented = false),
        ["crash"]
    );
}

#[test]
fn each_missed_goal_is_reported() {
    for (goal, check) in [
        (Goal::Client, "stall"),
        (Goal::Start, "start"),
        (Goal::Space, "space"),
        (Goal::Work, "work"),
        (Goal::Scrub, "scrub"),
    ] {
        let miss = |seen: &mut Observations| {
            (seen.waits[0].goal, seen.waits[0].error) = (goal, Some(String::new()))
        };
        assert_eq!(checks_after(miss), [check]);
    }
}

#[test]
fn memory_is_bounded() {
    assert_eq!(
        checks_after(|seen| seen.memory_bytes.insert(1, 0..257 << 20)),
        ["memory"]
    );
}

#[test]
fn a_consumer_gets_exactly_the_committed_records() {
    assert_eq!(
        checks_after(|seen| seen.reads[1].values.clear()),
        ["lost-write"]
    );
    assert_eq!(
        checks_after(|seen| seen.reads[1].values.insert(1, None)),
        ["wrong-record"]
    );
    assert_eq!(
        checks_after(|seen| seen.reads[1].values.insert(0, Some(11))),
        ["wrong-record"]
    );
    assert_eq!(
        checks_after(|seen| seen.reads[1].values.insert(2, Some(12))),
        ["aborted-read"]
    );
}

#[test]
fn the_replicas_end_equal_and_intact() {
    assert_eq!(
        checks_after(|seen| seen.reads[1].digest = Some(8)),
        ["replicas"]
    );
    assert_eq!(
        checks_after(|seen| seen.unrepaired.push(String::new())),
        ["unrepaired"]
    );
}

#[test]
fn the_status_names_each_condition_and_no_healthy_broker() {
    for index in [0, 3] {
        assert_eq!(
            checks_after(|seen| seen.reports[0].readings[index].named.pop()),
            ["status"]
        );
    }
    for blame in [
        (Symptom::DiskFull, [2].into()),
        (Symptom::DiskFails, [1].into()),
    ] {
        assert_eq!(
            checks_after(|seen| seen.reports[0].readings[0].named.push(blame)),
            ["status"]
        );
    }
    assert_eq!(
        checks_after(|seen| seen.reports[0].readings[1].error = Some(String::new())),
        ["status"]
    );
}
