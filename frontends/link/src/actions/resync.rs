//! Copies the diverged partitions of stopped mirrors again, from their start, because a log is never
//! truncated. A dry run finds those partitions, and the records that only the mirror has, so that the
//! caller can save them.

use super::plan::{Call, Plan};
use crate::check::records::compare;
use crate::error::{Error, Result, ensure};
use crate::peer::{LATEST, Peer, Query, Topology, partitions};
use crate::sync::selection::new_mirror;
use crate::sync::topics::shapes;
use std::collections::BTreeSet;
use tidelog_client::TopicPartition;
use tidelog_proto_link::{
    Failure, Link, Mirror, MirrorState, OffsetRange, PartitionStatus, Resync, TopicStatus,
};

type Side<'a> = (&'a Peer, &'a Topology);

pub async fn resync(call: &Call<'_>) -> Result<Plan> {
    let (context, request, link) = (call.context, call.request, call.link()?);
    let mut stopped = call.selected(&link).await?.topics;
    let is_named = !request.topics.is_empty();
    stopped.retain(|it| {
        it.mirror.failure() != Failure::None && (is_named || !it.mirror.is_source_deleted)
    });
    // A retry must not delete a later copy, whose records the caller has not saved.
    let saved = BTreeSet::from_iter(&request.topic_ids);
    stopped.retain(|topic| saved.is_empty() || saved.contains(&topic.mirror.topic_id));
    let (source, topology) = context.source(&link).await?;
    for topic in &stopped {
        let (mirror, name) = (&topic.mirror, &topic.mirror.topic);
        let is_fenced = matches!(
            mirror.state(),
            MirrorState::Promoting | MirrorState::Cancelling
        );
        ensure!(!is_fenced, "the promotion of topic {name} has not ended");
        ensure!(topic.is_settled(), "a partition of {name} has no leader");
        ensure!(
            topology.topics.contains_key(name),
            "the source has no topic {name}; fail the mirror over, or delete it"
        );
    }
    let mut plan = Plan::default();
    if request.is_dry_run {
        let local = context.peer(None).await?;
        let own_topology = local.topology(None).await?;
        for topic in &mut stopped {
            let sides = [(&source, &topology), (&local, &own_topology)];
            Box::pin(find_divergence(call, &link, topic, sides)).await?;
        }
        plan.topics = stopped;
        return Ok(plan);
    }
    for topic in stopped {
        let name = &topic.mirror.topic;
        let saved = request.resyncs.iter().find(|it| it.topic == *name);
        ensure!(
            saved.is_none_or(|saved| saved.version == topic.mirror.version),
            "topic {name} has changed since its records were saved"
        );
        match saved.filter(|_| keeps_topic(call, &topic, &topology)) {
            Some(saved) => reset(call, &topic, saved).await?,
            None => recreate(call, &link, &topic.mirror, (&source, &topology), &mut plan).await?,
        }
        let copy = new_mirror(&link, name, &topology.topics[name]);
        plan.add(copy, topic.partition_count);
    }
    Ok(plan)
}

/// Whether single partitions can be copied again. The objects of a tiered topic are named by the
/// topic's id, so the new copy would meet those of the old one.
fn keeps_topic(call: &Call<'_>, topic: &TopicStatus, source: &Topology) -> bool {
    let (mirror, count) = (&topic.mirror, topic.partition_count as usize);
    mirror.failure() != Failure::SourceGone
        && source
            .source_of(mirror)
            .is_some_and(|it| it.leaders.len() >= count)
        && (call.context.host.topic(&mirror.topic)).is_some_and(|it| !it.is_tiered)
}

async fn reset(call: &Call<'_>, topic: &TopicStatus, saved: &Resync) -> Result<()> {
    let is_reset = |log: &&PartitionStatus| saved.partitions.contains(&(log.index as u32));
    let logs = || topic.partitions.iter().filter(is_reset);
    let floors = logs().map(|log| log.leader_epoch + 1);
    let mirror = Mirror {
        state: MirrorState::Mirroring.into(),
        failure: Failure::None.into(),
        reason: String::new(),
        ends: Vec::new(),
        has_reused_epochs: false,
        epoch_floor: floors.fold(topic.mirror.epoch_floor, i32::max),
        ..topic.mirror.clone()
    };
    let indexes = logs().map(|log| log.index as u32).collect();
    Ok(call.context.host.reset_partitions(mirror, indexes).await?)
}

async fn recreate(
    call: &Call<'_>,
    link: &Link,
    old: &Mirror,
    source: Side<'_>,
    plan: &mut Plan,
) -> Result<()> {
    let host = &call.context.host;
    if link.copies_everything && !link.has_ended {
        // The new topic has the same id, so the controller creates it once this one is gone.
        return Ok(host.delete_mirror(old.clone()).await?);
    }
    let replacement = Mirror {
        topic_id: old.topic_id.clone(),
        version: old.version,
        ..new_mirror(link, &old.topic, &source.1.topics[&old.topic])
    };
    let shaped = shapes(
        call.context,
        link,
        source,
        vec![replacement],
        &mut plan.warnings,
    );
    let unread = || {
        Error::new(format!(
            "cannot read the settings of the source of {}",
            old.topic
        ))
    };
    let (mirror, shape) = shaped.await?.pop().ok_or_else(unread)?;
    Ok(host.create_mirror(mirror, shape).await?)
}

/// Marks the partitions that must be copied again, and the records that the source does not have.
async fn find_divergence(
    call: &Call<'_>,
    link: &Link,
    topic: &mut TopicStatus,
    [source, local]: [Side<'_>; 2],
) -> Result<()> {
    let keeps_topic = keeps_topic(call, topic, source.1);
    let mirror = &topic.mirror;
    let all = partitions(&mirror.topic, 0..topic.partition_count as usize);
    let mut ends = source.0.offsets_of(source.1, all.clone(), LATEST).await;
    for (log, partition) in topic.partitions.iter_mut().zip(all) {
        let source_end = match keeps_topic {
            true => ends.take(&partition)?,
            false => 0,
        };
        let is_same = keeps_topic
            && mirror.has_reused_epochs
            && source_end >= log.end_offset
            && has_last_batch(call, (link, mirror), log).await?;
        let common = match is_same {
            true => log.end_offset,
            false => common_end(mirror, log, source, local).await?,
        };
        log.divergent_from =
            Some(common.max(log.start_offset)).filter(|from| *from < log.end_offset);
        log.is_resynced = !keeps_topic
            || common < log.end_offset
            || (mirror.failure() == Failure::Stale && log.end_offset < source_end);
    }
    Ok(())
}

/// Whether the source is known to have the partition's last batch.
async fn has_last_batch(
    call: &Call<'_>,
    mirror: (&Link, &Mirror),
    log: &PartitionStatus,
) -> Result<bool> {
    if log.start_offset == log.end_offset {
        return Ok(true);
    }
    let range = OffsetRange {
        partition: log.index,
        from: log.end_offset - 1,
        until: log.end_offset,
    };
    Ok(compare(call.context, mirror, range).await?.equal_offsets > 0)
}

/// The offset up to which the two logs have the same history (KIP-279).
async fn common_end(
    mirror: &Mirror,
    log: &PartitionStatus,
    source: Side<'_>,
    local: Side<'_>,
) -> Result<i64> {
    if source.1.source_of(mirror).is_none()
        || mirror.failure() == Failure::SourceGone
        || mirror.has_reused_epochs
    {
        return Ok(0);
    }
    if mirror.state() == MirrorState::Reversing {
        return Ok(mirror
            .ends
            .get(log.index as usize)
            .map_or(0, |end| end.offset));
    }
    let partition = TopicPartition::new(&*mirror.topic, log.index);
    let (mut epoch, mut end) = (log.last_epoch.unwrap_or(-1), log.end_offset);
    // Each side names its last epoch that is not above the other's, until they agree.
    for (peer, topology) in [source, local].into_iter().cycle() {
        if epoch < 0 {
            return Ok(0);
        }
        let query = Query {
            partition: partition.clone(),
            leader: topology.leader(&partition)?,
            epoch,
        };
        let (found, found_end) = peer.epoch_ends(&[query]).await?.take(&partition)?;
        end = end.min(found_end);
        if found >= epoch {
            break;
        }
        epoch = found;
    }
    Ok(end)
}
