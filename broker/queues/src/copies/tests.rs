//! Tests that one step turns any progress into a copy of the source's, without its leases.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use tidelog_storage::log::{DeadReason, QueuedState};

fn state(kind: u8) -> ShareState {
    let phase = match kind {
        0 => return ShareState::New,
        1 => return ShareState::Done,
        2 => QueuedPhase::Returned { not_before_ms: 0 },
        3 => QueuedPhase::Dead(DeadReason::Expired),
        holder => QueuedPhase::Leased {
            holder: holder.to_string().into(),
            deadline_ms: 9,
        },
    };
    ShareState::Queued(QueuedState {
        deliveries: 1,
        failures: 0,
        phase,
        first_delivered_ms: 0,
        is_deferred: false,
        annotations: None,
        pending_targets: (kind == 3).then(|| vec![7].into()),
    })
}

fn progress() -> impl Strategy<Value = ShareProgress> {
    let pairs = || vec((0..6_u8, 0..2_u8), 0..4);
    (0..5_i64, vec(0..6_u8, 0..10), pairs(), pairs()).prop_map(|(start, kinds, named, sessions)| {
        let mut progress = ShareProgress::begin(1, start);
        progress.advance(&ShareStep {
            state_batches: Vec::from_iter(kinds.into_iter().zip(start..).map(|(kind, offset)| {
                StateBatch {
                    first: offset,
                    last: offset,
                    state: state(kind),
                }
            })),
            named: Vec::from_iter(named.into_iter().map(|(key, value)| NamedRecord {
                key: vec![key],
                value: Some(vec![value]),
            })),
            sessions: Vec::from_iter(sessions.into_iter().map(|(key, length)| SessionRecord {
                key: vec![key].into(),
                lock: 3,
                deadline_ms: 9,
                state: vec![1; length.into()].into(),
            })),
            ..ShareStep::default()
        });
        progress
    })
}

proptest! {
    #[test]
    fn a_message_stays_finished_only_if_the_later_state_agrees(earlier in progress(), later in progress()) {
        let states = |step: &ShareStep| {
            let mut progress = ShareProgress::default();
            progress.advance(step);
            Vec::from_iter((0..16).map(|offset| progress.state_of(offset)))
        };
        let (mut step, later) = (portable(&earlier, true), portable(&later, true));
        let before = states(&step);
        let expected = before.iter().zip(states(&later)).map(|(old, new)| match old {
            ShareState::Done => new,
            _ => old.clone(),
        });
        let expected = Vec::from_iter(expected);
        prop_assert_eq!(reopen(&mut step, &later), expected != before);
        prop_assert_eq!(states(&step), expected);
        prop_assert!(!reopen(&mut step, &later));
    }

    #[test]
    fn one_step_makes_any_progress_a_copy_without_leases(source in progress(), mut standby in progress()) {
        standby.advance(&replacement(&standby, portable(&source, true), 4));
        prop_assert_eq!(encode(portable(&standby, true)), encode(portable(&source, true)));
        for offset in 0..16 {
            let is_done = |progress: &ShareProgress| progress.state_of(offset) == ShareState::Done;
            prop_assert_eq!(is_done(&standby), is_done(&source));
        }
        prop_assert_eq!(standby.counts().acquired, 0);
        prop_assert_eq!(standby.queue.map(|info| info.subscription), Some(4));
        prop_assert!(standby.sessions.values().all(|session| session.lock == 0));
        prop_assert!(!standby.named.contains_key(&vec![SUBSCRIBER]));
    }
}
