//! Copies the progress of queues, and the deleted entries of streams. The leaders of both clusters list
//! digests, and only the states that differ are read and written.
//!
//! A redrive can *reopen* a finished message and then finish its dead letter, without writing a record for
//! which the barrier would wait. The queues are read and written one by one, so the standby could count
//! both as finished. It therefore finishes a message only if a second read agrees, and reopens the messages
//! of all queues before it finishes any.

use crate::context::Context;
use crate::error::{Error, Result, ensure};
use crate::peer::{Peer, Topology};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Destination, TopicPartition};
use tidelog_ops::link::{request, send};
use tidelog_proto_link::{Action, LinkRequest, QueueProgress};

/// A request ends with the partition that takes it past one of these limits.
const REQUEST_PARTITIONS: usize = 1000;
const REQUEST_BYTES: usize = 4 << 20;

/// By queue, topic and partition, the listing of the leader, and that broker. Without a leader it has
/// no digest.
type Listed = BTreeMap<Key, (QueueProgress, i32)>;
type Key = (String, String, i32);

fn key(progress: &QueueProgress) -> Key {
    (
        progress.group.clone(),
        progress.topic.clone(),
        progress.partition,
    )
}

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
            let key = key(&progress);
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

/// Only its leader lists the deleted entries of a partition, and the broker of an older source
/// lists none. After a change of the leader, a periodic copy can leave them to the next round, but
/// the last one cannot.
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

/// The imports that give this cluster the source's progress.
#[derive(Default)]
pub struct ProgressChanges {
    /// These only reopen messages, and must be written before anything else finishes or removes one.
    pub reopenings: Vec<QueueProgress>,
    pub states: Vec<QueueProgress>,
}

/// Reads the states of the source that this cluster does not have.
pub async fn read(
    context: &Context,
    source: &Peer,
    topology: &Topology,
    is_last: bool,
) -> Result<ProgressChanges> {
    let local = context.peer(None).await?;
    let own_leaders = local.topology(None).await?.leaders();
    let own = list(&local, Vec::from_iter(own_leaders)).await?;
    let read_once = |known: Listed| async move {
        let listed = list(source, Vec::from_iter(topology.leaders())).await?;
        if is_last {
            check_leaders(&listed, topology)?;
        }
        read_changed(source, listed, &known).await
    };
    read_twice(own, read_once).await
}

/// `read_once` returns the states of the source that differ from a listing.
async fn read_twice<F: Future<Output = Result<Vec<QueueProgress>>>>(
    mut own: Listed,
    mut read_once: impl FnMut(Listed) -> F,
) -> Result<ProgressChanges> {
    let states = read_once(own.clone()).await?;
    if states.is_empty() {
        return Ok(ProgressChanges::default());
    }
    let mut states = BTreeMap::from_iter(states.into_iter().map(|it| (key(&it), it)));
    // A queue that has changed may since have returned to this cluster's state.
    own.retain(|key, _| !states.contains_key(key));
    let mut reopenings = read_once(own).await?;
    reopenings.retain(|it| !it.group.is_empty());
    for later in &mut reopenings {
        later.later_state = later.state.take();
        if let Some(first) = states.get_mut(&key(later))
            && first.original_id == later.original_id
            && first.state != later.later_state
        {
            first.later_state = later.later_state.clone();
        }
    }
    Ok(ProgressChanges {
        reopenings,
        states: states.into_values().collect(),
    })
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

/// Returns the states of the queues from which no message has moved since this cluster's copy. Whatever
/// those finish has ended in its queue, so they depend on the records of no other topic.
pub async fn without_moves(
    context: &Context,
    states: &[QueueProgress],
) -> Result<Vec<QueueProgress>> {
    let known = BTreeMap::from_iter(states.iter().map(|it| (key(it), it)));
    let local = context.peer(None).await?;
    let leaders = local.topology(None).await?.leaders();
    let mut listed = list(&local, Vec::from_iter(leaders)).await?;
    listed.retain(|key, (own, _)| own.digest.is_some() && known.contains_key(key));
    let copies = read_changed(&local, listed, &Listed::new()).await?;
    let unmoved = copies.iter().filter_map(|own| {
        let source = *known.get(&key(own))?;
        has_same_moves(source, own).then(|| source.clone())
    });
    Ok(unmoved.collect())
}

fn has_same_moves(source: &QueueProgress, own: &QueueProgress) -> bool {
    source.original_id == own.original_id && source.last_move == own.last_move.or(Some(0))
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
                let states = progress.state.iter().chain(&progress.later_state);
                bytes += states.map(|state| state.len()).sum::<usize>();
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::future::ready;

    /// Whether a queue has finished a message, and whether its dead-letter queue has.
    type Finished = [bool; 2];
    /// The states of the source while a message becomes a dead letter and is redriven.
    const HISTORY: [Finished; 4] = [[false, false], [true, false], [false, false], [false, true]];
    const ORDERS: [[usize; 2]; 2] = [[0, 1], [1, 0]];

    fn listing(queue: usize, finished: Finished) -> QueueProgress {
        QueueProgress {
            group: queue.to_string(),
            digest: Some(finished[queue].into()),
            ..QueueProgress::default()
        }
    }

    /// Reads the queues in `order`, each at the next of these positions in the history.
    fn read_at(times: [usize; 4], order: [usize; 2], standby: Finished) -> ProgressChanges {
        let own = order
            .map(|queue| listing(queue, standby))
            .map(|it| (key(&it), (it, 1)));
        let mut times = times.into_iter();
        let read_once = |known: Listed| {
            let changed = order.into_iter().filter_map(|queue| {
                let source = HISTORY[times.next().unwrap()];
                let listed = listing(queue, source);
                let is_known = known.get(&key(&listed)).is_some_and(|it| it.0 == listed);
                let state = Some(vec![u8::from(source[queue])].into());
                (!is_known).then_some(QueueProgress { state, ..listed })
            });
            ready(Ok(Vec::from_iter(changed)))
        };
        read_twice(own.into(), read_once)
            .now_or_never()
            .unwrap()
            .unwrap()
    }

    /// Returns each state of the standby in which a failover could find it.
    fn write_in(
        order: [usize; 2],
        changes: &ProgressChanges,
        mut standby: Finished,
    ) -> Vec<Finished> {
        let mut all = vec![standby];
        for imports in [&changes.reopenings, &changes.states] {
            for queue in order {
                if let Some(import) = imports.iter().find(|it| it.group == queue.to_string()) {
                    standby[queue] = import
                        .state
                        .as_ref()
                        .map_or(standby[queue], |it| it[0] == 1)
                        && import.later_state.as_ref().is_none_or(|it| it[0] == 1);
                    all.push(standby);
                }
            }
        }
        all
    }

    #[test]
    fn a_queue_is_held_unless_it_is_known_to_have_moved_nothing_since_its_copy() {
        let at = |last_move| QueueProgress {
            last_move,
            ..QueueProgress::default()
        };
        for (source, own, expected) in [
            (Some(0), None, true),
            (Some(7), Some(7), true),
            (Some(8), Some(7), false),
            (Some(7), None, false),
            (Some(0), Some(7), false),
            (None, None, false),
        ] {
            assert_eq!(has_same_moves(&at(source), &at(own)), expected);
        }
    }

    #[test]
    fn no_order_of_reads_and_writes_finishes_both_a_redriven_message_and_its_dead_letter() {
        let schedules = (0..1 << 10).map(|bits: usize| [0, 2, 4, 6, 8].map(|at| (bits >> at) % 4));
        for [copied, times @ ..] in schedules.filter(|it| it.is_sorted()) {
            for (reads, writes) in ORDERS.into_iter().flat_map(|a| ORDERS.map(|b| (a, b))) {
                let changes = read_at(times, reads, HISTORY[copied]);
                let states = write_in(writes, &changes, HISTORY[copied]);
                let case = (copied, times, reads, writes);
                assert!(!states.contains(&[true, true]), "{case:?}");
                if times[0] == times[3] {
                    assert_eq!(states.last(), Some(&HISTORY[times[0]]), "{case:?}");
                }
            }
        }
    }
}
