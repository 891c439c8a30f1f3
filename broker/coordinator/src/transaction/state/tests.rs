//! Checks every request in every state against Kafka's coordinator, including at the highest
//! epochs.

use super::*;
use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};

const ID: i64 = 7;
const NEXT_ID: i64 = 8;
const UNKNOWN_IDENTITY: Identity = (99, 0);
/// An ordinary epoch and the two highest that clients get.
const EPOCHS: [i16; 3] = [5, MAX_CLIENT_EPOCH - 1, MAX_CLIENT_EPOCH];

/// What ended the transaction, if it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EndedBy {
    OldClient,
    Client,
    /// The transaction timed out, or another producer fenced its owner.
    Coordinator,
}
use EndedBy::{Client, Coordinator, OldClient};

struct Case {
    transaction: Transaction,
    /// The identity that `current` replaced.
    previous: Identity,
    current: Identity,
}

fn partition() -> TopicPartition {
    ("t".to_owned(), 0)
}

fn case(state: State, by: EndedBy, epoch: i16) -> Case {
    let mut t = Transaction::new(ID, 1_000, 0);
    t.epoch = epoch;
    let owner = t.identity();
    let mut case = Case {
        previous: (ID, epoch - 1),
        current: owner,
        transaction: t,
    };
    let t = &mut case.transaction;
    if state != Empty {
        t.add(owner, vec![partition()], 1).expect("added");
    }
    if !matches!(state, Empty | Ongoing) {
        let commit = matches!(state, PrepareCommit | CompleteCommit);
        case.current = match by {
            OldClient => t.end(commit, 0, Some(NEXT_ID), 2),
            Client => t.end(commit, VERSION_2, Some(NEXT_ID), 2),
            Coordinator => {
                t.fence(2);
                t.identity()
            }
        };
        if by != OldClient {
            case.previous = owner;
        }
    }
    if matches!(state, CompleteCommit | CompleteAbort) {
        t.complete(3);
        if t.has_reserved_epoch() {
            t.replace_producer_id(NEXT_ID);
        }
        case.current = t.identity();
    }
    assert_eq!(t.state, state);
    case
}

fn error_label(error: ResponseError) -> &'static str {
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
    (state, by): (State, EndedBy),
    expected: &[&str],
    responses: impl Fn(&Case) -> Vec<&'static str>,
) {
    for epoch in EPOCHS {
        let responses = responses(&case(state, by, epoch));
        assert_eq!(responses, expected, "{state:?} by {by:?}, epoch {epoch}");
    }
}

/// "ends": a transaction ends, possibly an empty one, and version 2 clients get a new identity.
/// "done": nothing changes, and the response is the current identity.
#[test]
fn end_txn() {
    let end = |case: &Case, owner, commit, version| {
        let t = &case.transaction;
        match t.check_end(owner, commit, version, false) {
            Ok(EndAction::Done(identity)) => {
                assert_eq!(identity, case.current);
                "done"
            }
            Ok(EndAction::Begin) => "ends",
            Ok(EndAction::NeedProducerId) => {
                assert!(t.is_exhausted() && version == VERSION_2);
                "ends"
            }
            Err(error) => error_label(error),
        }
    };
    // Columns: abort and commit with the previous identity, then abort and commit with the current
    // one.
    let version_2_table = [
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
    let version_1_table = [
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
    for (version, table) in [(VERSION_2, &version_2_table[..]), (0, &version_1_table[..])] {
        for (row, expected) in table {
            check(*row, expected, |case| {
                let (previous, current) = (case.previous, case.current);
                let requests = [
                    (previous, false),
                    (previous, true),
                    (current, false),
                    (current, true),
                ];
                requests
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
            Ok(Some(identity)) if identity == case.current => "same",
            Ok(Some(identity)) if case.current.1 == MAX_CLIENT_EPOCH => {
                assert_eq!(identity, (NEXT_ID + 1, 0));
                "next"
            }
            Ok(Some(identity)) => {
                assert_eq!(identity, (case.current.0, case.current.1 + 1));
                "next"
            }
            Ok(None) => {
                assert_eq!(t.state, PrepareAbort);
                "aborts"
            }
            Err(error) => error_label(error),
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
            let requests = [None, Some(case.previous), Some(case.current)];
            requests.map(|expected| init(case, expected)).to_vec()
        });
    }
}

/// Also covers TxnOffsetCommit, which adds the group's offsets partition.
#[test]
fn add_partitions_to_txn() {
    let add = |case: &Case, owner| {
        let added = case.transaction.clone().add(owner, vec![partition()], 4);
        added.map_or_else(
            error_label,
            |changed| if changed { "added" } else { "known" },
        )
    };
    let verify = |case: &Case, owner| {
        let verified = case.transaction.verify(owner, &partition());
        verified.map_or_else(error_label, |()| "known")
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
            let mut responses =
                [case.previous, case.current, UNKNOWN_IDENTITY].map(|owner| add(case, owner));
            // The producer id changes after the last epoch.
            if case.previous.0 != case.current.0 && responses[0] == "mapping" {
                responses[0] = "fenced";
            }
            responses.to_vec()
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
            let requests = [case.previous, case.current, UNKNOWN_IDENTITY];
            requests.map(|owner| verify(case, owner)).to_vec()
        });
    }
}
