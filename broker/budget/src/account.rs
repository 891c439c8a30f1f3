//! The memory of one connection.

use crate::error::BudgetError;
use crate::ledger::Ledger;
use crate::lines::Lines;
use crate::share::{Level, Owner, Purpose, SMALL_BYTES_MAX, Share, Shares};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

/// After this wait for memory the request is refused, which clients retry. On HTTP/2, a longer wait
/// could block the other requests of the connection.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(8);

/// What applies to all connections of a listener.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    /// For the metrics.
    pub protocol: &'static str,
    /// The memory of an idle connection.
    pub idle_bytes: usize,
    /// How long a connection may make no progress while others need its memory. With `None`, it is
    /// never closed.
    pub patience: Option<Duration>,
}

/// Charges processor time to an owner's quota, and returns the throttle time.
pub(crate) type TimeQuota = Box<dyn Fn(&Owner, Duration) -> Duration + Send + Sync>;

/// What the accounts of a budget share.
pub(crate) struct Registry {
    pub ledger: Arc<Ledger>,
    pub shares: Arc<Shares>,
    pub accounts: Mutex<BTreeMap<u64, Weak<OpenAccount>>>,
    pub lines: Lines,
    pub next_number: AtomicU64,
    pub time_quota: TimeQuota,
}

/// A handle to the account of a connection. The default belongs to no budget and has no limit.
#[derive(Clone, Default)]
pub struct Account(pub(crate) Option<Arc<OpenAccount>>);

pub(crate) struct OpenAccount {
    pub registry: Arc<Registry>,
    number: u64,
    pub terms: Terms,
    pub state: Mutex<State>,
    /// The charges of this account that are waiting.
    pub waiters: AtomicUsize,
    pub overdrafts: AtomicUsize,
    /// Whether the broker pushes messages to the client, which may be too busy to read them.
    pub is_consumer: AtomicBool,
    /// Only one delivery of a connection at a time waits for memory.
    pub delivery_turn: tokio::sync::Mutex<()>,
    /// Signalled when the client has caught up with its output.
    pub caught_up: Notify,
    /// Processor time that has not been charged to the quota yet.
    pub worked_ns: AtomicU64,
    pub close_reason: OnceLock<BudgetError>,
    closing: Notify,
}

pub(crate) struct State {
    pub share: Arc<Share>,
    /// What progress would release: buffers, messages and responses.
    pub transient_bytes: usize,
    /// The part of `transient_bytes` that the client has yet to read.
    pub unread_bytes: usize,
    /// The part of `transient_bytes` in open transactions.
    transaction_bytes: usize,
    pub lasting_bytes: usize,
    /// Current only while `transient_bytes` is more than small, or a charge is waiting.
    pub progressed_at: Instant,
}

impl State {
    pub fn bytes(&self) -> usize {
        self.transient_bytes + self.lasting_bytes
    }

    /// The account's and the share's totals for a purpose that has its own.
    fn totals(&mut self, purpose: Purpose) -> Option<(&mut usize, &AtomicUsize)> {
        let share = &self.share;
        match purpose {
            Purpose::Request => None,
            Purpose::Lasting => Some((&mut self.lasting_bytes, &share.lasting_bytes)),
            Purpose::Output | Purpose::ReadAhead => {
                Some((&mut self.unread_bytes, &share.unread_bytes))
            }
            Purpose::Transaction => Some((&mut self.transaction_bytes, &share.transaction_bytes)),
        }
    }

    pub fn add(&mut self, bytes: usize, purpose: Purpose) {
        if let Some((own, shared)) = self.totals(purpose) {
            *own += bytes;
            shared.fetch_add(bytes, SeqCst);
        }
        if purpose == Purpose::Lasting {
            self.share.ledger.lasting_bytes.fetch_add(bytes, SeqCst);
        } else {
            let was_small = self.transient_bytes <= SMALL_BYTES_MAX;
            self.transient_bytes += bytes;
            if was_small {
                self.record_progress();
            }
        }
        self.share.used_bytes.fetch_add(bytes, SeqCst);
        self.share.ledger.add(bytes);
    }

    pub fn subtract(&mut self, bytes: usize, purpose: Purpose) {
        if let Some((own, shared)) = self.totals(purpose) {
            *own -= bytes;
            shared.fetch_sub(bytes, SeqCst);
        }
        if purpose == Purpose::Lasting {
            self.share.ledger.lasting_bytes.fetch_sub(bytes, SeqCst);
        } else {
            self.transient_bytes -= bytes;
            self.record_progress();
        }
        self.share.used_bytes.fetch_sub(bytes, SeqCst);
        self.share.ledger.subtract(bytes);
    }

    /// The part of the account that counts towards [`Share::limit_bytes`].
    pub fn limited_bytes(&self) -> usize {
        match self.share.owner {
            Owner::Unauthenticated => self.bytes(),
            _ => self.transient_bytes,
        }
    }

    /// Until it has authenticated, a client gains no time by sending.
    fn record_progress(&mut self) {
        if self.transient_bytes > SMALL_BYTES_MAX && self.share.owner != Owner::Unauthenticated {
            self.progressed_at = Instant::now();
        }
    }
}

impl OpenAccount {
    pub fn new(registry: &Arc<Registry>, owner: Owner, terms: Terms) -> Arc<OpenAccount> {
        let mut state = State {
            share: Share::of(owner, &registry.ledger, &registry.shares),
            transient_bytes: 0,
            unread_bytes: 0,
            transaction_bytes: 0,
            lasting_bytes: 0,
            progressed_at: Instant::now(),
        };
        state.add(terms.idle_bytes, Purpose::Lasting);
        let account = Arc::new(OpenAccount {
            registry: registry.clone(),
            number: registry.next_number.fetch_add(1, Relaxed),
            terms,
            state: Mutex::new(state),
            waiters: AtomicUsize::new(0),
            overdrafts: AtomicUsize::new(0),
            is_consumer: AtomicBool::new(false),
            delivery_turn: Default::default(),
            caught_up: Notify::new(),
            worked_ns: AtomicU64::new(0),
            close_reason: OnceLock::new(),
            closing: Notify::new(),
        });
        let weak = Arc::downgrade(&account);
        registry.accounts.lock().insert(account.number, weak);
        account.admit_to_share();
        account
    }

    pub fn share(&self) -> Arc<Share> {
        self.state.lock().share.clone()
    }

    /// Applies the owner's limit on connections, and the throttle that the owner has incurred.
    fn admit_to_share(&self) {
        let share = self.share();
        let is_limited = self.terms.idle_bytes > 0 && share.owner != Owner::Unauthenticated;
        if is_limited && !share.fits_lasting(0) {
            self.close(BudgetError::TooMany);
        }
        self.charge_time(Duration::ZERO);
    }

    pub fn charge_time(&self, time: Duration) {
        let share = self.share();
        let throttle = (self.registry.time_quota)(&share.owner, time);
        if !throttle.is_zero() {
            *share.throttled_until.lock() = Some(Instant::now() + throttle);
        }
    }

    pub fn close(&self, reason: BudgetError) {
        if self.close_reason.set(reason).is_ok() {
            self.registry.ledger.closures.fetch_add(1, Relaxed);
            self.closing.notify_waiters();
        }
    }

    pub async fn closed(&self) -> BudgetError {
        loop {
            let closing = self.closing.notified();
            match self.close_reason.get() {
                Some(reason) => return *reason,
                None => closing.await,
            }
        }
    }

    /// As [`Share::wait`], until the account is closed.
    pub async fn wait(
        &self,
        wanted: (usize, Level),
        charge: impl FnOnce(Option<OwnedSemaphorePermit>),
    ) -> Result<(), BudgetError> {
        struct Waiter<'a>(&'a OpenAccount);
        impl Drop for Waiter<'_> {
            fn drop(&mut self) {
                self.0.waiters.fetch_sub(1, Relaxed);
            }
        }
        let is_first = self.waiters.fetch_add(1, Relaxed) == 0;
        let (_waiter, share) = (Waiter(self), self.share());
        if is_first && share.owner != Owner::Unauthenticated {
            let mut state = self.state.lock();
            if state.transient_bytes <= SMALL_BYTES_MAX {
                state.progressed_at = Instant::now();
            }
        }
        tokio::select! {
            biased;
            reason = self.closed() => return Err(reason),
            () = share.wait(wanted, charge) => {}
        }
        // The wait was not the client's fault.
        self.state.lock().record_progress();
        Ok(())
    }
}

impl Drop for OpenAccount {
    fn drop(&mut self) {
        self.registry.accounts.lock().remove(&self.number);
        self.state
            .get_mut()
            .subtract(self.terms.idle_bytes, Purpose::Lasting);
    }
}

impl Account {
    /// Moves the account with all its charges to another owner. If that one has too many connections,
    /// the account is closed.
    pub fn set_owner(&self, owner: Owner) {
        let Some(account) = &self.0 else { return };
        if account.state.lock().share.owner == owner {
            return;
        }
        let registry = &account.registry;
        let share = Share::of(owner, &registry.ledger, &registry.shares);
        {
            let mut state = account.state.lock();
            let request_bytes =
                state.transient_bytes - state.unread_bytes - state.transaction_bytes;
            let parts = [
                (request_bytes, Purpose::Request),
                (state.unread_bytes, Purpose::Output),
                (state.transaction_bytes, Purpose::Transaction),
                (state.lasting_bytes, Purpose::Lasting),
            ];
            for (bytes, purpose) in parts {
                state.subtract(bytes, purpose);
            }
            state.share = share;
            for (bytes, purpose) in parts {
                state.add(bytes, purpose);
            }
        }
        account.admit_to_share();
    }

    /// Tells that the client has sent or read a good part of a large message.
    pub fn record_progress(&self) {
        if let Some(account) = &self.0 {
            account.state.lock().record_progress();
        }
    }

    /// Whether the owner may take more than small charges.
    pub fn has_room(&self) -> bool {
        let fits = |account: &Arc<OpenAccount>| account.state.lock().share.fits(0, Level::Medium);
        self.0.as_ref().is_none_or(fits)
    }

    /// Tells that the connection cannot go on for lack of [room](Account::has_room), so that the owner's
    /// stalled connections are closed.
    pub fn report_shortage(&self) {
        if let Some(account) = &self.0 {
            account.share().report_shortage();
        }
    }

    /// Whether [`Account::admit`] would return at once.
    pub fn is_admitted(&self) -> bool {
        self.0.as_ref().is_none_or(|account| {
            let share = &account.state.lock().share;
            let mut throttled_until = share.throttled_until.lock();
            throttled_until.take_if(|until| *until <= Instant::now());
            throttled_until.is_none() && share.fits(0, Level::Small)
        })
    }

    /// Waits until the next request of the connection may be read: the owner's throttle time is over,
    /// and its share is not exhausted.
    ///
    /// # Errors
    /// Fails if the account is closed meanwhile.
    pub async fn admit(&self) -> Result<(), BudgetError> {
        let Some(account) = self.0.as_ref().filter(|_| !self.is_admitted()) else {
            return Ok(());
        };
        // Boxed, so that an idle connection has no room for it.
        Box::pin(async {
            let share = account.share();
            let throttled_until = *share.throttled_until.lock();
            if let Some(until) = throttled_until {
                sleep_until(until).await;
            }
            match share.fits(0, Level::Small) {
                true => Ok(()),
                false => account.wait((0, Level::Small), drop).await,
            }
        })
        .await
    }

    /// Like [`Account::admit`], for a request whose client would rather retry than wait long for memory.
    ///
    /// # Errors
    /// Fails if the share stays exhausted.
    pub async fn admit_or_give_up(&self) -> Result<(), BudgetError> {
        let Some(account) = self.0.as_ref().filter(|_| !self.is_admitted()) else {
            return Ok(());
        };
        let throttled_until = *account.share().throttled_until.lock();
        let deadline = throttled_until.unwrap_or_else(Instant::now) + WAIT_MAX;
        let admitted = Box::pin(timeout_at(deadline, self.admit())).await;
        admitted.unwrap_or(Err(BudgetError::Exhausted))
    }

    /// Resolves when the budget wants the connection closed.
    pub async fn closed(&self) -> BudgetError {
        match &self.0 {
            Some(account) => account.closed().await,
            None => std::future::pending().await,
        }
    }

    /// The [`Terms::protocol`] of the connection.
    pub fn protocol(&self) -> Option<&'static str> {
        Some(self.0.as_ref()?.terms.protocol)
    }

    pub fn owner(&self) -> Option<Owner> {
        Some(self.0.as_ref()?.share().owner.clone())
    }

    pub fn close_reason(&self) -> Option<BudgetError> {
        self.0.as_ref()?.close_reason.get().copied()
    }

    /// A slot that the owner's connections share, with which one request may overdraw a pool that has
    /// its own limit.
    pub fn pool_slot(&self) -> Option<Arc<Semaphore>> {
        Some(self.0.as_ref()?.share().pool_slot.clone())
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0.as_ref().map(|account| account.number);
        f.debug_tuple("Account").field(&number).finish()
    }
}
