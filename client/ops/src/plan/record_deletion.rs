//! The plan for deleting the records before a position.

use super::{CONTENTS_TIMEOUT, Effect, Plan, broker, dependants, readers};
use crate::numbers::counted;
use crate::outcome::Parts;
use crate::position::{Position, find_uncommitted, time_hint};
use crate::queue::declarations;
use crate::validation::StepKind;
use crate::{Offsets, boxed};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tidelog_client::attempt::DELETE_RECORDS;
use tidelog_client::{Admin, Error, ErrorCode, Result, StartPosition, TopicInfo, TopicPartition};

/// The offsets that each partition would lose. A range may be empty.
pub type Deletion = BTreeMap<TopicPartition, Range<i64>>;

/// Finds the first offset that each partition keeps.
///
/// # Errors
/// Fails if a leader does not respond.
pub async fn resolve(
    admin: &Admin,
    topic: &str,
    partitions: &[i32],
    before: Position,
) -> Result<Offsets> {
    let keys = Vec::from_iter(partitions.iter().map(|it| TopicPartition::new(topic, *it)));
    find_uncommitted(admin, &keys, before).await
}

/// # Errors
/// Fails with the broker's refusal, if a leader does not respond, and if an offset is beyond the
/// end of its partition.
#[boxed]
pub async fn plan(admin: &Admin, topic: &TopicInfo, kept: Offsets) -> Result<(Deletion, Plan)> {
    let name = &*topic.name;
    let what = format!("{DELETE_RECORDS} topic {name:?}");
    broker::check(admin, &what, &[broker::step(StepKind::DeleteRecords, name)]).await?;
    let keys = Vec::from_iter(kept.keys().cloned());
    let starts = find_uncommitted(admin, &keys, Position::At(StartPosition::Earliest)).await?;
    let ends = find_uncommitted(admin, &keys, Position::At(StartPosition::Latest)).await?;
    let deletion = ranges(kept, &starts, &ends).map_err(|reason| Error::Broker {
        what,
        code: ErrorCode::OFFSET_OUT_OF_RANGE,
        message: Some(reason),
    })?;
    let (mut plan, records) = (Plan::new(topic.id), records_from(&deletion, |_| None));
    if records > 0 {
        let text = format!(
            "up to {} will be permanently deleted",
            counted(records, "record")
        );
        plan.push(
            Effect::harm("records-deleted", text)
                .on(name)
                .up_to(records as u64),
        );
        plan.extend(dependants(name));
        plan.extend(affected_readers(admin, topic, &deletion).await);
        plan.extend(broker::unseen(admin).await);
    }
    Ok((deletion, plan))
}

/// Counts the deleted offsets from the one that `from` gives for each partition.
fn records_from(deletion: &Deletion, from: impl Fn(i32) -> Option<i64>) -> i64 {
    let of = |(key, lost): (&TopicPartition, &Range<i64>)| {
        (lost.end - from(key.partition).unwrap_or(0).max(lost.start)).max(0)
    };
    deletion.iter().map(of).sum()
}

async fn affected_readers(admin: &Admin, topic: &TopicInfo, deletion: &Deletion) -> Vec<Effect> {
    let ((groups, is_complete), queues) =
        tokio::join!(readers::of(admin, topic), declarations(admin));
    let unread = groups.iter().filter_map(|reader| {
        let unread = records_from(deletion, |index| reader.next.get(&index).copied());
        let text = format!(
            "{} has not read up to {unread} of these records",
            readers::label(reader)
        );
        (unread > 0).then_some((&*reader.group.group_id, text, unread as u64))
    });
    // The group coordinators know a declared queue only after a Kafka consumer has joined it.
    let declared = queues.iter().flatten().filter(|queue| {
        queue.topic == *topic.name && groups.iter().all(|it| it.group.group_id != queue.name)
    });
    let declared = declared.map(|queue| {
        (
            &*queue.name,
            format!(
                "the queue {} will lose those of these records that it has not finished",
                queue.name
            ),
            0,
        )
    });
    readers::effects(
        &topic.name,
        unread.chain(declared).collect(),
        is_complete && queues.is_some(),
    )
}

/// Deletes the records before the offsets, of which `None` means the end. Returns the new start offsets.
///
/// # Errors
/// Says which partitions have lost their records, if the deletion has failed in others.
#[boxed]
pub async fn execute(
    admin: &Admin,
    topic: &Arc<TopicInfo>,
    before: &BTreeMap<TopicPartition, Option<i64>>,
) -> Result<Offsets, Parts> {
    let error = match admin.delete_records(before).await {
        Ok(starts) => return Ok(starts),
        Err(error) => error,
    };
    let (contents, mut parts) = (
        admin
            .contents(std::slice::from_ref(topic), CONTENTS_TIMEOUT)
            .await,
        Parts::default(),
    );
    for (partition, first) in before {
        let is_done = contents
            .get(partition)
            .is_some_and(|it| it.start_offset >= first.unwrap_or(it.end_offset));
        parts.add(
            partition.to_string(),
            is_done.then_some(()).ok_or_else(|| error.clone()),
        );
    }
    if parts.is_done() {
        // The partitions had none of these records, and the broker has refused the request.
        parts.failed = parts
            .done
            .drain(..)
            .map(|name| (name, error.clone()))
            .collect();
    }
    Err(parts)
}

fn ranges(kept: Offsets, starts: &Offsets, ends: &Offsets) -> Result<Deletion, String> {
    let range = |(partition, first): (TopicPartition, i64)| {
        let (start, end) = (starts[&partition], ends[&partition]);
        if first > end {
            let hint = time_hint(first).map(|hint| format!("; {hint}"));
            return Err(format!(
                "offset {first} is beyond the end of {partition}, which is at {end}{}",
                hint.unwrap_or_default()
            ));
        }
        Ok((partition, start..first.max(start)))
    };
    kept.into_iter().map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_beyond_the_end_is_refused_and_not_clamped() {
        let key = TopicPartition::new("t", 0);
        let at = |offset| Offsets::from([(key.clone(), offset)]);
        let lost = |first| ranges(at(first), &at(10), &at(30)).map(|all| all[&key].clone());
        assert_eq!(lost(3), Ok(10..10));
        assert_eq!(lost(30), Ok(10..30));
        assert!(lost(2026).unwrap_err().ends_with("which is at 30"));
        assert!(lost(1_700_000_000_000).unwrap_err().contains("write @17"));
    }
}
