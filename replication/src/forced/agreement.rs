//! How the survivors agree on the log with which the metadata group continues.
//!
//! Each waits for the reports of all members that are not listed as lost, makes the choice, and
//! records it. It acts only when all of them have recorded the same choice, or when one has acted.

use super::conflicts::{self, list};
use super::order::RecoveryOrder;
use crate::copies::are_compatible;
use crate::ids::BrokerId;
use crate::lineage::history::MetadataRecovery;
use crate::lineage::roster::{Relation, Roster};
use crate::raft::forced::*;
use crate::raft::types::{LogId, end_of};
use crate::transport::incarnation_from_wire;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_proto_peer::peer::{Hello, PendingRecovery, RecoveryReply};

/// What one survivor knows.
pub struct Facts<'a> {
    pub me: BrokerId,
    pub order: &'a RecoveryOrder,
    pub report: &'a ReplicaReport,
    pub hello: &'a Hello,
    pub roster: &'a Roster,
    /// The brokers of this cluster that have responded, without those on a new data directory.
    pub replies: &'a BTreeMap<BrokerId, RecoveryReply>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Wait(String),
    Record(MetadataRecovery),
    Act(MetadataRecovery),
    /// The order rests on a wrong assumption. No survivor has acted, or ever will, on this one's report.
    Cancel(String),
    /// The broker cannot take part, and must exit.
    Fail(String),
}

pub fn next_step(facts: &Facts<'_>) -> Step {
    let order = facts.order;
    let acted = facts.survivors().find_map(|(broker, reply)| {
        let acted = reply.hello.as_ref()?.recoveries.get(order.position)?;
        let acted = MetadataRecovery::from_wire(acted)?;
        // Any other recovery may be that of the cluster which the copies were taken from.
        let is_own = order.choice.as_ref() == Some(&acted);
        (is_own || !order.is_restored && !acted.is_restored).then_some((broker, acted))
    });
    if let Some((broker, choice)) = acted {
        return facts.adopt(broker, choice, Step::Act);
    }
    if let Some(reason) = facts.reason_to_cancel().filter(|_| !order.is_restored) {
        return Step::Cancel(reason);
    }
    if let Some(choice) = &order.choice {
        let has_recorded = |broker| facts.choice_of(broker).as_ref() == Some(choice);
        let others = choice.survivors.iter().copied().map(BrokerId);
        return match facts.missing(others.filter(|b| !has_recorded(*b))) {
            Some(reason) => Step::Wait(reason),
            None => Step::Act(choice.clone()),
        };
    }
    if let Some(reason) = facts.replaced_survivor().or_else(|| facts.conflict()) {
        return Step::Wait(reason);
    }
    let recorded = facts.survivors().find_map(|(broker, _)| {
        let choice = facts.choice_of(broker)?;
        let has_reported = choice.survivors.contains(&facts.me.0);
        has_reported.then_some((broker, choice))
    });
    match recorded {
        Some((broker, choice)) => facts.adopt(broker, choice, Step::Record),
        None => facts.choose(),
    }
}

impl Facts<'_> {
    fn is_lost(&self, broker: BrokerId) -> bool {
        self.order.lost.contains(&broker.0)
    }

    fn survivors(&self) -> impl Iterator<Item = (BrokerId, &RecoveryReply)> {
        let replies = self.replies.iter().map(|(broker, reply)| (*broker, reply));
        replies.filter(|(broker, _)| !self.is_lost(*broker))
    }

    fn is_same_order(&self, pending: &PendingRecovery) -> bool {
        pending.lost == self.order.lost && pending.is_restored == self.order.is_restored
    }

    /// The state of a broker that is waiting with the same order.
    fn pending_of(&self, broker: BrokerId) -> Option<&PendingRecovery> {
        let reply = self.replies.get(&broker)?;
        let is_same_position = reply.hello.as_ref()?.recoveries.len() == self.order.position;
        let pending = reply.pending.as_ref();
        pending.filter(|pending| is_same_position && self.is_same_order(pending))
    }

    /// The other survivors that have the same order, at any position.
    fn waiting(&self) -> impl Iterator<Item = (BrokerId, (&Hello, &ReplicaReport))> {
        self.survivors().filter_map(|(broker, reply)| {
            let pending = reply.pending.as_ref().filter(|p| self.is_same_order(p))?;
            Some((broker, (reply.hello.as_ref()?, pending.report.as_ref()?)))
        })
    }

    /// The remedy for a survivor whose data directory the chosen metadata would not accept.
    fn replaced_survivor(&self) -> Option<String> {
        self.waiting().find_map(|(broker, (hello, report))| {
            let known = self.roster.peer(broker)?;
            let presented = incarnation_from_wire(&hello.incarnation, hello.generation)?;
            let is_other = match presented.relation_to(Some(known)) {
                Relation::Accepted => false,
                // Its admission is in none of the copies.
                Relation::Newer => self.order.is_restored && last_of(report).is_none(),
                Relation::Replaced | Relation::Conflicting => true,
            };
            is_other.then(|| {
                format!(
                    "broker {broker} has another data directory than this broker knows: stop it, run \
                     the command with it in --lost on every other survivor, and restart them"
                )
            })
        })
    }

    /// The remedy for survivors that cannot be recovered together under this order.
    fn conflict(&self) -> Option<String> {
        let own = (self.me, (self.hello, self.report));
        let all = BTreeMap::from_iter(self.waiting().chain([own]));
        let hellos = Vec::from_iter(all.values().map(|(hello, _)| *hello));
        let has_older_copy = hellos.iter().any(|one| {
            let mut others = hellos.iter();
            others.any(|other| !are_compatible(&one.timelines, &other.timelines))
        });
        if has_older_copy && !self.order.is_restored {
            return Some(
                "a survivor runs on an older copy of its data directory, so it is not intact: stop \
                 the survivors, and run the command with --restored on each; see \
                 docs/runbooks/restore-snapshots.md"
                    .to_owned(),
            );
        }
        conflicts::remedy(&all, |(one, one_report), (other, other_report)| {
            self.order.is_restored && one.recoveries != other.recoveries
                || conflicts::have_forked(one, other, &hellos)
                || conflicts::have_diverged(one_report, other_report)
        })
    }

    fn choice_of(&self, broker: BrokerId) -> Option<MetadataRecovery> {
        let choice = &self.pending_of(broker)?.choice;
        MetadataRecovery::from_wire(choice).filter(|_| !choice.is_empty())
    }

    /// Once this broker has recorded a choice, another may have acted on it. That is ruled out only if a
    /// survivor that had to record it too is running in the old history.
    fn reason_to_cancel(&self) -> Option<String> {
        let choice = self.order.choice.as_ref();
        self.replies.iter().find_map(|(broker, reply)| {
            let is_in_old_history = reply.hello.as_ref()?.recoveries.len() == self.order.position;
            let is_witness = choice.is_none_or(|choice| choice.survivors.contains(&broker.0));
            if reply.has_controller && is_in_old_history && is_witness {
                return Some(format!(
                    "the cluster has a controller, as broker {broker} reports"
                ));
            }
            let has_returned = self.is_lost(*broker) && choice.is_none();
            has_returned.then(|| format!("broker {broker} is listed as lost, but it responds"))
        })
    }

    /// Says what each of the `awaited` brokers needs. `None` if there is none but this one.
    fn missing(&self, awaited: impl Iterator<Item = BrokerId>) -> Option<String> {
        let state = |broker: BrokerId| match self.replies.get(&broker).map(|r| &r.pending) {
            None if self.order.is_restored => format!(
                "broker {broker} does not respond: run the command there and start it. If it is \
                 running, name its address with --survivors. If it has no copy, add it to --lost on \
                 every broker"
            ),
            Some(None) if self.order.is_restored => format!(
                "broker {broker} is running: if it is one of the restored brokers, stop it, run the \
                 command there, and start it. Otherwise correct its address in seed.brokers or \
                 --survivors"
            ),
            Some(Some(pending)) if pending.is_restored != self.order.is_restored => format!(
                "only one of broker {broker} and this broker has an order with --restored: run the \
                 same command on every survivor, and restart them"
            ),
            None => format!(
                "broker {broker} does not respond: run the command there and start it, or add it \
                 to --lost on every survivor"
            ),
            Some(None) => {
                format!("broker {broker} is running: run the command there and restart it")
            }
            Some(Some(pending)) if pending.lost != self.order.lost => format!(
                "broker {broker} lists {} as lost, and this broker lists {}: run the command with \
                 the same list on every survivor, and restart them",
                list(&pending.lost),
                list(&self.order.lost)
            ),
            Some(Some(_)) => format!("broker {broker} has not recorded the same choice"),
        };
        let states = Vec::from_iter(awaited.filter(|broker| *broker != self.me).map(state));
        (!states.is_empty()).then(|| states.join("; "))
    }

    /// Takes over the choice of `broker`, if this replica can follow it.
    fn adopt(
        &self,
        broker: BrokerId,
        choice: MetadataRecovery,
        step: fn(MetadataRecovery) -> Step,
    ) -> Step {
        if choice.lost != self.order.lost {
            return Step::Fail(format!(
                "broker {broker} has been recovered with --lost {}: run the command here with that \
                 list, or start this broker with an empty data.dir if the list includes it",
                list(&choice.lost)
            ));
        }
        // After a crash this replica may not know what it has applied, so its whole log counts.
        let is_ahead = |start: ForcedStart| {
            let is_later =
                |last: LogId| last.index >= start.index || last.term + TERM_GAP > start.term;
            let was_considered = choice.survivors.contains(&self.me.0);
            end_of(committed_of(self.report)) > choice.committed_end
                || !was_considered && last_of(self.report).is_some_and(is_later)
        };
        if choice.start.is_some_and(is_ahead) {
            return Step::Fail(format!(
                "broker {broker} has been recovered without the metadata that this broker \
                 has, so this data directory cannot take part. Keep it for `tidelog log dump`, \
                 and start this broker with an empty data.dir"
            ));
        }
        step(choice)
    }

    fn choose(&self) -> Step {
        let pending = self.survivors().filter_map(|(broker, _)| {
            let report = self.pending_of(broker)?.report.clone()?;
            Some((broker, report))
        });
        let mut reports: BTreeMap<BrokerId, ReplicaReport> = pending.collect();
        reports.insert(self.me, self.report.clone());
        let members = |report| membership_of(report).members.nodes.clone();
        let mut required: BTreeSet<BrokerId> = reports.values().flat_map(members).collect();
        required.extend(self.order.awaited.iter().copied().map(BrokerId));
        required.retain(|broker| !self.is_lost(*broker) && !reports.contains_key(broker));
        if let Some(reason) = self.missing(required.into_iter()) {
            return Step::Wait(reason);
        }
        let choice = match self.order.is_restored {
            true => Choice::of_copies(&reports),
            false => Choice::of(&reports),
        };
        let Some((BrokerId(broker), index)) = choice.best else {
            return Step::Wait("no survivor that has responded has any metadata".to_owned());
        };
        let Some(term) = forced_term(choice.highest_term) else {
            let term = choice.highest_term;
            return Step::Fail(format!("the term {term} is too high to be raised"));
        };
        let start = ForcedStart {
            broker,
            term,
            index,
        };
        Step::Record(MetadataRecovery {
            lost: self.order.lost.clone(),
            survivors: reports.keys().map(|broker| broker.0).collect(),
            start: (!choice.has_majority).then_some(start),
            is_lossless: choice.is_lossless,
            committed_end: choice.committed_end,
            is_restored: self.order.is_restored,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lineage::roster::Incarnation;
    use crate::raft::forced::tests::report;
    use proptest::prelude::*;
    use tidelog_proto_peer::peer::{Run, Timeline};

    const VOTERS: &[&[i32]] = &[&[1, 2, 3, 4, 5, 6, 7]];

    /// The durable state of a survivor.
    struct Survivor {
        order: RecoveryOrder,
        report: ReplicaReport,
        acted: Option<MetadataRecovery>,
        hello: Hello,
        roster: Roster,
        /// It runs in a cluster with a controller, without an order.
        is_serving: bool,
    }

    impl Survivor {
        fn new(lost: &[i32], entries: usize, applied: usize) -> Survivor {
            let order = RecoveryOrder {
                lost: lost.to_vec(),
                ..RecoveryOrder::default()
            };
            Survivor {
                order,
                report: report(&vec![1; entries], applied, VOTERS),
                acted: None,
                hello: Hello::default(),
                roster: Roster::default(),
                is_serving: false,
            }
        }

        fn reply(&self) -> RecoveryReply {
            let choice = self.order.choice.as_ref();
            let pending = PendingRecovery {
                is_restored: self.order.is_restored,
                lost: self.order.lost.clone(),
                report: Some(self.report.clone()),
                members: Vec::new(),
                choice: choice.map(MetadataRecovery::to_wire).unwrap_or_default(),
            };
            let hello = Hello {
                recoveries: self.acted.iter().map(MetadataRecovery::to_wire).collect(),
                ..self.hello.clone()
            };
            RecoveryReply {
                hello: Some(hello),
                has_controller: self.is_serving,
                pending: (self.acted.is_none() && !self.is_serving).then_some(pending),
            }
        }
    }

    /// Survivor `at`, whose broker id is one higher, hears from those in the bit set `reachable`.
    fn step(all: &mut [Survivor], at: usize, reachable: u8) -> Step {
        let others = (0..all.len()).filter(|other| *other != at && reachable >> other & 1 == 1);
        let replies = others.map(|other| (BrokerId(other as i32 + 1), all[other].reply()));
        let step = next_step(&Facts {
            me: BrokerId(at as i32 + 1),
            order: &all[at].order,
            report: &all[at].report,
            hello: &all[at].hello,
            roster: &all[at].roster,
            replies: &replies.collect(),
        });
        match &step {
            Step::Record(choice) => all[at].order.choice = Some(choice.clone()),
            Step::Act(choice) => all[at].acted = Some(choice.clone()),
            Step::Wait(_) | Step::Cancel(_) | Step::Fail(_) => {}
        }
        step
    }

    fn waits_for(step: Step, expected: &str) -> bool {
        matches!(step, Step::Wait(reason) if reason.contains(expected))
    }

    #[test]
    fn different_lists_make_survivors_wait_and_a_responding_lost_broker_cancels_the_order() {
        let mut all = [[3, 4, 5, 6, 7].as_slice(), &[3, 4, 5, 6]].map(|l| Survivor::new(l, 2, 1));
        assert!(waits_for(step(&mut all, 0, 0), "broker 2 does not respond"));
        assert!(waits_for(step(&mut all, 0, 2), "lists 3,4,5,6 as lost"));
        all[0].order.lost.insert(0, 2);
        assert!(matches!(step(&mut all, 0, 2), Step::Cancel(_)));
    }

    #[test]
    fn a_survivor_waits_for_a_broker_that_only_the_operator_knows() {
        let mut all =
            [(2, 2), (3, 0)].map(|(end, applied)| Survivor::new(&[3, 4, 5, 6, 7], end, applied));
        all[0].report = report(&[1, 1], 2, &[&[1, 3, 4]]);
        all[0].order.awaited = vec![2];
        assert!(waits_for(step(&mut all, 0, 0), "broker 2 does not respond"));
        let Step::Record(choice) = step(&mut all, 0, 2) else {
            panic!("the survivor has not chosen");
        };
        assert_eq!(choice.start.map(|start| start.broker), Some(2));
    }

    #[test]
    fn a_forgotten_survivor_follows_only_a_log_that_is_as_long_as_its_own() {
        for (entries, applied, follows) in [(2, 2, true), (3, 3, false), (3, 0, false)] {
            let lost = [3, 4, 5, 6, 7];
            let mut all = [
                Survivor::new(&lost, 2, 2),
                Survivor::new(&lost, entries, applied),
            ];
            all[0].report = report(&[1, 1], 2, &[&[1, 3, 4]]);
            assert!(matches!(step(&mut all, 0, 0), Step::Record(_)));
            assert!(matches!(step(&mut all, 0, 0), Step::Act(_)));
            assert_eq!(matches!(step(&mut all, 1, 1), Step::Act(_)), follows);
        }
    }

    /// The three voters of a cluster, whose copies have different lengths.
    fn copies(lost: &[i32], is_restored: bool) -> [Survivor; 3] {
        [2, 4, 3].map(|entries| {
            let mut survivor = Survivor::new(lost, entries, 1);
            survivor.report = report(&vec![1; entries], 1, &[&[1, 2, 3]]);
            survivor.order.is_restored = is_restored;
            survivor
        })
    }

    #[test]
    fn a_majority_of_copies_is_forced_and_its_loss_is_unknown() {
        let Step::Record(choice) = step(&mut copies(&[], true), 0, 7) else {
            panic!("the survivor has not chosen");
        };
        assert_eq!(choice.start.map(|s| (s.broker, s.index)), Some((2, 4)));
        assert!(choice.is_restored && !choice.is_lossless);
        let mut mixed = copies(&[], true);
        mixed[2].order.is_restored = false;
        assert!(waits_for(step(&mut mixed, 0, 7), "order with --restored"));
    }

    #[test]
    fn the_original_cluster_neither_cancels_nor_decides_the_recovery_of_copies() {
        let mut all = copies(&[3], true);
        (all[1].is_serving, all[2].is_serving) = (true, true);
        assert!(waits_for(step(&mut all, 0, 7), "correct its address"));
        all[1].acted = Some(MetadataRecovery {
            lost: vec![3],
            is_restored: true,
            ..MetadataRecovery::default()
        });
        assert!(waits_for(step(&mut all, 0, 7), "correct its address"));
        all[0].order.lost = vec![2, 3];
        assert!(matches!(step(&mut all, 0, 7), Step::Record(_)));
    }

    #[test]
    fn an_older_copy_needs_the_option_and_a_fork_needs_the_operators_choice() {
        let run = |number, previous_end, has_taken_part| Run {
            number,
            id: number,
            previous_end,
            has_taken_part,
            is_first: false,
        };
        let of_broker_3 = |runs, journal_end| {
            vec![Timeline {
                broker: 3,
                incarnation: vec![3; 16].into(),
                runs,
                journal_end,
            }]
        };
        let outcome = |is_restored, has_met_broker_2| {
            let mut all = copies(&[], is_restored);
            all[0].hello.timelines = of_broker_3(vec![run(1, 0, true)], 90);
            let runs = vec![run(1, 0, true), run(2, 50, false)];
            all[2].hello.timelines = of_broker_3(runs, 60);
            all[2].hello.broker = 3;
            if has_met_broker_2 {
                all[1].hello.timelines = all[2].hello.timelines.clone();
            }
            step(&mut all, 1, 7)
        };
        assert!(waits_for(outcome(false, false), "with --restored"));
        assert!(matches!(outcome(true, false), Step::Record(_)));
        assert!(waits_for(outcome(true, true), "on 2,3 with 1 added"));
    }

    #[test]
    fn a_copy_from_before_a_replacement_must_be_listed_as_lost() {
        let mut all = copies(&[], true);
        all[2].hello.incarnation = 7_u128.to_be_bytes().to_vec().into();
        let (id, generation) = (8, 1);
        all[0]
            .roster
            .peers
            .insert(3, Incarnation { id, generation });
        assert!(waits_for(step(&mut all, 0, 7), "broker 3 has another data"));
    }

    proptest! {
        /// A crash between two steps loses nothing, because each step is stored before the next.
        #[test]
        fn all_survivors_act_on_one_choice_after_all_have_recorded_it(
            logs in prop::collection::vec(1..6_usize, 3),
            steps in prop::collection::vec((0..3_usize, 0..8_u8), 0..30),
            is_restored in any::<bool>(),
        ) {
            let survivor = |entries: &usize| Survivor::new(&[4, 5, 6, 7], *entries, 1);
            let mut all = Vec::from_iter(logs.iter().map(survivor));
            all.iter_mut().for_each(|survivor| survivor.order.is_restored = is_restored);
            for (at, reachable) in steps.into_iter().chain((0..9).map(|turn| (turn % 3, 7))) {
                if all[at].acted.is_none() && let Step::Act(choice) = step(&mut all, at, reachable) {
                    prop_assert!(all.iter().all(|s| s.order.choice.as_ref() == Some(&choice)));
                }
            }
            let longest = logs.iter().max().map(|entries| *entries as u64);
            for survivor in &all {
                prop_assert_eq!(&survivor.acted, &all[0].acted);
                let start = survivor.acted.as_ref().and_then(|choice| choice.start);
                prop_assert_eq!(start.map(|start| start.index), longest);
            }
        }
    }
}
