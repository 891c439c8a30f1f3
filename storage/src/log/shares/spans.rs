//! A map from offset ranges to values that merges adjacent ranges.

use crate::ids::Offset;
use std::collections::BTreeMap;

/// Values for some offsets, sorted by first offset. Spans never overlap, and adjacent spans have
/// different values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spans<T>(BTreeMap<Offset, (Offset, T)>);

/// The first offset, the last offset and the value of a range.
pub type Span<'a, T> = (Offset, Offset, &'a T);

impl<T> Default for Spans<T> {
    fn default() -> Spans<T> {
        Spans(BTreeMap::new())
    }
}

impl<T: Clone + PartialEq> Spans<T> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Span<'_, T>> {
        self.0.iter().map(span)
    }

    pub fn first(&self) -> Option<Span<'_, T>> {
        self.0.first_key_value().map(span)
    }

    /// Returns the spans from the one that contains or follows `offset`.
    pub fn from(&self, offset: Offset) -> impl Iterator<Item = Span<'_, T>> {
        let before = self.0.range(..offset).next_back();
        let within = before.filter(|(_, (last, _))| *last >= offset);
        within.into_iter().chain(self.0.range(offset..)).map(span)
    }

    /// Returns the spans within `[first, last]`, clipped to that range.
    pub fn within(&self, first: Offset, last: Offset) -> impl Iterator<Item = Span<'_, T>> {
        let spans = self
            .from(first)
            .take_while(move |span| first <= last && span.0 <= last);
        spans.map(move |(from, to, value)| (from.max(first), to.min(last), value))
    }

    /// Overwrites the value of `[first, last]`. `None` clears it.
    pub fn set(&mut self, first: Offset, last: Offset, value: Option<T>) {
        if last < first {
            return;
        }
        self.clear(first, last);
        let Some(value) = value else {
            return;
        };
        let mut end = last;
        if let Some((next_end, next)) = self.0.get(&(last + 1))
            && *next == value
        {
            end = *next_end;
            self.0.remove(&(last + 1));
        }
        if let Some((_, (before_end, before))) = self.0.range_mut(..first).next_back()
            && *before_end + 1 == first
            && *before == value
        {
            *before_end = end;
            return;
        }
        self.0.insert(first, (end, value));
    }

    fn clear(&mut self, first: Offset, last: Offset) {
        if let Some((_, (end, value))) = self.0.range_mut(..first).next_back()
            && *end >= first
        {
            let (rest_end, value) = (std::mem::replace(end, first - 1), value.clone());
            if rest_end > last {
                self.0.insert(last + 1, (rest_end, value));
                return;
            }
        }
        while let Some((&at, _)) = self.0.range(first..=last).next() {
            if let Some((end, value)) = self.0.remove(&at)
                && end > last
            {
                self.0.insert(last + 1, (end, value));
            }
        }
    }

    /// Removes all offsets below `start`.
    pub fn remove_below(&mut self, start: Offset) {
        if let Some((&first, _)) = self.0.first_key_value()
            && first < start
        {
            self.clear(first, start - 1);
        }
    }
}

fn span<'a, T>((first, (last, value)): (&'a Offset, &'a (Offset, T))) -> Span<'a, T> {
    (*first, *last, value)
}
