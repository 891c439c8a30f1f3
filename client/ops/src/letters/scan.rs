//! Reads the selected dead letters that have not been redriven yet, one partition at a time.

use super::done::Done;
use super::letter::Letter;
use crate::position::Position;
use crate::reader::Reach;
use crate::{Offsets, position};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use tidelog_client::{Admin, Consumer, Fetched, Isolation, Result, StartPosition, TopicPartition};

/// A predicate on a dead letter and its own partition and offset.
pub type Fits = dyn Fn(&TopicPartition, i64, &Letter) -> bool + Send + Sync;

/// Selects dead letters.
pub struct Choice {
    pub fits: Box<Fits>,
    /// Only dead letters at or after this position.
    pub since: Option<Position>,
    /// Only dead letters before this position.
    pub until: Option<Position>,
    /// Only dead letters within these offset ranges.
    pub within: Option<Stretch>,
    /// The maximum number of dead letters.
    pub max: Option<u64>,
}

/// A chunk of one partition's dead letters, in offset order.
pub struct Portion {
    pub place: TopicPartition,
    /// The dead letters, each with its own offset.
    pub letters: Vec<(i64, Letter)>,
    /// Offsets that never need to be scanned again: duplicate dead letters and offsets without a
    /// record.
    pub idle: Vec<Range<i64>>,
}

/// A record's offset and its [origin](Letter::origin).
type RecordId = (i64, Option<u64>);

/// A single pass over the selected offset ranges.
pub struct Scan<'a> {
    choice: &'a Choice,
    consumer: Consumer,
    done: BTreeMap<TopicPartition, Done>,
    /// The ranges left to read, with the current partition last.
    left: Vec<(TopicPartition, Range<i64>)>,
    is_assigned: bool,
    /// Used to skip duplicates, which a broker may write if it fails midway.
    seen: HashMap<(Option<String>, TopicPartition), HashSet<RecordId>>,
    taken: u64,
    /// Where the scan stopped, if it reached the maximum count in the middle of a fetch.
    stopped: Option<(TopicPartition, i64)>,
}

/// The offset ranges to scan. Later dead letters are left for another run.
pub type Stretch = BTreeMap<TopicPartition, Range<i64>>;

async fn consumer(reach: &Reach) -> Result<Consumer> {
    reach.consumer(Isolation::ReadCommitted).await
}

impl Choice {
    /// Computes the offset ranges that may contain selected dead letters. Offsets below each log
    /// start offset are added to the checkpoints.
    pub(super) async fn stretch(
        &self,
        admin: &Admin,
        done: &mut BTreeMap<TopicPartition, Done>,
    ) -> Result<Stretch> {
        let places: Vec<TopicPartition> = done.keys().cloned().collect();
        let earliest = Position::At(StartPosition::Earliest);
        let mut starts = position::find_committed(admin, &places, earliest).await?;
        let latest = Position::At(StartPosition::Latest);
        let mut ends = position::find_committed(admin, &places, latest).await?;
        for (place, done) in &mut *done {
            done.insert(0..starts.get(place).copied().unwrap_or(0));
        }
        if let Some(since) = self.since {
            for (place, since) in position::find_committed(admin, &places, since).await? {
                let start = starts.entry(place).or_default();
                *start = since.max(*start);
            }
        }
        if let Some(until) = self.until {
            for (place, until) in position::find_committed(admin, &places, until).await? {
                let end = ends.entry(place).or_default();
                *end = until.min(*end);
            }
        }
        Ok(self.between(&starts, &ends, done))
    }

    fn between(
        &self,
        starts: &Offsets,
        ends: &Offsets,
        done: &BTreeMap<TopicPartition, Done>,
    ) -> Stretch {
        let ranges = done.iter().filter_map(|(place, done)| {
            let mut start = starts.get(place).copied().unwrap_or(0).max(done.next());
            let mut end = ends.get(place).copied().unwrap_or(0);
            if let Some(within) = &self.within {
                let within = within.get(place)?;
                (start, end) = (start.max(within.start), end.min(within.end));
            }
            (start < end).then(|| (place.clone(), start..end))
        });
        ranges.collect()
    }
}

impl<'a> Scan<'a> {
    pub(super) async fn begin(
        reach: &Reach,
        choice: &'a Choice,
        stretch: &Stretch,
        done: &BTreeMap<TopicPartition, Done>,
    ) -> Result<Scan<'a>> {
        let ranges = stretch.iter().rev();
        Ok(Scan {
            left: ranges
                .map(|(place, range)| (place.clone(), range.clone()))
                .collect(),
            done: done.clone(),
            consumer: consumer(reach).await?,
            choice,
            is_assigned: false,
            seen: HashMap::new(),
            taken: 0,
            stopped: None,
        })
    }

    fn is_enough(&self) -> bool {
        self.choice.max.is_some_and(|max| self.taken >= max)
    }

    /// Returns the next chunk of dead letters, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the dead letters cannot be read.
    pub async fn next(&mut self) -> Result<Option<Portion>> {
        if self.is_enough() {
            return Ok(None);
        }
        let Some((place, range)) = self.left.last_mut() else {
            return Ok(None);
        };
        if !self.is_assigned {
            let start = StartPosition::Offset(range.start);
            let partition = (place.topic.clone(), place.partition, start);
            self.consumer.assign([partition]).await?;
            self.is_assigned = true;
        }
        let fetched = self.consumer.next().await?;
        let (place, range) = (place.clone(), range.clone());
        if fetched.next_offset >= range.end {
            self.left.pop();
            self.is_assigned = false;
        } else if let Some((_, range)) = self.left.last_mut() {
            range.start = fetched.next_offset;
        }
        Ok(Some(self.choose(place, range, fetched)))
    }

    /// Returns where another scan should resume, or `None` if everything was scanned.
    #[must_use]
    pub fn rest(&self) -> Option<(TopicPartition, i64)> {
        let next = self.left.last();
        let next = next.map(|(place, range)| (place.clone(), range.start));
        self.stopped.clone().or(next)
    }

    fn choose(&mut self, place: TopicPartition, range: Range<i64>, fetched: Fetched) -> Portion {
        let mut portion = Portion {
            letters: Vec::new(),
            idle: Vec::new(),
            place,
        };
        let mut next = range.start;
        for record in &fetched.records {
            if record.offset >= range.end {
                return portion;
            }
            if self.is_enough() {
                self.stopped = Some((portion.place.clone(), record.offset));
                return portion;
            }
            portion.idle.push(next..record.offset);
            next = record.offset + 1;
            let done = self.done.get(&portion.place);
            if done.is_some_and(|done| done.contains(record.offset)) {
                continue;
            }
            let fits = |letter: &Letter| (self.choice.fits)(&portion.place, record.offset, letter);
            let Some(letter) = Letter::read(record).filter(fits) else {
                continue;
            };
            let of = (letter.group.clone(), letter.place.clone());
            let id = (letter.offset, letter.origin());
            if self.seen.entry(of).or_default().insert(id) {
                self.taken += 1;
                portion.letters.push((record.offset, letter));
            } else {
                portion.idle.push(record.offset..next);
            }
        }
        portion.idle.push(next..fetched.next_offset.min(range.end));
        portion
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_looked_for_where_some_may_be_left() {
        let place = |partition| TopicPartition::new("dlq.jobs", partition);
        let mut done = BTreeMap::from([0, 1, 2].map(|p| (place(p), Done::default())));
        if let Some(done) = done.get_mut(&place(0)) {
            done.insert(0..4);
        }
        let all = |offset| BTreeMap::from([0, 1, 2].map(|p| (place(p), offset)));
        let mut choice = Choice {
            fits: Box::new(|_, _, _| true),
            since: None,
            until: None,
            within: None,
            max: None,
        };
        let left = choice.between(&all(2), &all(9), &done);
        let expected = [(place(0), 4..9), (place(1), 2..9), (place(2), 2..9)];
        assert_eq!(left, BTreeMap::from(expected));
        choice.within = Some([(place(0), 0..4), (place(1), 7..20)].into());
        let left = choice.between(&all(2), &all(9), &done);
        assert_eq!(left, BTreeMap::from([(place(1), 7..9)]));
    }
}
