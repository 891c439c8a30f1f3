//! Tests the `tidelog-jepsen` command line.

use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_tidelog-jepsen");

/// Runs the program, asserts that it fails, and returns its standard error.
fn stderr_of_failure(arguments: &[&str]) -> String {
    let ended = Command::new(PROGRAM).args(arguments).output();
    let ended = ended.expect("the program runs");
    assert!(!ended.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

#[test]
fn invalid_arguments_are_rejected_before_anything_starts() {
    for (arguments, reason) in [
        (
            ["--faults", "earthquake", "--binary", PROGRAM],
            "earthquake",
        ),
        (
            ["--faults", "store-down", "--binary", PROGRAM],
            "store-down",
        ),
        (["--workload", "appendix", "--binary", PROGRAM], "appendix"),
        (["--file-system", "fat", "--binary", PROGRAM], "fat"),
        (["--set", "journal.dir", "--binary", PROGRAM], "NAME=VALUE"),
        (
            ["--journal-disk", "--peer", "kafka", "--seed=1"],
            "--journal-disk",
        ),
        (["--faults", "none", "--binary", "/no/broker"], "/no/broker"),
    ] {
        let out = tempfile::tempdir().expect("a temporary directory");
        let out = out.path().join("run").display().to_string();
        let mut all = vec!["run", "--minutes", "0.01", "--out", &out];
        all.extend(arguments);
        let stderr = stderr_of_failure(&all);
        assert!(stderr.contains(reason), "{arguments:?}: {stderr}");
    }
}

#[test]
fn a_life_has_either_a_sequence_of_known_events_or_a_duration() {
    for (arguments, reason) in [
        (["--events=flood", "--seed=1"], "lose-rack"),
        (["--sequence=grow", "--minutes=1"], "cannot be used with"),
    ] {
        let stderr =
            stderr_of_failure(&[&["life", "--binary=/no/broker"], &arguments[..]].concat());
        assert!(stderr.contains(reason), "{arguments:?}: {stderr}");
    }
}

#[test]
fn only_a_tight_life_has_resources_to_choose() {
    for (arguments, reason) in [
        (["--brokers=6", "--seed=1"], "--tight"),
        (["--tight", "--brokers=10"], "3..=9"),
        (["--tight", "--events=grow"], "cannot be used with"),
        (["--tight", "--minutes=-1"], "--minutes"),
    ] {
        let stderr =
            stderr_of_failure(&[&["life", "--binary=/no/broker"], &arguments[..]].concat());
        assert!(stderr.contains(reason), "{arguments:?}: {stderr}");
    }
}

#[test]
fn a_liveness_run_needs_a_known_fault_and_a_majority_that_survives_it() {
    for (argument, reason) in [
        ("--fault=flood", "silent-name-server"),
        ("--brokers=2", "3..=5"),
        ("--minutes=-1", "--minutes"),
    ] {
        let stderr = stderr_of_failure(&["liveness", "--binary=/no/broker", argument]);
        assert!(stderr.contains(reason), "{argument}: {stderr}");
    }
}
