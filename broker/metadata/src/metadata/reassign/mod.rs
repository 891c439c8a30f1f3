//! Applies reassignment commands, following Kafka's `ReplicationControlManager`. Unlike in Kafka, a
//! replica that may still vote stays in the replica set until the leader reports that it no longer
//! does, even if the reassignment is cancelled.

use super::command::{
    AlterReassignments, FinishReassignment, Outcome, ReassignmentChange, Rejection, ReplicaRemoved,
    Reply, brokers_of, rejected,
};
use super::home::Home;
use super::image::{Dropped, MetadataImage, PartitionMeta, Reassignment, Topic};
use super::state_machine::find;
use std::sync::Arc;
use tidelog_replication::{BrokerId, GroupId};

type Failure = (Rejection, String);

/// Starts, changes and cancels reassignments.
pub fn alter(image: &mut MetadataImage, command: &AlterReassignments) -> Reply {
    let outcomes = command.changes.iter().map(|change| {
        let outcome = alter_one(image, change, command.allow_factor_change);
        outcome
            .err()
            .map_or_else(Outcome::default, |(rejection, message)| Outcome {
                refusal: rejection as i32,
                message,
            })
    });
    Reply {
        outcomes: outcomes.collect(),
        ..Reply::default()
    }
}

fn alter_one(
    image: &mut MetadataImage,
    change: &ReassignmentChange,
    allow_factor_change: bool,
) -> Result<(), Failure> {
    let (topic, index) = partition(image, &change.topic_id, change.partition).ok_or_else(|| {
        (
            Rejection::UnknownTopic,
            "Unable to find the partition.".to_owned(),
        )
    })?;
    let meta = &topic.partitions[index];
    let target = brokers_of(&change.target);
    let automatic = change.automatic.as_ref();
    if automatic.is_some_and(|planned| brokers_of(&planned.replaces) != meta.target()) {
        let outdated = "The partition was reassigned after this move was planned.".to_owned();
        return Err((Rejection::InvalidReplicaAssignment, outdated));
    }
    // A command starts at most one reassignment per partition, so its id is unique.
    let id = image.next_change_id();
    let mut moved = if target.is_empty() {
        let reassignment = meta.reassignment.as_ref().ok_or_else(|| {
            let none = "No reassignment is in progress.".to_owned();
            (Rejection::NoReassignmentInProgress, none)
        })?;
        let original = reassignment.original.clone();
        with_target(meta, original, id)
    } else {
        check(image, meta, &target, allow_factor_change)?;
        with_target(meta, target, id)
    };
    moved.home = automatic.and_then(|planned| {
        Home::after_move(
            meta.home.clone(),
            planned.kind(),
            meta.target(),
            moved.target(),
        )
    });
    if let Some(started) = &mut moved.reassignment {
        // An operator's reassignment stays one when the balancer redirects it.
        started.is_automatic =
            automatic.is_some() && (meta.reassignment.is_none() || meta.is_moving_automatically());
    }
    for broker in &moved.replicas {
        // A dropped replica that is assigned again continues with its existing data.
        image.dropped.remove(&(*broker, moved.group));
    }
    replace(image, &topic, index, moved);
    Ok(())
}

fn check(
    image: &MetadataImage,
    meta: &PartitionMeta,
    target: &[BrokerId],
    allow_factor_change: bool,
) -> Result<(), Failure> {
    if let [only] = meta.replicas[..]
        && image.replacements.is_lost(only, meta.group)
    {
        let lost = format!(
            "The only replica was lost with a data directory or journal of broker {only}, so there \
             is nothing to copy; see docs/runbooks/lost-broker.md."
        );
        return Err((Rejection::InvalidReplicaAssignment, lost));
    }
    for (at, broker) in target.iter().enumerate() {
        if target[..at].contains(broker) {
            let twice = format!(
                "The manual partition assignment includes the broker {broker} more than once."
            );
            return Err((Rejection::InvalidReplicaAssignment, twice));
        }
        if !image.brokers.contains_key(broker) {
            let unknown = format!(
                "The manual partition assignment includes broker {broker}, but no such broker is registered."
            );
            return Err((Rejection::InvalidReplicaAssignment, unknown));
        }
        if image.is_cordoned(*broker) && !meta.replicas.contains(broker) {
            let cordoned = format!(
                "The manual partition assignment includes broker {broker}, but all its log directories are cordoned."
            );
            return Err((Rejection::InvalidReplicaAssignment, cordoned));
        }
    }
    let removing = target.iter().find(|broker| {
        let replica = image.dropped.get(&(**broker, meta.group));
        replica.is_some_and(|dropped| dropped.removing)
    });
    if let Some(broker) = removing {
        let busy = format!(
            "Broker {broker} is still removing the replica it had before; try again shortly."
        );
        return Err((Rejection::InvalidReplicaAssignment, busy));
    }
    let before = meta
        .reassignment
        .as_ref()
        .map_or(&meta.replicas, |m| &m.original);
    if !allow_factor_change && before.len() != target.len() {
        let changes = format!(
            "The replication factor is changed from {} to {}",
            before.len(),
            target.len()
        );
        return Err((Rejection::InvalidReplicationFactor, changes));
    }
    Ok(())
}

/// Returns the partition with a reassignment to `target`, replacing any in progress.
fn with_target(meta: &PartitionMeta, target: Vec<BrokerId>, id: u64) -> PartitionMeta {
    let mut moved = meta.clone();
    if meta.reassignment.is_none() && meta.replicas.len() == target.len() {
        let same = meta.replicas.iter().all(|b| target.contains(b));
        if same {
            // Only the order of preference changes.
            moved.replicas = target;
            return moved;
        }
    }
    let original = meta
        .reassignment
        .as_ref()
        .map_or_else(|| meta.replicas.clone(), |m| m.original.clone());
    let before = meta.replicas.iter().copied();
    moved.replicas = target.clone();
    moved
        .replicas
        .extend(before.filter(|b| !target.contains(b)));
    moved.reassignment = Some(Reassignment {
        id,
        target,
        original,
        is_automatic: false,
    });
    moved
}

/// Completes a reassignment and marks the removed replicas as dropped.
pub fn finish(image: &mut MetadataImage, command: &FinishReassignment) -> Reply {
    let Some((topic, index)) = partition(image, &command.topic_id, command.partition) else {
        return rejected(Rejection::UnknownTopic, "The partition does not exist.");
    };
    let meta = &topic.partitions[index];
    let Some(reassignment) = meta.reassignment.as_ref().filter(|m| m.id == command.id) else {
        return rejected(
            Rejection::NoReassignmentInProgress,
            "The reassignment was replaced or is no longer in progress.",
        );
    };
    let target = reassignment.target.clone();
    let dir_name = MetadataImage::partition_dir_name(&topic.name, index);
    let mut settled = meta.clone();
    for broker in meta.removing() {
        let dropped = Dropped {
            dir_name: dir_name.clone(),
            removing: false,
        };
        image.dropped.insert((broker, meta.group), dropped);
        image.replacements.remove_lost(broker, meta.group);
    }
    settled.replicas = target;
    settled.reassignment = None;
    replace(image, &topic, index, settled);
    Reply::default()
}

/// Records that a broker is removing a replica, or has removed it.
pub fn removed(image: &mut MetadataImage, command: &ReplicaRemoved) -> Reply {
    let replica = (BrokerId(command.broker), GroupId(command.group));
    let Some(dropped) = image.dropped.get_mut(&replica) else {
        return rejected(
            Rejection::NoReassignmentInProgress,
            "The replica was assigned to the broker again, or was already removed.",
        );
    };
    dropped.removing = true;
    if command.done {
        image.dropped.remove(&replica);
    }
    Reply::default()
}

/// Removes a broker that has been unregistered from the homes of all partitions.
pub(super) fn remove_from_homes(image: &mut MetadataImage, broker: BrokerId) {
    let is_affected = |meta: &PartitionMeta| meta.displaced().contains(&broker);
    let affected = image
        .topics
        .values()
        .filter(|topic| topic.partitions.iter().any(is_affected));
    let affected: Vec<Topic> = affected.map(|topic| Topic::clone(topic)).collect();
    for mut topic in affected {
        for meta in topic.partitions.iter_mut().filter(|meta| is_affected(meta)) {
            let home = meta.home.take();
            meta.home = home.and_then(|home| home.without(broker, meta.target()));
        }
        image.topics.insert(topic.name.clone(), Arc::new(topic));
    }
}

fn partition(
    image: &MetadataImage,
    topic_id: &[u8],
    partition: i32,
) -> Option<(Arc<Topic>, usize)> {
    let topic = find(image, topic_id)?;
    let index = usize::try_from(partition).ok()?;
    (index < topic.partitions.len()).then_some((topic, index))
}

fn replace(image: &mut MetadataImage, topic: &Topic, index: usize, mut partition: PartitionMeta) {
    let founders = std::mem::take(&mut partition.founders);
    let replicas = partition.replicas.iter().copied();
    partition.founders = replicas.filter(|b| founders.contains(b)).collect();
    if partition.reassignment.is_none() {
        partition.home = partition
            .home
            .take()
            .filter(|home| home.is_pending(&partition.replicas));
    }
    let mut changed = topic.clone();
    changed.partitions[index] = partition;
    image.topics.insert(changed.name.clone(), Arc::new(changed));
}

#[cfg(test)]
mod tests;
