//! Tests share group progress against a model that stores one state per offset.

use super::*;
use proptest::prelude::*;
use proptest::sample::select;

const OFFSETS: Offset = 24;

fn any_state() -> impl Strategy<Value = ShareState> {
    let available = |deliveries| ShareState::Available {
        delivery_count: deliveries,
        not_before_ms: 7,
    };
    let acquired = |(deliveries, member)| ShareState::Acquired {
        delivery_count: deliveries,
        member: Arc::from(member),
    };
    let dead = |(deliveries, reason)| ShareState::Dead {
        delivery_count: deliveries,
        reason,
    };
    let phase = prop_oneof![
        (0..2i64).prop_map(|not_before_ms| QueuedPhase::Returned { not_before_ms }),
        (select(vec!["ann", "cay"]), 0..2i64).prop_map(|(holder, deadline_ms)| {
            let holder = holder.into();
            QueuedPhase::Leased {
                holder,
                deadline_ms,
            }
        }),
        select(DeadReason::ALL.to_vec()).prop_map(QueuedPhase::Dead),
    ];
    let queued = |(deliveries, failures, phase): (u16, u16, _)| {
        ShareState::Queued(QueuedState {
            deliveries,
            failures,
            phase,
            first_delivered_ms: deliveries.into(),
            is_deferred: deliveries > failures,
            annotations: (failures > 0).then(|| Arc::new("note".into())),
            pending_targets: (deliveries == 0).then(|| Arc::new(vec![3, 7])),
        })
    };
    prop_oneof![
        (0..2u16, 0..2u16, phase).prop_map(queued),
        Just(ShareState::New),
        (1..3u16).prop_map(available),
        (1..3u16, select(vec!["ann", "ben"])).prop_map(acquired),
        (
            1..3u16,
            select(vec![ArchiveReason::Rejected, ArchiveReason::Exhausted])
        )
            .prop_map(dead),
        Just(ShareState::Done),
        Just(ShareState::Done),
    ]
}

fn any_state_batch() -> impl Strategy<Value = StateBatch> {
    let state_batch = |(first, more, state)| StateBatch {
        first,
        last: Offset::min(first + more, OFFSETS - 1),
        state,
    };
    (0..OFFSETS, 0..6i64, any_state()).prop_map(state_batch)
}

fn any_step() -> impl Strategy<Value = ShareStep> {
    let start = proptest::option::weighted(0.2, 0..OFFSETS);
    let state_batches = proptest::collection::vec(any_state_batch(), 0..4);
    (start, state_batches, 0..3u64).prop_map(|(start, state_batches, acknowledged)| ShareStep {
        start,
        state_batches,
        totals: ShareTotals {
            acknowledged,
            discarded: std::array::from_fn(|reason| u64::from(reason as u64 + 1 == acknowledged)),
            ..ShareTotals::default()
        },
        sessions: Vec::from_iter(start.map(|start| SessionRecord {
            key: vec![start as u8 % 2].into(),
            lock: acknowledged % 2,
            deadline_ms: start,
            state: vec![7; acknowledged as usize / 2].into(),
        })),
        named: Vec::from_iter(start.map(|start| NamedRecord {
            key: vec![start as u8 % 2],
            value: (acknowledged > 0).then(|| vec![7; acknowledged as usize - 1]),
        })),
        queue: start.map(|generation| QueueInfo {
            generation: generation as u64,
            ..QueueInfo::default()
        }),
    })
}

/// The version after `changes` changes by the writer that took over at `since`.
fn version(since: u64, changes: u64) -> ShareVersion {
    ShareVersion { since, changes }
}

fn advance(follows: ShareVersion, step: ShareStep) -> ShareChange {
    ShareChange::Advance {
        group: "g".to_owned(),
        follows,
        step,
    }
}

proptest! {
    #[test]
    fn progress_matches_a_per_offset_model(steps in proptest::collection::vec(any_step(), 1..12)) {
        let mut progress = ShareProgress::begin(5, 0);
        let mut start = 0;
        let mut model = vec![ShareState::New; OFFSETS as usize];
        for step in &steps {
            progress.advance(step);
            start = step.start.unwrap_or(start);
            for state_batch in &step.state_batches {
                model[state_batch.first as usize..=state_batch.last as usize].fill(state_batch.state.clone());
            }
            // States below the start offset are discarded, even if the start later moves back.
            model[..start as usize].fill(ShareState::New);
            while model.get(start as usize) == Some(&ShareState::Done) {
                model[start as usize] = ShareState::New;
                start += 1;
            }
            prop_assert_eq!(progress.start, start);
            for offset in start..OFFSETS {
                prop_assert_eq!(progress.state_of(offset), model[offset as usize].clone());
                let next = progress.state_batches_from(offset).next();
                let known = (offset..OFFSETS).find(|o| model[*o as usize] != ShareState::New);
                prop_assert_eq!(next.map(|state_batch| state_batch.first.max(offset)), known);
            }
            let mut counts = StateCounts::default();
            for state in &model[start as usize..] {
                if let Some(count) = counts.of(state) {
                    *count += 1;
                }
            }
            prop_assert_eq!(progress.counts(), counts);
            let had = (0..OFFSETS).rfind(|o| model[*o as usize] != ShareState::New);
            prop_assert_eq!(progress.first_undelivered(), had.map_or(start, |last| last + 1));
            let state_batches: Vec<StateBatch> = progress.state_batches().collect();
            for pair in state_batches.windows(2) {
                let meet = pair[0].last + 1 == pair[1].first;
                prop_assert!(pair[0].last < pair[1].first && !(meet && pair[0].state == pair[1].state));
            }
        }
        let mut shares = Shares::default();
        shares.groups.insert("g".to_owned(), progress);
        prop_assert_eq!(Shares::from_records(&shares.to_records()), Ok(shares));
    }

    #[test]
    fn changes_round_trip(step in any_step(), since: u64, changes: u64) {
        let (group, follows) = ("g".to_owned(), version(since, changes));
        let start = step.start.unwrap_or_default();
        for change in [
            advance(follows, step),
            ShareChange::Begin { group: group.clone(), follows, start },
            ShareChange::TakeOver { group: group.clone(), follows },
            ShareChange::Delete { group, follows },
        ] {
            prop_assert_eq!(ShareChange::from_bytes(&change.to_bytes()), Ok(change));
        }
    }
}

#[test]
fn a_change_based_on_another_version_is_ignored() {
    let group = || "g".to_owned();
    let begin = |follows, start| ShareChange::Begin {
        group: group(),
        follows,
        start,
    };
    let take_over = |follows| ShareChange::TakeOver {
        group: group(),
        follows,
    };
    let delete = |follows| ShareChange::Delete {
        group: group(),
        follows,
    };
    let nothing = ShareStep::default;
    let none = ShareVersion::default();
    let mut shares = Shares::default();
    assert_eq!(shares.apply(6, &advance(none, nothing())), None);
    assert_eq!(shares.apply(7, &take_over(none)), None);
    assert_eq!(shares.apply(8, &begin(none, 3)), Some(8));
    assert_eq!(shares.apply(9, &begin(none, 4)), None);
    assert_eq!(
        shares.apply(10, &advance(version(8, 0), nothing())),
        Some(8)
    );
    assert_eq!(shares.apply(11, &advance(version(8, 0), nothing())), None);
    assert_eq!(shares.get("g").map(|progress| progress.start), Some(3));
    assert_eq!(shares.apply(12, &delete(version(8, 1))), Some(0));
    assert_eq!(shares.get("g"), None);
    // Changes still in flight belong to the deleted incarnation of the group.
    assert_eq!(shares.apply(13, &begin(none, 5)), Some(13));
    assert_eq!(shares.apply(14, &advance(version(8, 2), nothing())), None);
    assert_eq!(shares.apply(15, &begin(version(13, 0), 0)), Some(15));
    assert_eq!(shares.groups().collect::<Vec<_>>(), ["g"]);
}

/// Two writers each have several changes in flight. When one writer's change is lost, its next
/// change must not apply on top of the other's.
#[test]
fn a_takeover_fences_the_previous_writer() {
    let done = |first, last| {
        let state = ShareState::Done;
        let state_batches = vec![StateBatch { first, last, state }];
        let step = ShareStep {
            state_batches,
            ..ShareStep::default()
        };
        move |follows| advance(follows, step.clone())
    };
    let mut shares = Shares::default();
    let begin = ShareChange::Begin {
        group: "g".to_owned(),
        follows: ShareVersion::default(),
        start: 0,
    };
    shares.apply(1, &begin);
    // The old writer's first change is lost, and the new writer takes over.
    let take_over = ShareChange::TakeOver {
        group: "g".to_owned(),
        follows: version(1, 0),
    };
    assert_eq!(shares.apply(2, &take_over), Some(2));
    assert_eq!(shares.apply(3, &done(0, 4)(version(2, 0))), Some(2));
    assert_eq!(shares.apply(4, &done(5, 9)(version(1, 1))), None);
    assert_eq!(shares.apply(5, &done(5, 6)(version(2, 1))), Some(2));
    assert_eq!(shares.get("g").map(|progress| progress.start), Some(7));
}
