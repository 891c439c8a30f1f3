//! The term of each log entry.

use super::types::LogId;

/// The terms of a log's entries, run-length encoded, as far back as they are known.
#[derive(Debug, Clone, Default, Hash)]
pub struct Terms {
    /// `(first index, term)`, in order.
    runs: Vec<(u64, u64)>,
    end: u64,
}

impl Terms {
    /// The terms of a log that is purged up to `purged`, whose own term is kept, followed by
    /// `entries`.
    pub fn new(purged: Option<LogId>, entries: impl Iterator<Item = LogId>) -> Terms {
        let mut terms = Terms::default();
        purged
            .into_iter()
            .chain(entries)
            .for_each(|id| terms.push(id));
        terms
    }

    /// One past the last index.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The lowest index whose term is known; 0 for an empty log.
    pub fn first_index(&self) -> u64 {
        self.runs.first().map_or(0, |(first, _)| *first)
    }

    pub fn last(&self) -> Option<LogId> {
        let (_, term) = *self.runs.last()?;
        let index = self.end - 1;
        Some(LogId { term, index })
    }

    /// The term of an entry; `None` if it does not exist or is purged.
    pub fn at(&self, index: u64) -> Option<u64> {
        if index >= self.end {
            return None;
        }
        let run = self.runs.partition_point(|(first, _)| *first <= index);
        Some(self.runs[run.checked_sub(1)?].1)
    }

    /// The entry before `end`; `None` if its term is unknown.
    pub fn before(&self, end: u64) -> Option<LogId> {
        let index = end.checked_sub(1)?;
        let term = self.at(index)?;
        Some(LogId { term, index })
    }

    pub fn push(&mut self, id: LogId) {
        debug_assert!(self.runs.is_empty() || id.index == self.end, "no gaps");
        if self.runs.last().is_none_or(|(_, term)| *term != id.term) {
            self.runs.push((id.index, id.term));
        }
        self.end = id.index + 1;
    }

    /// Removes the entries from `end` on.
    pub fn truncate(&mut self, end: u64) {
        self.end = self.end.min(end);
        while self.runs.pop_if(|(first, _)| *first >= end).is_some() {}
    }

    /// Drops the entries before `index`.
    pub fn purge_before(&mut self, index: u64) {
        let index = index.min(self.end.saturating_sub(1));
        let run = self.runs.partition_point(|(first, _)| *first <= index);
        if let Some(run) = run.checked_sub(1) {
            self.runs.drain(..run);
            self.runs[0].0 = index;
        }
    }

    /// Drops all entries and restarts with `id`.
    pub fn reset_to(&mut self, id: LogId) {
        self.runs.clear();
        self.push(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Debug, Clone)]
    enum Step {
        Push { later_term: bool },
        Truncate(prop::sample::Index),
        Purge(prop::sample::Index),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => any::<bool>().prop_map(|later_term| Step::Push { later_term }),
            1 => any::<prop::sample::Index>().prop_map(Step::Truncate),
            1 => any::<prop::sample::Index>().prop_map(Step::Purge),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        /// Compares against a plain list of terms.
        #[test]
        fn terms_are_those_of_the_entries(steps in prop::collection::vec(step(), 0..60)) {
            let mut terms = Terms::default();
            let (mut model, mut first, mut term) = (Vec::new(), 0, 1);
            for step in steps {
                match step {
                    Step::Push { later_term } => {
                        term += u64::from(later_term);
                        terms.push(LogId { term, index: model.len() as u64 });
                        model.push(term);
                    }
                    Step::Truncate(at) if !model.is_empty() => {
                        // Purged entries are committed, and never truncated.
                        let end = first + 1 + at.index(model.len() - first);
                        model.truncate(end);
                        terms.truncate(end as u64);
                    }
                    Step::Purge(at) if !model.is_empty() => {
                        first = first.max(at.index(model.len()));
                        terms.purge_before(first as u64);
                    }
                    _ => {}
                }
                prop_assert_eq!(terms.end(), model.len() as u64);
                for index in 0..model.len() + 2 {
                    let known = model.get(index).copied().filter(|_| index >= first);
                    prop_assert_eq!(terms.at(index as u64), known, "index {}", index);
                }
                let last = model.last().map(|t| LogId { term: *t, index: model.len() as u64 - 1 });
                prop_assert_eq!(terms.last(), last);
            }
        }
    }
}
