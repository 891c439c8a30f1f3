//! A part of an account's memory, which is released when it is dropped.

use crate::account::{Account, OpenAccount, WAIT_MAX};
use crate::error::BudgetError;
use crate::share::{Level, Purpose, SMALL_BYTES_MAX, copies_bytes_max};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// What an adapter keeps of an unsettled delivery, and how many are charged at a time.
const UNSETTLED_BYTES: usize = 64;
const UNSETTLED_STEP: usize = 256;

/// The default belongs to no budget.
#[derive(Debug, Default)]
pub struct Charge {
    account: Account,
    bytes: usize,
    purpose: Purpose,
    /// Lets the charge grow beyond its owner's limit, until it shrinks.
    overdraft: Option<OwnedSemaphorePermit>,
}

/// The memory of messages that the broker has copied and not yet committed.
#[derive(Debug)]
pub struct Copied {
    charge: Charge,
    permit: Option<OwnedSemaphorePermit>,
}

impl Account {
    /// An empty charge.
    pub fn charge(&self) -> Charge {
        self.charge_for(Purpose::Request)
    }

    /// Charges bytes that wait until the client reads them.
    pub fn output(&self, bytes: usize) -> Charge {
        let mut charge = self.charge_for(Purpose::Output);
        charge.set(bytes);
        charge
    }

    /// An empty charge for messages that the broker pushes to a consumer. It stops growing long before
    /// the owner's requests must wait. In return, the connection gets more time to read.
    pub fn read_ahead(&self) -> Charge {
        if let Some(account) = &self.0 {
            account.is_consumer.store(true, Relaxed);
        }
        self.charge_for(Purpose::ReadAhead)
    }

    /// An empty charge for the messages of open transactions, to be grown with [`Charge::try_resize`].
    pub fn transaction(&self) -> Charge {
        self.charge_for(Purpose::Transaction)
    }

    fn charge_for(&self, purpose: Purpose) -> Charge {
        Charge {
            account: self.clone(),
            bytes: 0,
            purpose,
            overdraft: None,
        }
    }

    /// Charges memory that is allocated already.
    pub fn allocated(&self, bytes: usize) -> Charge {
        let mut charge = self.charge();
        charge.set(bytes);
        charge
    }

    /// Charges `bytes` until their last reference is dropped, unless they are few.
    pub fn hold(&self, bytes: Bytes) -> Bytes {
        match bytes.len() > SMALL_BYTES_MAX / 4 {
            true => self.allocated(bytes.len()).attach(bytes),
            false => bytes,
        }
    }

    /// Charges something that the client keeps for as long as it likes, such as a consumer.
    ///
    /// # Errors
    /// Fails if such things take the owner's whole share.
    pub fn reserve(&self, bytes: usize) -> Result<Charge, BudgetError> {
        let mut charge = self.lasting();
        charge.try_resize(bytes).map(|()| charge)
    }

    /// An empty charge like those of [`Account::reserve`].
    pub fn lasting(&self) -> Charge {
        self.charge_for(Purpose::Lasting)
    }

    /// Waits until the owner may have `bytes` more of uncommitted copies. It never waits for a client,
    /// because the commits of the earlier copies make the room.
    pub async fn copy(&self, bytes: usize) -> Copied {
        let mut permit = None;
        if let Some(account) = &self.0 {
            let permits = bytes.min(copies_bytes_max(&account.registry.ledger)) as u32;
            let copies = account.state.lock().share.copies.clone();
            permit = copies.acquire_many_owned(permits).await.ok();
        }
        let charge = self.allocated(bytes);
        Copied { charge, permit }
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Whether the charge may exceed its owner's limit, so that its message can finish. The next
    /// decrease ends that.
    pub fn is_overdrawn(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Sets the size regardless of any limit, for memory that is allocated already.
    pub fn set(&mut self, bytes: usize) {
        self.change(bytes, None);
    }

    /// Sets the size if that needs no wait, and returns whether it did.
    pub fn resize_if_free(&mut self, bytes: usize) -> bool {
        self.change(bytes, Some(Level::of(bytes)))
    }

    /// Sets the size without waiting.
    ///
    /// # Errors
    /// Fails if an increase does not fit into the owner's share.
    pub fn try_resize(&mut self, bytes: usize) -> Result<(), BudgetError> {
        self.resize_or_refuse(bytes, Level::of(bytes))
    }

    /// Like [`Charge::try_resize`], for the records of deliveries that a client has not settled. The
    /// first few hundred are part of the cost of a consumer.
    ///
    /// # Errors
    /// As for [`Charge::try_resize`].
    pub fn try_cover_unsettled(&mut self, count: usize) -> Result<(), BudgetError> {
        self.try_resize(count / UNSETTLED_STEP * UNSETTLED_STEP * UNSETTLED_BYTES)
    }

    /// Like [`Charge::try_resize`], for a response. It may use all of the owner's share, because its
    /// request releases memory only through it.
    ///
    /// # Errors
    /// As for [`Charge::try_resize`].
    pub fn try_resize_response(&mut self, bytes: usize) -> Result<(), BudgetError> {
        self.resize_or_refuse(bytes, Level::Small)
    }

    /// Sets the size, and waits until an increase fits into the owner's share. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the account is closed meanwhile.
    pub async fn resize(&mut self, bytes: usize) -> Result<(), BudgetError> {
        if self.resize_if_free(bytes) {
            return Ok(());
        }
        let Some(account) = self.account.0.clone() else {
            return Ok(());
        };
        // Boxed, so that an idle connection has no room for it.
        Box::pin(async {
            while self.bytes != bytes {
                self.wait_to_grow(&account, bytes).await?;
            }
            Ok(())
        })
        .await
    }

    /// Leaves the size as it is if other deliveries have taken the room during the wait.
    async fn wait_to_grow(
        &mut self,
        account: &OpenAccount,
        bytes: usize,
    ) -> Result<(), BudgetError> {
        let mut turn = None;
        if self.purpose == Purpose::ReadAhead {
            turn = Some(account.await_delivery_turn(self.bytes, bytes).await?);
            if self.resize_if_free(bytes) {
                return Ok(());
            }
        }
        let wanted = (bytes - self.bytes, Level::of(bytes));
        let granted = |overdraft: Option<OwnedSemaphorePermit>| {
            if turn.is_some() && !account.state.lock().may_read_ahead(self.bytes, bytes) {
                return;
            }
            if overdraft.is_some() {
                account.overdrafts.fetch_add(1, Relaxed);
                self.overdraft = overdraft;
            }
            self.set(bytes);
        };
        account.wait(wanted, granted).await
    }

    /// Like [`Charge::resize`], for a request whose client would rather retry than wait long.
    ///
    /// # Errors
    /// Fails if an increase does not fit in time.
    pub async fn resize_or_give_up(&mut self, bytes: usize) -> Result<(), BudgetError> {
        if self.resize_if_free(bytes) {
            return Ok(());
        }
        let waited = Box::pin(timeout(WAIT_MAX, self.resize(bytes))).await;
        waited.unwrap_or_else(|_| self.try_resize(bytes))
    }

    /// Calls `read`, and adds the size of its result to the charge. A result that does not fit is
    /// dropped, and `read` is called again once that much has been charged. So however many reads end
    /// at the same time, no more than the share is kept.
    ///
    /// # Errors
    /// Fails if `read` does, or the account is closed.
    pub async fn read<T, E: From<BudgetError>, F: Future<Output = Result<T, E>>>(
        &mut self,
        mut read: impl FnMut() -> F,
        size_of: impl Fn(&T) -> usize,
    ) -> Result<T, E> {
        let before = self.bytes;
        loop {
            let bytes = {
                let result = read().await?;
                let bytes = before + size_of(&result);
                if self.resize_if_free(bytes) {
                    return Ok(result);
                }
                bytes
            };
            self.resize_from(before, bytes).await?;
        }
    }

    /// Grows to `bytes`, but keeps only `kept_bytes` while it waits. Readers whose results have grown
    /// would otherwise fill the share with charges that no client can release, and wait for each other.
    ///
    /// # Errors
    /// Fails if the account is closed meanwhile.
    pub async fn resize_from(
        &mut self,
        kept_bytes: usize,
        bytes: usize,
    ) -> Result<(), BudgetError> {
        if !self.resize_if_free(bytes) {
            self.set(kept_bytes);
        }
        self.resize(bytes).await
    }

    /// Keeps the charge until the last reference to the result is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        struct Held {
            bytes: Bytes,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Held {
            bytes,
            _charge: self,
        })
    }

    fn resize_or_refuse(&mut self, bytes: usize, level: Level) -> Result<(), BudgetError> {
        if self.change(bytes, Some(level)) {
            return Ok(());
        }
        if let Some(account) = &self.account.0 {
            account.share().record_refusal();
        }
        Err(match self.purpose {
            Purpose::Lasting => BudgetError::TooMany,
            _ => BudgetError::Exhausted,
        })
    }

    /// Returns false, and changes nothing, if an increase exceeds `level`.
    fn change(&mut self, bytes: usize, level: Option<Level>) -> bool {
        if let Some(account) = self.account.0.as_ref().filter(|_| bytes != self.bytes) {
            let mut state = account.state.lock();
            if let Some(more) = bytes.checked_sub(self.bytes) {
                let fits = level.is_none_or(|level| match self.purpose {
                    Purpose::Lasting => {
                        state.share.fits_lasting(more) && state.share.ledger.has_free(more)
                    }
                    Purpose::Transaction => state.share.fits_transaction(more, level),
                    Purpose::ReadAhead if !state.may_read_ahead(self.bytes, bytes) => false,
                    _ => self.overdraft.is_some() || state.share.fits(more, level),
                });
                if !fits {
                    return false;
                }
                state.add(more, self.purpose);
            } else {
                // First, so that the waiters that the release wakes find it.
                if self.overdraft.take().is_some() {
                    account.overdrafts.fetch_sub(1, Relaxed);
                }
                let was_behind = state.is_behind(0);
                state.subtract(self.bytes - bytes, self.purpose);
                if was_behind && !state.is_behind(0) {
                    account.caught_up.notify_one();
                }
            }
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Copied {
    /// Adds `other`, or returns it if it is another connection's.
    pub fn merge(&mut self, mut other: Copied) -> Option<Copied> {
        let address = |copied: &Copied| {
            let account: Option<&Arc<OpenAccount>> = copied.charge.account.0.as_ref();
            let copies = copied.permit.as_ref().map(|p| Arc::as_ptr(p.semaphore()));
            (account.map(Arc::as_ptr), copies)
        };
        if address(self) != address(&other) {
            return Some(other);
        }
        self.charge.bytes += std::mem::take(&mut other.charge.bytes);
        if let Some((held, more)) = self.permit.as_mut().zip(other.permit.take()) {
            held.merge(more);
        }
        None
    }
}
