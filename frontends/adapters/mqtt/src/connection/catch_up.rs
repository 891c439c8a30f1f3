//! Finds the backlog that a session must deliver before any other record.
//!
//! There are two such backlogs: the records before a cut of the layout, and the records before the
//! start of a subscription whose retained messages have yet to be sent.

use crate::layout::history::{Cut, offsets_of};
use crate::session::state::{Offsets, Progress};
use std::ops::Range;

#[derive(Debug, PartialEq)]
pub struct Gap {
    /// The index of the topic in [`Progress::cursors`].
    pub cursors: usize,
    pub partition: usize,
    pub offsets: Range<i64>,
}

/// Returns the next range of offsets that the session must read first, if there is one.
///
/// `surviving` lowers the offsets of a cut after a forced recovery. No gap reaches beyond the start
/// of a replay, because the records there are newer than the replay's retained messages.
pub fn next_gap(
    cuts: &[Cut],
    progress: &Progress,
    surviving: impl Fn(&Offsets) -> Offsets,
) -> Option<Gap> {
    let gap = |cursors: usize, ends: &[i64]| {
        let (partition, offsets) = progress.cursors[cursors].first_gap(ends)?;
        Some(Gap {
            cursors,
            partition,
            offsets,
        })
    };
    for cut in cuts {
        let mut is_passed = true;
        for (index, cursors) in progress.cursors.iter().enumerate() {
            let ends = offsets_of(&cut.ends, &cursors.topic_id);
            let Some(ends) = ends.filter(|ends| gap(index, &ends.offsets).is_some()) else {
                continue;
            };
            let mut ends = surviving(ends).offsets;
            is_passed &= gap(index, &ends).is_none();
            let mut replays = progress.replays.iter();
            if let Some(replay) = replays.find(|it| it.ends.topic_id == cursors.topic_id) {
                for (partition, end) in ends.iter_mut().enumerate() {
                    *end = replay.ends.of(partition).min(*end);
                }
            }
            if let Some(found) = gap(index, &ends) {
                return Some(found);
            }
        }
        if !is_passed {
            break;
        }
    }
    let ends = &progress.replays.first()?.ends;
    let mut all = progress.cursors.iter();
    gap(
        all.position(|cursors| cursors.topic_id == ends.topic_id)?,
        &ends.offsets,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::state::Replay;

    fn offsets(topic: u8, offsets: &[i64]) -> Offsets {
        Offsets {
            topic_id: vec![topic],
            offsets: offsets.to_vec(),
            ..Offsets::default()
        }
    }

    fn cut(ends: Vec<Offsets>) -> Cut {
        Cut {
            ends,
            ..Cut::default()
        }
    }

    /// Moves the cursors over every gap, and returns the topic, the partition and the offsets of
    /// each.
    fn gaps(cuts: &[Cut], progress: &mut Progress) -> Vec<(usize, usize, Range<i64>)> {
        let mut all = Vec::new();
        while let Some(gap) = next_gap(cuts, progress, Offsets::clone) {
            let cursors = &mut progress.cursors[gap.cursors].offsets;
            cursors.resize(cursors.len().max(gap.partition + 1), 0);
            cursors[gap.partition] = gap.offsets.end;
            all.push((gap.cursors, gap.partition, gap.offsets));
        }
        all
    }

    #[test]
    fn all_topics_reach_a_cut_before_any_passes_it() {
        let cuts = [
            cut(vec![offsets(0, &[5, 0]), offsets(1, &[2])]),
            cut(vec![offsets(0, &[6, 3]), offsets(2, &[9])]),
        ];
        let mut progress = Progress {
            cursors: vec![offsets(0, &[1]), offsets(1, &[0])],
            ..Progress::default()
        };
        assert_eq!(next_gap(&cuts, &progress, |_| Offsets::default()), None);
        let expected = [(0, 0, 1..5), (1, 0, 0..2), (0, 0, 5..6), (0, 1, 0..3)];
        assert_eq!(gaps(&cuts, &mut progress), expected);
    }

    #[test]
    fn retained_messages_follow_the_backlog_and_precede_later_records() {
        let cuts = [cut(vec![offsets(0, &[3])]), cut(vec![offsets(0, &[9])])];
        let replay = Replay {
            ends: offsets(0, &[5]),
            ..Replay::default()
        };
        let mut progress = Progress {
            cursors: vec![offsets(0, &[1])],
            replays: vec![replay],
            ..Progress::default()
        };
        assert_eq!(gaps(&[], &mut progress.clone()), [(0, 0, 1..5)]);
        assert_eq!(gaps(&cuts, &mut progress), [(0, 0, 1..3), (0, 0, 3..5)]);
        progress.replays.clear();
        assert_eq!(gaps(&cuts, &mut progress), [(0, 0, 5..9)]);
    }
}
