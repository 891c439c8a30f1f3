//! Tells when the mirrors have all records that the source had at one moment.

use super::progress::first_queues;
use crate::context::Context;
use crate::coverage;
use crate::error::Result;
use crate::peer::Topology;
use crate::sync::selection::new_mirror;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_proto_link::{Failure, Link, Mirror, Missing, PartitionStatus, Scope, TopicStatus};
use tokio::time::Instant;

/// Short-lived topics, and the retention of topics that are not queues, must not stop all progress.
const RENEWALS_MAX: u32 = 3;

pub struct Barrier {
    began: Instant,
    topics: Vec<Target>,
    renewals: u32,
}

/// A topic of the source.
struct Target {
    mirror: Mirror,
    ends: Vec<i64>,
    /// The offsets that its mirror had skipped when the barrier was set.
    skipped: i64,
}

pub enum Passage {
    Waiting,
    /// Only recreated topics are left. The old mirrors of these names must be deleted next.
    Blocked(BTreeSet<String>),
    Reached,
}

fn find<'a>(local: &'a [TopicStatus], name: &str) -> Option<&'a TopicStatus> {
    let found = local.binary_search_by_key(&name, |it| &it.mirror.topic);
    Some(&local[found.ok()?]).filter(|it| it.mirror.follows_source())
}

fn skipped(topic: Option<&TopicStatus>) -> i64 {
    topic.map_or(0, |it| {
        it.partitions.iter().map(|log| log.skipped_offsets).sum()
    })
}

impl Target {
    fn copy<'a>(&self, local: &'a [TopicStatus]) -> Option<&'a TopicStatus> {
        find(local, &self.mirror.topic)
            .filter(|it| it.mirror.source_topic_id == self.mirror.source_topic_id)
    }

    /// Whether the source has deleted records before they were copied.
    fn has_missed(&self, local: &[TopicStatus], source: &Topology) -> bool {
        let copy = self.copy(local);
        let end_of = |index| {
            copy.and_then(|it| it.partitions.get(index))
                .map_or(0, |log: &PartitionStatus| log.end_offset)
        };
        match source.source_of(&self.mirror) {
            Some(_) => skipped(copy) > self.skipped,
            None => self
                .ends
                .iter()
                .enumerate()
                .any(|(index, end)| end_of(index) < *end),
        }
    }
}

impl Barrier {
    /// `local` describes the mirrors at an earlier time.
    pub async fn at_ends(context: &Context, link: &Link, local: &[TopicStatus]) -> Result<Barrier> {
        let (began, (source, topology)) = (Instant::now(), context.source(link).await?);
        let topics = topology.topics.iter().filter(|(_, it)| !it.is_internal);
        let topics = Vec::from_iter(topics.map(|(name, topic)| new_mirror(link, name, topic)));
        let ends = source.ends(&topology, &Vec::from_iter(&topics)).await?;
        let target = |(mirror, ends): (Mirror, _)| Target {
            skipped: skipped(
                find(local, &mirror.topic)
                    .filter(|it| it.mirror.source_topic_id == mirror.source_topic_id),
            ),
            mirror,
            ends,
        };
        Ok(Barrier {
            began,
            topics: topics.into_iter().zip(ends).map(target).collect(),
            renewals: 0,
        })
    }

    /// Records that were deleted before they were copied may have been dead letters that have moved on
    /// to another topic. The barrier then moves to the present ends.
    pub async fn passage(
        &mut self,
        context: &Context,
        link: &Link,
        (local, source): (&[TopicStatus], &Topology),
    ) -> Result<Passage> {
        let passage = self.assess(&coverage::observed(context, link).missing, local, source);
        if matches!(passage, Passage::Waiting) {
            return Ok(passage);
        }
        let (mut has_missed, mut has_gap_in_queue) = (false, false);
        for target in self.topics.iter().filter(|it| it.has_missed(local, source)) {
            let name = &target.mirror.topic;
            has_missed = true;
            // A message can circle between a queue and its retry queue any number of times.
            has_gap_in_queue |=
                source.source_of(&target.mirror).is_some() && context.host.is_queue(name, name);
        }
        if has_gap_in_queue || (has_missed && self.renewals < RENEWALS_MAX) {
            *self = Barrier {
                renewals: self.renewals + u32::from(!has_gap_in_queue),
                ..Barrier::at_ends(context, link, local).await?
            };
            return Ok(Passage::Waiting);
        }
        match passage {
            Passage::Blocked(names) if names.len() > 1 => {
                let (peer, topology) = context.source(link).await?;
                let queues = Box::pin(first_queues(&peer, &topology)).await?;
                Ok(Passage::Blocked(
                    self.next_to_replace(names, &queues, local),
                ))
            }
            other => Ok(other),
        }
    }

    /// A deleted queue can have dead letters only in the topics that are older than its successor, so its
    /// mirror stays until those are copied. A topic without one of the `queues` counts as the oldest.
    fn next_to_replace(
        &self,
        mut names: BTreeSet<String>,
        queues: &BTreeMap<String, u64>,
        local: &[TopicStatus],
    ) -> BTreeSet<String> {
        let rank = |name: &str| queues.get(name).copied().unwrap_or(0);
        let oldest_with_records = self
            .topics
            .iter()
            .filter(|it| names.contains(&it.mirror.topic) && it.ends.iter().any(|end| *end > 0))
            .map(|it| rank(&it.mirror.topic))
            .min()
            .unwrap_or(u64::MAX);
        let is_empty = |old: &TopicStatus| {
            old.is_settled()
                && old
                    .partitions
                    .iter()
                    .all(|log| log.start_offset == log.end_offset)
        };
        names.retain(|name| {
            rank(name) <= oldest_with_records || find(local, name).is_some_and(is_empty)
        });
        names
    }

    /// A topic that the source has deleted since, or that is `reported` as missing, is not waited for.
    fn assess(&self, reported: &[Missing], local: &[TopicStatus], source: &Topology) -> Passage {
        let age_ms = self.began.elapsed().as_millis() as u64;
        // Equal ends prove nothing until the leader has compared the histories.
        let has = |(log, end): (&PartitionStatus, &i64)| {
            log.end_offset >= *end && log.lag.is_some() && log.lag_ms <= age_ms
        };
        let mut blocked = BTreeSet::new();
        for target in self
            .topics
            .iter()
            .filter(|it| source.source_of(&it.mirror).is_some())
        {
            let (name, ends) = (&target.mirror.topic, &target.ends);
            let is_reported = |scope: Scope, kind: &str| {
                let mut lasting = reported.iter().filter(|it| !it.is_pending);
                lasting.any(|it| it.scope() == scope && it.kind == kind && it.name == *name)
            };
            let is_passed = match (target.copy(local), find(local, name)) {
                (Some(topic), _) if topic.mirror.failure() != Failure::None => true,
                (Some(topic), _) => {
                    topic.mirror.is_copying()
                        && topic.is_settled()
                        && (topic.partitions.len() >= ends.len()
                            || is_reported(Scope::Topics, Missing::PARTITIONS))
                        && topic.partitions.iter().zip(ends).all(has)
                }
                // The source has lost the old topic without a deletion, so its mirror stays.
                (None, Some(_)) if is_reported(Scope::State, Missing::TOPIC) => true,
                (None, Some(old)) => {
                    // Only an operator removes a mirror that has stopped for another reason.
                    if matches!(old.mirror.failure(), Failure::None | Failure::SourceGone) {
                        blocked.insert(name.clone());
                    }
                    true
                }
                // The other scope also lists a topic whose creation is only slow.
                (None, None) => is_reported(Scope::Topics, Missing::TOPIC),
            };
            if !is_passed {
                return Passage::Waiting;
            }
        }
        match blocked.is_empty() {
            true => Passage::Reached,
            false => Passage::Blocked(blocked),
        }
    }
}
