//! Begins a forced recovery: fences the lost brokers, and freezes the partitions that may have lost
//! their majority.

use super::commands::BeginRecovery;
use crate::metadata::command::{Rejection, Reply, ids_of, rejected};
use crate::metadata::image::{MetadataImage, PartitionMeta};
use crate::metadata::state_machine::skip_ids;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_proto_recovery::{MetadataOutcome, PartitionRecovery, Recovery, Stage};
use tidelog_replication::BrokerId;
use uuid::Uuid;

/// After a forced recovery of the metadata, each kind of id skips this many values, which the lost
/// history may have used. Like the gap between terms, this is a heuristic.
const ID_GAP: u64 = 1_000_000_000;
/// The same for the generations of the lost brokers.
const GENERATION_GAP: u64 = 1_000;

pub fn begin(image: &mut MetadataImage, command: &BeginRecovery) -> Reply {
    let is_outdated = match command.ordered_number {
        0 => command.after != image.recoveries.number(),
        number => number <= image.recoveries.ordered_count(),
    };
    if is_outdated {
        return rejected(Rejection::OutdatedVersion, "another recovery has begun");
    }
    let earlier = image.recoveries.running().cloned().unwrap_or_default();
    let mut recovery = Recovery {
        number: image.recoveries.number() + 1,
        lost: command.lost.clone(),
        stage: Stage::Choosing.into(),
        metadata: command.metadata.max(earlier.metadata),
        partitions: Vec::new(),
        transactions: earlier.transactions.clone(),
        paused_links: earlier.paused_links.clone(),
        is_restored: command.is_restored || earlier.is_restored,
    };
    if command.is_restored {
        // The replica that a reassignment has left behind may be the only copy with the records.
        image.dropped.clear();
        // Clients would otherwise be sent to the original cluster, until each broker has registered.
        for broker in image.brokers.values_mut() {
            (broker.host, broker.port) = (String::new(), 0);
            broker.endpoints.clear();
        }
    }
    let is_set_back = command.metadata() == MetadataOutcome::SetBack;
    if is_set_back {
        skip_ids(image, ID_GAP);
        image.recoveries.change().id_gap += ID_GAP;
        // The hold of a restored cluster stops its links until the operator has checked them.
        if !command.is_restored {
            recovery.paused_links.extend(pause_links(image));
        }
    }
    for broker in command.lost.iter().filter(|b| !command.running.contains(b)) {
        fence(image, BrokerId(*broker), is_set_back);
    }
    recovery.partitions = affected(image, command, &earlier);
    let record = image.recoveries.change();
    record.ordered_count = record.ordered_count.max(command.ordered_number);
    record.latest = recovery;
    Reply::default()
}

fn fence(image: &mut MetadataImage, broker: BrokerId, is_set_back: bool) {
    if image.retired.contains(&broker) {
        return;
    }
    let gap = if is_set_back { GENERATION_GAP } else { 1 };
    image.replacements.declare_lost(broker, gap);
    if let Some(registration) = image.brokers.get_mut(&broker) {
        registration.incarnation = Uuid::nil();
    }
    image.dropped.retain(|(other, _), _| *other != broker);
}

/// A link that was promoted or deleted in the lost history would otherwise overwrite its topics.
fn pause_links(image: &mut MetadataImage) -> Vec<String> {
    let version = image.next_change_id();
    let active = image
        .links
        .values()
        .filter(|l| !l.is_paused && !l.has_ended);
    let active = Vec::from_iter(active.cloned());
    for link in &active {
        let mut paused = (**link).clone();
        (paused.is_paused, paused.version) = (true, version);
        image.links.insert(link.name.clone(), Arc::new(paused));
    }
    active.iter().map(|link| link.name.clone()).collect()
}

/// The partitions that may have lost their majority. Only the survivors' reports show which have.
fn affected(
    image: &MetadataImage,
    command: &BeginRecovery,
    earlier: &Recovery,
) -> Vec<PartitionRecovery> {
    let replacements = &image.replacements;
    let leaderless: BTreeSet<u64> = command.leaderless.iter().copied().collect();
    let is_affected = |meta: &PartitionMeta| {
        let is_gone =
            |b: &BrokerId| replacements.is_absent(*b) || replacements.is_lost(*b, meta.group);
        let lacks_majority = |voters: &&[BrokerId]| {
            let missing = voters
                .iter()
                .filter(|b| is_gone(b) || replacements.is_rebuilding(**b));
            missing.count() * 2 >= voters.len()
        };
        let mut listed = meta.replicas.iter().filter(|b| command.lost.contains(&b.0));
        listed.any(is_gone)
            && (command.ordered_number > 0
                || leaderless.contains(&meta.group.0)
                || meta.voter_sets().iter().any(lacks_majority))
    };
    let mut partitions = Vec::new();
    for topic in image.topics.values() {
        for (index, meta) in (0..).zip(&topic.partitions) {
            let unfinished = earlier.partition(meta.group.0).cloned();
            partitions.extend(unfinished.or_else(|| {
                (command.is_restored || is_affected(meta)).then(|| PartitionRecovery {
                    topic: topic.name.clone(),
                    partition: index,
                    group: meta.group.0,
                    replicas: ids_of(&meta.replicas),
                    ..PartitionRecovery::default()
                })
            }));
        }
    }
    for partition in &mut partitions {
        partition.may_have_lost |= command.is_restored;
    }
    partitions.sort_unstable_by_key(|partition| partition.group);
    partitions
}
