//! The share session with one leader: chooses the next request and applies its response.
//!
//! A session is a sequence of requests numbered by epoch, sent one at a time. The member's locks at
//! that leader are lost when the session ends.

use super::exchange::{Ask, CLOSE, Done, Fetch, Told};
use super::job::{Book, Job};
use super::ledger::{Lot, Place};
use crate::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum fetch wait while records are acquired. A leader responds in order, so
/// acknowledgements would otherwise queue behind an empty long poll.
const WAIT_WITH_RECORDS_IN_HAND: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Session {
    pub book: Arc<Book>,
    /// The partitions to read from this leader, with their topic names.
    pub wanted: BTreeMap<Place, Arc<str>>,
    /// The partitions that the leader has in the session.
    known: BTreeSet<Place>,
    /// The epoch of the next request; 0 opens a session.
    epoch: i32,
    /// When the in-flight request was sent, if there is one.
    pub busy: Option<Instant>,
    /// Whether the in-flight request is overdue.
    pub late: bool,
}

/// The parameters of the next fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wish {
    pub records: usize,
    pub strict: bool,
    pub wait: Duration,
    /// Whether the consumer is closing.
    pub closing: bool,
}

/// The effects of a completed request.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub jobs: Vec<Job>,
    /// The partitions that failed at this leader.
    pub troubles: Vec<(Place, Error)>,
    /// The errors of undecodable records.
    pub damages: Vec<Error>,
    /// The error of the request as a whole.
    pub failure: Option<Error>,
}

impl Session {
    pub(super) fn new(book: Arc<Book>) -> Session {
        Session {
            book,
            wanted: BTreeMap::new(),
            known: BTreeSet::new(),
            epoch: 0,
            busy: None,
            late: false,
        }
    }

    /// Whether the session is closed and no longer needed.
    pub(super) fn is_over(&self) -> bool {
        self.busy.is_none() && self.epoch == 0 && self.wanted.is_empty()
    }

    /// Returns the next request and its epoch, if there is anything to fetch or acknowledge.
    pub(super) fn next(&mut self, wish: Wish, now: Instant) -> Option<(i32, Ask, Lot)> {
        if self.busy.is_some() {
            return None;
        }
        let next = self.choose(wish)?;
        self.busy = Some(now);
        self.late = false;
        Some(next)
    }

    fn choose(&mut self, wish: Wish) -> Option<(i32, Ask, Lot)> {
        let mut ledger = self.book.ledger.lock();
        let fetches = wish.records > 0 && !self.wanted.is_empty();
        let is_open = self.epoch > 0;
        if is_open {
            let renewals = ledger.take(true);
            if !renewals.is_empty() {
                return Some((self.epoch, Ask::Renew, renewals));
            }
            // In a fetch, such an acknowledgement would add its partition to the session.
            let alone = ledger.has_words_beside(|place| self.wanted.contains_key(place));
            if alone || (!fetches && ledger.has_words()) {
                let lot = ledger.take(false);
                if !lot.is_empty() {
                    return Some((self.epoch, Ask::Acknowledge, lot));
                }
            }
            if self.wanted.is_empty() && (wish.closing || !ledger.holds_any()) {
                return Some((CLOSE, Ask::Close, Lot::new()));
            }
        }
        if !fetches {
            return None;
        }
        let wanted: BTreeSet<Place> = self.wanted.keys().copied().collect();
        let fetch = Fetch {
            added: wanted.difference(&self.known).copied().collect(),
            forgotten: self.known.difference(&wanted).copied().collect(),
            places: self.wanted.clone(),
            records: wish.records,
            strict: wish.strict,
            wait: if ledger.holds_any() {
                wish.wait.min(WAIT_WITH_RECORDS_IN_HAND)
            } else {
                wish.wait
            },
        };
        let lot = if is_open {
            ledger.take(false)
        } else {
            Lot::new()
        };
        Some((self.epoch, Ask::Fetch(fetch), lot))
    }

    /// Applies the response to the in-flight request.
    pub(super) fn done(&mut self, done: Done, now: Instant) -> Outcome {
        self.busy = None;
        let is_close = matches!(done.ask, Ask::Close);
        match done.told {
            // The request was not sent, because the broker is too old for it.
            Err(error @ (Error::Config { .. } | Error::Unsupported { .. })) => {
                self.refuse(done.lot, &error, now);
                Outcome {
                    failure: (!matches!(done.ask, Ask::Renew)).then_some(error),
                    ..Outcome::default()
                }
            }
            Err(error) => {
                self.end(done.lot, &error.to_string());
                Outcome {
                    // An error does not matter when the session is being closed anyway.
                    failure: (!is_close).then_some(error),
                    ..Outcome::default()
                }
            }
            Ok(_) if is_close => {
                self.end(done.lot, "the session was closed");
                Outcome::default()
            }
            Ok(told) => {
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
                if let Ask::Fetch(fetch) = &done.ask {
                    self.known = fetch.places.keys().copied().collect();
                }
                self.take(told, done.lot, &done.ask, now)
            }
        }
    }

    fn refuse(&mut self, lot: Lot, error: &Error, now: Instant) {
        let mut ledger = self.book.ledger.lock();
        ledger.stop_renewing(error);
        let mut unheard = Vec::new();
        for (place, said) in lot {
            unheard.extend(ledger.settle(place, said, Err(error.clone()), now));
        }
        drop(ledger);
        self.book.hook.tell(unheard);
    }

    /// Ends the session and drops its locks. The next request opens a new one.
    fn end(&mut self, lot: Lot, reason: &str) {
        let mut ledger = self.book.ledger.lock();
        let mut unheard = ledger.settle_lost(lot, reason);
        unheard.extend(ledger.end(reason));
        drop(ledger);
        self.book.hook.tell(unheard);
        self.book = Arc::new(self.book.renewed());
        self.epoch = 0;
        self.known.clear();
    }

    fn take(&mut self, mut told: Told, lot: Lot, ask: &Ask, now: Instant) -> Outcome {
        let mut outcome = Outcome::default();
        let mut unheard = Vec::new();
        let mut ledger = self.book.ledger.lock();
        ledger.set_lock(told.lock);
        for (place, said) in lot {
            let result = told.refused.remove(&place).map_or(Ok(()), Err);
            unheard.extend(ledger.settle(place, said, result, now));
        }
        let names = match ask {
            Ask::Fetch(fetch) => Some(&fetch.places),
            Ask::Acknowledge | Ask::Renew | Ask::Close => None,
        };
        for (place, handed) in told.handed {
            let handed: Result<_> = handed;
            let (handed, name) = match (handed, names.and_then(|names| names.get(&place))) {
                (Ok(handed), Some(name)) => (handed, name),
                (Ok(_), None) => continue,
                (Err(error), _) => {
                    unheard.extend(ledger.lose(place, &error.to_string()));
                    outcome.troubles.push((place, error));
                    continue;
                }
            };
            outcome.damages.extend(handed.error);
            for (range, word) in handed.others {
                ledger.say_unasked(place, range, word);
            }
            for (record, deliveries) in handed.records {
                let offset = record.offset;
                let ticket = ledger.acquire(name, place, offset, now);
                let entry = (place, offset, ticket);
                let job = Job::new(record, deliveries, self.book.clone(), entry);
                outcome.jobs.push(job);
            }
        }
        drop(ledger);
        self.book.hook.tell(unheard);
        outcome
    }
}
