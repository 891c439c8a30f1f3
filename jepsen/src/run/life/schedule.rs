//! Derives the events of a life from a seed.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

use crate::check::life::placement::{Racks, VOTERS_MAX};
use crate::run::random::Random;

const RACKS: [char; 3] = ['a', 'b', 'c'];
/// One more than the metadata has voters, so that a seat can move.
const BROKERS_MAX: usize = VOTERS_MAX + 1;

/// What can happen in the life of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum EventKind {
    RollingRestarts,
    CrashAll,
    Grow,
    Shrink,
    ReplaceBroker,
    ReplaceDisk,
    MoveOne,
    MoveAll,
    LoseBroker,
    LoseRack,
    OlderCopy,
    FillDisk,
    ClockAhead,
    ClockBehind,
    RenewCertificates,
}

impl fmt::Display for EventKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        out.write_str(value.get_name())
    }
}

/// Which events a life has.
#[derive(Clone, Debug)]
pub enum Script {
    /// Each of these kinds once in a random order, and so on until `duration` has passed. No kinds
    /// mean all.
    Random {
        kinds: Vec<EventKind>,
        duration: Duration,
    },
    Sequence(Vec<EventKind>),
}

/// One event, with the brokers that it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    /// The existing brokers to which it happens.
    pub targets: Vec<i32>,
    /// The brokers that it adds, with their racks.
    pub joining: Vec<(i32, char)>,
    /// Whether a filling disk loses even its reserve.
    pub is_severe: bool,
}

impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.kind)?;
        if !self.targets.is_empty() {
            write!(out, " {:?}", self.targets)?;
        }
        if self.is_severe {
            write!(out, " completely")?;
        }
        let mut joining = self.joining.iter();
        joining.try_for_each(|(id, rack)| write!(out, " +{id}{rack}"))
    }
}

/// The brokers that form the cluster.
pub fn first_brokers() -> Racks {
    (1..).zip(RACKS).collect()
}

/// The events of a life. After each one, every rack has a broker.
pub struct Schedule {
    random: Random,
    brokers: Racks,
    last_id: i32,
    /// The kinds that are shuffled and added whenever `pending` is empty.
    repeated: Vec<EventKind>,
    /// The next kind is the last.
    pending: Vec<EventKind>,
}

impl Schedule {
    pub fn new(seed: u64, script: &Script) -> Self {
        let (repeated, pending) = match script {
            Script::Sequence(kinds) => (Vec::new(), kinds.iter().rev().copied().collect()),
            Script::Random { kinds, .. } if kinds.is_empty() => {
                (EventKind::value_variants().to_vec(), Vec::new())
            }
            Script::Random { kinds, .. } => (kinds.clone(), Vec::new()),
        };
        Self {
            random: Random::new(seed),
            brokers: first_brokers(),
            last_id: RACKS.len() as i32,
            repeated,
            pending,
        }
    }

    /// A cluster that is too large to grow shrinks first, and the other way round.
    fn next_kind(&mut self) -> Option<EventKind> {
        if self.pending.is_empty() {
            self.pending.clone_from(&self.repeated);
            self.pending.sort_by_cached_key(|_| self.random.number());
        }
        match (self.pending.last()?, self.brokers.len()) {
            (EventKind::Grow, BROKERS_MAX) => Some(EventKind::Shrink),
            (EventKind::Shrink, count) if count == RACKS.len() => Some(EventKind::Grow),
            _ => self.pending.pop(),
        }
    }

    fn in_rack(&self, rack: char) -> Vec<i32> {
        let brokers = self.brokers.iter().filter(|(_, its)| **its == rack);
        brokers.map(|(id, _)| *id).collect()
    }

    fn add(&mut self, rack: char) -> (i32, char) {
        self.last_id += 1;
        self.brokers.insert(self.last_id, rack);
        (self.last_id, rack)
    }

    /// Removes the brokers, and adds as many to their racks.
    fn replace(&mut self, ids: &[i32]) -> Vec<(i32, char)> {
        let racks: Vec<char> = ids
            .iter()
            .filter_map(|id| self.brokers.remove(id))
            .collect();
        racks.into_iter().map(|rack| self.add(rack)).collect()
    }

    fn targets(&mut self, kind: EventKind) -> Vec<i32> {
        use EventKind::*;
        let all: Vec<i32> = self.brokers.keys().copied().collect();
        match kind {
            RollingRestarts | Grow | MoveAll => Vec::new(),
            // The oldest broker, so that no seed broker stays for ever.
            ReplaceBroker => vec![all[0]],
            Shrink => {
                let mut spare = all;
                spare.retain(|id| self.in_rack(self.brokers[id]).len() > 1);
                vec![self.random.pick(&spare)]
            }
            LoseRack => {
                let rack = self.random.pick(&RACKS);
                self.in_rack(rack)
            }
            ClockAhead | ClockBehind if self.random.between(0, 2) == 0 => all,
            _ => vec![self.random.pick(&all)],
        }
    }
}

impl Iterator for Schedule {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        use EventKind::*;
        let kind = self.next_kind()?;
        let targets = self.targets(kind);
        let joining = match kind {
            Grow => {
                let space = (BROKERS_MAX - self.brokers.len()) as u64;
                let count = self.random.between(1, space + 1);
                let racks: Vec<char> = (0..count).map(|_| self.random.pick(&RACKS)).collect();
                racks.into_iter().map(|rack| self.add(rack)).collect()
            }
            Shrink => {
                self.brokers.remove(&targets[0]);
                Vec::new()
            }
            ReplaceBroker | LoseBroker | LoseRack => self.replace(&targets),
            _ => Vec::new(),
        };
        Some(Event {
            kind,
            targets,
            joining,
            is_severe: kind == FillDisk && self.random.between(0, 2) == 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn life(seed: u64) -> impl Iterator<Item = Event> {
        let (kinds, duration) = (Vec::new(), Duration::MAX);
        Schedule::new(seed, &Script::Random { kinds, duration }).take(100)
    }

    #[test]
    fn the_seed_fixes_the_events_and_every_kind_comes_early() {
        assert!(life(1).eq(life(1)));
        assert!(life(1).ne(life(2)));
        let all = EventKind::value_variants().len();
        for seed in 0..50 {
            let kinds: BTreeSet<_> = life(seed).take(all + 2).map(|event| event.kind).collect();
            assert_eq!(kinds.len(), all);
        }
    }

    #[test]
    fn every_event_leaves_a_cluster_in_three_racks_and_the_seeds_are_replaced() {
        use EventKind::*;
        for seed in 0..50 {
            let mut brokers = first_brokers();
            for event in life(seed) {
                assert!(event.targets.iter().all(|id| brokers.contains_key(id)));
                if matches!(event.kind, Shrink | ReplaceBroker | LoseBroker | LoseRack) {
                    brokers.retain(|id, _| !event.targets.contains(id));
                }
                brokers.extend(event.joining);
                assert_eq!(BTreeSet::from_iter(brokers.values()).len(), RACKS.len());
                assert!(brokers.len() <= BROKERS_MAX);
            }
            assert!(first_brokers().keys().all(|id| !brokers.contains_key(id)));
        }
    }

    #[test]
    fn a_sequence_is_played_once_and_grows_a_cluster_that_cannot_shrink() {
        use EventKind::*;
        let schedule = Schedule::new(1, &Script::Sequence(vec![CrashAll, Shrink]));
        let kinds: Vec<_> = schedule.map(|event| event.kind).collect();
        assert_eq!(kinds, [CrashAll, Grow, Shrink]);
    }
}
