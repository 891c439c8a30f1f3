//! Tracks fetch failures and decides when to report them to the caller.
//!
//! As in Kafka's Java client, a partition with an unreachable leader is skipped while others are
//! read: it recovers by itself, and a warning is logged meanwhile. A reachable leader that rejects
//! fetches may need an operator, so that is returned as an error, once per call timeout.

use crate::TopicPartition;
use crate::attempt::FETCH;
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::waits::WaitReporter;
use tokio::time::Instant;

/// The failure state of a partition since it last returned records or its end.
#[derive(Debug)]
pub(super) struct PartitionFailure {
    since: Instant,
    /// Whether the partition is skipped until the next metadata refresh.
    pub awaits_refresh: bool,
}

impl PartitionFailure {
    pub(super) fn new() -> PartitionFailure {
        PartitionFailure {
            since: Instant::now(),
            awaits_refresh: true,
        }
    }

    pub(super) fn is_retriable(error: &Error) -> bool {
        error.needs_metadata_refresh() || matches!(error, Error::UnknownPartition { .. })
    }

    /// Records another failure of the partition. `unread` means that it has no position yet.
    ///
    /// # Errors
    /// Fails if the leader has rejected fetches for the call timeout, or the topic has been unknown
    /// for too long.
    pub(super) fn report(
        &mut self,
        topic_partition: &TopicPartition,
        unread: bool,
        error: &Error,
        config: &ClientConfig,
    ) -> Result<()> {
        WaitReporter::new(config).report_retry(self.since, error);
        let waited = self.since.elapsed();
        if unread && error.is_unknown_topic() && waited > config.unknown_topic_timeout {
            self.since = Instant::now();
            return Err(error.clone());
        }
        if waited <= config.call_timeout {
            return Ok(());
        }
        self.since = Instant::now();
        let is_unreachable = matches!(
            error,
            Error::NoLeader { .. } | Error::Connection { .. } | Error::NoBroker { .. }
        );
        if is_unreachable {
            let seconds = waited.as_secs_f64();
            tracing::warn!("{topic_partition} has been unreadable for {seconds:.0} s: {error}");
            return Ok(());
        }
        Err(Error::Timeout {
            what: format!("{FETCH} {topic_partition}"),
            waited_ms: waited.as_millis() as u64,
            last: error.to_string(),
        })
    }
}

/// Tracks how long no partition has been readable.
#[derive(Debug)]
pub(super) struct Outage {
    since: Instant,
}

impl Outage {
    pub(super) fn new() -> Outage {
        Outage {
            since: Instant::now(),
        }
    }

    /// Records another failure.
    ///
    /// # Errors
    /// Fails once no partition has been readable for the call timeout.
    pub(super) fn report(&self, error: &Error, config: &ClientConfig) -> Result<()> {
        WaitReporter::new(config).report(self.since, error);
        let waited = self.since.elapsed();
        if waited <= config.call_timeout {
            return Ok(());
        }
        Err(Error::Timeout {
            what: FETCH.to_owned(),
            waited_ms: waited.as_millis() as u64,
            last: error.to_string(),
        })
    }
}
