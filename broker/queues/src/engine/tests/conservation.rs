//! Every confirmed message is still in the queue, was acknowledged, was dead-lettered, or was
//! discarded for a reason that the queue's settings or a client's request give.

use super::*;
use proptest::option;
use std::collections::BTreeSet;
use tidelog_broker_cluster::rpc::SeekCall;

#[derive(Debug, Clone)]
enum Action {
    Publish {
        priority: u8,
        ttl_ms: Option<u64>,
        delay_ms: i64,
    },
    Receive,
    Settle(Choice, Disposition),
    /// Starts a batch of dead letters.
    Forward,
    /// Ends a batch of dead letters, with these outcomes in rotation.
    Report(Choice, Vec<RepublishOutcome>),
    Cancel(Choice),
    Purge,
    SkipAll,
    Wait(i64),
    FailOver,
}

fn any_action() -> impl Strategy<Value = Action> {
    use Disposition::{Accept, Fail, Reject, Release, Unsent};
    let publish = (
        0..9u8,
        option::weighted(0.3, 1..200u64),
        select(vec![0, 0, 0, 60]),
    );
    let outcome = select(vec![
        RepublishOutcome::Committed,
        RepublishOutcome::Committed,
        RepublishOutcome::Discarded(DiscardReason::Unroutable),
        RepublishOutcome::Waiting(Obstacle::Blocked(vec![QueueId(2)])),
        RepublishOutcome::Waiting(Obstacle::Blocked(vec![QueueId(2), QueueId(3)])),
        RepublishOutcome::Waiting(Obstacle::Rejected(vec![QueueId(3)])),
        RepublishOutcome::Waiting(Obstacle::Unrouted),
        RepublishOutcome::Waiting(Obstacle::Forbidden),
    ]);
    let disposition = select(vec![Accept, Fail, Reject, Reject, Release, Unsent]);
    prop_oneof![
        16 => publish.prop_map(|(priority, ttl_ms, delay_ms)| Action::Publish { priority, ttl_ms, delay_ms }),
        10 => Just(Action::Receive),
        10 => (any::<Choice>(), disposition).prop_map(|(choice, how)| Action::Settle(choice, how)),
        6 => Just(Action::Forward),
        6 => (any::<Choice>(), proptest::collection::vec(outcome, 1..4)).prop_map(|(choice, all)| Action::Report(choice, all)),
        1 => any::<Choice>().prop_map(Action::Cancel),
        1 => select(vec![Action::Purge, Action::SkipAll]),
        4 => (1..150i64).prop_map(Action::Wait),
        2 => Just(Action::FailOver),
    ]
}

prop_compose! {
    fn any_settings()(
        message_ttl_ms in option::weighted(0.3, 1..400u64),
        max_length in option::weighted(0.4, 0..6u64),
        delivery_limit in option::of(0..2u16),
        has_dead_letters in proptest::bool::weighted(0.7),
        has_two_priorities: bool,
    ) -> QueueSettings {
        QueueSettings {
            message_ttl_ms,
            max_length,
            delivery_limit,
            dead_letter_exchange: has_dead_letters.then(String::new),
            max_priority: Some(9),
            has_two_priorities,
            ..QueueSettings::default()
        }
    }
}

/// What the clients and the targets of a queue have seen.
#[derive(Default)]
struct Witness {
    acknowledged: BTreeSet<i64>,
    dead_lettered: BTreeSet<i64>,
    /// The discards that were requested or reported, by reason.
    requested: Discards,
    /// The reasons that the queue may find by itself.
    possible: Vec<DiscardReason>,
    running: Vec<RepublishBatch>,
}

impl Witness {
    fn act(&mut self, leader: &mut Leader, action: Action) {
        let holder = format!("{TIMED_HOLDER_PREFIX}worker");
        let published = leader.engine.source.0.len();
        match action {
            Action::Publish {
                priority,
                ttl_ms,
                delay_ms,
            } => {
                if ttl_ms.is_some() && leader.engine.settings().dead_letter_exchange.is_none() {
                    self.possible.push(DiscardReason::Expired);
                }
                let (priority, due_ms) = (Some(priority), Some(leader.now_ms + delay_ms));
                leader.publish(&Message {
                    priority,
                    ttl_ms,
                    due_ms,
                    ..Message::default()
                });
            }
            Action::Receive => drop(leader.receive()),
            Action::Settle(choice, how) => {
                let leased = leader.iteration(|engine| engine.index.held_by(&holder));
                if let Some(&offset) = (!leased.is_empty()).then(|| choice.get(&leased)) {
                    leader.iteration(|engine| engine.settle(offset, how));
                    assert!(how != Disposition::Accept || self.acknowledged.insert(offset));
                    if how == Disposition::Reject
                        && leader.engine.settings().dead_letter_exchange.is_none()
                    {
                        self.requested.add(DiscardReason::Rejected, 1);
                    }
                }
            }
            Action::Forward => self.running.extend(leader.iteration(Engine::take_batch)),
            Action::Report(choice, outcomes) if !self.running.is_empty() => {
                let batch = self.running.remove(choice.index(self.running.len()));
                self.report(leader, &batch, &outcomes);
            }
            Action::Cancel(choice) if published > 0 => {
                self.possible.push(DiscardReason::Cancelled);
                leader.iteration(|engine| engine.cancel_delayed(&[choice.index(published) as i64]));
            }
            Action::Purge => {
                // The dead letters of a running batch follow later.
                self.possible.push(DiscardReason::Purged);
                leader.iteration(|engine| engine.purge() + engine.purge_outbox());
            }
            Action::SkipAll => {
                self.possible.push(DiscardReason::Skipped);
                let call = SeekCall {
                    offset: published as i64,
                    ..SeekCall::default()
                };
                leader.iteration(|engine| {
                    (!engine.has_dead_letters()).then(|| engine.seek_to_offset(&call))
                });
            }
            Action::Wait(ms) => leader.now_ms += ms,
            Action::FailOver => {
                leader.fail_over();
                self.running.clear();
            }
            Action::Report(..) | Action::Cancel(_) => {}
        }
    }

    fn report(
        &mut self,
        leader: &mut Leader,
        batch: &RepublishBatch,
        outcomes: &[RepublishOutcome],
    ) {
        let outcomes = Vec::from_iter(outcomes.iter().cycle().take(batch.messages.len()).cloned());
        for (message, outcome) in batch.messages.iter().zip(&outcomes) {
            match outcome {
                RepublishOutcome::Committed => {
                    assert!(self.dead_lettered.insert(message.record.offset))
                }
                RepublishOutcome::Discarded(reason) => self.requested.add(*reason, 1),
                RepublishOutcome::Waiting(_) => {}
            }
        }
        leader.report(&batch.lane, outcomes);
    }

    fn check(&self, leader: &mut Leader) {
        leader.iteration(|_| ());
        let counts = leader.iteration(Engine::counts);
        let discards = Discards::from_counts(&counts.discarded);
        let kept = counts.ready + counts.leased + counts.delayed + counts.waiting_dead_letters;
        let finished = counts.acknowledged + counts.dead_lettered + discards.total();
        let published = leader.engine.source.0.len() as i64;
        assert_eq!(kept + finished, published as u64, "{counts:?}");
        assert_eq!(
            seek::unfinished_within(&leader.progress, 0..published),
            kept
        );
        assert_eq!(counts.acknowledged, self.acknowledged.len() as u64);
        assert_eq!(counts.dead_lettered, self.dead_lettered.len() as u64);
        assert!(self.acknowledged.is_disjoint(&self.dead_lettered));
        for reason in DiscardReason::ALL
            .into_iter()
            .filter(|r| !self.possible.contains(r))
        {
            assert_eq!(discards.of(reason), self.requested.of(reason), "{reason:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(77), ..ProptestConfig::default() })]

    #[test]
    fn every_message_is_kept_or_has_an_outcome(
        settings in any_settings(),
        actions in proptest::collection::vec(any_action(), 1..120),
    ) {
        let causes = [
            (DiscardReason::Expired, settings.message_ttl_ms.is_some()),
            (DiscardReason::LengthLimit, settings.max_length.is_some()),
            (DiscardReason::DeliveryLimit, settings.delivery_limit.is_some()),
        ];
        let causes = causes.into_iter().filter(|(_, is_set)| *is_set && settings.dead_letter_exchange.is_none());
        let possible = causes.map(|(reason, _)| reason).collect();
        let (mut leader, mut witness) = (Leader::new(settings), Witness { possible, ..Witness::default() });
        for action in actions {
            witness.act(&mut leader, action);
            witness.check(&mut leader);
        }
        // Every remaining message reaches a consumer, or its targets once they accept it.
        witness.act(&mut leader, Action::FailOver);
        leader.now_ms += 1000;
        loop {
            let batch = leader.take_batch();
            if !batch.messages.is_empty() {
                witness.report(&mut leader, &batch, &[RepublishOutcome::Committed]);
            } else if let Some((offset, _)) = leader.receive() {
                leader.iteration(|engine| engine.settle(offset, Disposition::Accept));
                witness.acknowledged.insert(offset);
            } else if !leader.engine.has_dead_letters() {
                break;
            }
        }
        witness.check(&mut leader);
        prop_assert_eq!(leader.progress.start, leader.engine.source.0.len() as i64);
    }
}
