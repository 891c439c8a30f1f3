//! Tracks the records that a member has acquired in one share session, and their pending
//! acknowledgements. This is plain data: the caller supplies the time and performs the I/O.

use super::acks::{AckQueue, AckReply, AcknowledgeType, PendingAck};
use crate::error::{Error, ErrorCode, Result};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// A topic ID and a partition index.
pub(super) type PartitionKey = (Uuid, i32);

/// The number of rejected renewals after which the group is assumed to forbid them.
const RENEWAL_REJECTIONS_MAX: u32 = 3;

/// The acknowledgements of one request. A leader applies those of a partition atomically.
pub(super) type AcksByPartition = BTreeMap<PartitionKey, Vec<PendingAck>>;

/// How a record's acquisition lock is managed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockPolicy {
    /// The application renews the lock, if at all.
    Manual,
    /// The lock is renewed automatically.
    AutoRenew,
    /// The lock is renewed automatically until this time, when the record is released.
    ReleaseAt(Instant),
}

#[derive(Debug)]
struct AcquiredRecord {
    /// Unique per delivery, since an offset can be redelivered.
    delivery_id: u64,
    since: Instant,
    policy: LockPolicy,
    renewing: bool,
}

/// The state of one partition.
#[derive(Debug, Default)]
struct PartitionRecords {
    topic: Arc<str>,
    acquired: HashMap<i64, AcquiredRecord>,
    ack_queue: AckQueue,
    renewals: AckQueue,
    /// Why the member last lost this partition's locks.
    lost: Option<String>,
}

/// Splits acknowledgements into current and stale ones. A stale one refers to an earlier delivery
/// of a record that has since been redelivered.
fn split_stale(
    acquired: &HashMap<i64, AcquiredRecord>,
    pending: Vec<PendingAck>,
    renewals: bool,
) -> (Vec<PendingAck>, Vec<PendingAck>) {
    let mut current: Vec<PendingAck> = Vec::with_capacity(pending.len());
    let mut stale = Vec::new();
    for pending in pending {
        let acquired = acquired
            .get(&pending.first)
            .map(|acquired| acquired.delivery_id);
        let is_stale = if renewals {
            acquired != Some(pending.delivery_id)
        } else {
            pending.delivery_id > 0 && acquired.is_some()
        };
        if is_stale {
            stale.push(pending);
            continue;
        }
        if current
            .last()
            .is_some_and(|last| last.last >= pending.first)
        {
            stale.extend(current.pop());
        }
        current.push(pending);
    }
    (current, stale)
}

#[derive(Debug)]
pub(super) struct InFlightRecords {
    partitions: BTreeMap<PartitionKey, PartitionRecords>,
    /// The acquisition lock duration.
    lock: Duration,
    last_delivery_id: u64,
    /// Why the session ended, once it has.
    end_reason: Option<String>,
    /// The number of rejected renewals; `None` once the leader has accepted one.
    renewal_rejections: Option<u32>,
    /// Whether automatic renewal is disabled.
    auto_renew_disabled: bool,
}

impl InFlightRecords {
    pub(super) fn new() -> InFlightRecords {
        InFlightRecords {
            partitions: BTreeMap::new(),
            lock: Duration::from_secs(30),
            last_delivery_id: 0,
            end_reason: None,
            renewal_rejections: Some(0),
            auto_renew_disabled: false,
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
        key: PartitionKey,
        offset: i64,
        now: Instant,
    ) -> u64 {
        self.last_delivery_id += 1;
        let acquired = AcquiredRecord {
            delivery_id: self.last_delivery_id,
            since: now,
            policy: LockPolicy::AutoRenew,
            renewing: false,
        };
        let partition = self.partitions.entry(key).or_default();
        if partition.topic.is_empty() {
            partition.topic = topic.clone();
        }
        partition.acquired.insert(offset, acquired);
        self.last_delivery_id
    }

    /// Queues an acknowledgement for offsets that have no record, or whose records cannot be
    /// decoded.
    pub(super) fn acknowledge_range(
        &mut self,
        key: PartitionKey,
        (first, last): (i64, i64),
        ack_type: AcknowledgeType,
    ) {
        let partition = self.partitions.entry(key).or_default();
        partition.ack_queue.pending.push(PendingAck {
            first,
            last,
            ack_type,
            delivery_id: 0,
            reply: None,
        });
    }

    /// Sets a record's lock policy. Returns `false` if the member no longer holds the record.
    pub(super) fn set_lock_policy(
        &mut self,
        (key, offset, delivery_id): (PartitionKey, i64, u64),
        policy: LockPolicy,
        now: Instant,
    ) -> bool {
        if self.time_left(key, offset, delivery_id, now).is_zero() {
            return false;
        }
        let acquired = self.acquired(key, offset, delivery_id);
        acquired.map(|acquired| acquired.policy = policy).is_some()
    }

    /// Stops tracking a record without acknowledging it.
    pub(super) fn untrack(&mut self, (key, offset, delivery_id): (PartitionKey, i64, u64)) {
        if self.acquired(key, offset, delivery_id).is_some()
            && let Some(partition) = self.partitions.get_mut(&key)
        {
            partition.acquired.remove(&offset);
        }
    }

    /// Releases every record that is still acquired.
    pub(super) fn release_all(&mut self, now: Instant) {
        let mut entries = Vec::new();
        for (key, partition) in &self.partitions {
            let acquired = partition.acquired.iter();
            entries
                .extend(acquired.map(|(offset, acquired)| (*key, *offset, acquired.delivery_id)));
        }
        for entry in entries {
            self.acknowledge(entry, AcknowledgeType::Release, now, None);
        }
    }

    fn acquired(
        &mut self,
        key: PartitionKey,
        offset: i64,
        delivery_id: u64,
    ) -> Option<&mut AcquiredRecord> {
        let acquired = self.partitions.get_mut(&key)?.acquired.get_mut(&offset)?;
        (acquired.delivery_id == delivery_id).then_some(acquired)
    }

    /// The remaining lock time of a record, as far as the member knows.
    pub(super) fn time_left(
        &mut self,
        key: PartitionKey,
        offset: i64,
        delivery_id: u64,
        now: Instant,
    ) -> Duration {
        let lock = self.lock;
        let acquired = self.acquired(key, offset, delivery_id);
        acquired.map_or(Duration::ZERO, |acquired| {
            (acquired.since + lock).saturating_duration_since(now)
        })
    }

    /// Queues an acknowledgement for the next request. The result is sent on `reply`, immediately
    /// if the member no longer holds the record.
    pub(super) fn acknowledge(
        &mut self,
        (key, offset, delivery_id): (PartitionKey, i64, u64),
        ack_type: AcknowledgeType,
        now: Instant,
        reply: Option<AckReply>,
    ) {
        if self.time_left(key, offset, delivery_id, now).is_zero() {
            if let Some(reply) = reply {
                // The caller may have dropped the receiver.
                let _ = reply.send(Err(self.lost(key, offset)));
            }
            return;
        }
        let partition = self.partitions.entry(key).or_default();
        let pending = PendingAck {
            first: offset,
            last: offset,
            ack_type,
            delivery_id,
            reply,
        };
        if ack_type == AcknowledgeType::Renew {
            partition.renewals.pending.push(pending);
        } else {
            partition.acquired.remove(&offset);
            partition.ack_queue.pending.push(pending);
        }
    }

    fn lost(&self, key: PartitionKey, offset: i64) -> Error {
        let partition = self.partitions.get(&key);
        let known = self
            .end_reason
            .as_ref()
            .or(partition.and_then(|p| p.lost.as_ref()));
        let reason = known.map_or("the lock expired", String::as_str);
        self.lost_by(key, offset, reason)
    }

    fn lost_by(&self, key: PartitionKey, offset: i64, reason: &str) -> Error {
        let topic = self
            .partitions
            .get(&key)
            .map(|partition| partition.topic.to_string());
        Error::LockLost {
            topic: topic.unwrap_or_else(|| key.0.to_string()),
            partition: key.1,
            offset,
            reason: reason.to_owned(),
        }
    }

    /// Whether any acknowledgements other than renewals are queued.
    pub(super) fn has_acks(&self) -> bool {
        self.partitions
            .values()
            .any(|partition| !partition.ack_queue.is_empty())
    }

    /// Whether acknowledgements are queued for a partition that `these` does not match.
    pub(super) fn has_acks_outside(&self, mut these: impl FnMut(&PartitionKey) -> bool) -> bool {
        let mut waiting = self
            .partitions
            .iter()
            .filter(|(_, p)| !p.ack_queue.is_empty());
        waiting.any(|(key, _)| !these(key))
    }

    pub(super) fn has_acquired(&self) -> bool {
        self.partitions
            .values()
            .any(|partition| !partition.acquired.is_empty())
    }

    /// Takes the next acknowledgements to send: either renewals or the other types, which cannot
    /// share a request.
    pub(super) fn take(&mut self, renewals: bool) -> AcksByPartition {
        let mut acks = AcksByPartition::new();
        let mut late = Vec::new();
        for (&key, partition) in &mut self.partitions {
            let queue = if renewals {
                &mut partition.renewals
            } else {
                &mut partition.ack_queue
            };
            while let Some(pending) = queue.take() {
                let (current, stale) = split_stale(&partition.acquired, pending, renewals);
                late.extend(stale.into_iter().map(|pending| (key, pending)));
                if !current.is_empty() {
                    acks.insert(key, current);
                    break;
                }
            }
        }
        for (key, pending) in late {
            // A renewal that became obsolete before it was sent counts as successful.
            let outcome = if renewals {
                Ok(())
            } else {
                Err(self.lost(key, pending.first))
            };
            pending.reply(outcome);
        }
        acks
    }

    /// Queues renewals for locks that are half expired, and releases for records whose delay has
    /// ended.
    pub(super) fn check_locks(&mut self, now: Instant) {
        let (lock, auto_renew_disabled) = (self.lock, self.auto_renew_disabled);
        for partition in self.partitions.values_mut() {
            let mut due = Vec::new();
            for (&offset, acquired) in &mut partition.acquired {
                let half_expired = now >= acquired.since + lock / 2;
                let (ack_type, delivery_id) = match acquired.policy {
                    LockPolicy::ReleaseAt(time) if time <= now => {
                        (AcknowledgeType::Release, acquired.delivery_id)
                    }
                    // Release early rather than let the lock expire, which could look like a crash.
                    LockPolicy::ReleaseAt(_)
                        if auto_renew_disabled && now >= acquired.since + lock * 3 / 4 =>
                    {
                        (AcknowledgeType::Release, acquired.delivery_id)
                    }
                    LockPolicy::AutoRenew | LockPolicy::ReleaseAt(_)
                        if half_expired && !acquired.renewing && !auto_renew_disabled =>
                    {
                        acquired.renewing = true;
                        (AcknowledgeType::Renew, acquired.delivery_id)
                    }
                    _ => continue,
                };
                due.push(PendingAck {
                    first: offset,
                    last: offset,
                    ack_type,
                    delivery_id,
                    reply: None,
                });
            }
            for pending in due {
                if pending.ack_type == AcknowledgeType::Renew {
                    partition.renewals.pending.push(pending);
                } else {
                    partition.acquired.remove(&pending.first);
                    partition.ack_queue.pending.push(pending);
                }
            }
        }
    }

    /// Applies the result of one partition's acknowledgements. Returns the errors that no caller
    /// awaits.
    pub(super) fn complete(
        &mut self,
        key: PartitionKey,
        mut acks: Vec<PendingAck>,
        outcome: Result<()>,
        now: Instant,
    ) -> Vec<Error> {
        let renews = acks
            .first()
            .is_some_and(|pending| pending.ack_type == AcknowledgeType::Renew);
        let rejection = match outcome {
            Ok(()) => {
                for pending in acks {
                    if renews {
                        self.renewal_rejections = None;
                        self.renewed(key, &pending, Some(now));
                    }
                    pending.reply(Ok(()));
                }
                return Vec::new();
            }
            Err(rejection) => rejection,
        };
        let is_state = rejection.code() == Some(ErrorCode::INVALID_RECORD_STATE);
        if is_state && acks.len() > 1 && self.end_reason.is_none() {
            // One expired lock fails all acknowledgements of the partition, so retry each half
            // separately.
            let rest = acks.split_off(acks.len() / 2);
            let partition = self.partitions.entry(key).or_default();
            let queue = if renews {
                &mut partition.renewals
            } else {
                &mut partition.ack_queue
            };
            queue.parts.extend([rest, acks]);
            return Vec::new();
        }
        let mut unreported = Vec::new();
        for pending in acks {
            if renews {
                self.renewed(key, &pending, None);
            }
            let error = match &rejection {
                rejection if rejection.is_transient() => {
                    // The partition's leader has changed.
                    self.lost_by(key, pending.first, &rejection.to_string())
                }
                _ if is_state && !renews => self.lost(key, pending.first),
                rejection => rejection.clone(),
            };
            unreported.extend(pending.reply(Err(error)));
        }
        if renews && is_state {
            self.count_rejected_renewal(&rejection);
        }
        unreported
    }

    fn renewed(&mut self, key: PartitionKey, pending: &PendingAck, at: Option<Instant>) {
        if let Some(acquired) = self.acquired(key, pending.first, pending.delivery_id) {
            acquired.renewing = false;
            acquired.since = at.unwrap_or(acquired.since);
        }
    }

    /// Counts a rejected renewal. The leader returns the same error for an expired lock as for a
    /// group that forbids renewals (`share.renew.acknowledge.enable`).
    fn count_rejected_renewal(&mut self, rejection: &Error) {
        if let Some(renewal_rejections) = &mut self.renewal_rejections {
            *renewal_rejections += 1;
            if *renewal_rejections >= RENEWAL_REJECTIONS_MAX {
                self.stop_renewing(rejection);
            }
        }
    }

    /// Disables automatic renewal.
    pub(super) fn stop_renewing(&mut self, why: &Error) {
        self.auto_renew_disabled = true;
        for partition in self.partitions.values_mut() {
            for pending in partition.renewals.drain() {
                pending.reply(Err(why.clone()));
            }
        }
    }

    /// Drops all locks of a partition whose leader has changed.
    pub(super) fn lose(&mut self, key: PartitionKey, reason: &str) -> Vec<Error> {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return Vec::new();
        };
        partition.lost = Some(reason.to_owned());
        partition.acquired.clear();
        let open: Vec<_> = partition
            .ack_queue
            .drain()
            .chain(partition.renewals.drain())
            .collect();
        let mut unreported = Vec::new();
        for pending in open {
            let lost = self.lost(key, pending.first);
            unreported.extend(pending.reply(Err(lost)));
        }
        unreported
    }

    /// Ends the session, which drops all locks.
    pub(super) fn end(&mut self, reason: &str) -> Vec<Error> {
        self.end_reason = Some(reason.to_owned());
        let keys: Vec<_> = self.partitions.keys().copied().collect();
        let unreported = keys.into_iter().flat_map(|p| self.lose(p, reason));
        unreported.collect()
    }

    /// Fails acknowledgements whose response was lost or belongs to an ended session.
    pub(super) fn fail_acks(&mut self, acks: AcksByPartition, reason: &str) -> Vec<Error> {
        let mut unreported = Vec::new();
        for (key, pending) in acks {
            for pending in pending {
                let lost = self.lost_by(key, pending.first, reason);
                unreported.extend(pending.reply(Err(lost)));
            }
        }
        unreported
    }
}

#[cfg(test)]
#[path = "in_flight_tests.rs"]
mod tests;
