//! Resets a group's offsets in two steps: plan, then execute.

use crate::position::{self, Position};
use crate::{Offsets, SHARE, boxed, ends};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, Result, StartPosition, TopicPartition};

/// The target of an offset reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// A position. `+N` and `-N` are relative to the group's current offsets.
    At(Position),
    /// The offsets of another group.
    As(Offsets),
}

/// The offset change in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// `None` if the group has no committed offset in the partition.
    pub from: Option<i64>,
    pub to: i64,
    /// The partition's current end offset.
    pub end: i64,
}

pub type Plan = BTreeMap<TopicPartition, Step>;

/// Returns a group's current offsets: the committed offsets, or for a share group the start
/// offsets. Resetting a share group to an earlier offset redelivers the records from there on.
///
/// # Errors
/// Fails if a request to the cluster fails.
#[boxed]
pub async fn progress(admin: &Admin, group: &str, kind: &str) -> Result<Offsets> {
    if kind != SHARE {
        let committed = admin.group_offsets(group).await?.into_iter();
        return Ok(committed.map(|(place, c)| (place, c.offset)).collect());
    }
    let mut starts = Offsets::new();
    for (place, progress) in admin.share_group_progress(group).await? {
        if let Some(offset) = progress?.start {
            starts.insert(place, offset);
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
    places: &BTreeSet<TopicPartition>,
    from: &Offsets,
    goal: &Goal,
) -> Result<Plan> {
    let first = ends(admin, places.clone(), StartPosition::Earliest).await?;
    let last = ends(admin, places.clone(), StartPosition::Latest).await?;
    let wanted = match goal {
        Goal::At(Position::At(start)) => ends(admin, places.clone(), *start).await?,
        Goal::At(Position::Ago(ms)) => ends(admin, places.clone(), position::ago(*ms)).await?,
        Goal::At(Position::Forward(by)) => shifted(places, from, *by),
        Goal::At(Position::Back(by)) => shifted(places, from, -by),
        Goal::As(offsets) => {
            let mut offsets = offsets.clone();
            offsets.retain(|place, _| places.contains(place));
            offsets
        }
    };
    Ok(within(&wanted, from, &first, &last))
}

/// Sets the offsets of a group of this type.
///
/// # Errors
/// `NON_EMPTY_GROUP` if the group has members.
pub async fn execute(admin: &Admin, group: &str, kind: &str, to: &Offsets) -> Result<()> {
    match kind {
        SHARE => admin.alter_share_group_offsets(group, to).await,
        _ => admin.alter_group_offsets(group, to).await,
    }
}

fn shifted(places: &BTreeSet<TopicPartition>, from: &Offsets, by: i64) -> Offsets {
    let known = from.iter().filter(|(place, _)| places.contains(place));
    known
        .map(|(place, offset)| (place.clone(), offset.saturating_add(by)))
        .collect()
}

/// Clamps each offset between the partition's log start offset and its end.
fn within(wanted: &Offsets, from: &Offsets, first: &Offsets, last: &Offsets) -> Plan {
    let within = wanted.iter().filter_map(|(place, &offset)| {
        let (first, end) = (*first.get(place)?, *last.get(place)?);
        let step = Step {
            from: from.get(place).copied(),
            to: offset.clamp(first, end.max(first)),
            end,
        };
        Some((place.clone(), step))
    });
    within.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn of(offsets: &[i64]) -> Offsets {
        let offsets = offsets.iter().enumerate();
        offsets.map(|(p, &o)| (place(p as i32), o)).collect()
    }

    #[test]
    fn offsets_are_kept_within_what_the_partition_has() {
        let plan = within(
            &of(&[5, 50, 500, 7]),
            &of(&[20, 20]),
            &of(&[10, 10, 10]),
            &of(&[90, 90, 90]),
        );
        let steps = plan.values().map(|step| (step.from, step.to));
        let expected = [(Some(20), 10), (Some(20), 50), (None, 90)];
        assert_eq!(steps.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_what_was_committed_is_counted_from() {
        let places = BTreeSet::from([place(0), place(2)]);
        let shifted = shifted(&places, &of(&[5, 6]), -3);
        assert_eq!(shifted, of(&[2]));
    }
}
