//! The fault schedule, a pure function of the seed.

use std::collections::BTreeSet;
use std::fmt;

use super::network::Host;
use super::random::Random;

/// The brokers that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    One(i32),
    /// The leader of partition 0 at the time of the fault.
    Leader,
    /// All brokers except this one.
    AllBut(i32),
    All,
}

/// A network partition. Clients can reach all brokers unless stated otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Cuts this broker off from the other brokers.
    Isolate(Target),
    /// Cuts this broker off from the other brokers and from clients.
    Alone(Target),
    /// Cuts the other brokers off from each other, leaving this one connected to all.
    Bridge(i32),
    /// Drops traffic from the first broker to the second.
    OneWay(i32, i32),
    /// Drops traffic from all other brokers to this one.
    Deaf(Target),
    /// Drops traffic from this broker to all others.
    Mute(Target),
    /// Cuts clients off from this broker.
    Clients(Target),
    /// Cuts every broker off from every other.
    Shattered,
}

/// A fault, which lasts until it is healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill(Target),
    Pause(Target),
    /// A graceful shutdown followed by an immediate start.
    Restart(Target),
    Cut(Cut),
    /// Limits the broker's outgoing bandwidth.
    Slow(Target),
    /// Delays, drops, duplicates and reorders frames.
    Lossy(Target),
    /// SIGKILL, with the loss of all unsynced data.
    PowerLoss(Target),
    /// Writes and syncs fail.
    DiskError(Target),
    /// The disk has no free space.
    DiskFull(Target),
    /// Writes and syncs block.
    DiskStall(Target),
    /// Writes and syncs block briefly and repeatedly.
    DiskSlow(Target),
    /// SIGKILL, then closed files are corrupted before the restart.
    Damage(Target),
    /// SIGKILL, and a restart with an empty data directory.
    Wipe(i32),
    /// Like `Wipe`. During the rebuild the old directory returns in place of the new one, until healed.
    WipeReturn(i32),
    /// A snapshot of the running broker's directories. After this many milliseconds, SIGKILL and a
    /// restart on that snapshot.
    OlderCopy(i32, u64),
    /// The wall clock is shifted by this many seconds.
    Clock(Target, i64),
    /// Reassigns partitions, with more or fewer replicas, and cancels some reassignments. The
    /// number seeds the choice.
    Move(u64),
    /// Decommissions this broker until healed.
    Drain(i32),
    /// Like `Move`, while brokers are killed and restarted one after another.
    MoveCrash(u64),
    /// The last broker joins. Then this one is killed and restarted with a corrupt journal.
    JoinDamage(i32),
    /// Puts this broker into maintenance until healed.
    Maintenance(i32),
    /// The last broker joins permanently.
    Join,
    /// CPU contention on the machine that runs all brokers.
    Busy,
    /// Every request to remote storage fails.
    StoreDown,
    /// Remote storage lacks some objects until healed. The number seeds the choice.
    StoreLoss(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{self:?}")
    }
}

/// The fault kinds of a run that selects none.
pub const KINDS: [&str; 22] = [
    "kill",
    "pause",
    "restart",
    "partition",
    "slow",
    "lossy",
    "power-loss",
    "disk-error",
    "disk-full",
    "disk-stall",
    "disk-slow",
    "damage",
    "wipe",
    "wipe-return",
    "clock",
    "move",
    "drain",
    "maintenance",
    "join",
    "move-crash",
    "join-damage",
    BUSY,
];

/// A fault kind that a run must select by name, because it doubles the size of the disks.
pub const OLDER_COPY: &str = "older-copy";

/// The ages at which a snapshot is restored. The shortest lacks only a few writes.
const COPY_AGES_MS: [u64; 5] = [20, 100, 500, 2_000, 5_000];

/// The additional fault kinds of a run with tiered storage.
pub const STORE_KINDS: [&str; 2] = ["store-down", "store-loss"];

/// The only fault that must change nothing, because no broker is killed or cut off.
pub const BUSY: &str = "busy";

/// The faults that change replica placement. With any of them there are five brokers, the last of
/// which joins later.
pub const MEMBER_KINDS: [&str; 6] = [
    "move",
    "drain",
    "maintenance",
    "join",
    "move-crash",
    "join-damage",
];

/// The faults that need a dedicated disk for each broker.
pub const DISK_KINDS: [&str; 5] = [
    "power-loss",
    "disk-error",
    "disk-full",
    "disk-stall",
    "disk-slow",
];

/// Clock offsets in seconds. An offset of a day would legitimately expire producer ids.
const CLOCKS: [i64; 6] = [-3_600, -70, -2, 2, 70, 3_600];

/// A quiet period, then faults, then healing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub quiet_ms: u64,
    pub faults: Vec<Fault>,
    pub lasting_ms: u64,
}

/// Plans as many steps as fit into `millis`, using the given fault kinds.
#[must_use]
pub fn plan(seed: u64, millis: u64, brokers: i32, kinds: &BTreeSet<String>) -> Vec<Step> {
    let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
    let mut random = Random::new(seed);
    let mut steps = Vec::new();
    let mut at_ms = 0;
    let corrupted = 1 + (seed % brokers as u64) as i32;
    while !kinds.is_empty() {
        let count = if random.between(0, 4) == 0 { 2 } else { 1 };
        let faults = (0..count).map(|_| {
            let kind = random.pick(&kinds);
            fault(&mut random, kind, brokers, corrupted)
        });
        let step = Step {
            faults: faults.collect(),
            quiet_ms: random.between(3_000, 8_000),
            lasting_ms: random.between(1_000, 9_000),
        };
        at_ms += step.quiet_ms + step.lasting_ms;
        if at_ms > millis {
            break;
        }
        steps.push(step);
    }
    steps
}

/// Makes the faults last `factor` times as long, and keeps the steps that still fit into `millis`.
#[must_use]
pub fn stretched(mut steps: Vec<Step>, factor: u64, millis: u64) -> Vec<Step> {
    let mut at_ms = 0;
    steps.retain_mut(|step| {
        step.lasting_ms *= factor;
        at_ms += step.quiet_ms + step.lasting_ms;
        at_ms <= millis
    });
    steps
}

fn fault(random: &mut Random, kind: &str, brokers: i32, corrupted: i32) -> Fault {
    let mut broker = || random.between(1, brokers as u64 + 1) as i32;
    let (one, other) = (broker(), broker());
    let few = random.pick(&[Target::One(one), Target::Leader]);
    let any = random.pick(&[
        Target::One(one),
        Target::Leader,
        Target::AllBut(one),
        Target::All,
    ]);
    match kind {
        "kill" => Fault::Kill(any),
        "pause" => Fault::Pause(any),
        "restart" => Fault::Restart(few),
        "slow" => Fault::Slow(few),
        "lossy" => Fault::Lossy(any),
        "power-loss" => Fault::PowerLoss(any),
        "disk-error" => Fault::DiskError(few),
        "disk-full" => Fault::DiskFull(any),
        "disk-stall" => Fault::DiskStall(few),
        "disk-slow" => Fault::DiskSlow(any),
        // Always the same broker in a run, so that the others can restore its data.
        "damage" => Fault::Damage(Target::One(corrupted)),
        "wipe" => Fault::Wipe(corrupted),
        "wipe-return" => Fault::WipeReturn(corrupted),
        OLDER_COPY => Fault::OlderCopy(corrupted, random.pick(&COPY_AGES_MS)),
        "clock" => Fault::Clock(any, random.pick(&CLOCKS)),
        "move" => Fault::Move(random.number()),
        "drain" => Fault::Drain(one),
        "maintenance" => Fault::Maintenance(one),
        "join" => Fault::Join,
        "move-crash" => Fault::MoveCrash(random.number()),
        "join-damage" => Fault::JoinDamage(corrupted),
        BUSY => Fault::Busy,
        "store-down" => Fault::StoreDown,
        "store-loss" => Fault::StoreLoss(random.number()),
        _ => Fault::Cut(random.pick(&[
            Cut::Isolate(few),
            Cut::Isolate(few),
            Cut::Alone(few),
            Cut::Bridge(one),
            Cut::OneWay(
                one,
                if one == other {
                    one % brokers + 1
                } else {
                    other
                },
            ),
            Cut::Deaf(few),
            Cut::Mute(few),
            Cut::Clients(few),
            Cut::Shattered,
        ])),
    }
}

impl Cut {
    /// The one-way cuts that make up this partition. `chosen` resolves a target to broker ids.
    pub fn links(self, brokers: i32, chosen: impl Fn(Target) -> Vec<i32>) -> Vec<(Host, Host)> {
        let others = |id: i32| (1..=brokers).filter(move |other| *other != id);
        let mut links = Vec::new();
        let mut add = |from: Host, to: Host| links.push((from, to));
        match self {
            Cut::Isolate(target) | Cut::Alone(target) | Cut::Deaf(target) | Cut::Mute(target) => {
                for id in chosen(target) {
                    for other in others(id) {
                        if !matches!(self, Cut::Deaf(_)) {
                            add(Host::Broker(id), Host::Broker(other));
                        }
                        if !matches!(self, Cut::Mute(_)) {
                            add(Host::Broker(other), Host::Broker(id));
                        }
                    }
                    if matches!(self, Cut::Alone(_)) {
                        add(Host::Broker(id), Host::Clients);
                        add(Host::Clients, Host::Broker(id));
                    }
                }
            }
            Cut::Bridge(middle) => {
                for one in others(middle) {
                    for other in others(middle).filter(|other| *other != one) {
                        add(Host::Broker(one), Host::Broker(other));
                    }
                }
            }
            Cut::OneWay(from, to) => add(Host::Broker(from), Host::Broker(to)),
            Cut::Clients(target) => {
                for id in chosen(target) {
                    add(Host::Broker(id), Host::Clients);
                    add(Host::Clients, Host::Broker(id));
                }
            }
            Cut::Shattered => {
                for one in 1..=brokers {
                    for other in others(one) {
                        add(Host::Broker(one), Host::Broker(other));
                    }
                }
            }
        }
        links
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> BTreeSet<String> {
        KINDS.iter().map(|kind| (*kind).to_owned()).collect()
    }

    #[test]
    fn stretched_faults_last_longer_and_still_fit() {
        let steps = plan(1, 300_000, 3, &BTreeSet::from(["kill".to_owned()]));
        assert_eq!(stretched(steps.clone(), 1, 300_000), steps);
        let longer = stretched(steps.clone(), 4, 300_000);
        assert_eq!(longer[0].lasting_ms, 4 * steps[0].lasting_ms);
        let total: u64 = longer.iter().map(|s| s.quiet_ms + s.lasting_ms).sum();
        assert!(longer.len() < steps.len() && total <= 300_000);
    }

    #[test]
    fn the_seed_determines_the_schedule() {
        let one = plan(7, 120_000, 3, &all());
        assert_eq!(one, plan(7, 120_000, 3, &all()));
        assert_ne!(one, plan(8, 120_000, 3, &all()));
        assert!(one.len() > 4, "{one:?}");
    }

    #[test]
    fn only_selected_kinds_are_planned() {
        let kinds = BTreeSet::from(["kill".to_owned()]);
        let faults = plan(1, 600_000, 3, &kinds)
            .into_iter()
            .flat_map(|s| s.faults);
        assert!(faults.into_iter().all(|f| matches!(f, Fault::Kill(_))));
        let busy = plan(1, 600_000, 3, &BTreeSet::from([BUSY.to_owned()]));
        let mut faults = busy.iter().flat_map(|step| &step.faults);
        assert!(faults.all(|fault| *fault == Fault::Busy));
        assert_eq!(plan(1, 600_000, 3, &BTreeSet::new()), []);
    }

    #[test]
    fn only_one_broker_is_corrupted() {
        let kinds = BTreeSet::from(["damage".to_owned()]);
        let faults = plan(5, 600_000, 3, &kinds)
            .into_iter()
            .flat_map(|s| s.faults);
        let corrupted: Vec<Fault> = faults.collect();
        assert!(corrupted.len() > 10);
        assert!(
            corrupted
                .iter()
                .all(|f| *f == Fault::Damage(Target::One(3)))
        );
    }

    #[test]
    fn a_bridge_cuts_the_other_two_both_ways() {
        let links = Cut::Bridge(2).links(3, |_| Vec::new());
        let b = Host::Broker;
        assert_eq!(links, [(b(1), b(3)), (b(3), b(1))]);
    }

    #[test]
    fn deaf_is_one_way() {
        let links = Cut::Deaf(Target::Leader).links(3, |_| vec![1]);
        let b = Host::Broker;
        assert_eq!(links, [(b(2), b(1)), (b(3), b(1))]);
    }
}
