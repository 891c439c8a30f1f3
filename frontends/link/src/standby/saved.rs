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
use std::ops::Range;
use std::time::Duration;
use tidelog_broker_api::link::Settings;
use tidelog_client::{ErrorCode, NewTopic, QueueStatus, TopicPartition};
use tidelog_ops::SHARE;
use tidelog_proto_link::{Link, MirrorState, SavedTopic, TopicStatus};
use tokio::time::Instant;

/// The next round continues the saving after this time, so that revocations do not wait for it.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// A leader lists at most this many ranges of one kind.
const LISTED_RANGES_MAX: usize = 100;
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
        let mut unfinished = unfinished(&peer, mirrors).await?;
        let (deadline, mut done) = (Instant::now() + ROUND_MAX, BTreeSet::new());
        for topic in mirrors.iter().filter(|it| it.is_settled()) {
            let saved = SavedTopic {
                topic: topic.mirror.topic.clone(),
                topic_id: topic.mirror.topic_id.clone(),
            };
            if context.host.topic(&saved.name()).is_none() {
                self.positions.retain(|(id, _), _| *id != saved.topic_id);
            }
            let mut work = Vec::new();
            for log in &topic.partitions {
                let from = TopicPartition::new(&*saved.topic, log.index);
                let ranges = unfinished.remove(&from).unwrap_or_default().into_iter();
                let ranges =
                    ranges.map(|it| it.start.max(log.start_offset)..it.end.min(log.end_offset));
                work.extend(ranges.filter(|it| !it.is_empty()).map(|it| (log.index, it)));
            }
            work.sort_by_key(|(index, range)| (*index, range.start));
            if work.is_empty() {
                done.insert(saved.topic);
                continue;
            }
            create(context, link, &peer, &saved).await?;
            let topology = peer
                .topology(Some(vec![saved.topic.clone(), saved.name()]))
                .await?;
            for (index, range) in work {
                let transfer = Transfer {
                    peer: &peer,
                    topology: &topology,
                    from: TopicPartition::new(&*saved.topic, index),
                    to: TopicPartition::new(saved.name(), index),
                    batch_bytes: BATCH_BYTES,
                };
                let next = self
                    .positions
                    .entry((saved.topic_id.clone(), index))
                    .or_default();
                while *next < range.end {
                    *next = transfer.step(range.start.max(*next)..range.end).await?;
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

/// The offsets that a group has not finished. If the leader does not list them all, they include
/// everything from the first one on.
fn unfinished_ranges(start: i64, status: Option<QueueStatus>) -> Vec<Range<i64>> {
    let status = status.unwrap_or_default();
    let (mut ranges, mut listed, mut delivered) = (Vec::new(), 0, 0);
    for records in &status.records {
        let count = records.last_offset + 1 - records.first_offset;
        listed += count;
        delivered += if records.deliveries > 0 { count } else { 0 };
        ranges.push(records.first_offset..records.last_offset + 1);
    }
    let is_complete = status.dead == 0
        && ranges.len() < LISTED_RANGES_MAX
        && [listed, delivered].contains(&i64::from(status.in_flight + status.tried));
    ranges.push(status.next_offset.filter(|_| is_complete).unwrap_or(start)..i64::MAX);
    ranges
}

/// The offsets that any share group of a partition has not finished. The ranges may overlap.
async fn unfinished(
    peer: &Peer,
    mirrors: &[&TopicStatus],
) -> Result<BTreeMap<TopicPartition, Vec<Range<i64>>>> {
    let is_wanted = |topic: &str| mirrors.iter().any(|it| it.mirror.topic == topic);
    let queues = progress::queues(peer, &peer.topology(None).await?).await?;
    let mut groups = BTreeSet::from_iter(queues.keys().cloned());
    let listed = peer.0.list_groups().await?.into_iter();
    groups.extend(listed.filter(|it| it.kind == SHARE).map(|it| it.group_id));
    groups.retain(|group| queues.get(group).is_none_or(|topic| is_wanted(topic)));
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for group in groups {
        let mut starts = BTreeMap::new();
        for (partition, progress) in peer.0.share_group_progress(&group).await? {
            if is_wanted(&partition.topic) {
                let progress = progress?;
                starts.extend(
                    progress
                        .start
                        .map(|start| (partition, (start, progress.queue))),
                );
            }
        }
        // A queue whose progress has not been copied has finished nothing.
        if let Some(own) = mirrors
            .iter()
            .find(|it| queues.get(&group) == Some(&it.mirror.topic))
        {
            for partition in partitions(&own.mirror.topic, 0..own.partition_count as usize) {
                starts.entry(partition).or_insert((0, None));
            }
        }
        for (partition, (start, status)) in starts {
            all.entry(partition)
                .or_default()
                .extend(unfinished_ranges(start, status));
        }
    }
    Ok(all)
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

/// Describes where the messages are after a failover.
pub fn notice(saved: &SavedTopic) -> String {
    format!(
        "topic {} has the unfinished messages of the deleted topic {}; the link moves them to the queue of that name if there is one, and otherwise they stay there for you to read or delete",
        saved.name(),
        saved.topic
    )
}

/// By saved topic, the settings with which its queue has refused the remaining messages, and the reason.
pub type Refusals = BTreeMap<String, (Settings, Error)>;

/// Moves the saved messages to their queues, after a failover.
pub async fn return_all(
    context: &Context,
    link: &Link,
    refusals: &mut Refusals,
    warnings: &mut Warnings,
) {
    for saved in &link.saved_topics {
        if let Err(error) = Box::pin(return_one(context, link, saved, refusals)).await {
            warnings.insert(format!("{}: {error}", notice(saved)));
        }
    }
}

/// Like [`Transfer::step`], but a record that the queue refuses moves to the end of its own partition, so
/// that the later ones pass. Also returns the reason in that case.
async fn step_or_defer(transfer: &Transfer<'_>, range: Range<i64>) -> Result<(i64, Option<Error>)> {
    let is_refusal = |error: &Error| {
        [
            ErrorCode::MESSAGE_TOO_LARGE,
            ErrorCode::RECORD_LIST_TOO_LARGE,
            ErrorCode::INVALID_RECORD,
            ErrorCode::INVALID_TIMESTAMP,
        ]
        .contains(&error.code)
    };
    let mut single = Transfer {
        batch_bytes: 1,
        ..transfer.clone()
    };
    let mut refusal = None;
    for attempt in [transfer, &single] {
        match attempt.step(range.clone()).await {
            Err(error) if is_refusal(&error) => refusal = Some(error),
            result => return Ok((result?, None)),
        }
    }
    single.to = single.from.clone();
    Ok((single.step(range).await?, refusal))
}

async fn return_one(
    context: &Context,
    link: &Link,
    saved: &SavedTopic,
    refusals: &mut Refusals,
) -> Result<()> {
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
    if let Some((_, error)) = refusals
        .get(&saved.name())
        .filter(|it| it.0 == queue.settings)
    {
        return Err(error.clone());
    }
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
    let mut refusal = None;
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
            let (after, reason) = step_or_defer(&transfer, next..end).await?;
            (next, refusal) = (after, refusal.or(reason));
            // The log start is the position from which another attempt continues.
            peer.0
                .delete_records(&[(transfer.from.clone(), Some(next))].into())
                .await?;
        }
    }
    if let Some(reason) = refusal {
        let error = Error::new(format!(
            "{reason}; the refused messages follow when you change that topic's settings, such as {BYTES_MAX_SETTING}"
        ));
        refusals.insert(saved.name(), (queue.settings, error.clone()));
        return Err(error);
    }
    tracing::info!(
        link = link.name,
        topic = name,
        "the saved messages have returned to their queue"
    );
    delete(context, link, saved).await
}
