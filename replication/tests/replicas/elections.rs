//! Many partitions that lose their leader at once.

use super::harness::{Member, seeds, until};

/// Found with 10,000 partitions: each retried its election before the responses arrived, and the
/// resulting storm prevented any from finishing for a minute.
#[test]
fn hundreds_of_partitions_elect_without_a_storm() {
    const PARTITIONS: i32 = 300;
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let ids = 1..=3;
    let mut members: Vec<Member> = ids
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    for member in &members {
        member.open_more(dir.path(), PARTITIONS, &seeds);
    }
    let led = |members: &[Member]| {
        members
            .iter()
            .map(|m| m.leaders_and_elections().0)
            .sum::<u64>()
    };
    // Plus the metadata group and the partition that every member starts with.
    let all = PARTITIONS as u64 + 2;
    until("all groups have a leader", || led(&members) == all);
    let campaigns = |members: &[Member]| {
        members
            .iter()
            .map(|m| m.leaders_and_elections().1)
            .sum::<u64>()
    };
    let before = campaigns(&members[1..]);
    members.remove(0).crash();
    until("all groups have a leader again", || led(&members) == all);
    let elections = campaigns(&members) - before;
    assert!(
        elections <= 5 * all,
        "{elections} elections for {all} groups"
    );
    for member in members {
        member.stop();
    }
}
