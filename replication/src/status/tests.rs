use super::BrokerAction::*;
use super::*;
use std::collections::BTreeSet;

fn all_facts() -> impl Iterator<Item = Facts> {
    (0..1_u32 << 14).map(|bits| {
        let bit = |position: u32| bits >> position & 1 == 1;
        Facts {
            is_replaced: bit(0),
            is_older_copy: bit(1),
            has_conflict: bit(2),
            awaits_survivors: bit(3),
            is_refused: bit(4),
            is_checked: bit(5),
            is_new: bit(6),
            may_form: bit(7),
            is_rebuilding: bit(8),
            is_registered: bit(9),
            awaits_restore: bit(10),
            is_metadata_frozen: bit(11),
            is_isolated: bit(12),
            is_migrating: bit(13),
        }
    })
}

pub fn all_statuses() -> BTreeSet<BrokerStatus> {
    all_facts().map(BrokerStatus::of).collect()
}

/// Whether a running broker can have these facts.
fn is_possible(facts: &Facts) -> bool {
    let contradictions = [
        facts.is_replaced,
        facts.awaits_survivors && facts.is_checked,
        facts.is_new && facts.is_registered,
        facts.is_new && facts.may_form && facts.is_rebuilding,
    ];
    !contradictions.contains(&true)
}

/// States each rule as a predicate of its own, independently of the statuses and their order.
#[test]
fn the_table_agrees_with_the_predicate_of_each_action() {
    for facts in all_facts().filter(is_possible) {
        let is_halted = facts.is_older_copy || facts.has_conflict;
        let may_take_part = facts.is_checked && !is_halted;
        let has_lost_metadata = match facts.is_new {
            true => !facts.may_form,
            false => facts.is_rebuilding && !facts.is_registered,
        };
        let serves_clients =
            may_take_part && !has_lost_metadata && !facts.awaits_restore && !facts.is_migrating;
        let has_caught_up = facts.is_registered && !facts.is_metadata_frozen;
        let status = BrokerStatus::of(facts);
        let check = |action, expected: bool| {
            assert_eq!(
                status.permits(action),
                expected,
                "{action:?} with {facts:?}"
            );
        };
        check(UseData, !is_halted);
        check(AcceptPeers, !is_halted && !facts.awaits_survivors);
        check(TakePart, may_take_part);
        check(AcceptClients, serves_clients);
        check(TrustMetadata, serves_clients && has_caught_up);
        check(
            ReportReady,
            serves_clients && has_caught_up && !facts.is_rebuilding,
        );
        if serves_clients {
            check(DescribeCluster, !facts.is_metadata_frozen);
        }
    }
}

#[test]
fn the_actions_of_raft_do_not_depend_on_the_facts_that_the_cell_lacks() {
    let cell = StatusCell::default();
    for facts in all_facts() {
        cell.update(|held| {
            *held = facts;
            (held.awaits_restore, held.is_metadata_frozen) = (false, false);
            held.is_migrating = false;
        });
        for action in [UseData, AcceptPeers, TakePart] {
            assert_eq!(
                cell.permits(action),
                BrokerStatus::of(facts).permits(action)
            );
        }
    }
}

#[test]
fn the_reference_has_the_same_table() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/broker-status.md"
    );
    let reference = std::fs::read_to_string(path).expect("the reference");
    let columns = [
        UseData,
        AcceptPeers,
        TakePart,
        AcceptClients,
        DescribeCluster,
        TrustMetadata,
        ReportReady,
    ];
    for status in all_statuses() {
        let cells = columns.map(|column| {
            if status.permits(column) {
                " yes |"
            } else {
                " |"
            }
        });
        let row = format!("| `{}` |{}\n", status.name(), cells.concat());
        assert!(reference.contains(&row), "the reference lacks {row}");
    }
}
