//! A broker that is restarted on an older copy of its data directory.
//!
//! This is an abstraction of the brokers' timelines. A peer that has heard from the broker after it
//! wrote beyond the copy is a *witness*. A starting copy that reaches a witness halts, and is wiped if
//! an empty disk would be admitted. A copy that lacks nothing on which the group has relied is no
//! worse than a crash. In both cases all invariants stay in force. Any other copy begins a `fork`.

use super::action::{Action, Set, Step};
use super::fork::Fork;
use super::world::{Replica, World};
use crate::ids::BrokerId;
use crate::raft::tests::node::Stored;

/// The checks that are switched on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defences {
    All,
    /// The timelines are lost, so only the Raft core's comparison of terms remains.
    TermsOnly,
    /// The conflicts that the core finds are ignored too.
    None,
}

/// What a directory has seen of the copied broker since the copy was taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Seen {
    #[default]
    Nothing,
    /// A state that the copy lacks.
    Original,
    Restored,
}

#[derive(Clone)]
pub struct OlderCopy {
    pub broker: BrokerId,
    pub stage: Stage,
    /// Whether the group may rely on a write that the copy lacks: it has had a witness, even one whose
    /// disk is lost, or the broker has counted that write for an election or a commit.
    pub is_relied_on: bool,
}

#[derive(Clone)]
pub enum Stage {
    Taken(Box<Replica>),
    /// Restored, and has not reached a peer yet.
    Starting,
    /// Detected by a witness.
    Halted,
    Forked(Box<Fork>),
}

fn is_same(one: &Stored, other: &Stored) -> bool {
    let summary = |stored: &Stored| {
        let checkpoint = stored.checkpoint.as_ref().map(|state| state.last);
        (stored.vote, checkpoint, stored.last())
    };
    summary(one) == summary(other)
}

impl World {
    fn stage(&self) -> Option<(BrokerId, &Stage)> {
        self.copy.as_ref().map(|copy| (copy.broker, &copy.stage))
    }

    /// Whether a broker runs on an older copy that has been neither wiped nor found harmless.
    pub fn has_restored_copy(&self) -> bool {
        !matches!(self.stage(), None | Some((_, Stage::Taken(_))))
    }

    /// Whether a broker handles no messages.
    pub fn is_inert(&self, id: BrokerId) -> bool {
        match self.stage() {
            None | Some((_, Stage::Taken(_))) => false,
            Some((broker, Stage::Starting | Stage::Halted)) => broker == id,
            Some((_, Stage::Forked(fork))) => fork.reported.has(id),
        }
    }

    pub fn is_halted(&self, id: BrokerId) -> bool {
        matches!(self.stage(), Some((broker, Stage::Halted)) if broker == id)
    }

    pub fn may_copy(&self, id: BrokerId) -> bool {
        self.copy.is_none() && self.may_corrupt(id)
    }

    pub fn may_restore(&self, id: BrokerId) -> bool {
        matches!(self.stage(), Some((broker, Stage::Taken(_))) if broker == id)
    }

    /// Whether a restored copy rules a step out. No other directory is lost meanwhile.
    pub fn copy_forbids(&self, (id, action): Step) -> bool {
        let is_starting = matches!(self.stage(), Some((_, Stage::Starting)));
        self.has_restored_copy()
            && match action {
                Action::Wipe => !self.is_halted(id),
                Action::CorruptJournal | Action::Recreate => true,
                _ => self.is_inert(id) && !is_starting,
            }
    }

    pub fn take_copy(&mut self, id: BrokerId) {
        self.copy = Some(OlderCopy {
            broker: id,
            stage: Stage::Taken(Box::new(self.replica(id).clone())),
            is_relied_on: false,
        });
    }

    /// Puts the copy in place. The caller restarts the broker.
    pub fn restore_copy(&mut self, id: BrokerId) {
        self.end_replaced_processes();
        let copy = self.copy.as_mut().expect("enabled");
        let Stage::Taken(mut saved) = std::mem::replace(&mut copy.stage, Stage::Starting) else {
            unreachable!("only a copy that is taken is restored");
        };
        saved.recovery.was_emptied |= copy.is_relied_on;
        *self.replica_mut(id) = *saved;
    }

    /// Called after broker `id` has got an empty directory. A copy of its old one is fenced, and a
    /// halted one is set aside.
    pub fn forget_copy_of(&mut self, id: BrokerId) {
        if self.is_halted(id) {
            self.other_processes.remove(&id);
        }
        if self.stage().is_some_and(|(broker, _)| broker == id) {
            self.copy = None;
            let all = self
                .replicas
                .iter_mut()
                .chain(self.other_processes.values_mut());
            all.for_each(|replica| replica.directory.seen = Seen::Nothing);
        }
    }

    /// Records that the group relies on the durable state of `id`. Returns whether a copy lacks it.
    pub fn rely_on(&mut self, id: BrokerId) -> bool {
        let Some((broker, Stage::Taken(saved))) = self.stage() else {
            return false;
        };
        let is_later = broker == id
            && !self.is_replaced(id)
            && !is_same(&saved.node.io.durable, &self.node(id).io.durable);
        self.copy.as_mut().expect("it is taken").is_relied_on |= is_later;
        is_later
    }

    /// Every message carries the durable end of its sender's journal.
    pub fn hear(&mut self, from: BrokerId, to: BrokerId) {
        if self.rely_on(from) {
            self.replica_mut(to).directory.seen = Seen::Original;
        }
    }

    /// The `replicas` exchange their timelines in hellos.
    pub fn compare_timelines(&mut self, replicas: Set) {
        let Some(copy) = &self.copy else { return };
        let (broker, is_relied_on) = (copy.broker, copy.is_relied_on);
        let peers = replicas.minus(Set(0).with(broker));
        let witnesses = self.with_timeline(peers, Seen::Original);
        let meets_copy = replicas.has(broker) && peers != Set(0);
        match &copy.stage {
            Stage::Taken(_) if meets_copy => {
                for peer in peers.iter() {
                    if self.can_connect(broker, peer) {
                        self.hear(broker, peer);
                    }
                }
            }
            Stage::Starting if meets_copy && !is_relied_on => self.forget_copy_of(broker),
            Stage::Starting if meets_copy && witnesses != Set(0) => self.enter(Stage::Halted),
            Stage::Starting if meets_copy => {
                self.replica_mut(broker).directory.seen = Seen::Restored;
                let fork = Fork::begin(self, broker);
                self.enter(Stage::Forked(Box::new(fork)));
            }
            _ => {}
        }
        if self.fork().is_some() && self.with_timeline(replicas, Seen::Restored) != Set(0) {
            witnesses
                .iter()
                .for_each(|witness| self.report_conflict(witness));
            if replicas.has(broker) {
                for peer in peers.minus(witnesses).iter() {
                    self.replica_mut(peer).directory.seen = Seen::Restored;
                }
            }
        }
    }

    fn with_timeline(&self, replicas: Set, seen: Seen) -> Set {
        let has_seen = |id: &BrokerId| self.replica(*id).directory.seen == seen;
        let known = replicas.iter().filter(|_| self.defences == Defences::All);
        known.filter(has_seen).collect()
    }

    fn enter(&mut self, stage: Stage) {
        self.copy.as_mut().expect("there is a copy").stage = stage;
    }

    /// Lets all brokers meet. A copy that has not forked must then be harmless, be rebuilt, or wait
    /// because an empty disk would not be admitted.
    pub fn check_restored_copy(&self) {
        let mut world = self.clone();
        world.connect(self.all());
        match world.stage() {
            Some((_, Stage::Forked(_))) => return world.check_one_history(),
            Some((broker, _)) if !world.enables((broker, Action::Wipe)) => return,
            Some((broker, _)) => world.step((broker, Action::Wipe)),
            None => {}
        }
        if world.tolerates(Set(0)) {
            world.check_progress(Set(0));
        }
    }
}
