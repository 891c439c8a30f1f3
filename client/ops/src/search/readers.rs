//! Finds the consumer groups, share groups and declared queues that have not passed a record.

use super::scope::Scope;
use super::{Hit, Search, concurrently, with_timeout};
use crate::dead_letters::CHECKPOINT_GROUP;
use crate::{SHARE, peek, queue};
use futures_util::FutureExt as _;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{
    Admin, ConsumerRecord, ErrorCode, QueueRecords, ShareGroupProgress, TopicInfo,
};

/// A group or queue that has not passed a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    pub name: String,
    /// `group` or `queue`.
    pub kind: &'static str,
    pub state: PendingState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PendingState {
    /// The consumer group has not committed a later offset.
    Uncommitted,
    /// The queue has not delivered the record.
    Waiting,
    InFlight,
    /// The record waits for another delivery.
    Released,
    /// The queue's start offset has not passed the record, and the broker reports no more about it.
    Unknown,
}

impl PendingState {
    pub fn text(&self) -> &'static str {
        match self {
            PendingState::Uncommitted => "uncommitted",
            PendingState::Waiting => "waiting",
            PendingState::InFlight => "in flight",
            PendingState::Released => "released",
            PendingState::Unknown => "unknown",
        }
    }
}

/// The position of a group or queue in each partition of a topic.
enum Reader {
    Group(BTreeMap<i32, i64>),
    Queue {
        is_declared: bool,
        partitions: BTreeMap<i32, ShareGroupProgress>,
    },
}

/// The readers that the user may describe, by topic and name.
#[derive(Default)]
pub(super) struct Readers(BTreeMap<String, BTreeMap<String, Reader>>);

impl Readers {
    /// Loads the readers of the topics with hits, unless they are known.
    pub async fn load(&mut self, search: &Search, admin: &Admin, scope: &Scope, hits: &[Hit]) {
        let (mut topics, mut requests) = (BTreeSet::new(), Vec::new());
        for hit in hits {
            let topic = &*hit.record.topic;
            if !self.0.contains_key(topic) && topics.insert(topic) {
                requests.push(of_topic(search, admin, scope, topic).boxed());
            }
        }
        self.0.extend(concurrently(requests).await);
    }

    /// The dead-letter topics of the share groups that are not declared queues.
    pub async fn dead_letter_topics(&self, search: &Search, admin: &Admin) -> BTreeSet<String> {
        let (mut topics, mut requests) = (BTreeSet::new(), Vec::new());
        for (name, reader) in self.0.values().flatten() {
            if matches!(
                reader,
                Reader::Queue {
                    is_declared: false,
                    ..
                }
            ) {
                requests.push(with_timeout(queue::dead_letter_topic(admin, name)));
            }
        }
        for topic in concurrently(requests).await {
            match topic {
                Ok(topic) => topics.extend(topic),
                Err(error) => search.add_gap(format!("dead letters may be missing: {error}")),
            }
        }
        topics
    }

    pub fn pending(&self, record: &ConsumerRecord) -> Vec<Pending> {
        let readers = self.0.get(&*record.topic).into_iter().flatten();
        let pending = readers.filter_map(|(name, reader)| {
            let (kind, state) = match reader {
                Reader::Group(next) => {
                    let next = next.get(&record.partition);
                    let is_behind = next.is_none_or(|next| *next <= record.offset);
                    ("group", is_behind.then_some(PendingState::Uncommitted)?)
                }
                Reader::Queue { .. } if !peek::is_for(record, name) => return None,
                Reader::Queue {
                    is_declared,
                    partitions,
                } => match partitions.get(&record.partition) {
                    Some(progress) => ("queue", state(progress, record.offset, *is_declared)?),
                    None => ("queue", PendingState::Unknown),
                },
            };
            Some(Pending {
                name: name.clone(),
                kind,
                state,
            })
        });
        pending.collect()
    }
}

async fn of_topic(
    search: &Search,
    admin: &Admin,
    scope: &Scope,
    topic: &str,
) -> (String, BTreeMap<String, Reader>) {
    let (mut readers, mut queues) = (BTreeMap::new(), BTreeMap::new());
    // A partition without a leader has no hits. A broker would wait for that leader, and delay the
    // requests for all other topics.
    let mut searched = TopicInfo::clone(&scope.visible[topic]);
    searched
        .partitions
        .retain(|partition| partition.leader.is_some());
    let listed = with_timeout(admin.readers(&searched)).await;
    if let Err(error) = &listed {
        search.add_gap(format!("the groups of topic {topic} are unknown: {error}"));
    } else if let Some(groups) = scope.assigned.get(topic) {
        for group in groups {
            readers.insert(group.clone(), Reader::Group(BTreeMap::new()));
        }
    }
    for reader in listed.unwrap_or_default() {
        if reader.group.kind == SHARE {
            queues.insert(reader.group.group_id, false);
        } else if reader.group.group_id != CHECKPOINT_GROUP {
            readers.insert(reader.group.group_id, Reader::Group(reader.next));
        }
    }
    for queue in &scope.queues {
        if !queue.is_temporary && queue.topic == topic {
            queues.insert(queue.name.clone(), true);
        }
    }
    for (name, is_declared) in queues {
        let (mut partitions, mut failure) = (BTreeMap::new(), None);
        match with_timeout(admin.share_group_progress(&name)).await {
            Ok(all) => {
                for (at, progress) in all.into_iter().filter(|(at, _)| &*at.topic == topic) {
                    match progress {
                        Ok(progress) => drop(partitions.insert(at.partition, progress)),
                        Err(error) => failure = Some(error),
                    }
                }
            }
            Err(error) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => continue,
            Err(error) => failure = Some(error),
        }
        if let Some(error) = failure {
            search.add_gap(format!(
                "the position of queue {name:?} is unknown: {error}"
            ));
        }
        readers.insert(
            name,
            Reader::Queue {
                is_declared,
                partitions,
            },
        );
    }
    (topic.to_owned(), readers)
}

/// Returns `None` if the queue has finished the record.
fn state(progress: &ShareGroupProgress, offset: i64, is_declared: bool) -> Option<PendingState> {
    let Some(start) = progress.start else {
        return Some(PendingState::Waiting);
    };
    if offset < start {
        return None;
    }
    let Some(status) = &progress.queue else {
        return Some(PendingState::Unknown);
    };
    let covers = |range: &&QueueRecords| (range.first_offset..=range.last_offset).contains(&offset);
    if let Some(range) = status.records.iter().find(covers) {
        return Some(match range.member_id {
            Some(_) => PendingState::InFlight,
            None if range.deliveries == 0 => PendingState::Waiting,
            None => PendingState::Released,
        });
    }
    if status.next_offset.is_some_and(|next| offset >= next) {
        return Some(PendingState::Waiting);
    }
    // The broker lists only the first ranges, and a declared queue may deliver out of order.
    let ranges = status.records.iter();
    let listed: i64 = ranges
        .map(|range| range.last_offset - range.first_offset + 1)
        .sum();
    let delivered = i64::from(status.in_flight) + i64::from(status.tried) + i64::from(status.dead);
    let lists_all = progress.lag == Some(listed)
        || (!is_declared && status.next_offset.is_some() && listed >= delivered);
    (!lists_all).then_some(PendingState::Unknown)
}
