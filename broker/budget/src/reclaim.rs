//! Chooses the connections to close when memory is short.

use crate::account::OpenAccount;
use crate::budget::Budget;
use crate::error::BudgetError;
use crate::share::{Level, Owner, SMALL_BYTES_MAX, Share};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Replaces the listener's patience until the client has authenticated.
const UNAUTHENTICATED_PATIENCE: Duration = Duration::from_secs(2);

/// An account that may be closed.
struct Holder {
    account: Arc<OpenAccount>,
    bytes: usize,
    /// The part of `bytes` that counts towards the owner's limits.
    limited_bytes: usize,
    unread_bytes: usize,
    /// Whether it holds only deliveries, as a worker does during a job.
    is_busy: bool,
    /// Whether it has made no progress, or has waited, for longer than its patience.
    is_overdue: bool,
    /// Such a connection is closed only if many of them wait for each other.
    is_small: bool,
}

/// The accounts of one owner.
struct Group {
    share: Arc<Share>,
    /// The largest last.
    holders: Vec<Holder>,
    /// Without the accounts that are closed already.
    bytes: usize,
    limited_bytes: usize,
    was_refused: bool,
}

impl Budget {
    /// Closes connections whenever memory is short. Never returns.
    ///
    /// `unread_timeout` replaces the patience for a consumer that holds only deliveries.
    pub async fn reclaim(&self, unread_timeout: Duration) {
        loop {
            self.0.ledger.shortage.notified().await;
            loop {
                self.reclaim_at(Instant::now(), unread_timeout);
                sleep(CHECK_INTERVAL).await;
                if !self.is_short() {
                    break;
                }
            }
        }
    }

    pub(crate) fn reclaim_at(&self, now: Instant, unread_timeout: Duration) {
        let mut groups = self.groups(now, unread_timeout);
        let has_own_part = |group: &&Group| group.share.owner == Owner::Unauthenticated;
        let short = groups.iter().filter(|group| !has_own_part(group));
        let short_count = short.filter(|group| group.is_short()).count();
        for group in &mut groups {
            let is_other_short = short_count > usize::from(group.is_short());
            group.close_stalled(is_other_short);
        }
        let mut bytes: usize = groups.iter().map(|group| group.bytes).sum();
        while bytes > self.limit_bytes()
            && let Some(largest) = (groups.iter_mut())
                .filter(|group| !group.holders.is_empty())
                .max_by_key(|group| group.bytes)
            && let Some(holder) = largest.holders.pop()
        {
            holder.account.close(BudgetError::Exceeded);
            largest.bytes -= holder.bytes;
            bytes -= holder.bytes;
        }
    }

    fn groups(&self, now: Instant, unread_timeout: Duration) -> Vec<Group> {
        let mut groups = BTreeMap::<Owner, Group>::new();
        for account in self.accounts() {
            if account.close_reason.get().is_some() {
                continue;
            }
            let state = account.state.lock();
            let group = groups.entry(state.share.owner.clone());
            let group = group.or_insert_with(|| Group {
                share: state.share.clone(),
                holders: Vec::new(),
                bytes: 0,
                limited_bytes: 0,
                was_refused: state.share.was_refused.swap(false, Relaxed),
            });
            group.bytes += state.bytes();
            group.limited_bytes += state.limited_bytes();
            let Some(patience) = account.terms.patience else {
                continue;
            };
            let stalled_for = now.saturating_duration_since(state.progressed_at);
            let is_busy = account.is_consumer.load(Relaxed)
                && state.is_behind(0)
                && state.transient_bytes - state.unread_bytes <= SMALL_BYTES_MAX
                && !state.share.has_excess_output();
            let (patience, is_small) = match state.share.owner {
                Owner::Unauthenticated => (UNAUTHENTICATED_PATIENCE, false),
                _ if is_busy => (unread_timeout, false),
                _ => (patience, state.transient_bytes <= SMALL_BYTES_MAX),
            };
            let is_waiting = account.waiters.load(Relaxed) > 0;
            group.holders.push(Holder {
                account: account.clone(),
                bytes: state.bytes(),
                limited_bytes: state.limited_bytes(),
                unread_bytes: state.unread_bytes,
                is_busy,
                is_overdue: stalled_for >= patience && (!is_small || is_waiting),
                is_small,
            });
        }
        let mut groups = Vec::from_iter(groups.into_values());
        for group in &mut groups {
            // Of equal ones, the oldest is closed first.
            group.holders.reverse();
            group.holders.sort_by_key(|holder| holder.bytes);
        }
        groups
    }
}

impl Group {
    fn is_short(&self) -> bool {
        self.was_refused || self.share.waiters.load(SeqCst) > 0
    }

    /// Closes stalled connections, the largest first, until large charges and deliveries fit again.
    fn close_stalled(&mut self, is_other_owner_short: bool) {
        let share = &self.share;
        let harms_others = is_other_owner_short && !share.fits(0, Level::Medium);
        let target_bytes = share.limit_bytes(Level::Large) / 4 * 3;
        let (waiters, may_overdraw) = (share.waiters.load(SeqCst), share.fits(0, Level::Overdraft));
        let small = self.holders.iter().filter(|h| h.is_small && h.is_overdue);
        let is_jammed = small.map(|holder| holder.limited_bytes).sum::<usize>() > target_bytes;
        let has_waiting_deliveries = share.delivery_waiters.load(SeqCst) > 0;
        let mut unread_bytes: usize = self.holders.iter().map(|h| h.unread_bytes).sum();
        let mut holders = Vec::from_iter(&self.holders);
        holders.sort_by_key(|holder| holder.limited_bytes);
        for holder in holders.into_iter().rev() {
            let own_waiters = holder.account.waiters.load(Relaxed);
            let has_overdraft = holder.account.overdrafts.load(Relaxed) > 0;
            let is_stalled = holder.is_overdue && (!holder.is_small || is_jammed);
            let is_needed = harms_others || self.was_refused || waiters > own_waiters;
            // Such a connection gets an overdraft in its turn, so the client is not at fault.
            let is_queued = own_waiters > 0 && may_overdraw && !has_overdraft;
            let is_excess = has_overdraft || self.limited_bytes > target_bytes;
            let blocks_requests = is_needed && !is_queued && is_excess;
            let blocks_deliveries = has_waiting_deliveries
                && holder.unread_bytes > SMALL_BYTES_MAX
                && unread_bytes > share.read_ahead_bytes_max();
            if is_stalled && (blocks_requests || blocks_deliveries) {
                holder.account.close(match holder.is_busy {
                    true => BudgetError::NotReading,
                    false => BudgetError::Stalled,
                });
                unread_bytes -= holder.unread_bytes;
                self.bytes -= holder.bytes;
                self.limited_bytes -= holder.limited_bytes;
            }
        }
        let is_open = |holder: &Holder| holder.account.close_reason.get().is_none();
        self.holders.retain(is_open);
    }
}
