//! What a member has of the records of one share session, and what it has said of them. Plain data:
//! who uses it brings the time, and carries requests and answers.

use super::words::{Answer, Queue, Said, Word};
use crate::error::{Error, ErrorCode, Result};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// A topic's id and a partition's index.
pub(super) type Place = (Uuid, i32);

/// So many renewals are refused before anybody believes that the group allows none.
const REFUSALS_MAX: u32 = 3;

/// One request's worth. A leader takes all of a partition or nothing.
pub(super) type Lot = BTreeMap<Place, Vec<Said>>;

/// Who looks after the lock of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Care {
    /// Who has the record.
    Holder,
    /// The ledger: it renews the lock.
    Ledger,
    /// The ledger, until it gives the record back at that time.
    Until(Instant),
}

#[derive(Debug)]
struct Held {
    /// Another for each delivery, as an offset may come again.
    ticket: u64,
    since: Instant,
    care: Care,
    renewing: bool,
}

/// Of one partition.
#[derive(Debug, Default)]
struct Page {
    topic: Arc<str>,
    held: HashMap<i64, Held>,
    words: Queue,
    renewals: Queue,
    /// Why records were last taken away from the member.
    lost: Option<String>,
}

/// Takes out what was said of an earlier delivery: the record has come again since.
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
    /// For how long a record is the member's.
    lock: Duration,
    last_ticket: u64,
    /// Why the session has ended, once it has.
    over: Option<String>,
    /// None: the leader takes renewals.
    refusals: Option<u32>,
    /// Nothing is renewed unasked.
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

    /// The record at `offset` is the member's from `now` on. The ledger looks after it until it is
    /// told otherwise.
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

    /// Offsets without a record, or whose records cannot be read.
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

    /// False when the record is no longer the member's.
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

    /// How long the record is still the member's, as far as it can know.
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

    /// Takes what the member says of a record, for the next request. `answer` hears what comes of
    /// it, at once when the member does not have the record any more.
    pub(super) fn say(
        &mut self,
        (place, offset, ticket): (Place, i64, u64),
        word: Word,
        now: Instant,
        answer: Option<Answer>,
    ) {
        if self.time_left(place, offset, ticket, now).is_zero() {
            if let Some(answer) = answer {
                // Who has let go of the other end does not want to know.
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
        let reason = known.map_or("its time was over", String::as_str);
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

    /// Whether something waits to be sent, renewals aside.
    pub(super) fn has_words(&self) -> bool {
        self.pages.values().any(|page| !page.words.is_empty())
    }

    /// Whether something waits to be sent for another partition than these.
    pub(super) fn has_words_beside(&self, mut these: impl FnMut(&Place) -> bool) -> bool {
        let mut waiting = self.pages.iter().filter(|(_, p)| !p.words.is_empty());
        waiting.any(|(place, _)| !these(place))
    }

    pub(super) fn holds_any(&self) -> bool {
        self.pages.values().any(|page| !page.held.is_empty())
    }

    /// What is to be sent next: renewals or the other words, which a request cannot mix.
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
            // Who renews a lock and is done before that is sent has missed nothing.
            let outcome = if renewals {
                Ok(())
            } else {
                Err(self.lost(place, said.first))
            };
            said.answer(outcome);
        }
        lot
    }

    /// Renews what is half over, and gives back what is due.
    pub(super) fn tend(&mut self, now: Instant) {
        let (lock, fixed) = (self.lock, self.fixed);
        for page in self.pages.values_mut() {
            let mut due = Vec::new();
            for (&offset, held) in &mut page.held {
                let half_over = now >= held.since + lock / 2;
                let (word, ticket) = match held.care {
                    Care::Until(time) if time <= now => (Word::Release, held.ticket),
                    // The pause ends early rather than with the lock, which may look like a crash.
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

    /// What came of a partition's part of a lot. Gives back the errors that nobody waits for.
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
            // One lock that was over spoils the others of the partition.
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
                    // Its partition has another leader by now.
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

    /// The group may forbid renewals (`share.renew.acknowledge.enable`), which the leader says in
    /// the same way as that a lock is over.
    fn count_refusal(&mut self, refused: &Error) {
        if let Some(refusals) = &mut self.refusals {
            *refusals += 1;
            if *refusals >= REFUSALS_MAX {
                self.stop_renewing(refused);
            }
        }
    }

    /// Locks are not renewed unasked from now on.
    pub(super) fn stop_renewing(&mut self, why: &Error) {
        self.fixed = true;
        for page in self.pages.values_mut() {
            for said in page.renewals.drain() {
                said.answer(Err(why.clone()));
            }
        }
    }

    /// Nothing of the partition is the member's any more: another broker leads it.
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

    /// The session is over, and with it every lock.
    pub(super) fn end(&mut self, reason: &str) -> Vec<Error> {
        self.over = Some(reason.to_owned());
        let places: Vec<_> = self.pages.keys().copied().collect();
        let unheard = places.into_iter().flat_map(|p| self.lose(p, reason));
        unheard.collect()
    }

    /// A lot whose answer did not come, or came for a session that is over.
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
