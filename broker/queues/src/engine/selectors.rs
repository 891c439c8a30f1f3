//! Finds messages for the consumers that have a selector of their own, or that must skip the
//! [message groups](super::groups) of other consumers.
//!
//! Each selector examines the read-ahead once, and looks again only at the messages that become
//! deliverable behind it. The selectors of a partition share a part of each iteration, so that a
//! costly one delays no other consumer.

use super::{Engine, FILTER_WORK, ITERATION_WORK};
use crate::index::Rank;
use crate::source::Source;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_broker_cluster::rpc::DeliveredRecord;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::Filter;
use tidelog_messaging::record::decode;

/// The number of matches at which a selector stops searching. Priorities apply only among these
/// matches.
const MATCHES_MAX: usize = 1024;
/// The most messages that a selector remembers to examine again. With more, it moves its position
/// back instead.
const REVISITS_MAX: usize = 4096;
/// The pause between the iterations of a selector that is behind.
const PAUSE_MS: i64 = 1;
/// The limits for evaluating selectors inline. Beyond them, the thread's other tasks move to
/// another thread. Each selector evaluates at least one message in an iteration, and may read all
/// its properties once for each name.
const INLINE_SELECTORS_MAX: usize = 64;
const INLINE_READ_BYTES_MAX: usize = 256 << 10;
/// The length of filter text that counts as one pass over the properties.
const PASS_TEXT_BYTES: usize = 32;

/// Returns whether the record matches, and the work of finding that out.
pub(super) fn evaluate(filter: &Filter, fields: Bytes) -> (bool, usize) {
    let passes = filter.text().len().div_ceil(PASS_TEXT_BYTES).max(1);
    let bytes = fields.len();
    let evaluate = || {
        let message = decode(fields);
        let read_bytes = passes * bytes.saturating_sub(message.body.len());
        (filter.matches(&message), FILTER_WORK + read_bytes / 64)
    };
    match passes * bytes <= INLINE_READ_BYTES_MAX {
        true => evaluate(),
        false => blocking(evaluate),
    }
}

#[derive(Debug)]
struct Selector {
    /// The consumer's filter. `None` matches every message.
    filter: Option<Filter>,
    /// The position of the search. The deliverable messages before this offset are in one of the
    /// sets, or do not match.
    position: i64,
    revisits: BTreeSet<i64>,
    matches: BTreeSet<Rank>,
    work_left: usize,
}

#[derive(Debug, Default)]
pub(super) struct Selectors(BTreeMap<Arc<str>, Selector>);

impl Selectors {
    /// Adds the selector of a consumer. A consumer that attaches again keeps its progress.
    pub fn add(&mut self, holder: &Arc<str>, filter: Option<Filter>) {
        self.0.entry(holder.clone()).or_insert(Selector {
            filter,
            position: 0,
            revisits: BTreeSet::new(),
            matches: BTreeSet::new(),
            work_left: ITERATION_WORK / 8,
        });
    }

    pub fn remove(&mut self, holder: &str) {
        self.0.remove(holder);
    }

    pub fn contains(&self, holder: &str) -> bool {
        self.0.contains_key(holder)
    }

    /// Returns whether the consumer's selector has used up its work for the iteration, and may have
    /// missed a message.
    pub fn is_behind(&self, holder: &str) -> bool {
        self.0.get(holder).is_some_and(|s| s.work_left == 0)
    }

    pub fn begin_iteration(&mut self) {
        let share = ITERATION_WORK / self.0.len().max(1) + FILTER_WORK + 2;
        self.0.values_mut().for_each(|s| s.work_left = share);
    }

    /// Restarts all selectors, because the index is new.
    pub fn restart(&mut self) {
        for selector in self.0.values_mut() {
            selector.position = 0;
            selector.revisits.clear();
            selector.matches.clear();
        }
    }
}

impl<S: Source> Engine<S> {
    pub(super) fn next_selection_ms(&self) -> Option<i64> {
        let is_behind = self.selectors.0.values().any(|s| s.work_left == 0);
        is_behind.then_some(self.now_ms + PAUSE_MS)
    }

    /// Advances all selectors, also those whose consumers have no credit.
    pub(super) fn advance_selectors(&mut self) {
        self.distribute_arrivals();
        let holders = Vec::from_iter(self.selectors.0.keys().cloned());
        let is_behind = |selector: &&Selector| {
            let has_unseen = self.index.first_from(selector.position).is_some();
            selector.work_left > 0 && (has_unseen || !selector.revisits.is_empty())
        };
        let behind = self.selectors.0.values().filter(is_behind).count();
        let mut advance = || holders.iter().for_each(|holder| self.advance(holder));
        match behind <= INLINE_SELECTORS_MAX {
            true => advance(),
            false => blocking(advance),
        }
    }

    /// Leases the next message that matches the consumer's selector.
    pub(super) fn lease_selected(
        &mut self,
        holder: &Arc<str>,
        lease_ms: Option<u64>,
    ) -> Option<DeliveredRecord> {
        while self.may_lease() {
            self.advance(holder);
            let selector = self.selectors.0.get_mut(holder)?;
            let rank = *selector.matches.first()?;
            let group = self.index.get(rank.2).and_then(|entry| entry.group);
            if !self.index.is_deliverable(rank) || !self.groups.admits(holder, group) {
                selector.matches.pop_first();
            } else if let Some(record) = self.lease_at(rank.2, holder, lease_ms) {
                return Some(record);
            }
        }
        None
    }

    fn distribute_arrivals(&mut self) {
        for offset in self.index.take_arrivals(!self.selectors.0.is_empty()) {
            let Some(entry) = self.index.get(offset) else {
                continue;
            };
            for selector in self
                .selectors
                .0
                .values_mut()
                .filter(|s| offset < s.position)
            {
                // Annotations may have changed the message's properties.
                selector.matches.remove(&entry.rank(offset));
                selector.revisits.insert(offset);
                if selector.revisits.len() > REVISITS_MAX {
                    selector.position = selector.revisits.pop_first().unwrap_or(offset);
                    selector.revisits.clear();
                    selector.matches.clear();
                }
            }
        }
    }

    fn advance(&mut self, holder: &str) {
        self.index_ahead();
        self.distribute_arrivals();
        let Some((holder, mut selector)) = self.selectors.0.remove_entry(holder) else {
            return;
        };
        let work_of_others = self.work_left;
        while selector.work_left > 0 {
            let has_room = selector.matches.len() < MATCHES_MAX;
            let unseen = self
                .index
                .first_from(selector.position)
                .filter(|_| has_room);
            let Some(offset) = selector
                .revisits
                .first()
                .copied()
                .or(unseen.map(|(at, _)| at))
            else {
                break;
            };
            self.evaluate(&holder, &mut selector, offset);
            if self.is_unreadable {
                break;
            }
            selector.revisits.remove(&offset);
            selector.position = selector.position.max(offset + 1);
        }
        self.work_left = work_of_others;
        self.selectors.0.insert(holder, selector);
    }

    fn evaluate(&mut self, holder: &str, selector: &mut Selector, offset: i64) {
        let entry = self.index.get(offset);
        let entry = entry.filter(|entry| self.groups.admits(holder, entry.group));
        let rank = entry.map(|entry| entry.rank(offset));
        let mut work = 1;
        if let Some(rank) = rank.filter(|rank| self.index.is_deliverable(*rank)) {
            let (matches, spent) = match &selector.filter {
                Some(filter) => (self.read_record(offset))
                    .map_or((false, 0), |record| evaluate(filter, record.fields)),
                None => (true, 0),
            };
            work += spent;
            if matches {
                selector.matches.insert(rank);
            }
        }
        selector.work_left = selector.work_left.saturating_sub(work);
    }
}
