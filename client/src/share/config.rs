//! Share consumer settings.

use crate::error::{Error, Result};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Share consumer settings. Group-wide settings, such as the lock duration and the delivery limit,
/// are configured on the cluster (`share.*`).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareConfig {
    /// The group ID.
    pub group_id: String,
    /// How long a broker may wait for the first record.
    pub wait_max: Duration,
    /// The maximum number of prefetched records, which a single large batch may exceed. Only fast
    /// consumers reach it; a slow consumer fetches on demand.
    pub records_max: usize,
    /// Makes brokers split batches so that they never return more records than requested. Apache
    /// Kafka supports this since 4.2.
    pub strict: bool,
    /// The maximum size of a fetch response. Only a single larger batch can exceed it.
    pub bytes_max: usize,
    /// A batch that decompresses to more than this is rejected.
    pub decompressed_batch_bytes_max: usize,
    pub(super) hook: ErrorHook,
}

impl ShareConfig {
    /// Creates the default settings for a member of `group_id`.
    pub fn new(group_id: impl Into<String>) -> ShareConfig {
        ShareConfig {
            group_id: group_id.into(),
            wait_max: Duration::from_millis(500),
            records_max: 500,
            strict: false,
            bytes_max: 16 << 20,
            decompressed_batch_bytes_max: 256 << 20,
            hook: ErrorHook(Arc::new(|error| tracing::warn!("share group: {error}"))),
        }
    }

    /// Sets [`ShareConfig::records_max`].
    #[must_use]
    pub fn with_records_max(mut self, records: usize) -> ShareConfig {
        self.records_max = records;
        self
    }

    /// Sets [`ShareConfig::strict`].
    #[must_use]
    pub fn with_strict(mut self, strict: bool) -> ShareConfig {
        self.strict = strict;
        self
    }

    /// Sets [`ShareConfig::wait_max`].
    #[must_use]
    pub fn with_wait_max(mut self, wait: Duration) -> ShareConfig {
        self.wait_max = wait;
        self
    }

    /// Sets a hook for failed acknowledgements that no caller awaits, and for errors after which a
    /// [`Worker`](crate::Worker) continues. The hook must not block. By default these errors are
    /// logged through `tracing`.
    #[must_use]
    pub fn with_error_hook(mut self, hook: impl Fn(&Error) + Send + Sync + 'static) -> ShareConfig {
        self.hook = ErrorHook(Arc::new(hook));
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let bad = |setting, reason: &str| {
            let reason = reason.to_owned();
            Err(Error::Config { setting, reason })
        };
        if self.group_id.is_empty() {
            return bad("group_id", "must not be empty");
        }
        if self.records_max == 0 {
            return bad("records_max", "must be more than 0");
        }
        if self.bytes_max == 0 {
            return bad("bytes_max", "must be more than 0");
        }
        Ok(())
    }
}

/// Receives errors that no caller awaits.
#[derive(Clone)]
pub(super) struct ErrorHook(Arc<dyn Fn(&Error) + Send + Sync>);

impl ErrorHook {
    pub(super) fn report(&self, errors: impl IntoIterator<Item = Error>) {
        for error in errors {
            (self.0)(&error);
        }
    }
}

impl fmt::Debug for ErrorHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ErrorHook")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected_by_name() {
        let setting = |config: ShareConfig| match config.check() {
            Err(Error::Config { setting, .. }) => setting,
            other => panic!("{other:?}"),
        };
        ShareConfig::new("g").check().unwrap();
        assert_eq!(setting(ShareConfig::new("")), "group_id");
        let none = ShareConfig::new("g").with_records_max(0);
        assert_eq!(setting(none), "records_max");
    }
}
