//! Explains the balancer's moves, and what prevents others.

use super::history::Level;
use super::load::Loads;
use super::plan::{self, ClusterLoad, Goals, Move, Plan, Reason};
use super::shortage::{self, SetAside};
use super::situation::Situation;
use super::survey::Survey;
use super::{Balancer, MAX_CONCURRENT_MOVES};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::command::ids_of;
use tidelog_broker_metadata::metadata::placement::LeaderRacks;
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_proto_kafka::cluster_balance::{BalanceBroker, BalanceMove, BalanceResponse};
use tidelog_replication::BrokerId;
use tokio::time::Instant;

type Visibility<'a> = &'a (dyn Fn(&str) -> bool + Sync);

impl Balancer {
    /// The report names a topic only if it `is_visible` to the user.
    pub async fn report(&self, is_visible: Visibility<'_>) -> BalanceResponse {
        let survey = self.survey().await;
        blocking(|| self.report_of(survey, is_visible))
    }

    fn report_of(&self, survey: Survey, is_visible: Visibility<'_>) -> BalanceResponse {
        let (image, situation) = (
            self.cluster.metadata.load_full(),
            self.situation_after(&survey),
        );
        let mut load = self.cluster_load(&image, &situation, survey);
        self.skip_waiting(&mut load, &situation);
        let plan = plan::plan(&load, MAX_CONCURRENT_MOVES);
        let mut obstacles = obstacles_of(&plan, &shortage::set_aside_of(&load.survey));
        obstacles.extend(self.pending_returns(&image));
        obstacles.extend(self.reasons_to_wait(&load, &situation, &plan));
        obstacles.extend(unmet_pins(&image, is_visible));
        let encode = |change: &Move| {
            let topic = Some(image.topic_name(change.topic_id)).filter(|name| is_visible(name));
            BalanceMove {
                topic: topic.map(|name| name.to_owned().into()),
                partition: change.partition,
                original: ids_of(&change.original),
                target: ids_of(&change.target),
                bytes: change.bytes as i64,
                reason: change.reason.name().into(),
            }
        };
        BalanceResponse {
            disk_max_percent: load.limit.0 as i32,
            brokers: brokers(&load, &situation),
            moves: running_moves(&load).iter().map(encode).collect(),
            planned: plan.moves.iter().map(encode).collect(),
            obstacles: obstacles.into_iter().map(StrBytes::from).collect(),
            ..BalanceResponse::default()
        }
    }

    /// Sets the goals that the balancer will have after its pause and its waiting periods.
    fn skip_waiting(&self, load: &mut ClusterLoad<'_>, situation: &Situation) {
        for (broker, disk) in &load.survey.disks {
            let used = disk.total_bytes.saturating_sub(disk.free_bytes);
            let is_high = Level::of_disk(used, disk.total_bytes, load.limit) == Level::High;
            if is_high && !load.leaving.contains(broker) {
                load.full.insert(*broker);
            }
        }
        let mut levels = plan::leader_levels(load);
        levels.retain(|(_, level)| situation.is_continuous && *level == Level::High);
        let history = self.history.lock();
        let mut overloaded = history.overloaded(self.periods(), Instant::now());
        overloaded.retain(|_| situation.is_continuous);
        overloaded.extend(levels.into_iter().map(|(broker, _)| broker));
        load.goals = Goals {
            spread: load.image.spread.is_some(),
            relieve: true,
            replicas: situation.wanted_replicas.clone(),
            recovered: situation.alive.iter().map(|id| (*id, 0)).collect(),
            racks: situation.is_continuous,
            pin: true,
            overloaded,
            resting: history.resting(),
        };
    }

    fn pending_returns(&self, image: &MetadataImage) -> Option<String> {
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let count: usize = partitions.map(|meta| meta.displaced().len()).sum();
        (count > 0).then(|| {
            format!(
                "Drains and reliefs have displaced {}. Unless that crowds a rack, a replica returns \
                 once its broker has been up for {:?}, or its disk has had space for up to {:?}.",
                counted(count, "replica"),
                self.periods().recovery(),
                self.periods().rest()
            )
        })
    }

    fn reasons_to_wait(
        &self,
        load: &ClusterLoad<'_>,
        situation: &Situation,
        plan: &Plan,
    ) -> Vec<String> {
        let mut found = Vec::new();
        let pause = situation.pause.iter();
        found.extend(pause.map(|pause| format!("Balancing is paused because {pause}.")));
        for id in load.image.brokers.keys() {
            if load.survey.silent.contains(id) {
                found.push(format!(
                    "Balancing is paused because broker {id} does not respond."
                ));
            } else if load.alive.contains(id) && !load.survey.disks.contains_key(id) {
                found.push(format!(
                    "Broker {id} does not report its disk, and must be upgraded."
                ));
            }
        }
        if plan.has_more {
            found.push("Further moves wait for those before them.".to_owned());
        }
        let periods = self.periods();
        for (reason, period, rule) in [
            (
                Reason::Disk,
                periods.disk(),
                "A disk is relieved once it has been above the limit",
            ),
            (
                Reason::Racks,
                periods.racks(),
                "Racks are repaired once all brokers have been up",
            ),
            (
                Reason::Load,
                periods.load(),
                "Leaders are exchanged once a broker has led too much",
            ),
        ] {
            if plan.moves.iter().any(|planned| planned.reason == reason) {
                found.push(format!("{rule} for {period:?}."));
            }
        }
        let are_resting = load.goals.resting.len();
        if situation.is_continuous && are_resting > 0 {
            found.push(format!(
                "Racks and load are not balanced for {:?} after a partition has changed, which \
                 applies to {}.",
                periods.rest(),
                counted(are_resting, "partition")
            ));
        }
        found
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// What an operator must resolve, in whole sentences.
pub fn obstacles_of(plan: &Plan, set_aside: &SetAside) -> Vec<String> {
    let mut found = Vec::new();
    if plan.unplaceable > 0 {
        found.push(format!(
            "No other broker can take {} of dead or decommissioned brokers. Add a broker, free \
             disk space, or lower the replication factor.",
            counted(plan.unplaceable, "replica")
        ));
    }
    if plan.without_majority > 0 {
        found.push(format!(
            "{} cannot move without a majority of the replicas. Start their brokers, or see \
             docs/runbooks/lost-majority.md.",
            counted(plan.without_majority, "partition")
        ));
    }
    found.extend(plan.unrelieved.iter().map(|broker| {
        format!(
            "The disk of broker {broker} is above balance.disk.max.percent, and no move relieves \
             it. Enlarge the disk, add a broker, shorten the retention, or use tiered storage."
        )
    }));
    let of_copies = shortage::of_copies(plan).into_iter();
    found.extend(of_copies.map(|copies| format!("{} {}", copies.problem, copies.remedy)));
    let short = &(&plan.short_of_space | &plan.overfilled) | &plan.unrelieved;
    found.extend(
        short
            .iter()
            .filter_map(|broker| set_aside.get(broker).cloned()),
    );
    found
}

/// The pinned topics that have a partition without a replica in any of their racks.
fn unmet_pins(image: &MetadataImage, is_visible: Visibility<'_>) -> Option<String> {
    const TOPICS_SHOWN: usize = 10;
    let unmet = image.topics.values().filter(|topic| {
        let racks = LeaderRacks::of(&topic.configs);
        let is_outside = |broker: &BrokerId| racks.rank(image, *broker) == usize::MAX;
        let is_unmet = |partition: &PartitionMeta| partition.target().iter().all(is_outside);
        racks.names().next().is_some() && topic.partitions.iter().any(is_unmet)
    });
    let names = unmet.map(|topic| topic.name.as_str());
    let names = Vec::from_iter(names.filter(|name| is_visible(name)).take(TOPICS_SHOWN));
    (!names.is_empty()).then(|| {
        format!(
            "Some partitions of {} have no replica in a rack of their leader.racks. Correct the \
             setting, or move a replica there.",
            names.join(", ")
        )
    })
}

fn brokers(load: &ClusterLoad<'_>, situation: &Situation) -> Vec<BalanceBroker> {
    let image = load.image;
    let loads = Loads::new(image, &load.survey, image.brokers.keys().copied());
    let in_maintenance = image.in_maintenance();
    let state = |id: &BrokerId| match () {
        () if situation.dead.contains(id) => "dead",
        () if !situation.alive.contains(id) => "down",
        () if situation.leaving.contains(id) => "decommissioned",
        () if situation.unwritable.contains(id) => "unwritable",
        () if image.replacements.is_rebuilding(*id) => "rebuilding",
        () if in_maintenance.contains(id) => "maintenance",
        () if load.full.contains(id) => "full",
        () if image.is_cordoned(*id) => "cordoned",
        () => "up",
    };
    let described = image.brokers.values().map(|meta| {
        let disk = load.survey.disks.get(&meta.id).cloned().unwrap_or_default();
        let own = loads.of(meta.id);
        BalanceBroker {
            id: meta.id.0,
            rack: meta.rack.clone().map(StrBytes::from),
            state: state(&meta.id).into(),
            disk_total_bytes: disk.total_bytes as i64,
            disk_used_bytes: disk.total_bytes.saturating_sub(disk.free_bytes) as i64,
            replicas: own.replicas as i32,
            replica_bytes: own.bytes as i64,
            preferred_leaders: own.preferred_leaders as i32,
            led_bytes_per_second: own.led_rate as i64,
        }
    });
    described.collect()
}

fn running_moves(load: &ClusterLoad<'_>) -> Vec<Move> {
    let mut moves = Vec::new();
    for topic in load.image.topics.values() {
        for (partition, meta) in (0..).zip(&topic.partitions) {
            moves.extend(meta.reassignment.iter().map(|running| Move {
                topic_id: topic.id,
                partition,
                original: running.original.clone(),
                replaces: running.target.clone(),
                target: running.target.clone(),
                bytes: load.survey.bytes_of(meta.group),
                reason: reason_of(load, meta),
            }));
        }
    }
    moves
}

/// The metadata has no reasons, so this is the first rule that the reassignment serves.
fn reason_of(load: &ClusterLoad<'_>, meta: &PartitionMeta) -> Reason {
    let [original, target] = meta.voter_sets();
    let removed = original.iter().filter(|broker| !target.contains(broker));
    let leaves = |brokers: &BTreeSet<BrokerId>| removed.clone().any(|b| brokers.contains(b));
    let crowding = |replicas: &[BrokerId]| -> usize {
        let in_rack = |broker: &BrokerId| load.image.count_in_rack_of(*broker, replicas);
        replicas.iter().map(in_rack).sum()
    };
    let home = meta.home.as_deref();
    let returns = home.is_some_and(|home| meta.adding().iter().any(|b| home.contains(*b)));
    let relieves = home.is_some_and(|home| removed.clone().any(|b| home.relieved.contains(&b.0)));
    match () {
        () if original.len() < target.len() && meta.is_moving_automatically() => Reason::Grow,
        () if original.len() != target.len() => Reason::Manual,
        () if leaves(&load.leaving) => Reason::Drain,
        () if returns => Reason::Return,
        () if relieves || leaves(&load.full) => Reason::Disk,
        () if crowding(target) < crowding(original) => Reason::Racks,
        () if original == target => Reason::Cancel,
        () if load.goals.spread => Reason::Spread,
        () => Reason::Manual,
    }
}
