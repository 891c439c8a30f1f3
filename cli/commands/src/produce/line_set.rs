//! A set of input line numbers.

use std::fmt;
use std::iter::once;
use std::ops::Range;
use std::str::FromStr;

/// Line numbers from 1, as ascending, non-adjacent ranges. Parsed and displayed in the syntax of
/// `cut`: `6,8-10,12-`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LineSet(Vec<Range<u64>>);

impl LineSet {
    /// All lines from `line` on.
    pub fn from(line: u64) -> LineSet {
        LineSet(once(line..u64::MAX).collect())
    }

    pub fn first(&self) -> Option<u64> {
        self.0.first().map(|range| range.start)
    }

    /// The number of ranges.
    pub fn range_count(&self) -> usize {
        self.0.len()
    }

    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    pub fn contains(&self, line: u64) -> bool {
        let at = self.0.partition_point(|range| range.end <= line);
        self.0.get(at).is_some_and(|range| range.contains(&line))
    }

    /// Whether the set has no line after `line`.
    pub fn ends_at(&self, line: u64) -> bool {
        self.0.last().is_none_or(|last| last.end <= line + 1)
    }

    pub fn insert(&mut self, lines: Range<u64>) {
        // Merge with overlapping and adjacent ranges.
        let from = self.0.partition_point(|range| range.end < lines.start);
        let to = self.0.partition_point(|range| range.start <= lines.end);
        let touched = self.0.get(from..to).unwrap_or_default();
        let start = touched
            .first()
            .map_or(lines.start, |f| f.start.min(lines.start));
        let end = touched.last().map_or(lines.end, |l| l.end.max(lines.end));
        self.0.splice(from..to.max(from), once(start..end));
    }

    pub fn without(&self, others: &LineSet) -> LineSet {
        let mut left = Vec::new();
        for range in &self.0 {
            let mut start = range.start;
            for other in &others.0 {
                if other.end <= start || range.end <= other.start {
                    continue;
                }
                if start < other.start {
                    left.push(start..other.start);
                }
                start = other.end;
            }
            if start < range.end {
                left.push(start..range.end);
            }
        }
        LineSet(left)
    }
}

impl FromStr for LineSet {
    type Err = String;

    fn from_str(text: &str) -> Result<LineSet, String> {
        let wrong = || "expected line numbers from 1 or ranges, such as 6,8-10,12-".to_owned();
        let number = |text: &str| text.parse().ok().filter(|&n: &u64| n > 0 && n < u64::MAX);
        let mut set = LineSet::default();
        for piece in text.split(',') {
            let (start, end) = match piece.split_once('-') {
                None => (number(piece), number(piece)),
                Some((start, "")) => (number(start), Some(u64::MAX - 1)),
                Some((start, end)) => (number(start), number(end)),
            };
            match (start, end) {
                (Some(start), Some(end)) if start <= end => set.insert(start..end + 1),
                _ => return Err(wrong()),
            }
        }
        Ok(set)
    }
}

impl fmt::Display for LineSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, &Range { start, end }) in self.0.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            match end {
                u64::MAX => write!(f, "{comma}{start}-")?,
                _ if end == start + 1 => write!(f, "{comma}{start}")?,
                _ => write!(f, "{comma}{start}-{}", end - 1)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn set(text: &str) -> LineSet {
        text.parse().unwrap()
    }

    #[test]
    fn line_sets_use_the_syntax_of_cut() {
        for (text, shown) in [
            ("6", "6"),
            ("8-,6", "6,8-"),
            ("1-3,4,9-12,11-20", "1-4,9-20"),
            ("5-5", "5"),
        ] {
            assert_eq!(set(text).to_string(), shown);
        }
        for wrong in [
            "",
            "0",
            "-",
            "-3",
            "3-1",
            "1,,2",
            "a",
            "1-2-3",
            "18446744073709551615",
        ] {
            wrong.parse::<LineSet>().unwrap_err();
        }
        assert!(set("6,8-10").ends_at(10) && !set("6,8-10").ends_at(9));
        assert!(!set("6-").ends_at(u64::MAX - 2));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]

        #[test]
        fn line_sets_match_a_naive_set(
            some in prop::collection::vec((1_u64..40, 1_u64..6), 0..10),
            others in prop::collection::vec((1_u64..40, 1_u64..6), 0..10),
        ) {
            let build = |ranges: &[(u64, u64)]| {
                let (mut set, mut naive) = (LineSet::default(), BTreeSet::new());
                for &(start, count) in ranges {
                    set.insert(start..start + count);
                    naive.extend(start..start + count);
                }
                (set, naive)
            };
            let ((some, naive), (others, naive_others)) = (build(&some), build(&others));
            let left = some.without(&others);
            let naive_left: BTreeSet<_> = naive.difference(&naive_others).copied().collect();
            for (set, naive) in [(&some, &naive), (&left, &naive_left)] {
                let lines: Vec<u64> = (0..60).filter(|&line| set.contains(line)).collect();
                prop_assert_eq!(&lines, &naive.iter().copied().collect::<Vec<_>>());
                prop_assert_eq!(set.count(), naive.len() as u64);
                prop_assert_eq!(set.first(), naive.first().copied());
                if !lines.is_empty() {
                    prop_assert_eq!(&set.to_string().parse::<LineSet>().unwrap(), set);
                }
                prop_assert!(set.0.windows(2).all(|pair| pair[0].end < pair[1].start));
            }
        }
    }
}
