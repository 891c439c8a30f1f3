//! A record acquired by this member, and the ways to acknowledge it.

use super::config::ErrorHook;
use super::ledger::{Care, Ledger, Place};
use super::words::Word;
use crate::error::{Error, Result};
use crate::record::ConsumerRecord;
use parking_lot::Mutex;
use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The state that the jobs of one share session share with the engine.
#[derive(Debug)]
pub(super) struct Book {
    pub ledger: Mutex<Ledger>,
    /// Wakes the engine when there is something to send.
    pub wake: Arc<Notify>,
    pub hook: ErrorHook,
}

impl Book {
    pub(super) fn new(wake: Arc<Notify>, hook: ErrorHook) -> Book {
        let ledger = Mutex::new(Ledger::new());
        Book { ledger, wake, hook }
    }

    /// Creates empty state for the next session.
    pub(super) fn renewed(&self) -> Book {
        Book::new(self.wake.clone(), self.hook.clone())
    }
}

/// A share group record that this member has acquired until its lock expires. Finish it with
/// [`Job::ack`], [`Job::retry`], [`Job::retry_after`] or [`Job::reject`]. Dropping a job without
/// any of these releases it, like `retry`.
///
/// Each of these takes effect when called. Await the [`Acknowledgement`] to be sure that the broker
/// has received it, or drop it.
#[derive(Debug)]
pub struct Job {
    record: ConsumerRecord,
    deliveries: u16,
    book: Arc<Book>,
    /// The record's key in the session's in-flight records.
    entry: (Place, i64, u64),
    said: AtomicBool,
}

impl Deref for Job {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

impl Job {
    pub(super) fn new(
        record: ConsumerRecord,
        deliveries: u16,
        book: Arc<Book>,
        entry: (Place, i64, u64),
    ) -> Job {
        Job {
            record,
            deliveries,
            book,
            entry,
            said: AtomicBool::new(false),
        }
    }

    /// Returns the record.
    pub fn record(&self) -> &ConsumerRecord {
        &self.record
    }

    /// Returns the record's delivery count, including this delivery.
    pub fn deliveries(&self) -> u16 {
        self.deliveries
    }

    /// Returns the time until the acquisition lock expires. It is zero once the lock is lost, for
    /// example after a leader change; acknowledging then fails.
    pub fn time_left(&self) -> Duration {
        let (place, offset, ticket) = self.entry;
        let mut ledger = self.book.ledger.lock();
        ledger.time_left(place, offset, ticket, Instant::now())
    }

    /// Accepts the record, so that it is never redelivered.
    pub fn ack(self) -> Acknowledgement {
        self.say(Word::Accept)
    }

    /// Releases the record for redelivery to any member, immediately or after the group's
    /// `share.retry.backoff.ms` (not available in Apache Kafka). A record that has reached the
    /// group's delivery limit is archived, as by [`Job::reject`].
    pub fn retry(self) -> Acknowledgement {
        self.say(Word::Release)
    }

    /// Releases the record after `pause`. The protocol has no delayed release, so this consumer
    /// holds the lock until then, and the record counts as in flight for the group.
    ///
    /// The record is redelivered earlier if the consumer closes or loses the leader. If locks
    /// cannot be renewed (Apache Kafka before 4.2, `share.renew.acknowledge.enable`), it is
    /// released shortly before its lock would expire.
    pub fn retry_after(self, pause: Duration) {
        self.keep_for(pause);
    }

    pub(super) fn keep_for(&self, pause: Duration) {
        let until = Instant::now() + pause;
        if self.entrust(Care::Until(until)) {
            self.said.store(true, Ordering::Relaxed);
            self.book.wake.notify_one();
        }
    }

    /// Rejects the record, so that it is never redelivered. It is written to the group's
    /// dead-letter topic, if there is one.
    pub fn reject(self) -> Acknowledgement {
        self.say(Word::Reject)
    }

    /// Renews the acquisition lock for its full duration. Fails, leaving the lock unchanged, if the
    /// broker (Apache Kafka before 4.2) or the group (`share.renew.acknowledge.enable`) does not
    /// allow renewals.
    pub fn extend(&self) -> Acknowledgement {
        self.say(Word::Renew)
    }

    /// Leaves a prefetched job to be released with the session. Unlike an explicit release, that
    /// does not count as a failed delivery.
    pub(super) fn leave_to_session(self) {
        self.said.store(true, Ordering::Relaxed);
        self.book.ledger.lock().forget(self.entry);
    }

    /// Sets how the lock is managed. Returns `false` if the lock is already lost.
    pub(super) fn entrust(&self, care: Care) -> bool {
        let mut ledger = self.book.ledger.lock();
        ledger.entrust(self.entry, care, Instant::now())
    }

    pub(super) fn say(&self, word: Word) -> Acknowledgement {
        if word != Word::Renew {
            self.said.store(true, Ordering::Relaxed);
        }
        let (answer, outcome) = oneshot::channel();
        let mut ledger = self.book.ledger.lock();
        ledger.say(self.entry, word, Instant::now(), Some(answer));
        drop(ledger);
        self.book.wake.notify_one();
        Acknowledgement {
            outcome,
            hook: self.book.hook.clone(),
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if !*self.said.get_mut() {
            let mut ledger = self.book.ledger.lock();
            ledger.say(self.entry, Word::Release, Instant::now(), None);
            drop(ledger);
            self.book.wake.notify_one();
        }
    }
}

/// The result of acknowledging a [`Job`]. The acknowledgement is sent whether or not this is
/// awaited; if it is not, a failure goes to the hook of
/// [`ShareConfig::with_error_hook`](crate::ShareConfig::with_error_hook).
///
/// Fails with [`Error::LockLost`] if the member no longer held the record. The record is then
/// redelivered, unless the broker had already applied the acknowledgement.
#[derive(Debug)]
pub struct Acknowledgement {
    outcome: oneshot::Receiver<Result<()>>,
    hook: ErrorHook,
}

impl Future for Acknowledgement {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let outcome = Pin::new(&mut self.outcome).poll(context);
        outcome.map(|told| told.unwrap_or(Err(Error::Closed)))
    }
}

impl Drop for Acknowledgement {
    fn drop(&mut self) {
        if let Ok(Err(error)) = self.outcome.try_recv() {
            self.hook.tell([error]);
        }
    }
}
