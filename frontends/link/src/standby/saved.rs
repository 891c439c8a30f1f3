//! Keeps the unfinished messages of a mirror that must give its name to a recreated topic.
//!
//! Those messages may have moved into the new topic, which cannot be copied before the mirror is deleted.
//! They wait in a topic of the standby's own. The link deletes that topic behind a barrier, or returns its
//! messages to their queue if a failover comes first.

use super::progress;
use super::removals::Removals;
use super::transfer::{BATCH_BYTES, Transfer};
use crate::context::{Context, Warnings, find_mirror};
use crate::error::{Error, Result, ensure};
use crate::peer::{EARLIEST, LATEST, Peer, partitions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{NewTopic, TopicPartition};
use tidelog_ops::SHARE;
use tidelog_proto_link::{Link, MirrorState, SavedTopic, TopicStatus};
use tokio::time::Instant;

/// The next round continues the saving after this time, so that revocations do not wait for it.
const ROUND_MAX: Duration = Duration::from_secs(2);
const BYTES_MAX_SETTING: &str = "max.message.bytes";
/// The topic accepts and keeps any record, whatever the cluster's defaults are.
const SETTINGS: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    (BYTES_MAX_SETTING, "536870912"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

/// A new controller saves a mirror again from its start, which only repeats messages.
#[derive(Default)]
pub struct Saver {
    /// By topic id and partition, the next offset to save.
    positions: BTreeMap<(Vec<u8>, i32), i64>,
}

impl Saver {
    /// Continues to save these mirrors. Returns the names of those that may be deleted now.
    pub async fn save(
        &mut self,
        context: &Context,
        link: &Link,
        mirrors: &[&TopicStatus],
    ) -> Result<BTreeSet<String>> {
        self.positions
            .retain(|(id, _), _| mirrors.iter().any(|it| it.mirror.topic_id == *id));
        let peer = context.peer(None).await?;
        let starts = first_unfinished(&peer, mirrors).await?;
        let (deadline, mut done) = (Instant::now() + ROUND_MAX, BTreeSet::new());
        for topic in mirrors.iter().filter(|it| it.is_settled()) {
            let saved = SavedTopic {
                topic: topic.mirror.topic.clone(),
                topic_id: topic.mirror.topic_id.clone(),
            };
            for log in &topic.partitions {
                let from = TopicPartition::new(&*saved.topic, log.index);
                let start = starts
                    .get(&from)
                    .map_or(log.end_offset, |start| log.start_offset.max(*start));
                let next = self
                    .positions
                    .entry((saved.topic_id.clone(), log.index))
                    .or_insert(start);
                if *next >= log.end_offset {
                    continue;
                }
                create(context, link, &peer, &saved).await?;
                let transfer = Transfer {
                    peer: &peer,
                    topology: &peer
                        .topology(Some(vec![saved.topic.clone(), saved.name()]))
                        .await?,
                    from,
                    to: TopicPartition::new(saved.name(), log.index),
                    batch_bytes: BATCH_BYTES,
                };
                while *next < log.end_offset {
                    *next = transfer.step(*next).await?;
                    if Instant::now() >= deadline {
                        return Ok(done);
                    }
                }
            }
            done.insert(saved.topic);
        }
        Ok(done)
    }
}

/// The lowest start offset of the share groups of each partition that has any.
async fn first_unfinished(
    peer: &Peer,
    mirrors: &[&TopicStatus],
) -> Result<BTreeMap<TopicPartition, i64>> {
    let is_wanted = |topic: &str| mirrors.iter().any(|it| it.mirror.topic == topic);
    let queues = progress::queues(peer, &peer.topology(None).await?).await?;
    let mut groups = BTreeSet::from_iter(queues.keys().cloned());
    let listed = peer.0.list_groups().await?.into_iter();
    groups.extend(listed.filter(|it| it.kind == SHARE).map(|it| it.group_id));
    groups.retain(|group| queues.get(group).is_none_or(|topic| is_wanted(topic)));
    let mut lowest = BTreeMap::new();
    for group in groups {
        let mut starts = BTreeMap::new();
        for (partition, progress) in peer.0.share_group_progress(&group).await? {
            if is_wanted(&partition.topic) {
                starts.extend(progress?.start.map(|start| (partition, start)));
            }
        }
        // A queue whose progress has not been copied has finished nothing.
        if let Some(own) = mirrors
            .iter()
            .find(|it| queues.get(&group) == Some(&it.mirror.topic))
        {
            for partition in partitions(&own.mirror.topic, 0..own.partition_count as usize) {
                starts.entry(partition).or_insert(0);
            }
        }
        for (partition, start) in starts {
            let known = lowest.entry(partition).or_insert(start);
            *known = start.min(*known);
        }
    }
    Ok(lowest)
}

/// Adds an entry to the link's record, or removes it.
async fn record(context: &Context, link: &Link, saved: &SavedTopic, is_listed: bool) -> Result<()> {
    let current = context
        .host
        .link(&link.name)
        .filter(|it| it.has_ended == link.has_ended);
    let current = current.ok_or_else(|| Error::new("the link has changed"))?;
    if current.saved_topics.contains(saved) != is_listed {
        let mut changed = Link::clone(&current);
        changed.saved_topics.retain(|it| it != saved);
        changed
            .saved_topics
            .extend(is_listed.then(|| saved.clone()));
        context.host.update(Some(changed), Vec::new()).await?;
    }
    Ok(())
}

/// The link lists the topic for as long as it may exist, so that no failure leaves it behind.
async fn create(context: &Context, link: &Link, peer: &Peer, saved: &SavedTopic) -> Result<()> {
    record(context, link, saved, true).await?;
    if context.host.topic(&saved.name()).is_some() {
        return Ok(());
    }
    let topology = peer.topology(Some(vec![saved.topic.clone()])).await?;
    let mirror = topology
        .topics
        .get(&saved.topic)
        .ok_or_else(|| Error::new("the mirror was deleted"))?;
    let topic = NewTopic {
        name: saved.name(),
        partitions: Some(mirror.leaders.len() as i32),
        replication_factor: Some(mirror.replication_factor.min(context.host.broker_count()) as i16),
        configs: SETTINGS
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        assignments: Vec::new(),
    };
    Ok(peer.0.create_topic(&topic, false).await?)
}

async fn delete(context: &Context, link: &Link, saved: &SavedTopic) -> Result<()> {
    if context.host.topic(&saved.name()).is_some() {
        for (_, result) in context
            .peer(None)
            .await?
            .0
            .delete_topics(&[saved.name()])
            .await?
        {
            result?;
        }
    }
    record(context, link, saved, false).await
}

/// Whether the mirror that was to be replaced is still there, with all its messages.
fn has_mirror(context: &Context, saved: &SavedTopic) -> bool {
    context
        .host
        .topic(&saved.topic)
        .is_some_and(|it| it.id == saved.topic_id)
}

/// Deletes the saved messages that a barrier has released.
pub async fn release(context: &Context, link: &Link, removals: &mut Removals) -> Result<()> {
    for saved in &link.saved_topics {
        if !has_mirror(context, saved) && removals.admits_saved(saved) {
            delete(context, link, saved).await?;
        }
    }
    Ok(())
}

/// Tells an operator where the messages are after a failover.
pub fn notice(saved: &SavedTopic) -> String {
    format!(
        "topic {} has the unfinished messages of the deleted topic {}; the link moves them to the queue of that name, unless you delete them",
        saved.name(),
        saved.topic
    )
}

/// Moves the saved messages to their queues, after a failover.
pub async fn return_all(context: &Context, link: &Link, warnings: &mut Warnings) {
    for saved in &link.saved_topics {
        if let Err(error) = Box::pin(return_one(context, link, saved)).await {
            warnings.insert(format!("{}: {error}", notice(saved)));
        }
    }
}

async fn return_one(context: &Context, link: &Link, saved: &SavedTopic) -> Result<()> {
    let (host, name) = (&context.host, &saved.topic);
    let Some(holder) = host
        .topic(&saved.name())
        .filter(|_| !has_mirror(context, saved))
    else {
        return delete(context, link, saved).await;
    };
    if find_mirror(&host.view(), name).is_some_and(|it| it.state() == MirrorState::Opening) {
        return Ok(());
    }
    // The readers of another kind of topic do not expect the records of its predecessor.
    ensure!(host.is_queue(name, name), "no such queue is declared");
    let queue = host
        .topic(name)
        .ok_or_else(|| Error::new("the queue was deleted"))?;
    let bytes_max = queue
        .settings
        .get(BYTES_MAX_SETTING)
        .and_then(|it| it.parse().ok());
    let peer = context.peer(None).await?;
    let topology = peer
        .topology(Some(vec![name.clone(), saved.name()]))
        .await?;
    let all = partitions(&saved.name(), 0..holder.partitions as usize);
    let mut starts = peer.offsets_of(&topology, all.clone(), EARLIEST).await;
    let mut ends = peer.offsets_of(&topology, all.clone(), LATEST).await;
    for from in all {
        let (mut next, end) = (starts.take(&from)?, ends.take(&from)?);
        let transfer = Transfer {
            peer: &peer,
            topology: &topology,
            to: TopicPartition::new(&**name, from.partition % queue.partitions as i32),
            from,
            batch_bytes: bytes_max.unwrap_or(BATCH_BYTES).min(BATCH_BYTES),
        };
        while next < end {
            next = transfer.step(next).await?;
            // The log start is the position from which another attempt continues.
            peer.0
                .delete_records(&[(transfer.from.clone(), Some(next))].into())
                .await?;
        }
    }
    tracing::info!(
        link = link.name,
        topic = name,
        "the saved messages have returned to their queue"
    );
    delete(context, link, saved).await
}
