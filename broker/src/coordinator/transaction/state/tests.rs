//! Checks every request in every state against Kafka's coordinator, including at the highest
//! epochs.

use super::*;
use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};

const ID: i64 = 7;
const NEXT_ID: i64 = 8;
const STRANGER: Identity = (99, 0);
/// An ordinary epoch and the two highest that clients get.
const EPOCHS: [i16; 3] = [5, EPOCH_LAST - 1, EPOCH_LAST];

/// What ended the transaction, if it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    OldClient,
    Client,
    /// The transaction timed out, or another producer fenced its owner.
    Coordinator,
}
use By::{Client, Coordinator, OldClient};

struct Case {
    transaction: Transaction,
    /// The identity that `current` replaced.
    before: Identity,
    present: Identity,
}

fn partition() -> TopicPartition {
    ("t".to_owned(), 0)
}

fn case(state: State, by: By, epoch: i16) -> Case {
    let mut t = Transaction::new(ID, 1_000, 0);
    t.epoch = epoch;
    let owner = t.identity();
    let mut case = Case {
        before: (ID, epoch - 1),
        present: owner,
        transaction: t,
    };
    let t = &mut case.transaction;
    if state != Empty {
        t.add(owner, vec![partition()], 1).expect("added");
    }
    if !matches!(state, Empty | Ongoing) {
        let commit = matches!(state, PrepareCommit | CompleteCommit);
        case.present = match by {
            OldClient => t.end(commit, 0, Some(NEXT_ID), 2),
            Client => t.end(commit, VERSION_2, Some(NEXT_ID), 2),
            Coordinator => {
                t.fence(2);
                t.identity()
            }
        };
        if by != OldClient {
            case.before = owner;
        }
    }
    if matches!(state, CompleteCommit | CompleteAbort) {
        t.complete(3);
        if t.is_used_up() {
            t.replace_producer_id(NEXT_ID);
        }
        case.present = t.identity();
    }
    assert_eq!(t.state, state);
    case
}

fn short(error: ResponseError) -> &'static str {
    match error {
        ResponseError::ConcurrentTransactions => "wait",
        ResponseError::ProducerFenced => "fenced",
        ResponseError::InvalidProducerIdMapping => "mapping",
        ResponseError::InvalidTxnState => "state",
        ResponseError::TransactionAbortable => "abortable",
        other => panic!("{other:?}"),
    }
}

/// Checks one table row at every epoch.
fn check(
    (state, by): (State, By),
    expected: &[&str],
    answers: impl Fn(&Case) -> Vec<&'static str>,
) {
    for epoch in EPOCHS {
        let answers = answers(&case(state, by, epoch));
        assert_eq!(answers, expected, "{state:?} by {by:?}, epoch {epoch}");
    }
}

/// "ends": a transaction ends, possibly an empty one, and version 2 clients get a new identity.
/// "done": nothing changes, and the response is the current identity.
#[test]
fn end_txn() {
    let end = |case: &Case, owner, commit, version| {
        let t = &case.transaction;
        match t.check_end(owner, commit, version, false) {
            Ok(Ending::Done(identity)) => {
                assert_eq!(identity, case.present);
                "done"
            }
            Ok(Ending::Begin) => "ends",
            Ok(Ending::NeedProducerId) => {
                assert!(t.is_exhausted() && version == VERSION_2);
                "ends"
            }
            Err(error) => short(error),
        }
    };
    // Columns: abort and commit with the previous identity, then abort and commit with the current
    // one.
    let of_version_2 = [
        ((Empty, Client), ["fenced", "fenced", "ends", "state"]),
        ((Ongoing, Client), ["fenced", "fenced", "ends", "ends"]),
        ((PrepareCommit, Client), ["wait"; 4]),
        ((PrepareAbort, Client), ["wait"; 4]),
        ((PrepareAbort, Coordinator), ["wait"; 4]),
        ((CompleteCommit, Client), ["state", "done", "ends", "state"]),
        ((CompleteAbort, Client), ["done", "fenced", "ends", "state"]),
        (
            (CompleteAbort, Coordinator),
            ["done", "fenced", "ends", "state"],
        ),
        // An old client has replaced a newer one.
        (
            (CompleteCommit, OldClient),
            ["fenced", "fenced", "ends", "state"],
        ),
        (
            (CompleteAbort, OldClient),
            ["fenced", "fenced", "ends", "state"],
        ),
    ];
    let of_version_1 = [
        ((Empty, OldClient), ["fenced", "fenced", "state", "state"]),
        ((Ongoing, OldClient), ["fenced", "fenced", "ends", "ends"]),
        (
            (PrepareCommit, OldClient),
            ["fenced", "fenced", "wait", "wait"],
        ),
        (
            (PrepareAbort, OldClient),
            ["fenced", "fenced", "wait", "wait"],
        ),
        (
            (CompleteCommit, OldClient),
            ["fenced", "fenced", "state", "done"],
        ),
        (
            (CompleteAbort, OldClient),
            ["fenced", "fenced", "done", "state"],
        ),
    ];
    for (version, table) in [(VERSION_2, &of_version_2[..]), (0, &of_version_1[..])] {
        for (row, expected) in table {
            check(*row, expected, |case| {
                let (before, present) = (case.before, case.present);
                let asked = [
                    (before, false),
                    (before, true),
                    (present, false),
                    (present, true),
                ];
                asked
                    .map(|(owner, commit)| end(case, owner, commit, version))
                    .to_vec()
            });
        }
    }
}

/// "next": the next epoch, or a new producer id after the last epoch. "same": the current identity.
#[test]
fn init_producer_id() {
    let init = |case: &Case, expected| {
        let mut t = case.transaction.clone();
        match t.init(1_000, expected, Some(NEXT_ID + 1), 4) {
            Ok(Some(identity)) if identity == case.present => "same",
            Ok(Some(identity)) if case.present.1 == EPOCH_LAST => {
                assert_eq!(identity, (NEXT_ID + 1, 0));
                "next"
            }
            Ok(Some(identity)) => {
                assert_eq!(identity, (case.present.0, case.present.1 + 1));
                "next"
            }
            Ok(None) => {
                assert_eq!(t.state, PrepareAbort);
                "aborts"
            }
            Err(error) => short(error),
        }
    };
    // Columns: a new producer, the previous identity, the current identity.
    let table = [
        ((Empty, Client), ["next", "fenced", "next"]),
        ((Ongoing, Client), ["aborts", "fenced", "aborts"]),
        ((PrepareCommit, Client), ["wait"; 3]),
        ((PrepareAbort, Client), ["wait"; 3]),
        ((PrepareAbort, Coordinator), ["wait"; 3]),
        ((CompleteCommit, Client), ["next", "same", "next"]),
        ((CompleteAbort, Client), ["next", "same", "next"]),
        ((CompleteAbort, Coordinator), ["next", "same", "next"]),
        ((CompleteCommit, OldClient), ["next", "fenced", "next"]),
        ((CompleteAbort, OldClient), ["next", "fenced", "next"]),
    ];
    for (row, expected) in table {
        check(row, &expected, |case| {
            let asked = [None, Some(case.before), Some(case.present)];
            asked.map(|expected| init(case, expected)).to_vec()
        });
    }
}

/// Also covers TxnOffsetCommit, which adds the group's offsets partition.
#[test]
fn add_partitions_to_txn() {
    let add = |case: &Case, owner| {
        let added = case.transaction.clone().add(owner, vec![partition()], 4);
        added.map_or_else(short, |changed| if changed { "added" } else { "known" })
    };
    let verify = |case: &Case, owner| {
        let verified = case.transaction.verify(owner, &partition());
        verified.map_or_else(short, |()| "known")
    };
    // Columns: the previous identity, the current identity, an unknown identity.
    let table = [
        ((Empty, Client), ["fenced", "added", "mapping"]),
        ((Ongoing, Client), ["fenced", "known", "mapping"]),
        ((PrepareCommit, Client), ["wait"; 3]),
        ((PrepareAbort, Client), ["wait"; 3]),
        ((PrepareAbort, Coordinator), ["wait"; 3]),
        ((CompleteCommit, Client), ["fenced", "added", "mapping"]),
        ((CompleteAbort, Coordinator), ["fenced", "added", "mapping"]),
        ((CompleteAbort, OldClient), ["fenced", "added", "mapping"]),
    ];
    for (row, expected) in table {
        check(row, &expected, |case| {
            let mut answers = [case.before, case.present, STRANGER].map(|owner| add(case, owner));
            // The producer id changes after the last epoch.
            if case.before.0 != case.present.0 && answers[0] == "mapping" {
                answers[0] = "fenced";
            }
            answers.to_vec()
        });
    }
    // Old clients add partitions themselves, and the partition leader verifies them later.
    let table = [
        ((Empty, OldClient), ["fenced", "abortable", "mapping"]),
        ((Ongoing, OldClient), ["fenced", "known", "mapping"]),
        ((PrepareCommit, OldClient), ["fenced", "wait", "mapping"]),
        ((PrepareAbort, OldClient), ["fenced", "wait", "mapping"]),
        (
            (CompleteCommit, OldClient),
            ["fenced", "abortable", "mapping"],
        ),
    ];
    for (row, expected) in table {
        check(row, &expected, |case| {
            let asked = [case.before, case.present, STRANGER];
            asked.map(|owner| verify(case, owner)).to_vec()
        });
    }
}
