//! What one owner uses, and how much more it may take.

use crate::ledger::Ledger;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A connection that holds no more than this is never closed as stalled.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// Producers send about 1 MiB at most by default.
const MEDIUM_BYTES_MAX: usize = 2 << 20;
/// The connections that have not authenticated divide this fraction of the budget.
const UNAUTHENTICATED_FRACTION: usize = 8;
/// The fraction of the budget, and the most bytes, that an owner's uncommitted copies may take.
const COPIES_FRACTION: usize = 16;
const COPIES_BYTES_MAX: usize = 128 << 20;

/// Whose share an account is charged to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// All connections that have yet to authenticate.
    Unauthenticated,
    /// The principal's name without `User:`.
    User(Arc<str>),
    /// Stands for a user on a listener without authentication.
    Address(IpAddr),
    /// What the broker forwards by itself, or sends to the clients of other brokers.
    Brokers,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Unauthenticated => f.write_str("unauthenticated"),
            Owner::User(name) => write!(f, "User:{name}"),
            Owner::Address(address) => address.fmt(f),
            Owner::Brokers => f.write_str("brokers"),
        }
    }
}

/// How much an owner may use before a charge waits, in eighths of what the other owners and all lasting
/// charges leave. Larger charges stop earlier, so they never block the smaller ones of the same owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    Large = 3,
    Medium = 4,
    /// Up to here, one large and one medium charge may exceed their levels. Partly received messages
    /// could otherwise fill the share and wait for each other.
    Overdraft = 5,
    Small = 6,
}

impl Level {
    pub fn of(bytes: usize) -> Level {
        match bytes {
            _ if bytes <= SMALL_BYTES_MAX => Level::Small,
            _ if bytes <= MEDIUM_BYTES_MAX => Level::Medium,
            _ => Level::Large,
        }
    }
}

/// What a charge is for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    #[default]
    Request,
    /// Something that the client keeps for as long as it likes, such as a consumer.
    Lasting,
    /// Bytes that the client has yet to read.
    Output,
    /// Output that the broker can postpone.
    ReadAhead,
    /// The messages of an open transaction.
    Transaction,
}

/// The owners that have an account.
pub(crate) type Shares = Mutex<BTreeMap<Owner, Weak<Share>>>;

pub(crate) struct Share {
    pub owner: Owner,
    pub ledger: Arc<Ledger>,
    shares: Arc<Shares>,
    pub used_bytes: AtomicUsize,
    /// The part of `used_bytes` that connections and consumers take while they exist.
    pub lasting_bytes: AtomicUsize,
    /// The part of `used_bytes` that the clients have yet to read.
    pub unread_bytes: AtomicUsize,
    /// The part of `used_bytes` in open transactions.
    pub transaction_bytes: AtomicUsize,
    pub waiters: AtomicUsize,
    /// The connections whose deliveries wait until other connections have read theirs.
    pub delivery_waiters: AtomicUsize,
    pub delivery_queue: tokio::sync::Mutex<()>,
    pub was_refused: AtomicBool,
    /// One for each level. Only the first waiter of each is woken.
    queues: [tokio::sync::Mutex<()>; 4],
    /// For medium and large charges.
    overdrafts: [Arc<Semaphore>; 2],
    pub copies: Arc<Semaphore>,
    pub pool_slot: Arc<Semaphore>,
    pub workers: Semaphore,
    pub throttled_until: Mutex<Option<Instant>>,
}

impl Share {
    pub fn of(owner: Owner, ledger: &Arc<Ledger>, shares: &Arc<Shares>) -> Arc<Share> {
        let mut all = shares.lock();
        if let Some(share) = all.get(&owner).and_then(Weak::upgrade) {
            return share;
        }
        let slot = || Arc::new(Semaphore::new(1));
        let share = Arc::new(Share {
            owner: owner.clone(),
            ledger: ledger.clone(),
            shares: shares.clone(),
            used_bytes: AtomicUsize::new(0),
            lasting_bytes: AtomicUsize::new(0),
            unread_bytes: AtomicUsize::new(0),
            transaction_bytes: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            delivery_waiters: AtomicUsize::new(0),
            delivery_queue: Default::default(),
            was_refused: AtomicBool::new(false),
            queues: Default::default(),
            overdrafts: [slot(), slot()],
            copies: Arc::new(Semaphore::new(copies_bytes_max(ledger))),
            pool_slot: slot(),
            workers: Semaphore::new(ledger.processors.div_ceil(2)),
            throttled_until: Mutex::default(),
        });
        all.insert(owner, Arc::downgrade(&share));
        share
    }

    /// What the levels apply to. Lasting charges end only when their clients like, so nothing may wait
    /// for them. Those of unauthenticated connections end soon.
    fn limited_bytes(&self) -> usize {
        let used_bytes = self.used_bytes.load(SeqCst);
        match self.owner {
            Owner::Unauthenticated => used_bytes,
            _ => used_bytes.saturating_sub(self.lasting_bytes.load(SeqCst)),
        }
    }

    pub fn limit_bytes(&self, level: Level) -> usize {
        self.available_bytes() / 8 * level as usize
    }

    /// What the other owners and all lasting charges leave.
    pub fn available_bytes(&self) -> usize {
        let ledger = &self.ledger;
        let of_others = ledger.used_bytes().saturating_sub(self.limited_bytes());
        let mut left = ledger.limit_bytes.saturating_sub(of_others);
        if self.owner == Owner::Unauthenticated {
            left = left.min(ledger.limit_bytes / UNAUTHENTICATED_FRACTION);
        }
        left
    }

    pub fn fits(&self, more_bytes: usize, level: Level) -> bool {
        self.limited_bytes().saturating_add(more_bytes) <= self.limit_bytes(level)
    }

    /// Only transactions count, because a message that joins one is still charged as a request too.
    pub fn fits_transaction(&self, more_bytes: usize, level: Level) -> bool {
        // The rest of the share lets the broker read the commits.
        let limit_bytes = self
            .limit_bytes(level)
            .min(self.limit_bytes(Level::Overdraft));
        self.transaction_bytes.load(SeqCst) + more_bytes <= limit_bytes
            && self.ledger.has_free(more_bytes)
    }

    /// Lasting charges divide three quarters of the budget, and an owner may take two thirds of what the
    /// others leave of that. A burst of messages does not count, because a refusal would outlast it.
    pub fn fits_lasting(&self, more_bytes: usize) -> bool {
        let (ledger, own) = (&self.ledger, self.lasting_bytes.load(SeqCst));
        let of_others = ledger.lasting_bytes.load(SeqCst).saturating_sub(own);
        let left = (ledger.limit_bytes / 4 * 3).saturating_sub(of_others);
        own + more_bytes <= left / 3 * 2
    }

    pub fn record_refusal(&self) {
        self.ledger.refusals.fetch_add(1, Relaxed);
        self.report_shortage();
    }

    pub fn report_shortage(&self) {
        self.was_refused.store(true, Relaxed);
        self.ledger.shortage.notify_one();
    }

    /// Waits until `more_bytes` may be charged, and calls `charge` before the next waiter is checked.
    /// `charge` gets the overdraft if the bytes do not fit.
    pub async fn wait(
        &self,
        (more_bytes, level): (usize, Level),
        charge: impl FnOnce(Option<OwnedSemaphorePermit>),
    ) {
        let _waiter = Waiter::among(&self.waiters, &self.ledger);
        let (queue, overdraft) = match level {
            Level::Large => (&self.queues[2], Some(&self.overdrafts[1])),
            Level::Medium => (&self.queues[1], Some(&self.overdrafts[0])),
            Level::Overdraft => (&self.queues[3], None),
            Level::Small => (&self.queues[0], None),
        };
        let _first = queue.lock().await;
        loop {
            let released = self.ledger.released.notified();
            if self.fits(more_bytes, level) {
                return charge(None);
            }
            if let Some(overdraft) = overdraft.filter(|_| self.fits(0, Level::Overdraft))
                && let Ok(permit) = overdraft.clone().try_acquire_owned()
            {
                return charge(Some(permit));
            }
            released.await;
        }
    }
}

pub(crate) fn copies_bytes_max(ledger: &Ledger) -> usize {
    (ledger.limit_bytes / COPIES_FRACTION).clamp(1, COPIES_BYTES_MAX)
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut all = self.shares.lock();
        // The owner may have a new share already.
        if all.get(&self.owner).is_some_and(|s| s.strong_count() == 0) {
            all.remove(&self.owner);
        }
    }
}

/// Counts a waiting charge, also one whose wait is cancelled.
pub(crate) struct Waiter<'a> {
    count: &'a AtomicUsize,
    ledger: &'a Ledger,
}

impl<'a> Waiter<'a> {
    pub fn among(count: &'a AtomicUsize, ledger: &'a Ledger) -> Waiter<'a> {
        count.fetch_add(1, SeqCst);
        ledger.waiters.fetch_add(1, SeqCst);
        ledger.waits.fetch_add(1, Relaxed);
        ledger.shortage.notify_one();
        Waiter { count, ledger }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, SeqCst);
        self.ledger.waiters.fetch_sub(1, SeqCst);
    }
}
