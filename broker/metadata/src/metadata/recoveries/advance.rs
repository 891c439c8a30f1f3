//! Takes a forced recovery to its next stage, with what the controller has found in the current one.

use super::commands::AdvanceRecovery;
use super::lost_tails;
use crate::metadata::command::{Rejection, Reply, rejected};
use crate::metadata::image::{Dropped, MetadataImage, PartitionMeta, Reassignment, Topic};
use crate::metadata::state_machine::next_group;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_recovery::{PartitionOutcome, PartitionRecovery, Stage};
use tidelog_replication::BrokerId;

pub fn advance(image: &mut MetadataImage, command: AdvanceRecovery) -> Reply {
    let stage = command.stage();
    if stage == Stage::Finished || image.recoveries.position() != Some((command.number, stage)) {
        return rejected(Rejection::OutdatedVersion, "the recovery has advanced");
    }
    let mut partitions = command.partitions;
    if stage == Stage::Choosing {
        partitions.retain(|part| {
            part.outcome() != PartitionOutcome::Intact && meta_of(image, part).is_some()
        });
        if partitions.iter().any(|part| !is_still_replica(image, part)) {
            return rejected(
                Rejection::OutdatedVersion,
                "a chosen replica was reassigned",
            );
        }
        apply_choices(image, &mut partitions);
        partitions.sort_unstable_by_key(|part| part.group);
    }
    let latest = &mut image.recoveries.change().latest;
    if stage != Stage::Repairing {
        latest.partitions = partitions;
    }
    latest.transactions.extend(command.transactions);
    latest.stage += 1;
    if stage == Stage::Inspecting {
        lost_tails::record(image);
        crate::metadata::erasures::apply::follow_cuts(image);
    }
    Reply::default()
}

fn meta_of<'a>(image: &'a MetadataImage, part: &PartitionRecovery) -> Option<&'a PartitionMeta> {
    let meta = image
        .topic(&part.topic)?
        .partitions
        .get(part.partition as usize)?;
    (meta.group.0 == part.group).then_some(meta)
}

/// A log of no entries can begin on any registered broker.
fn is_still_replica(image: &MetadataImage, part: &PartitionRecovery) -> bool {
    part.chosen
        .map(BrokerId)
        .is_some_and(|chosen| match part.index {
            0 => image.brokers.contains_key(&chosen),
            _ if part.former_replicas.contains(&chosen.0) => image.brokers.contains_key(&chosen),
            _ => meta_of(image, part).is_some_and(|meta| meta.replicas.contains(&chosen)),
        })
}

fn apply_choices(image: &mut MetadataImage, partitions: &mut [PartitionRecovery]) {
    // A topic is copied once, however many of its partitions change.
    let mut topics: BTreeMap<String, Topic> = BTreeMap::new();
    for part in partitions {
        let copy = || {
            (**image
                .topic(&part.topic)
                .expect("deleted topics are left out"))
            .clone()
        };
        let topic = topics.entry(part.topic.clone()).or_insert_with(copy);
        let meta = &mut topic.partitions[part.partition as usize];
        for broker in &meta.replicas {
            image.replacements.remove_lost(*broker, meta.group);
        }
        // No replica may bootstrap the group any more.
        meta.founders.clear();
        let former = std::mem::take(&mut part.former_replicas);
        match part.index {
            0 => restart(image, meta, part),
            _ => settle_former_replicas(image, meta, part, &former),
        }
        let record = image.recoveries.change();
        record.highest_term = record.highest_term.max(part.term);
    }
    for (name, topic) in topics {
        image.topics.insert(name, Arc::new(topic));
    }
}

/// Repeats the reassignment from the chosen one of the `former` replicas, and has the others removed.
fn settle_former_replicas(
    image: &mut MetadataImage,
    meta: &mut PartitionMeta,
    part: &PartitionRecovery,
    former: &[i32],
) {
    for broker in former.iter().copied().map(BrokerId) {
        if meta.replicas.contains(&broker) || !image.brokers.contains_key(&broker) {
            continue;
        }
        if part.chosen == Some(broker.0) {
            meta.reassignment = Some(Reassignment {
                id: image.next_change_id(),
                target: meta.target().to_vec(),
                original: vec![broker],
                is_automatic: false,
            });
            meta.replicas.push(broker);
            image.dropped.remove(&(broker, meta.group));
        } else {
            let dropped = Dropped {
                dir_name: MetadataImage::partition_dir_name(&part.topic, part.partition as usize),
                removing: false,
            };
            image.dropped.insert((broker, meta.group), dropped);
        }
    }
}

/// Gives a partition without a survivor a new Raft group, so that no entry of the old one can count.
fn restart(image: &mut MetadataImage, meta: &mut PartitionMeta, part: &mut PartitionRecovery) {
    let dir_name = MetadataImage::partition_dir_name(&part.topic, part.partition as usize);
    image.deleted.insert(meta.group, &dir_name);
    let mut replicas = meta.target().to_vec();
    let chosen = BrokerId(part.chosen());
    if !replicas.contains(&chosen) {
        replicas[0] = chosen;
    }
    // A broker that is still removing an old replica must not delete the new one's directory.
    image
        .dropped
        .retain(|(broker, group), _| *group != meta.group || !replicas.contains(broker));
    *meta = PartitionMeta {
        group: next_group(image),
        replicas,
        reassignment: None,
        founders: Vec::new(),
        home: None,
    };
    part.group = meta.group.0;
    image.recoveries.change().restarted.push(part.group);
}
