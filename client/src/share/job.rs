//! A record acquired by this member, and the ways to acknowledge it.

use super::acks::AcknowledgeType;
use super::config::ErrorHook;
use super::in_flight::{InFlightRecords, LockPolicy, PartitionKey};
use crate::durations::capped;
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
pub(super) struct SharedSession {
    pub in_flight: Mutex<InFlightRecords>,
    /// Wakes the engine when there is something to send.
    pub wake: Arc<Notify>,
    pub hook: ErrorHook,
}

impl SharedSession {
    pub(super) fn new(wake: Arc<Notify>, hook: ErrorHook) -> SharedSession {
        let in_flight = Mutex::new(InFlightRecords::new());
        SharedSession {
            in_flight,
            wake,
            hook,
        }
    }

    /// Creates empty state for the next session.
    pub(super) fn for_next_session(&self) -> SharedSession {
        SharedSession::new(self.wake.clone(), self.hook.clone())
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
    session: Arc<SharedSession>,
    /// The record's key in the session's in-flight records.
    entry: (PartitionKey, i64, u64),
    acknowledged: AtomicBool,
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
        session: Arc<SharedSession>,
        entry: (PartitionKey, i64, u64),
    ) -> Job {
        Job {
            record,
            deliveries,
            session,
            entry,
            acknowledged: AtomicBool::new(false),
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
        let (key, offset, delivery_id) = self.entry;
        let mut in_flight = self.session.in_flight.lock();
        in_flight.time_left(key, offset, delivery_id, Instant::now())
    }

    /// Accepts the record, so that it is never redelivered.
    pub fn ack(self) -> Acknowledgement {
        self.acknowledge(AcknowledgeType::Accept)
    }

    /// Releases the record for redelivery to any member, immediately or after the group's
    /// `share.retry.backoff.ms` (not available in Apache Kafka). A record that has reached the
    /// group's delivery limit is archived, as by [`Job::reject`].
    pub fn retry(self) -> Acknowledgement {
        self.acknowledge(AcknowledgeType::Release)
    }

    /// Releases the record after `pause`. The protocol has no delayed release, so this consumer
    /// holds the lock until then, and the record counts as in flight for the group.
    ///
    /// The record is redelivered earlier if the consumer closes or loses the leader. If locks
    /// cannot be renewed (Apache Kafka before 4.2, `share.renew.acknowledge.enable`), it is
    /// released shortly before its lock would expire.
    pub fn retry_after(self, pause: Duration) {
        self.release_after(pause);
    }

    pub(super) fn release_after(&self, pause: Duration) {
        let until = Instant::now() + capped(pause);
        if self.set_lock_policy(LockPolicy::ReleaseAt(until)) {
            self.acknowledged.store(true, Ordering::Relaxed);
            self.session.wake.notify_one();
        }
    }

    /// Rejects the record, so that it is never redelivered. It is written to the group's
    /// dead-letter topic, if there is one.
    pub fn reject(self) -> Acknowledgement {
        self.acknowledge(AcknowledgeType::Reject)
    }

    /// Renews the acquisition lock for its full duration. Fails, leaving the lock unchanged, if the
    /// broker (Apache Kafka before 4.2) or the group (`share.renew.acknowledge.enable`) does not
    /// allow renewals.
    pub fn extend(&self) -> Acknowledgement {
        self.acknowledge(AcknowledgeType::Renew)
    }

    /// Leaves a job that was not attempted to be released when the consumer closes, which must
    /// happen before the lock expires. Unlike [`Job::retry`], that uses up no delivery on a Tidelog
    /// broker.
    pub fn leave_unattempted(self) {
        self.acknowledged.store(true, Ordering::Relaxed);
        self.session.in_flight.lock().untrack(self.entry);
    }

    /// Sets how the lock is managed. Returns `false` if the lock is already lost.
    pub(super) fn set_lock_policy(&self, policy: LockPolicy) -> bool {
        let mut in_flight = self.session.in_flight.lock();
        in_flight.set_lock_policy(self.entry, policy, Instant::now())
    }

    pub(super) fn acknowledge(&self, ack_type: AcknowledgeType) -> Acknowledgement {
        if ack_type != AcknowledgeType::Renew {
            self.acknowledged.store(true, Ordering::Relaxed);
        }
        let (reply, outcome) = oneshot::channel();
        let mut in_flight = self.session.in_flight.lock();
        in_flight.acknowledge(self.entry, ack_type, Instant::now(), Some(reply));
        drop(in_flight);
        self.session.wake.notify_one();
        Acknowledgement {
            outcome,
            hook: self.session.hook.clone(),
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if !*self.acknowledged.get_mut() {
            let mut in_flight = self.session.in_flight.lock();
            in_flight.acknowledge(self.entry, AcknowledgeType::Release, Instant::now(), None);
            drop(in_flight);
            self.session.wake.notify_one();
        }
    }
}

/// The result of acknowledging a [`Job`]. The acknowledgement is sent whether or not this is
/// awaited; if it is not, a failure goes to the hook of
/// [`ShareConfig::with_error_hook`](crate::ShareConfig::with_error_hook).
///
/// Fails with [`Error::LockLost`] if the member no longer held the record. The record is then
/// redelivered, unless the broker had already applied the acknowledgement.
///
/// # Cancel safety
/// This future is cancel safe. Dropping it does not withdraw the acknowledgement.
#[derive(Debug)]
pub struct Acknowledgement {
    outcome: oneshot::Receiver<Result<()>>,
    hook: ErrorHook,
}

impl Future for Acknowledgement {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let outcome = Pin::new(&mut self.outcome).poll(context);
        outcome.map(|result| result.unwrap_or(Err(Error::Closed)))
    }
}

impl Drop for Acknowledgement {
    fn drop(&mut self) {
        if let Ok(Err(error)) = self.outcome.try_recv() {
            self.hook.report([error]);
        }
    }
}
