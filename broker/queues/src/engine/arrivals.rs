//! Estimates when records were appended, for a topic whose producers choose the timestamps. A
//! backfill would otherwise expire as soon as it arrives.
//!
//! The leader divides the time into periods, and replicates the first offset of each. An estimate
//! is never earlier than the append, unless the partition had no leader in between.

use std::collections::BTreeMap;
use tidelog_storage::log::NamedRecord;

/// The first byte of the key of a replicated period. The period's first offset follows.
const ARRIVAL: u8 = 5;
/// The number of periods in one time to live. A message may expire late by one period.
const PERIODS: u64 = 16;
const PERIOD_MIN_MS: u64 = 1000;
/// A timestamp may precede its period by this much, and still count as the time of the append.
const TRANSIT_MS: i64 = 10_000;
/// The placeholder for the end of a period that begins with the next record.
const PENDING: i64 = 0;

#[derive(Debug, Default)]
pub struct Arrivals {
    ttl_ms: u64,
    /// The end of each period, by its first offset.
    periods: BTreeMap<i64, i64>,
    /// The records before this offset are known to belong to their periods.
    seen: i64,
    /// The changes that have not been replicated yet.
    pub changes: Vec<NamedRecord>,
}

impl Arrivals {
    pub fn restore(records: &BTreeMap<Vec<u8>, Vec<u8>>, start: i64) -> Arrivals {
        let number = |bytes: &[u8]| Some(i64::from_be_bytes(bytes.try_into().ok()?));
        let own = records.range(vec![ARRIVAL]..vec![ARRIVAL + 1]);
        let periods = own.filter_map(|(key, value)| number(&key[1..]).zip(number(value)));
        Arrivals {
            periods: periods.collect(),
            seen: start,
            ..Arrivals::default()
        }
    }

    fn period_ms(&self) -> i64 {
        (self.ttl_ms / PERIODS).max(PERIOD_MIN_MS) as i64
    }

    /// Notes that the log now ends at `end`. Without a time to live, nothing is kept.
    pub fn observe(&mut self, end: i64, now_ms: i64, ttl_ms: Option<u64>) {
        let Some(ttl_ms) = ttl_ms else {
            while let Some((first, _)) = self.periods.first_key_value() {
                self.set(*first, None);
            }
            return;
        };
        self.ttl_ms = ttl_ms;
        let next_period = match self.periods.last_key_value() {
            None => Some(end),
            Some((first, &PENDING)) => Some(*first).filter(|first| *first < end),
            Some((first, until_ms)) => (*until_ms < now_ms).then(|| self.seen.max(first + 1)),
        };
        if let Some(first) = next_period {
            let until_ms = now_ms.saturating_add(self.period_ms());
            self.set(first, Some(if first < end { until_ms } else { PENDING }));
        }
        self.seen = end;
        while self.periods.len() > 1
            && let Some((first, until_ms)) = self.periods.first_key_value()
            && until_ms.saturating_add_unsigned(ttl_ms) < now_ms
        {
            self.set(*first, None);
        }
    }

    /// Estimates the append time of a record. The estimate is the record's timestamp if that is
    /// plausible, and otherwise the end of its period.
    pub fn appended_ms(&self, offset: i64, timestamp_ms: i64) -> i64 {
        match self.periods.range(..=offset).next_back() {
            Some((_, until_ms)) if timestamp_ms < until_ms - self.period_ms() - TRANSIT_MS => {
                *until_ms
            }
            _ => timestamp_ms,
        }
    }

    fn set(&mut self, first: i64, until_ms: Option<i64>) {
        match until_ms {
            Some(ms) => self.periods.insert(first, ms),
            None => self.periods.remove(&first),
        };
        self.changes.push(NamedRecord {
            key: [&[ARRIVAL][..], &first.to_be_bytes()].concat(),
            value: until_ms.map(|ms| ms.to_be_bytes().to_vec()),
        });
    }
}
