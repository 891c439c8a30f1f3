//! A set of offsets, as ranges.

use crate::ids::Offset;
use std::ops::Range;

/// The ranges are sorted and not empty, and no two of them touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetSet(Vec<Range<Offset>>);

impl OffsetSet {
    /// `ranges` must be sorted by their starts.
    pub fn new(ranges: impl IntoIterator<Item = Range<Offset>>) -> OffsetSet {
        let mut merged: Vec<Range<Offset>> = Vec::new();
        for range in ranges.into_iter().filter(|range| !range.is_empty()) {
            match merged.last_mut() {
                Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
                _ => merged.push(range),
            }
        }
        OffsetSet(merged)
    }

    /// The ranges, clipped to `bounds`.
    pub fn within(&self, bounds: Range<Offset>) -> impl Iterator<Item = Range<Offset>> + '_ {
        let Range { start, end } = bounds;
        let first = self.0.partition_point(|range| range.end <= start);
        let clipped = (self.0[first..].iter()).map(move |r| r.start.max(start)..r.end.min(end));
        clipped.take_while(|range| !range.is_empty())
    }

    #[must_use]
    pub fn clipped(&self, bounds: Range<Offset>) -> OffsetSet {
        OffsetSet(self.within(bounds).collect())
    }

    #[must_use]
    pub fn intersection(&self, other: &OffsetSet) -> OffsetSet {
        let parts = self.0.iter().flat_map(|range| other.within(range.clone()));
        OffsetSet(parts.collect())
    }

    /// One past the highest offset, or 0.
    pub fn end(&self) -> Offset {
        self.0.last().map_or(0, |range| range.end)
    }

    pub fn contains(&self, offset: Offset) -> bool {
        self.covers(offset..offset.saturating_add(1))
    }

    /// Whether the set has all offsets of `range`, which must not be empty.
    pub fn covers(&self, range: Range<Offset>) -> bool {
        self.within(range.clone()).next() == Some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(members: &[bool]) -> OffsetSet {
        let offsets = (0..).zip(members).filter(|(_, is_member)| **is_member);
        OffsetSet::new(offsets.map(|(offset, _)| offset..offset + 1))
    }

    proptest! {
        #[test]
        fn agrees_with_a_list_of_members(
            members in prop::collection::vec((prop::bool::weighted(0.8), any::<bool>()), 40),
            (start, end) in (0..40_i64, 0..=40_i64),
        ) {
            let (left, right): (Vec<bool>, Vec<bool>) = members.iter().copied().unzip();
            let both: Vec<bool> = members.iter().map(|(a, b)| *a && *b).collect();
            prop_assert_eq!(of(&left).intersection(&of(&right)), of(&both));
            let inside = (0..).zip(&left).map(|(at, is)| *is && (start..end).contains(&at));
            prop_assert_eq!(of(&left).clipped(start..end), of(&inside.collect::<Vec<_>>()));
            let has_all = start < end && (start..end).all(|at| left[at as usize]);
            prop_assert_eq!(of(&left).covers(start..end), has_all);
        }
    }
}
