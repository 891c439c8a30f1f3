//! The state machine of one transactional id: its producer, and how its transactions begin and end.
//!
//! It follows Kafka's `TransactionCoordinator` and `TransactionMetadata`, with KIP-360 (bumping an
//! epoch that the caller names) and KIP-890 (every transaction ends with an epoch bump).

use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

/// The state of a transaction, with Kafka's numeric ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum State {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl State {
    /// `Dead` and `PrepareEpochFence` are never written.
    pub fn from_id(id: i8) -> Option<State> {
        use State::*;
        let all = [
            Empty,
            Ongoing,
            PrepareCommit,
            PrepareAbort,
            CompleteCommit,
            CompleteAbort,
        ];
        all.into_iter().find(|s| *s as i8 == id)
    }

    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
        }
    }
}

/// Producer id and epoch.
pub type Identity = (i64, i16);

/// The transaction version from which every EndTxn bumps the epoch.
pub const VERSION_2: i16 = 2;
/// The highest epoch given to a client. One more must remain to fence that client.
const MAX_CLIENT_EPOCH: i16 = i16::MAX - 1;

/// The coordinator's state for a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub producer_id: i64,
    /// The previous producer id, which a client that missed the change may still send.
    pub previous_producer_id: Option<i64>,
    /// The producer id that takes over when the transaction completes, because the epochs are
    /// exhausted.
    pub next_producer_id: Option<i64>,
    pub epoch: i16,
    /// The previous epoch, if its owner was given the current one and may retry. Not persisted, as
    /// in Kafka.
    pub last_epoch: Option<i16>,
    pub timeout_ms: i32,
    pub state: State,
    pub partitions: BTreeSet<TopicPartition>,
    pub start_ms: Option<i64>,
    pub updated_ms: i64,
    /// The transaction version with which the current transaction ends.
    pub client_version: i16,
}

/// How to handle an EndTxn request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndAction {
    /// The transaction has already ended. Holds the identity that the client continues with.
    Done(Identity),
    /// Persist the outcome and send the markers.
    Begin,
    /// A fresh producer id is needed first.
    NeedProducerId,
}

impl Transaction {
    /// Creates an empty state. The caller sets the epoch.
    pub fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Transaction {
        Transaction {
            producer_id,
            previous_producer_id: None,
            next_producer_id: None,
            epoch: 0,
            last_epoch: None,
            timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            start_ms: None,
            updated_ms: now_ms,
            client_version: 0,
        }
    }

    pub fn identity(&self) -> Identity {
        (self.producer_id, self.epoch)
    }

    /// Whether markers are still to be written.
    pub fn is_ending(&self) -> bool {
        matches!(self.state, State::PrepareCommit | State::PrepareAbort)
    }

    /// Whether the transaction is open or still has markers to write.
    pub fn is_running(&self) -> bool {
        self.state == State::Ongoing || self.is_ending()
    }

    pub fn is_exhausted(&self) -> bool {
        self.epoch >= MAX_CLIENT_EPOCH
    }

    /// Whether an InitProducerId needs a fresh producer id.
    pub fn init_needs_producer_id(&self, expected: Option<Identity>) -> bool {
        let idle = !self.is_ending() && self.state != State::Ongoing;
        idle && self.is_exhausted() && expected.is_none_or(|(_, epoch)| epoch == self.epoch)
    }

    /// Handles InitProducerId: bumps the epoch, which fences the owner of the current one.
    /// `Ok(None)` means that an ongoing transaction is being aborted first and the client must
    /// retry.
    ///
    /// # Errors
    /// Returns the error code for the client. The state is unchanged.
    pub fn init(
        &mut self,
        timeout_ms: i32,
        expected: Option<Identity>,
        fresh_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Option<Identity>, ResponseError> {
        if self.is_ending() {
            return Err(ResponseError::ConcurrentTransactions);
        }
        if let Some((id, epoch)) = expected {
            let retried = self.previous_producer_id == Some(id) && epoch >= MAX_CLIENT_EPOCH;
            if id != self.producer_id && !retried {
                return Err(ResponseError::ProducerFenced);
            }
        }
        if self.state == State::Ongoing {
            // Stricter than Kafka: a fenced producer cannot abort the transaction.
            if expected.is_some_and(|(_, epoch)| epoch != self.epoch) {
                return Err(ResponseError::ProducerFenced);
            }
            self.fence(now_ms);
            return Ok(None);
        }
        if self.init_needs_producer_id(expected) {
            let fresh = fresh_producer_id.ok_or(ResponseError::CoordinatorNotAvailable)?;
            self.last_epoch = expected.map(|_| self.epoch);
            self.previous_producer_id = Some(self.producer_id);
            self.producer_id = fresh;
            self.epoch = 0;
        } else {
            match expected {
                // A retry after a lost response gets the same identity again.
                Some((_, epoch)) if epoch != self.epoch => {
                    if self.last_epoch != Some(epoch) {
                        return Err(ResponseError::ProducerFenced);
                    }
                }
                _ => {
                    self.last_epoch = expected.map(|_| self.epoch);
                    self.epoch += 1;
                }
            }
        }
        self.state = State::Empty;
        self.timeout_ms = timeout_ms;
        self.start_ms = None;
        self.updated_ms = now_ms;
        self.client_version = 0;
        Ok(Some(self.identity()))
    }

    /// Checks that the caller currently owns this transaction.
    fn check_owner(&self, (id, epoch): Identity) -> Result<(), ResponseError> {
        if id != self.producer_id || self.has_reserved_epoch() {
            Err(ResponseError::InvalidProducerIdMapping)
        } else if epoch != self.epoch {
            Err(ResponseError::ProducerFenced)
        } else if self.is_ending() {
            Err(ResponseError::ConcurrentTransactions)
        } else {
            Ok(())
        }
    }

    /// Checks that `partition` is part of the caller's transaction (KIP-890, old clients).
    ///
    /// # Errors
    /// `TRANSACTION_ABORTABLE` if it is not.
    pub fn verify(&self, owner: Identity, partition: &TopicPartition) -> Result<(), ResponseError> {
        self.check_owner(owner)?;
        if self.state == State::Ongoing && self.partitions.contains(partition) {
            Ok(())
        } else {
            Err(ResponseError::TransactionAbortable)
        }
    }

    /// Adds partitions. The first one begins the transaction. Returns `Ok(false)` if all of them
    /// had already been added.
    ///
    /// # Errors
    /// Returns the error code for the caller.
    pub fn add(
        &mut self,
        owner: Identity,
        partitions: Vec<TopicPartition>,
        now_ms: i64,
    ) -> Result<bool, ResponseError> {
        // Checked first, as in `check_end`.
        if self.is_ending() {
            return Err(ResponseError::ConcurrentTransactions);
        }
        self.check_owner(owner)?;
        if self.state != State::Ongoing {
            self.state = State::Ongoing;
            self.start_ms = Some(now_ms);
            self.partitions.clear();
        } else if partitions.iter().all(|p| self.partitions.contains(p)) {
            return Ok(false);
        }
        self.partitions.extend(partitions);
        self.updated_ms = now_ms;
        Ok(true)
    }

    /// Validates an EndTxn request. [`Transaction::end`] applies it.
    ///
    /// # Errors
    /// Returns the error code for the client.
    pub fn check_end(
        &self,
        (id, epoch): Identity,
        commit: bool,
        version: i16,
        has_fresh_id: bool,
    ) -> Result<EndAction, ResponseError> {
        if version < VERSION_2 {
            return self.check_end_legacy((id, epoch), commit);
        }
        // Checked first, because the client may already have the producer id and epoch of the next
        // transaction.
        if self.is_ending() {
            return Err(ResponseError::ConcurrentTransactions);
        }
        // A retry carries the previous epoch. If the last transaction did not bump the epoch, the
        // previous epoch belongs to a fenced producer.
        let has_bumped = self.client_version >= VERSION_2
            && matches!(self.state, State::CompleteCommit | State::CompleteAbort);
        let overflowed = has_bumped
            && self.previous_producer_id == Some(id)
            && epoch >= MAX_CLIENT_EPOCH
            && self.epoch == 0;
        let bumped =
            has_bumped && id == self.producer_id && epoch.checked_add(1) == Some(self.epoch);
        let is_retry = overflowed || bumped;
        if id != self.producer_id && !overflowed {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        if epoch != self.epoch && !is_retry {
            return Err(ResponseError::ProducerFenced);
        }
        let begin = || {
            if self.is_exhausted() && !has_fresh_id {
                Ok(EndAction::NeedProducerId)
            } else {
                Ok(EndAction::Begin)
            }
        };
        match (self.state, commit) {
            (State::Ongoing, _) => begin(),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_retry => {
                Ok(EndAction::Done(self.identity()))
            }
            // The coordinator aborted the transaction before the commit arrived.
            (State::CompleteAbort, true) if is_retry => Err(ResponseError::ProducerFenced),
            // Aborts an empty transaction: the client does not know whether one has begun.
            (_, false) if !is_retry => begin(),
            _ => Err(ResponseError::InvalidTxnState),
        }
    }

    fn check_end_legacy(&self, owner: Identity, commit: bool) -> Result<EndAction, ResponseError> {
        if owner.0 != self.producer_id {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        if owner.1 != self.epoch {
            return Err(ResponseError::ProducerFenced);
        }
        match (self.state, commit) {
            (State::Ongoing, _) => Ok(EndAction::Begin),
            (State::PrepareCommit | State::PrepareAbort, _) => {
                Err(ResponseError::ConcurrentTransactions)
            }
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                Ok(EndAction::Done(self.identity()))
            }
            _ => Err(ResponseError::InvalidTxnState),
        }
    }

    /// Decides the outcome of the transaction, which is final. Returns the identity that the client
    /// continues with.
    pub fn end(
        &mut self,
        commit: bool,
        version: i16,
        fresh_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Identity {
        if self.state != State::Ongoing {
            self.partitions.clear();
            self.start_ms = Some(now_ms);
        }
        if version >= VERSION_2 {
            if self.is_exhausted() {
                self.next_producer_id = fresh_producer_id;
            }
            self.last_epoch = Some(self.epoch);
            self.epoch += 1;
        }
        self.prepare(commit, version, now_ms);
        match self.next_producer_id {
            Some(next) => (next, 0),
            None => self.identity(),
        }
    }

    /// Aborts an ongoing transaction on the coordinator's initiative. A later abort or
    /// InitProducerId from the owner is treated as a retry and returns the new epoch.
    pub fn fence(&mut self, now_ms: i64) {
        self.last_epoch = Some(self.epoch);
        // One epoch always remains, because clients get none above `MAX_CLIENT_EPOCH`.
        self.epoch = self.epoch.saturating_add(1);
        self.prepare(false, VERSION_2, now_ms);
    }

    /// Fences the producer in every epoch, and aborts its ongoing transaction. The next producer gets
    /// another id, because partitions may know higher epochs of this one than the coordinator does.
    /// Returns false if that was done before.
    pub fn retire(&mut self, now_ms: i64) -> bool {
        if self.state == State::Ongoing {
            self.fence(now_ms);
        } else if self.epoch == i16::MAX {
            return false;
        }
        (self.epoch, self.last_epoch) = (i16::MAX, None);
        true
    }

    fn prepare(&mut self, commit: bool, version: i16, now_ms: i64) {
        self.state = if commit {
            State::PrepareCommit
        } else {
            State::PrepareAbort
        };
        self.client_version = version;
        self.updated_ms = now_ms;
    }

    /// Completes the transaction after all markers are written.
    pub fn complete(&mut self, now_ms: i64) {
        self.state = match self.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        };
        self.partitions.clear();
        self.updated_ms = now_ms;
        if let Some(next) = self.next_producer_id.take() {
            self.replace_producer_id(next);
        }
    }

    /// Whether [`Transaction::fence`] has used the reserved last epoch. The producer id must then
    /// be replaced before any other request is handled.
    pub fn has_reserved_epoch(&self) -> bool {
        self.epoch == i16::MAX && !self.is_running()
    }

    /// Keeps `last_epoch`, so that the client can retry across the change of producer id.
    pub fn replace_producer_id(&mut self, fresh: i64) {
        self.previous_producer_id = Some(self.producer_id);
        self.producer_id = fresh;
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests;
