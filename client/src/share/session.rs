//! The share session with one leader: chooses the next request and applies its response.
//!
//! A session is a sequence of requests numbered by epoch, sent one at a time. The member's locks at
//! that leader are lost when the session ends.

use super::in_flight::{AcksByPartition, PartitionKey};
use super::job::{Job, SharedSession};
use super::request::{CLOSE, CompletedRequest, Fetch, RequestKind, ShareResponse};
use crate::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum fetch wait while records are acquired. A leader responds in order, so
/// acknowledgements would otherwise queue behind an empty long poll.
const WAIT_MAX_WHILE_ACQUIRED: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Session {
    pub shared: Arc<SharedSession>,
    /// The partitions to read from this leader, with their topic names.
    pub desired: BTreeMap<PartitionKey, Arc<str>>,
    /// The partitions that the leader has in the session.
    in_session: BTreeSet<PartitionKey>,
    /// The epoch of the next request; 0 opens a session.
    epoch: i32,
    /// When the in-flight request was sent, if there is one.
    pub sent_at: Option<Instant>,
    /// Whether the in-flight request is overdue.
    pub is_overdue: bool,
}

/// The parameters of the next fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct FetchParams {
    pub records: usize,
    pub strict: bool,
    pub wait: Duration,
    /// Whether the consumer is closing.
    pub closing: bool,
}

/// The effects of a completed request.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub jobs: Vec<Job>,
    /// The partitions that failed at this leader.
    pub partition_errors: Vec<(PartitionKey, Error)>,
    /// The errors of undecodable records.
    pub decode_errors: Vec<Error>,
    /// The error of the request as a whole.
    pub failure: Option<Error>,
}

impl Session {
    pub(super) fn new(shared: Arc<SharedSession>) -> Session {
        Session {
            shared,
            desired: BTreeMap::new(),
            in_session: BTreeSet::new(),
            epoch: 0,
            sent_at: None,
            is_overdue: false,
        }
    }

    /// Whether the session is closed and no longer needed.
    pub(super) fn is_over(&self) -> bool {
        self.sent_at.is_none() && self.epoch == 0 && self.desired.is_empty()
    }

    /// Returns the next request and its epoch, if there is anything to fetch or acknowledge.
    pub(super) fn next(
        &mut self,
        params: FetchParams,
        now: Instant,
    ) -> Option<(i32, RequestKind, AcksByPartition)> {
        if self.sent_at.is_some() {
            return None;
        }
        let next = self.choose(params)?;
        self.sent_at = Some(now);
        self.is_overdue = false;
        Some(next)
    }

    fn choose(&mut self, params: FetchParams) -> Option<(i32, RequestKind, AcksByPartition)> {
        let mut in_flight = self.shared.in_flight.lock();
        let fetches = params.records > 0 && !self.desired.is_empty();
        let is_open = self.epoch > 0;
        if is_open {
            let renewals = in_flight.take(true);
            if !renewals.is_empty() {
                return Some((self.epoch, RequestKind::Renew, renewals));
            }
            // In a fetch, such an acknowledgement would add its partition to the session.
            let needs_own_request =
                in_flight.has_acks_outside(|key| self.desired.contains_key(key));
            if needs_own_request || (!fetches && in_flight.has_acks()) {
                let acks = in_flight.take(false);
                if !acks.is_empty() {
                    return Some((self.epoch, RequestKind::Acknowledge, acks));
                }
            }
            if self.desired.is_empty() && (params.closing || !in_flight.has_acquired()) {
                return Some((CLOSE, RequestKind::Close, AcksByPartition::new()));
            }
        }
        if !fetches {
            return None;
        }
        let desired: BTreeSet<PartitionKey> = self.desired.keys().copied().collect();
        let fetch = Fetch {
            added: desired.difference(&self.in_session).copied().collect(),
            forgotten: self.in_session.difference(&desired).copied().collect(),
            partitions: self.desired.clone(),
            records: params.records,
            strict: params.strict,
            wait: if in_flight.has_acquired() {
                params.wait.min(WAIT_MAX_WHILE_ACQUIRED)
            } else {
                params.wait
            },
        };
        let acks = if is_open {
            in_flight.take(false)
        } else {
            AcksByPartition::new()
        };
        Some((self.epoch, RequestKind::Fetch(fetch), acks))
    }

    /// Applies the response to the in-flight request.
    pub(super) fn complete(&mut self, completed: CompletedRequest, now: Instant) -> Outcome {
        self.sent_at = None;
        let is_close = matches!(completed.kind, RequestKind::Close);
        match completed.response {
            // The request was not sent, because the broker is too old for it.
            Err(error @ (Error::Config { .. } | Error::Unsupported { .. })) => {
                self.reject_acks(completed.acks, &error, now);
                Outcome {
                    failure: (!matches!(completed.kind, RequestKind::Renew)).then_some(error),
                    ..Outcome::default()
                }
            }
            Err(error) => {
                self.end(completed.acks, &error.to_string());
                Outcome {
                    // An error does not matter when the session is being closed anyway.
                    failure: (!is_close).then_some(error),
                    ..Outcome::default()
                }
            }
            Ok(_) if is_close => {
                self.end(completed.acks, "the session was closed");
                Outcome::default()
            }
            Ok(response) => {
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
                if let RequestKind::Fetch(fetch) = &completed.kind {
                    self.in_session = fetch.partitions.keys().copied().collect();
                }
                self.apply_response(response, completed.acks, &completed.kind, now)
            }
        }
    }

    fn reject_acks(&mut self, acks: AcksByPartition, error: &Error, now: Instant) {
        let mut in_flight = self.shared.in_flight.lock();
        in_flight.stop_renewing(error);
        let mut unreported = Vec::new();
        for (key, pending) in acks {
            unreported.extend(in_flight.complete(key, pending, Err(error.clone()), now));
        }
        drop(in_flight);
        self.shared.hook.report(unreported);
    }

    /// Ends the session and drops its locks. The next request opens a new one.
    fn end(&mut self, acks: AcksByPartition, reason: &str) {
        let mut in_flight = self.shared.in_flight.lock();
        let mut unreported = in_flight.fail_acks(acks, reason);
        unreported.extend(in_flight.end(reason));
        drop(in_flight);
        self.shared.hook.report(unreported);
        self.shared = Arc::new(self.shared.for_next_session());
        self.epoch = 0;
        self.in_session.clear();
    }

    fn apply_response(
        &mut self,
        mut response: ShareResponse,
        acks: AcksByPartition,
        kind: &RequestKind,
        now: Instant,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        let mut unreported = Vec::new();
        let mut in_flight = self.shared.in_flight.lock();
        in_flight.set_lock(response.lock);
        for (key, pending) in acks {
            let result = response.ack_errors.remove(&key).map_or(Ok(()), Err);
            unreported.extend(in_flight.complete(key, pending, result, now));
        }
        let names = match kind {
            RequestKind::Fetch(fetch) => Some(&fetch.partitions),
            RequestKind::Acknowledge | RequestKind::Renew | RequestKind::Close => None,
        };
        for (key, acquired) in response.acquired {
            let acquired: Result<_> = acquired;
            let (acquired, name) = match (acquired, names.and_then(|names| names.get(&key))) {
                (Ok(acquired), Some(name)) => (acquired, name),
                (Ok(_), None) => continue,
                (Err(error), _) => {
                    unreported.extend(in_flight.lose(key, &error.to_string()));
                    outcome.partition_errors.push((key, error));
                    continue;
                }
            };
            outcome.decode_errors.extend(acquired.error);
            for (range, ack_type) in acquired.others {
                in_flight.acknowledge_range(key, range, ack_type);
            }
            for (record, deliveries) in acquired.records {
                let offset = record.offset;
                let delivery_id = in_flight.acquire(name, key, offset, now);
                let entry = (key, offset, delivery_id);
                let job = Job::new(record, deliveries, self.shared.clone(), entry);
                outcome.jobs.push(job);
            }
        }
        drop(in_flight);
        self.shared.hook.report(unreported);
        outcome
    }
}
