//! Explores states: exhaustively within bounds, or by seeded random walks.

use super::action::{Action, Operation, Scope, Set, Step};
use super::copies::Defences;
use super::forced::Stop;
use super::world::World;
use crate::ids::BrokerId;
use crate::raft::tests::cluster::Rng;
use std::collections::HashMap;

/// The steps that led to the current state. Prints them when a check fails.
#[derive(Default)]
pub struct Trace(pub Vec<Step>);

impl Drop for Trace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (id, action) in &self.0 {
                eprintln!("broker {id}: {action:?}");
            }
        }
    }
}

/// Actions that an exhaustive search may take `times` in a run, counted together.
pub struct Allowance {
    pub actions: Vec<Action>,
    /// `None`: as often as they are enabled.
    pub times: Option<u8>,
}

/// A depth-first search of every order of the allowed actions, by every replica.
pub struct Exhaustive<'a> {
    allowances: &'a [Allowance],
    checks_progress: bool,
    /// The remaining allowances with which each state was explored.
    seen: HashMap<u64, Vec<Vec<u8>>>,
    trace: Trace,
}

impl Exhaustive<'_> {
    /// Returns the number of distinct states.
    pub fn run(world: &World, allowances: &[Allowance], checks_progress: bool) -> usize {
        let mut search = Exhaustive {
            allowances,
            checks_progress,
            seen: HashMap::new(),
            trace: Trace::default(),
        };
        let mut left: Vec<u8> = allowances.iter().map(|a| a.times.unwrap_or(1)).collect();
        search.visit(world, &mut left);
        search.seen.len()
    }

    fn visit(&mut self, world: &World, left: &mut [u8]) {
        let seen = self.seen.entry(world.fingerprint()).or_default();
        let covers = |earlier: &Vec<u8>| earlier.iter().zip(&*left).all(|(a, b)| a >= b);
        if seen.iter().any(covers) {
            return;
        }
        seen.push(left.to_vec());
        if world.has_restored_copy() {
            if seen.len() == 1 {
                world.check_restored_copy();
            }
        } else if self.checks_progress && seen.len() == 1 {
            let tolerated = world.all().subsets().filter(|dead| world.tolerates(*dead));
            tolerated.for_each(|dead| world.check_progress(dead));
        }
        for (at, allowance) in self.allowances.iter().enumerate() {
            if left[at] == 0 {
                continue;
            }
            let cost = u8::from(allowance.times.is_some());
            left[at] -= cost;
            for id in world.all().iter() {
                let steps = allowance.actions.iter().map(|action| (id, *action));
                for step in steps.filter(|step| is_canonical(*step) && world.enables(*step)) {
                    let mut next = world.clone();
                    self.trace.0.push(step);
                    next.step(step);
                    self.visit(&next, left);
                    self.trace.0.pop();
                }
            }
            left[at] += cost;
        }
    }
}

/// A replica reaches itself, so the scopes that omit it repeat others.
fn is_canonical((id, action): Step) -> bool {
    match action {
        Action::Run(_, scope) => scope.reachable.has(id),
        _ => true,
    }
}

/// A random walk over coarse steps.
pub struct Walk {
    rng: Rng,
    /// The voters that reassignments may have as their target.
    targets: Vec<Set>,
    target: Set,
    /// Replicas that are usually unreachable for a while, and so fall behind.
    isolated: Set,
    corrupts_journals: bool,
    restores_copies: bool,
}

impl Walk {
    /// Takes `steps` steps, and checks progress along the way. Returns the final state.
    pub fn run(mut world: World, targets: &[Set], seed: u64, steps: usize) -> World {
        // The only replica of a partition cannot be rebuilt.
        let corrupts_journals = targets.iter().all(|voters| voters.iter().count() > 1);
        let mut walk = Walk {
            rng: Rng(seed),
            targets: targets.to_vec(),
            target: world.setup.initial_voters,
            isolated: Set(0),
            corrupts_journals,
            // A fork ends most checks, so most walks have none.
            restores_copies: corrupts_journals && seed.is_multiple_of(4),
        };
        if seed.is_multiple_of(8) {
            world.defences = Defences::TermsOnly;
        }
        for replica in &mut world.replicas {
            replica.node.io.has_relay = seed % 5 < 2;
        }
        let mut trace = Trace::default();
        while trace.0.len() < steps {
            let step = walk.next(&world);
            if !world.enables(step) {
                continue;
            }
            trace.0.push(step);
            world.step(step);
            if world.has_restored_copy() {
                if walk.rng.one_in(10) {
                    world.check_restored_copy();
                }
                if world.all().iter().all(|id| world.is_inert(id)) {
                    break;
                }
            } else if matches!(step.1, Action::Crash) || walk.rng.one_in(10) {
                let mut tolerated: Vec<Set> = world.all().subsets().collect();
                tolerated.retain(|dead| world.tolerates(*dead));
                if !tolerated.is_empty() {
                    world.check_progress(walk.pick(&tolerated));
                }
                let stop = walk.pick(&[Stop::Close, Stop::Crash]);
                world.check_forced_recovery(walk.some(world.all(), 2), stop);
            }
        }
        world
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    /// Each of `brokers` with a probability of one in `times`.
    fn some(&mut self, brokers: Set, times: u64) -> Set {
        brokers.iter().filter(|_| self.rng.one_in(times)).collect()
    }

    fn scope(&mut self, all: Set) -> Scope {
        let mut scope = Scope::all_of(all.minus(self.isolated));
        if self.rng.one_in(3) {
            scope.reachable = all.minus(self.some(all, 2));
        }
        if self.rng.one_in(4) {
            scope.unsynced = self.some(all, 2);
        }
        if self.rng.one_in(3) {
            scope.hops = self.rng.below(10) as u8;
        }
        scope
    }

    fn next(&mut self, world: &World) -> Step {
        let brokers: Vec<BrokerId> = world.all().iter().collect();
        let (id, other) = (self.pick(&brokers), self.pick(&brokers));
        let scope = self.scope(world.all());
        if self.rng.one_in(50) {
            self.isolated = self.some(world.all(), 4);
        }
        if self.rng.one_in(80) {
            self.target = self.pick(&self.targets.clone());
        }
        let loss_odds = if world.lost() == Set(0) { 3 } else { 8 };
        let switch_odds = if world.is_replaced(id) { 4 } else { 12 };
        if world.other_processes.contains_key(&id) && self.rng.one_in(switch_odds) {
            return (id, Action::SwitchProcess);
        }
        if self.restores_copies && self.rng.one_in(12) {
            let action = match world.may_restore(id) {
                true => Action::RestoreCopy,
                false if world.is_halted(id) => Action::Wipe,
                false => Action::TakeCopy,
            };
            return (id, action);
        }
        let action = match self.rng.below(100) {
            0..8 => Action::Run(Operation::Campaign, scope),
            8..16 => Action::Run(Operation::Propose, scope),
            16..22 => Action::Run(Operation::Replicate, scope),
            22..56 => Action::Run(Operation::Reassign(self.target), scope),
            56..58 => Action::Run(Operation::Transfer(other), scope),
            58..72 => Action::Run(Operation::Recover, scope),
            72..76 => Action::Crash,
            76..78 => Action::Checkpoint,
            78..82 => Action::Purge,
            82..90 => Action::FinishSnapshot,
            90..96 => Action::Recreate,
            96 if self.corrupts_journals && self.rng.one_in(2) => Action::Wipe,
            // A second loss often ends all progress, so it is rare.
            97 if self.corrupts_journals && self.rng.one_in(loss_odds) => Action::CorruptJournal,
            98 => Action::Run(Operation::RaiseTerm, scope),
            _ => Action::Sync,
        };
        (id, action)
    }
}
