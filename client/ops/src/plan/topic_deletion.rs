//! The plan for deleting a topic.

use super::{CONTENTS_TIMEOUT, Effect, Plan, broker, dependants, readers};
use crate::numbers::counted;
use crate::validation::StepKind;
use crate::{SHARE, boxed};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use tidelog_client::{Admin, PartitionContents, Result, TopicInfo, TopicPartition};
use tidelog_proto_inspection::plans::QUEUE_DELETED;

/// Finding the readers of a topic takes a pass over all groups, so a plan does so for this many topics.
const TOPICS_WITH_READERS_MAX: usize = 20;

/// # Errors
/// Fails with the broker's refusal, and if no broker responds.
#[boxed]
pub async fn plan(admin: &Admin, topic: &TopicInfo) -> Result<Plan> {
    let steps = [broker::step(StepKind::DeleteTopic, &topic.name)];
    let what = format!("delete topic {:?}", topic.name);
    let mut plan = Plan::new(topic.id);
    plan.extend(broker::effects_of(admin, &what, &steps).await?);
    plan.effects
        .sort_by_key(|effect| effect.code != "topic-deleted");
    Ok(plan)
}

/// The part of the topics' plans that concerns queues, for a command that deletes them at once.
pub async fn effects_on_queues(admin: &Admin, topics: &[String]) -> Vec<Effect> {
    let steps = Vec::from_iter(
        topics
            .iter()
            .map(|it| broker::step(StepKind::DeleteTopic, it)),
    );
    broker::effects_on_queues(admin, &broker::request_of(&steps)).await
}

/// Describes the loss of the topics' records. `known` has the queues that are deleted with them.
#[boxed]
pub(super) async fn effects(
    admin: &Admin,
    topics: &[String],
    known: &[Effect],
) -> Result<Vec<Effect>> {
    let topics = admin.existing_topics(topics).await?;
    let searched = &topics[..topics.len().min(TOPICS_WITH_READERS_MAX)];
    let readers = join_all(Vec::from_iter(
        searched.iter().map(|topic| readers::of(admin, topic)),
    ));
    let (contents, readers) = tokio::join!(admin.contents(&topics, CONTENTS_TIMEOUT), readers);
    let queues = known.iter().filter(|it| it.code == QUEUE_DELETED);
    let queues = BTreeSet::from_iter(queues.map(|it| it.resource.as_str()));
    let mut effects = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        let name = &*topic.name;
        let partitions = topic.partitions.iter().map(|it| {
            Some((
                it.index,
                contents.get(&TopicPartition::new(name, it.index))?,
            ))
        });
        let partitions: Option<Vec<_>> = partitions.collect();
        // The records from the offset that `from` gives for each partition.
        let records = |from: &dyn Fn(i32) -> Option<i64>, noun| {
            let of = |(index, it): &(i32, &PartitionContents)| {
                (it.end_offset - from(*index).unwrap_or(0).max(it.start_offset)).max(0)
            };
            match partitions
                .as_ref()
                .map(|all| all.iter().map(of).sum::<i64>())
            {
                Some(0) => format!("no {noun}s at the moment"),
                Some(count) => format!("up to {}", counted(count, noun)),
                None => format!("an unknown number of {noun}s"),
            }
        };
        let text = format!(
            "the topic {name}, which has {}, will be permanently deleted",
            records(&|_| None, "record")
        );
        effects.push(Effect::harm("topic-deleted", text).on(name).of(topic.id));
        effects.extend(dependants(name));
        let Some((readers, is_complete)) = readers.get(index) else {
            let text =
                format!("the groups that read {name} lose their offsets, and were not looked up");
            effects.push(Effect::harm("readers-unknown", text).on(name));
            continue;
        };
        let others = readers
            .iter()
            .filter(|it| it.group.kind != SHARE || !queues.contains(&*it.group.group_id));
        let losses = others.map(|reader| {
            let unread = records(&|index| reader.next.get(&index).copied(), "unread record");
            let text = format!(
                "{}, which has {unread}, will lose its offsets in {name}",
                readers::label(reader)
            );
            (&*reader.group.group_id, text, 0)
        });
        effects.extend(readers::effects(name, losses.collect(), *is_complete));
    }
    Ok(effects)
}
