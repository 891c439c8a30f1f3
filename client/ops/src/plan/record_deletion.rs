//! The plan for deleting the records before a position.

use crate::position::{Position, find_uncommitted, time_hint};
use crate::validation::{Step, StepKind, problems};
use crate::{Offsets, boxed};
use std::collections::BTreeMap;
use std::ops::Range;
use tidelog_client::{Admin, Error, ErrorCode, Result, StartPosition, TopicPartition};

/// The offsets that each partition would lose. A range may be empty.
pub type Deletion = BTreeMap<TopicPartition, Range<i64>>;

/// # Errors
/// Fails with the broker's refusal, if a leader does not respond, and if the position is beyond the
/// end of a partition.
#[boxed]
pub async fn plan(
    admin: &Admin,
    topic: &str,
    partitions: &[i32],
    before: Position,
) -> Result<Deletion> {
    let refusal = |code, message| Error::Broker {
        what: format!("delete records of topic {topic:?}"),
        code,
        message: Some(message),
    };
    let step = Step {
        kind: StepKind::DeleteRecords.into(),
        name: topic.to_owned(),
        ..Step::default()
    };
    if let Some(problem) = problems(admin, &[step]).await?.pop() {
        let code = ErrorCode(problem.error_code as i16);
        return Err(refusal(code, problem.error_message));
    }
    let keys = Vec::from_iter(partitions.iter().map(|it| TopicPartition::new(topic, *it)));
    let kept = find_uncommitted(admin, &keys, before).await?;
    let starts = find_uncommitted(admin, &keys, Position::At(StartPosition::Earliest)).await?;
    let ends = find_uncommitted(admin, &keys, Position::At(StartPosition::Latest)).await?;
    ranges(kept, &starts, &ends).map_err(|reason| refusal(ErrorCode::OFFSET_OUT_OF_RANGE, reason))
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
