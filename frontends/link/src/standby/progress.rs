//! Copies the progress of queues, and the deleted entries of streams. The leaders of both clusters list
//! digests, and only the states that differ are read and written.

use crate::context::Context;
use crate::error::{Error, Result, ensure};
use crate::peer::{Peer, Topology};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_api::link::LocalTopic;
use tidelog_client::{Destination, TopicPartition};
use tidelog_ops::link::{request, send};
use tidelog_proto_link::{Action, LinkRequest, QueueProgress};

/// A request ends with the partition that takes it past one of these limits.
const REQUEST_PARTITIONS: usize = 1000;
const REQUEST_BYTES: usize = 4 << 20;

/// By queue, topic and partition, the listing of the leader, and that broker. Without a leader it has
/// no digest.
type Listed = BTreeMap<(String, String, i32), (QueueProgress, i32)>;

async fn exchange(
    (peer, broker): (&Peer, i32),
    action: Action,
    progress: Vec<QueueProgress>,
) -> Result<Vec<QueueProgress>> {
    let request = LinkRequest {
        progress,
        ..request(action, "")
    };
    Ok(send(&peer.0, Destination::Broker(broker), &request)
        .await?
        .progress)
}

/// Leaves out a queue without a leader that some broker does not know, because it is being created or
/// deleted.
async fn list(peer: &Peer, brokers: Vec<i32>) -> Result<Listed> {
    let mut requests = Vec::new();
    for broker in &brokers {
        requests.push(exchange(
            (peer, *broker),
            Action::ExportProgress,
            Vec::new(),
        ));
    }
    let (mut listed, mut counts) = (Listed::new(), BTreeMap::<_, usize>::new());
    for (broker, response) in brokers.iter().zip(join_all(requests).await) {
        for progress in response? {
            let key = (
                progress.group.clone(),
                progress.topic.clone(),
                progress.partition,
            );
            *counts.entry(key.clone()).or_default() += 1;
            if progress.digest.is_some() || !listed.contains_key(&key) {
                listed.insert(key, (progress, *broker));
            }
        }
    }
    listed.retain(|key, (progress, _)| progress.digest.is_some() || counts[key] == brokers.len());
    Ok(listed)
}

/// The topics of a cluster's queues, by share group.
pub async fn queues(peer: &Peer, topology: &Topology) -> Result<BTreeMap<String, String>> {
    let listed = list(peer, Vec::from_iter(topology.leaders())).await?;
    let of_queues = listed.into_keys().filter(|(group, ..)| !group.is_empty());
    Ok(of_queues.map(|(group, topic, _)| (group, topic)).collect())
}

/// Only its leader lists the deleted entries of a partition, and an older broker lists none. After a
/// change of the leader, a periodic copy can leave them to the next round, but the last one cannot.
fn check_leaders(listed: &Listed, topology: &Topology) -> Result<()> {
    let of_entries = listed.iter().filter(|((group, ..), _)| group.is_empty());
    let brokers = BTreeSet::from_iter(of_entries.map(|(_, (_, broker))| *broker));
    for (name, topic) in topology.topics.iter().filter(|(_, it)| !it.is_internal) {
        for (index, leader) in (0..).zip(&topic.leaders) {
            ensure!(
                leader.is_some_and(|it| !brokers.contains(&it.broker))
                    || listed.contains_key(&(String::new(), name.clone(), index)),
                "{name}-{index} has a new leader in the source"
            );
        }
    }
    Ok(())
}

/// Whether a redrive can make the queue's finished messages ready again, instead of appending copies. The
/// copy of such a queue's progress must never be older than that of the dead-letter queue, or both would
/// count the message as finished.
fn takes_originals_back(context: &Context, progress: &QueueProgress) -> bool {
    let removes_finished = |topic: LocalTopic| {
        let policy = topic.settings.get("cleanup.policy");
        policy.is_some_and(|it| it.contains("consumed"))
    };
    !progress.group.is_empty()
        && !context
            .host
            .topic(&progress.topic)
            .is_some_and(removes_finished)
}

/// The states of the source that this cluster does not have, in the order in which they must be written.
pub async fn read(
    context: &Context,
    source: &Peer,
    topology: &Topology,
    is_last: bool,
) -> Result<[Vec<QueueProgress>; 2]> {
    let local = context.peer(None).await?;
    let own_leaders = local.topology(None).await?.leaders();
    let own = list(&local, Vec::from_iter(own_leaders)).await?;
    let listed = list(source, Vec::from_iter(topology.leaders())).await?;
    if is_last {
        check_leaders(&listed, topology)?;
    }
    let (mut later, earlier): (Listed, Listed) = listed
        .into_iter()
        .partition(|(_, (it, _))| takes_originals_back(context, it));
    let older = read_changed(source, earlier, &own).await?;
    if !older.is_empty() && !later.is_empty() {
        let mut again = list(source, Vec::from_iter(topology.leaders())).await?;
        again.retain(|key, _| later.contains_key(key));
        later = again;
    }
    Ok([read_changed(source, later, &own).await?, older])
}

async fn read_changed(source: &Peer, listed: Listed, own: &Listed) -> Result<Vec<QueueProgress>> {
    let mut by_broker = BTreeMap::<i32, Vec<QueueProgress>>::new();
    for (key, (progress, broker)) in listed {
        let (topic, partition) = (&progress.topic, progress.partition);
        ensure!(
            progress.digest.is_some(),
            "{topic}-{partition} has no leader in the source"
        );
        if own.get(&key).is_none_or(|(own, _)| *own != progress) {
            by_broker.entry(broker).or_default().push(progress);
        }
    }
    let mut states = Vec::new();
    for (broker, wanted) in by_broker {
        let mut rest = &wanted[..];
        while !rest.is_empty() {
            let part = rest[..rest.len().min(REQUEST_PARTITIONS)].to_vec();
            let found = exchange((source, broker), Action::ExportProgress, part).await?;
            ensure!(
                (1..=rest.len()).contains(&found.len())
                    && found.iter().all(|it| it.state.is_some()),
                "a queue of the source has a new leader"
            );
            rest = &rest[found.len()..];
            states.extend(found);
        }
    }
    Ok(states)
}

/// Sends the states to the leaders of their partitions. A queue whose topic is not mirrored is skipped.
pub async fn write(context: &Context, states: &[QueueProgress]) -> Result<()> {
    if states.is_empty() {
        return Ok(());
    }
    let local = context.peer(None).await?;
    let topology = local.topology(None).await?;
    let mut by_broker = BTreeMap::<i32, Vec<QueueProgress>>::new();
    for progress in states {
        let count = context
            .host
            .topic(&progress.topic)
            .map_or(0, |it| it.partitions);
        if (0..count as i32).contains(&progress.partition) {
            let leader =
                topology.leader(&TopicPartition::new(&*progress.topic, progress.partition))?;
            by_broker
                .entry(leader.broker)
                .or_default()
                .push(progress.clone());
        }
    }
    for (broker, mut rest) in by_broker {
        while !rest.is_empty() {
            let (mut part, mut bytes) = (Vec::new(), 0);
            while bytes < REQUEST_BYTES
                && part.len() < REQUEST_PARTITIONS
                && let Some(progress) = rest.pop()
            {
                bytes += progress.state.as_ref().map_or(0, |state| state.len());
                part.push(progress);
            }
            let imported = exchange((&local, broker), Action::ImportProgress, part).await;
            imported.map_err(|error| {
                Error::new(format!("cannot copy the progress of a queue: {error}"))
            })?;
        }
    }
    Ok(())
}
