//! Tracks the records that a member has acquired in one share session, and their pending
//! acknowledgements. This is plain data: the caller supplies the time and performs the I/O.

use super::words::{Answer, Queue, Said, Word};
use crate::error::{Error, ErrorCode, Result};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// A topic ID and a partition index.
pub(super) type Place = (Uuid, i32);

/// The number of rejected renewals after which the group is assumed to forbid them.
const REFUSALS_MAX: u32 = 3;

/// The acknowledgements of one request. A leader applies those of a partition atomically.
pub(super) type Lot = BTreeMap<Place, Vec<Said>>;

/// How a record's acquisition lock is managed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Care {
    /// The application renews the lock, if at all.
    Holder,
    /// The lock is renewed automatically.
    Ledger,
    /// The lock is renewed automatically until this time, when the record is released.
    Until(Instant),
}

#[derive(Debug)]
struct Held {
    /// Unique per delivery, since an offset can be redelivered.
    ticket: u64,
    since: Instant,
    care: Care,
    renewing: bool,
}

/// The state of one partition.
#[derive(Debug, Default)]
struct Page {
    topic: Arc<str>,
    held: HashMap<i64, Held>,
    words: Queue,
    renewals: Queue,
    /// Why the member last lost this partition's locks.
    lost: Option<String>,
}

/// Splits acknowledgements into current and stale ones. A stale one refers to an earlier delivery
/// of a record that has since been redelivered.
fn sort_out(held: &HashMap<i64, Held>, said: Vec<Said>, renewals: bool) -> (Vec<Said>, Vec<Said>) {
    let mut timely: Vec<Said> = Vec::with_capacity(said.len());
    let mut stale = Vec::new();
    for said in said {
        let held = held.get(&said.first).map(|held| held.ticket);
        let is_stale = if renewals {
            held != Some(said.ticket)
        } else {
            said.ticket > 0 && held.is_some()
        };
        if is_stale {
            stale.push(said);
            continue;
        }
        if timely.last().is_some_and(|last| last.last >= said.first) {
            stale.extend(timely.pop());
        }
        timely.push(said);
    }
    (timely, stale)
}

#[derive(Debug)]
pub(super) struct Ledger {
    pages: BTreeMap<Place, Page>,
    /// The acquisition lock duration.
    lock: Duration,
    last_ticket: u64,
    /// Why the session ended, once it has.
    over: Option<String>,
    /// The number of rejected renewals; `None` once the leader has accepted one.
    refusals: Option<u32>,
    /// Whether automatic renewal is disabled.
    fixed: bool,
}

impl Ledger {
    pub(super) fn new() -> Ledger {
        Ledger {
            pages: BTreeMap::new(),
            lock: Duration::from_secs(30),
            last_ticket: 0,
            over: None,
            refusals: Some(0),
            fixed: false,
        }
    }

    pub(super) fn set_lock(&mut self, lock: Duration) {
        if !lock.is_zero() {
            self.lock = lock;
        }
    }

    /// Tracks the record at `offset` as acquired at `now`, with automatic renewal. Returns its
    /// delivery ID.
    pub(super) fn acquire(
        &mut self,
        topic: &Arc<str>,
        place: Place,
        offset: i64,
        now: Instant,
    ) -> u64 {
        self.last_ticket += 1;
        let held = Held {
            ticket: self.last_ticket,
            since: now,
            care: Care::Ledger,
            renewing: false,
        };
        let page = self.pages.entry(place).or_default();
        if page.topic.is_empty() {
            page.topic = topic.clone();
        }
        page.held.insert(offset, held);
        self.last_ticket
    }

    /// Queues an acknowledgement for offsets that have no record, or whose records cannot be
    /// decoded.
    pub(super) fn say_unasked(&mut self, place: Place, (first, last): (i64, i64), word: Word) {
        let page = self.pages.entry(place).or_default();
        page.words.said.push(Said {
            first,
            last,
            word,
            ticket: 0,
            answer: None,
        });
    }

    /// Sets a record's lock policy. Returns `false` if the member no longer holds the record.
    pub(super) fn entrust(
        &mut self,
        (place, offset, ticket): (Place, i64, u64),
        care: Care,
        now: Instant,
    ) -> bool {
        if self.time_left(place, offset, ticket, now).is_zero() {
            return false;
        }
        let held = self.held(place, offset, ticket);
        held.map(|held| held.care = care).is_some()
    }

    /// Stops tracking a record without acknowledging it.
    pub(super) fn forget(&mut self, (place, offset, ticket): (Place, i64, u64)) {
        if self.held(place, offset, ticket).is_some()
            && let Some(page) = self.pages.get_mut(&place)
        {
            page.held.remove(&offset);
        }
    }

    /// Releases every record that is still acquired.
    pub(super) fn release_all(&mut self, now: Instant) {
        let mut entries = Vec::new();
        for (place, page) in &self.pages {
            let held = page.held.iter();
            entries.extend(held.map(|(offset, held)| (*place, *offset, held.ticket)));
        }
        for entry in entries {
            self.say(entry, Word::Release, now, None);
        }
    }

    fn held(&mut self, place: Place, offset: i64, ticket: u64) -> Option<&mut Held> {
        let held = self.pages.get_mut(&place)?.held.get_mut(&offset)?;
        (held.ticket == ticket).then_some(held)
    }

    /// The remaining lock time of a record, as far as the member knows.
    pub(super) fn time_left(
        &mut self,
        place: Place,
        offset: i64,
        ticket: u64,
        now: Instant,
    ) -> Duration {
        let lock = self.lock;
        let held = self.held(place, offset, ticket);
        held.map_or(Duration::ZERO, |held| {
            (held.since + lock).saturating_duration_since(now)
        })
    }

    /// Queues an acknowledgement for the next request. The result is sent on `reply`, immediately
    /// if the member no longer holds the record.
    pub(super) fn say(
        &mut self,
        (place, offset, ticket): (Place, i64, u64),
        word: Word,
        now: Instant,
        answer: Option<Answer>,
    ) {
        if self.time_left(place, offset, ticket, now).is_zero() {
            if let Some(answer) = answer {
                // The caller may have dropped the receiver.
                let _ = answer.send(Err(self.lost(place, offset)));
            }
            return;
        }
        let page = self.pages.entry(place).or_default();
        let said = Said {
            first: offset,
            last: offset,
            word,
            ticket,
            answer,
        };
        if word == Word::Renew {
            page.renewals.said.push(said);
        } else {
            page.held.remove(&offset);
            page.words.said.push(said);
        }
    }

    fn lost(&self, place: Place, offset: i64) -> Error {
        let page = self.pages.get(&place);
        let known = self.over.as_ref().or(page.and_then(|p| p.lost.as_ref()));
        let reason = known.map_or("the lock expired", String::as_str);
        self.lost_by(place, offset, reason)
    }

    fn lost_by(&self, place: Place, offset: i64, reason: &str) -> Error {
        let topic = self.pages.get(&place).map(|page| page.topic.to_string());
        Error::LockLost {
            topic: topic.unwrap_or_else(|| place.0.to_string()),
            partition: place.1,
            offset,
            reason: reason.to_owned(),
        }
    }

    /// Whether any acknowledgements other than renewals are queued.
    pub(super) fn has_words(&self) -> bool {
        self.pages.values().any(|page| !page.words.is_empty())
    }

    /// Whether acknowledgements are queued for a partition that `these` does not match.
    pub(super) fn has_words_beside(&self, mut these: impl FnMut(&Place) -> bool) -> bool {
        let mut waiting = self.pages.iter().filter(|(_, p)| !p.words.is_empty());
        waiting.any(|(place, _)| !these(place))
    }

    pub(super) fn holds_any(&self) -> bool {
        self.pages.values().any(|page| !page.held.is_empty())
    }

    /// Takes the next acknowledgements to send: either renewals or the other types, which cannot
    /// share a request.
    pub(super) fn take(&mut self, renewals: bool) -> Lot {
        let mut lot = Lot::new();
        let mut late = Vec::new();
        for (&place, page) in &mut self.pages {
            let queue = if renewals {
                &mut page.renewals
            } else {
                &mut page.words
            };
            while let Some(said) = queue.take() {
                let (timely, stale) = sort_out(&page.held, said, renewals);
                late.extend(stale.into_iter().map(|said| (place, said)));
                if !timely.is_empty() {
                    lot.insert(place, timely);
                    break;
                }
            }
        }
        for (place, said) in late {
            // A renewal that became obsolete before it was sent counts as successful.
            let outcome = if renewals {
                Ok(())
            } else {
                Err(self.lost(place, said.first))
            };
            said.answer(outcome);
        }
        lot
    }

    /// Queues renewals for locks that are half expired, and releases for records whose delay has
    /// ended.
    pub(super) fn tend(&mut self, now: Instant) {
        let (lock, fixed) = (self.lock, self.fixed);
        for page in self.pages.values_mut() {
            let mut due = Vec::new();
            for (&offset, held) in &mut page.held {
                let half_over = now >= held.since + lock / 2;
                let (word, ticket) = match held.care {
                    Care::Until(time) if time <= now => (Word::Release, held.ticket),
                    // Release early rather than let the lock expire, which could look like a crash.
                    Care::Until(_) if fixed && now >= held.since + lock * 3 / 4 => {
                        (Word::Release, held.ticket)
                    }
                    Care::Ledger | Care::Until(_) if half_over && !held.renewing && !fixed => {
                        held.renewing = true;
                        (Word::Renew, held.ticket)
                    }
                    _ => continue,
                };
                due.push(Said {
                    first: offset,
                    last: offset,
                    word,
                    ticket,
                    answer: None,
                });
            }
            for said in due {
                if said.word == Word::Renew {
                    page.renewals.said.push(said);
                } else {
                    page.held.remove(&said.first);
                    page.words.said.push(said);
                }
            }
        }
    }

    /// Applies the result of one partition's acknowledgements. Returns the errors that no caller
    /// awaits.
    pub(super) fn settle(
        &mut self,
        place: Place,
        mut lot: Vec<Said>,
        outcome: Result<()>,
        now: Instant,
    ) -> Vec<Error> {
        let renews = lot.first().is_some_and(|said| said.word == Word::Renew);
        let refused = match outcome {
            Ok(()) => {
                for said in lot {
                    if renews {
                        self.refusals = None;
                        self.renewed(place, &said, Some(now));
                    }
                    said.answer(Ok(()));
                }
                return Vec::new();
            }
            Err(refused) => refused,
        };
        let is_state = refused.code() == Some(ErrorCode::INVALID_RECORD_STATE);
        if is_state && lot.len() > 1 && self.over.is_none() {
            // One expired lock fails all acknowledgements of the partition, so retry each half
            // separately.
            let rest = lot.split_off(lot.len() / 2);
            let page = self.pages.entry(place).or_default();
            let queue = if renews {
                &mut page.renewals
            } else {
                &mut page.words
            };
            queue.parts.extend([rest, lot]);
            return Vec::new();
        }
        let mut unheard = Vec::new();
        for said in lot {
            if renews {
                self.renewed(place, &said, None);
            }
            let error = match &refused {
                refused if refused.is_transient() => {
                    // The partition's leader has changed.
                    self.lost_by(place, said.first, &refused.to_string())
                }
                _ if is_state && !renews => self.lost(place, said.first),
                refused => refused.clone(),
            };
            unheard.extend(said.answer(Err(error)));
        }
        if renews && is_state {
            self.count_refusal(&refused);
        }
        unheard
    }

    fn renewed(&mut self, place: Place, said: &Said, at: Option<Instant>) {
        if let Some(held) = self.held(place, said.first, said.ticket) {
            held.renewing = false;
            held.since = at.unwrap_or(held.since);
        }
    }

    /// Counts a rejected renewal. The leader returns the same error for an expired lock as for a
    /// group that forbids renewals (`share.renew.acknowledge.enable`).
    fn count_refusal(&mut self, refused: &Error) {
        if let Some(refusals) = &mut self.refusals {
            *refusals += 1;
            if *refusals >= REFUSALS_MAX {
                self.stop_renewing(refused);
            }
        }
    }

    /// Disables automatic renewal.
    pub(super) fn stop_renewing(&mut self, why: &Error) {
        self.fixed = true;
        for page in self.pages.values_mut() {
            for said in page.renewals.drain() {
                said.answer(Err(why.clone()));
            }
        }
    }

    /// Drops all locks of a partition whose leader has changed.
    pub(super) fn lose(&mut self, place: Place, reason: &str) -> Vec<Error> {
        let Some(page) = self.pages.get_mut(&place) else {
            return Vec::new();
        };
        page.lost = Some(reason.to_owned());
        page.held.clear();
        let open: Vec<_> = page.words.drain().chain(page.renewals.drain()).collect();
        let mut unheard = Vec::new();
        for said in open {
            let lost = self.lost(place, said.first);
            unheard.extend(said.answer(Err(lost)));
        }
        unheard
    }

    /// Ends the session, which drops all locks.
    pub(super) fn end(&mut self, reason: &str) -> Vec<Error> {
        self.over = Some(reason.to_owned());
        let places: Vec<_> = self.pages.keys().copied().collect();
        let unheard = places.into_iter().flat_map(|p| self.lose(p, reason));
        unheard.collect()
    }

    /// Fails acknowledgements whose response was lost or belongs to an ended session.
    pub(super) fn settle_lost(&mut self, lot: Lot, reason: &str) -> Vec<Error> {
        let mut unheard = Vec::new();
        for (place, said) in lot {
            for said in said {
                let lost = self.lost_by(place, said.first, reason);
                unheard.extend(said.answer(Err(lost)));
            }
        }
        unheard
    }
}

#[cfg(test)]
#[path = "ledger_tests.rs"]
mod tests;
