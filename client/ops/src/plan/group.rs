//! The plans for deleting a group, and for deleting or resetting its offsets.

use super::{Effect, Plan, broker};
use crate::holders::deletes_consumed;
use crate::numbers::counted;
use crate::outcome::Parts;
use crate::queue::declaration;
use crate::reset::{self, OffsetChange};
use crate::validation::StepKind;
use crate::{SHARE, boxed};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{
    Admin, Error, ErrorCode, GroupDescription, Operation, Result, TopicPartition,
};

/// Further topics are counted but not named.
const NAMED_MAX: usize = 20;

fn topics_of<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeSet<&'a str> {
    partitions.into_iter().map(|it| &*it.topic).collect()
}

/// Fails unless the user has the permission on the group, and may read the topics.
async fn authorize(
    admin: &Admin,
    what: &str,
    (operation, group): (Operation, &str),
    topics: &BTreeSet<&str>,
) -> Result<()> {
    let mut steps = vec![broker::permission(
        StepKind::GroupPermission,
        operation,
        group,
    )];
    steps.extend(
        topics
            .iter()
            .map(|it| broker::permission(StepKind::TopicPermission, Operation::Read, it)),
    );
    broker::check(admin, what, &steps).await
}

/// # Errors
/// Fails for a declared queue. The brokers accept the deletion of its group, but the queue stays with
/// its progress.
pub async fn refuse_declared_queue(admin: &Admin, what: &str, name: &str) -> Result<()> {
    match declaration(admin, name).await {
        Some(queue) if queue.name == name => Err(Error::Broker {
            what: what.to_owned(),
            code: ErrorCode::INVALID_REQUEST,
            message: Some(format!(
                "it is a declared queue, which keeps its progress; use `tidelog queue seek {name}` or `tidelog queue delete {name}`"
            )),
        }),
        _ => Ok(()),
    }
}

/// Plans the deletion of a group that has offsets in these partitions.
///
/// # Errors
/// Fails with the broker's refusal, and if no broker responds.
#[boxed]
pub async fn deletion(
    admin: &Admin,
    group: &GroupDescription,
    partitions: &[TopicPartition],
) -> Result<Plan> {
    let name = &*group.group_id;
    let what = format!("delete group {name:?}");
    authorize(admin, &what, (Operation::Delete, name), &BTreeSet::new()).await?;
    if group.kind == SHARE {
        refuse_declared_queue(admin, &what, name).await?;
    }
    if !group.members.is_empty() {
        let (code, message) = (ErrorCode::NON_EMPTY_GROUP, None);
        return Err(Error::Broker {
            what,
            code,
            message,
        });
    }
    let mut plan = offset_loss(admin, group, partitions).await;
    plan.effects.insert(
        0,
        Effect::harm("group-deleted", format!("the group {name} will be deleted")),
    );
    plan.extend(broker::unseen(admin).await.map(|_| {
        Effect::note(
            broker::INCOMPLETE,
            "any offsets in topics that you may not see will be deleted too",
        )
    }));
    Ok(plan)
}

/// # Errors
/// Fails if the broker would refuse any of the partitions, and if no broker responds.
#[boxed]
pub async fn offset_deletion(
    admin: &Admin,
    group: &GroupDescription,
    partitions: &[TopicPartition],
) -> Result<Plan> {
    let (name, topics) = (&*group.group_id, topics_of(partitions));
    let what = format!("delete offsets of group {name:?}");
    authorize(admin, &what, (Operation::Delete, name), &topics).await?;
    if group.kind == SHARE {
        refuse_declared_queue(admin, &what, name).await?;
    }
    let consumed = topics_of(group.members.iter().flat_map(|member| &member.partitions));
    let (code, message) = match consumed.intersection(&topics).next() {
        _ if group.kind == SHARE && !group.members.is_empty() => (ErrorCode::NON_EMPTY_GROUP, None),
        Some(topic) => (
            ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            Some(format!("its members read {topic}")),
        ),
        None => return Ok(offset_loss(admin, group, partitions).await),
    };
    Err(Error::Broker {
        what,
        code,
        message,
    })
}

async fn offset_loss(
    admin: &Admin,
    group: &GroupDescription,
    partitions: &[TopicPartition],
) -> Plan {
    let (mut plan, topics) = (
        Plan::new((&group.group_id, &group.kind)),
        topics_of(partitions),
    );
    if topics.is_empty() {
        return plan;
    }
    let mut names = Vec::from_iter(topics.iter().take(NAMED_MAX).copied()).join(", ");
    if topics.len() > NAMED_MAX {
        names += &format!(
            " and {}",
            counted(topics.len() - NAMED_MAX, "further topic")
        );
    }
    let setting = match &*group.kind {
        SHARE => "its share.auto.offset.reset",
        _ => "the auto.offset.reset of its consumers",
    };
    let text = format!(
        "its offsets in {} of {names} will be deleted, so that it skips or repeats an unknown number of records if it reads there again, as {setting} decides",
        counted(partitions.len(), "partition")
    );
    plan.push(Effect::harm("offsets-deleted", text).of(&topics));
    for topic in topics.iter().take(NAMED_MAX) {
        if deletes_consumed(admin, topic).await.unwrap_or(false) {
            let text = format!(
                "the topic {topic} deletes consumed records, and will no longer keep any for this group"
            );
            plan.push(Effect::harm("records-released", text).on(topic));
        }
    }
    plan
}

/// Deletes the offsets of one topic after another, so that the outcome of each is known.
#[boxed]
pub async fn delete_offsets(
    admin: &Admin,
    group: &GroupDescription,
    partitions: &[TopicPartition],
) -> Parts {
    let mut by_topic = BTreeMap::<&str, Vec<TopicPartition>>::new();
    for partition in partitions {
        by_topic
            .entry(&partition.topic)
            .or_default()
            .push(partition.clone());
    }
    let (name, mut parts) = (&*group.group_id, Parts::default());
    for (topic, partitions) in by_topic {
        if !parts.failed.is_empty() {
            parts.untried.push(topic.to_owned());
            continue;
        }
        let deleted = match &*group.kind {
            SHARE => {
                admin
                    .delete_share_group_offsets(name, &[topic.to_owned()])
                    .await
            }
            _ => admin.delete_group_offsets(name, &partitions).await,
        };
        parts.add(topic.to_owned(), deleted);
    }
    parts
}

/// # Errors
/// Fails if the user lacks a permission for the reset, and if no broker responds.
#[boxed]
pub async fn reset(admin: &Admin, group: &GroupDescription, changes: &reset::Plan) -> Result<Plan> {
    let (name, topics) = (&*group.group_id, topics_of(changes.keys()));
    authorize(
        admin,
        &format!("set the offsets of group {name:?}"),
        (Operation::Read, name),
        &topics,
    )
    .await?;
    let topics = admin
        .existing_topics(&Vec::from_iter(topics.into_iter().map(str::to_owned)))
        .await?;
    let mut plan = Plan::new(BTreeSet::from_iter(topics.iter().map(|topic| topic.id)));
    plan.extend(reset_effects(changes, group.kind == SHARE));
    Ok(plan)
}

/// A confirmation is bound only to the counts that arriving records leave alone.
fn reset_effects(changes: &reset::Plan, is_queue: bool) -> Vec<Effect> {
    let total = |of: fn(&OffsetChange) -> i64| changes.values().map(of).sum::<i64>();
    let (skipped, repeated) = (
        total(OffsetChange::skipped_max),
        total(OffsetChange::repeated_max),
    );
    let unplaced = changes.iter().filter(|(_, it)| it.position().is_none());
    let unplaced = Vec::from_iter(unplaced.map(|(partition, _)| partition));
    let mut effects = Vec::new();
    if skipped > 0 {
        let text = format!("up to {} will be skipped", counted(skipped, "record"));
        effects.push(Effect::harm("records-skipped", text).up_to(skipped as u64));
    }
    if is_queue {
        let text = "every record from the new offset on will be delivered again, even if it is finished or a worker is processing it";
        effects.push(Effect::harm("records-redelivered", text));
    } else if repeated > 0 {
        let text = format!("up to {} will be read again", counted(repeated, "record"));
        let known = total(|it| it.position().map_or(0, |_| it.repeated_max()));
        effects.push(match known {
            0 => Effect::risk("records-repeated", text),
            _ => Effect::harm("records-repeated", text).up_to(known as u64),
        });
    }
    if !is_queue && !unplaced.is_empty() {
        let text = format!(
            "in {}, the group has no committed offset within the log; its members' auto.offset.reset would decide where it continues, so both cases are counted",
            counted(unplaced.len(), "partition")
        );
        effects.push(Effect::harm("position-unknown", text).of(unplaced));
    }
    effects
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(steps: &[(Option<i64>, i64)], end: i64, is_queue: bool) -> Plan {
        let changes = steps.iter().zip(0..).map(|(&(from, to), index)| {
            (
                TopicPartition::new("t", index),
                OffsetChange {
                    from,
                    to,
                    first: 10,
                    end,
                },
            )
        });
        let mut plan = Plan::new(());
        plan.extend(reset_effects(&changes.collect(), is_queue));
        plan
    }

    #[test]
    fn a_reset_is_outdated_by_a_moved_group_and_not_by_new_records() {
        let shown = plan(&[(Some(20), 30), (Some(50), 30), (None, 30)], 90, false);
        assert_eq!(shown.effects[0].text, "up to 30 records will be skipped");
        assert_eq!(shown.effects[1].text, "up to 80 records will be read again");
        for (first, second, end, is_covered) in [
            (Some(20), Some(50), 500, true),
            (Some(25), Some(40), 90, true),
            (Some(15), Some(50), 90, false),
            (Some(20), Some(60), 90, false),
            (None, Some(50), 90, false),
        ] {
            let now = plan(&[(first, 30), (second, 30), (None, 30)], end, false);
            assert_eq!(
                now.is_covered_by(&shown.token()),
                is_covered,
                "{first:?} {second:?}"
            );
        }
        let queue = plan(&[(Some(20), 30)], 90, true).token();
        assert!(plan(&[(Some(60), 30)], 90, true).is_covered_by(&queue));
        let at_end = plan(&[(None, 90)], 90, false).token();
        assert!(plan(&[(None, 90)], 95, false).is_covered_by(&at_end));
    }
}
