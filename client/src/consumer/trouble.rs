//! What cannot be read just now, and when the caller is told of it.
//!
//! A partition whose leader is away is left out while others are read, as Kafka's Java client does:
//! it comes back by itself, and the log says so meanwhile. One whose leader is there and refuses
//! may stay so until someone looks after it: that is an error, once each call timeout.

use crate::TopicPartition;
use crate::config::ClientConfig;
use crate::error::{Error, Result};
use crate::waits::Waits;
use tokio::time::Instant;

/// Of one partition, since its last answer.
#[derive(Debug)]
pub(super) struct Trouble {
    since: Instant,
    /// Not asked for again before the cluster was looked at anew.
    pub waits: bool,
}

impl Trouble {
    pub(super) fn new() -> Trouble {
        Trouble {
            since: Instant::now(),
            waits: true,
        }
    }

    pub(super) fn may_pass(error: &Error) -> bool {
        error.wants_metadata() || matches!(error, Error::UnknownPartition { .. })
    }

    /// Notes another failure of the partition `place`, of which nothing is `unread` before.
    ///
    /// # Errors
    /// When its leader has refused for the call timeout, or its topic is unknown for too long.
    pub(super) fn tell(
        &mut self,
        place: &TopicPartition,
        unread: bool,
        error: &Error,
        config: &ClientConfig,
    ) -> Result<()> {
        Waits::new(config).tell(self.since, error);
        let waited = self.since.elapsed();
        if unread && error.is_unknown_topic() && waited > config.unknown_topic_timeout {
            self.since = Instant::now();
            return Err(error.clone());
        }
        if waited <= config.call_timeout {
            return Ok(());
        }
        self.since = Instant::now();
        let away = matches!(
            error,
            Error::NoLeader { .. } | Error::Connection { .. } | Error::NoBroker { .. }
        );
        if away {
            let seconds = waited.as_secs_f64();
            tracing::warn!("{place} cannot be read for {seconds:.0} s: {error}");
            return Ok(());
        }
        Err(Error::Timeout {
            what: format!("fetch {place}"),
            waited_ms: waited.as_millis() as u64,
            last: error.to_string(),
        })
    }
}

/// Nothing at all is read, since the first failure.
#[derive(Debug)]
pub(super) struct Failing {
    since: Instant,
}

impl Failing {
    pub(super) fn new() -> Failing {
        Failing {
            since: Instant::now(),
        }
    }

    /// # Errors
    /// When it has lasted for the call timeout.
    pub(super) fn tell(&self, error: &Error, config: &ClientConfig) -> Result<()> {
        Waits::new(config).tell(self.since, error);
        let waited = self.since.elapsed();
        if waited <= config.call_timeout {
            return Ok(());
        }
        Err(Error::Timeout {
            what: "fetch".to_owned(),
            waited_ms: waited.as_millis() as u64,
            last: error.to_string(),
        })
    }
}
