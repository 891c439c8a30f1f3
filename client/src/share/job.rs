//! A record that is this member's for a while, and what can be said of it.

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

/// What the jobs of one share session and the engine have in common.
#[derive(Debug)]
pub(super) struct Book {
    pub ledger: Mutex<Ledger>,
    /// Told when there is something to send.
    pub wake: Arc<Notify>,
    pub hook: ErrorHook,
}

impl Book {
    pub(super) fn new(wake: Arc<Notify>, hook: ErrorHook) -> Book {
        let ledger = Mutex::new(Ledger::new());
        Book { ledger, wake, hook }
    }

    /// An empty one for the next session.
    pub(super) fn renewed(&self) -> Book {
        Book::new(self.wake.clone(), self.hook.clone())
    }
}

/// A record of a share group, handed to this member alone until its lock ends. It is dealt with by
/// one of [`Job::ack`], [`Job::retry`], [`Job::retry_after`] and [`Job::reject`]; a job that is
/// dropped without a word is given back, as by `retry`.
///
/// Each of them counts from the call on. The [`Acknowledgement`] may be awaited to be sure that the
/// broker has it, or let go.
#[derive(Debug)]
pub struct Job {
    record: ConsumerRecord,
    deliveries: u16,
    book: Arc<Book>,
    /// Where the ledger has it.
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

    /// The record itself.
    pub fn record(&self) -> &ConsumerRecord {
        &self.record
    }

    /// How often the record was handed out to members of the group, this time included.
    pub fn deliveries(&self) -> u16 {
        self.deliveries
    }

    /// For how long the record is still this member's. Zero when it no longer is, as when its
    /// partition got another leader; what is said of it then fails.
    pub fn time_left(&self) -> Duration {
        let (place, offset, ticket) = self.entry;
        let mut ledger = self.book.ledger.lock();
        ledger.time_left(place, offset, ticket, Instant::now())
    }

    /// It is done, and never comes again.
    pub fn ack(self) -> Acknowledgement {
        self.say(Word::Accept)
    }

    /// It should be tried again, by whichever member: at once, or after the group's own pause
    /// (`share.retry.backoff.ms`, which Apache Kafka lacks). When it was tried as often as the group
    /// allows, it is given up as by [`Job::reject`].
    pub fn retry(self) -> Acknowledgement {
        self.say(Word::Release)
    }

    /// It should be tried again, but not before `pause` is over. The protocol has no word for that,
    /// so this consumer keeps the record's lock meanwhile and gives it back then. It comes again
    /// earlier when the consumer ends or loses the leader, and where locks cannot be renewed
    /// (Apache Kafka before 4.2, `share.renew.acknowledge.enable`) shortly before its lock would end.
    /// Until then it counts among the records that the group has in hand.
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

    /// It never will work: nobody gets it again. It goes to the group's dead letters if it has such
    /// a topic.
    pub fn reject(self) -> Acknowledgement {
        self.say(Word::Reject)
    }

    /// Gives the lock its full time again. Fails where the broker (Apache Kafka before 4.2) or the
    /// group (`share.renew.acknowledge.enable`) cannot, which leaves the lock as it is.
    pub fn extend(&self) -> Acknowledgement {
        self.say(Word::Renew)
    }

    /// Leaves a prefetched job to be released with the session. Unlike an explicit release, that
    /// does not count as a failed delivery.
    pub(super) fn leave_to_session(self) {
        self.said.store(true, Ordering::Relaxed);
        self.book.ledger.lock().forget(self.entry);
    }

    /// Says who renews the lock. False when there is none any more.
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

/// What comes of a word on a [`Job`]. It is sent whether this is awaited or not; when nobody does,
/// a failure is told to the hook of [`ShareConfig::with_error_hook`](crate::ShareConfig::with_error_hook).
///
/// Fails with [`Error::LockLost`] when the record was not this member's any more: unless the broker
/// had taken the word before, it comes again.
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
