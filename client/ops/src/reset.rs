//! Resets a group's offsets in two steps: plan, then execute.

use crate::position::{self, Position};
use crate::{Offsets, SHARE, boxed, existing_offsets};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, Result, StartPosition, TopicPartition};

/// The target of an offset reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResetTarget {
    /// A position. `+N` and `-N` are relative to the group's current offsets.
    At(Position),
    /// The offsets of another group.
    SameAs(Offsets),
}

/// The offset change in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetChange {
    /// `None` if the group has no committed offset in the partition.
    pub from: Option<i64>,
    pub to: i64,
    /// The partition's log start offset.
    pub first: i64,
    /// The partition's current end offset.
    pub end: i64,
}

impl OffsetChange {
    /// Where the group continues without the reset. That is unknown without a committed offset in the
    /// log, because each member's `auto.offset.reset` then decides.
    pub fn position(&self) -> Option<i64> {
        self.from.filter(|it| (self.first..=self.end).contains(it))
    }

    /// The most records that the group skips. Offsets also count transaction markers, and records that
    /// were aborted or compacted.
    pub fn skipped_max(&self) -> i64 {
        (self.to - self.position().unwrap_or(self.first)).max(0)
    }

    /// The most records that the group reads although it would not without the reset.
    pub fn repeated_max(&self) -> i64 {
        (self.position().unwrap_or(self.end) - self.to).max(0)
    }
}

pub type Plan = BTreeMap<TopicPartition, OffsetChange>;

/// Returns a group's current offsets: the committed offsets, or for a share group the start
/// offsets. Resetting a share group to an earlier offset redelivers the records from there on.
///
/// # Errors
/// Fails if a request to the cluster fails.
#[boxed]
pub async fn progress(admin: &Admin, group: &str, kind: &str) -> Result<Offsets> {
    if kind != SHARE {
        let committed = admin.group_offsets(group).await?.into_iter();
        return Ok(committed
            .map(|(topic_partition, c)| (topic_partition, c.offset))
            .collect());
    }
    let mut starts = Offsets::new();
    for (topic_partition, progress) in admin.share_group_progress(group).await? {
        if let Some(offset) = progress?.start {
            starts.insert(topic_partition, offset);
        }
    }
    Ok(starts)
}

/// Computes the changes in these partitions for a group whose current offsets are `from`. Omits
/// partitions that do not exist or for which the target has no offset.
///
/// # Errors
/// Fails if the partitions' offsets cannot be looked up.
#[boxed]
pub async fn plan(
    admin: &Admin,
    topic_partitions: &BTreeSet<TopicPartition>,
    from: &Offsets,
    target: &ResetTarget,
) -> Result<Plan> {
    let first = existing_offsets(admin, topic_partitions.clone(), StartPosition::Earliest).await?;
    let last = existing_offsets(admin, topic_partitions.clone(), StartPosition::Latest).await?;
    let requested = match target {
        ResetTarget::At(Position::At(start)) => {
            existing_offsets(admin, topic_partitions.clone(), *start).await?
        }
        ResetTarget::At(Position::Ago(ms)) => {
            existing_offsets(admin, topic_partitions.clone(), position::ago(*ms)).await?
        }
        ResetTarget::At(Position::Forward(by)) => shifted(topic_partitions, from, *by),
        ResetTarget::At(Position::Back(by)) => shifted(topic_partitions, from, -by),
        ResetTarget::SameAs(offsets) => {
            let mut offsets = offsets.clone();
            offsets.retain(|topic_partition, _| topic_partitions.contains(topic_partition));
            offsets
        }
    };
    Ok(clamp_offsets(&requested, from, &first, &last))
}

/// Sets the offsets of a group of this type.
///
/// # Errors
/// `NON_EMPTY_GROUP` if the group has members.
#[boxed]
pub async fn execute(admin: &Admin, group: &str, kind: &str, to: &Offsets) -> Result<()> {
    match kind {
        SHARE => admin.alter_share_group_offsets(group, to).await,
        _ => admin.alter_group_offsets(group, to).await,
    }
}

fn shifted(topic_partitions: &BTreeSet<TopicPartition>, from: &Offsets, by: i64) -> Offsets {
    let known = from
        .iter()
        .filter(|(topic_partition, _)| topic_partitions.contains(topic_partition));
    known
        .map(|(topic_partition, offset)| (topic_partition.clone(), offset.saturating_add(by)))
        .collect()
}

/// Clamps each offset between the partition's log start offset and its end.
fn clamp_offsets(requested: &Offsets, from: &Offsets, first: &Offsets, last: &Offsets) -> Plan {
    let clamp_offsets = requested.iter().filter_map(|(topic_partition, &offset)| {
        let (first, end) = (*first.get(topic_partition)?, *last.get(topic_partition)?);
        let change = OffsetChange {
            from: from.get(topic_partition).copied(),
            to: offset.clamp(first, end.max(first)),
            first,
            end,
        };
        Some((topic_partition.clone(), change))
    });
    clamp_offsets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic_partition(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn of(offsets: &[i64]) -> Offsets {
        let offsets = offsets.iter().enumerate();
        offsets
            .map(|(p, &o)| (topic_partition(p as i32), o))
            .collect()
    }

    #[test]
    fn offsets_are_clamped_to_the_partitions_range() {
        let plan = clamp_offsets(
            &of(&[5, 50, 500, 7]),
            &of(&[20, 20]),
            &of(&[10, 10, 10]),
            &of(&[90, 90, 90]),
        );
        let steps = plan.values().map(|change| (change.from, change.to));
        let expected = [(Some(20), 10), (Some(20), 50), (None, 90)];
        assert_eq!(steps.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn without_a_usable_commit_the_whole_log_is_at_stake() {
        let change = |from| OffsetChange {
            from,
            to: 30,
            first: 10,
            end: 90,
        };
        for (from, bounds) in [
            (Some(20), (10, 0)),
            (Some(50), (0, 20)),
            (None, (20, 60)),
            (Some(5), (20, 60)),
        ] {
            let change = change(from);
            assert_eq!((change.skipped_max(), change.repeated_max()), bounds);
        }
    }

    #[test]
    fn relative_shifts_apply_only_to_committed_partitions() {
        let topic_partitions = BTreeSet::from([topic_partition(0), topic_partition(2)]);
        let shifted = shifted(&topic_partitions, &of(&[5, 6]), -3);
        assert_eq!(shifted, of(&[2]));
    }
}
