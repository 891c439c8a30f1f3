//! Tracks why a call is slow, and reports it to the application's wait hook.

use crate::config::ClientConfig;
use crate::error::Error;
use crate::metrics::{Measurement, MetricsHook};
use std::fmt::{self, Debug, Display};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Is notified of why calls of this crate have not completed yet, for example to inform a user.
/// Without a hook, calls wait silently until they succeed or time out.
pub trait WaitHook: Debug + Send + Sync {
    /// How long an operation may take before it is reported.
    fn patience(&self) -> Duration {
        Duration::from_secs(3)
    }

    /// Called when an operation has been running for `waited`, with the current cause. It is called
    /// again on every further failure, possibly with the same cause and from several tasks at once.
    /// It must not block.
    fn waits(&self, waited: Duration, cause: &Error);
}

/// The client's hooks, if any.
#[derive(Debug, Clone, Default)]
pub(crate) struct WaitReporter {
    waits: Option<Arc<dyn WaitHook>>,
    pub metrics: Option<Arc<dyn MetricsHook>>,
}

impl WaitReporter {
    pub(crate) fn new(config: &ClientConfig) -> WaitReporter {
        WaitReporter {
            waits: config.wait_hook.clone(),
            metrics: config.metrics_hook.clone(),
        }
    }

    /// Like [`WaitReporter::report`], and counts the failure as a retry.
    pub(crate) fn report_retry(&self, since: Instant, cause: &Error) {
        if let Some(hook) = &self.metrics {
            hook.record(&Measurement::Retry { cause });
        }
        self.report(since, cause);
    }

    /// Reports a failure of an operation that started at `since`, if it has taken long enough.
    pub(crate) fn report(&self, since: Instant, cause: &Error) {
        if let Some(hook) = &self.waits {
            let waited = since.elapsed();
            if waited >= hook.patience() {
                hook.waits(waited, cause);
            }
        }
    }

    /// Awaits `done`, and reports `cause` if that takes long.
    pub(crate) async fn watch<T>(
        &self,
        done: impl Future<Output = T>,
        cause: impl FnOnce() -> Error,
    ) -> T {
        let Some(hook) = &self.waits else {
            return done.await;
        };
        let patience = hook.patience();
        let mut done = pin!(done);
        match timeout(patience, &mut done).await {
            Ok(done) => done,
            Err(_) => {
                hook.waits(patience, &cause());
                done.await
            }
        }
    }
}

/// The errors of an operation's failed attempts so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct FailureHistory {
    /// When the first attempt failed.
    since: Option<Instant>,
    last: Option<Error>,
    /// The last error that was more informative than a plain timeout.
    last_informative: Option<Error>,
}

impl FailureHistory {
    /// Records a failed attempt.
    pub(crate) fn record(&mut self, error: &Error, waits: &WaitReporter) {
        let since = *self.since.get_or_insert_with(Instant::now);
        waits.report_retry(since, error);
        if !error.is_plain_timeout() {
            self.last_informative = Some(error.clone());
        }
        self.last = Some(error.clone());
    }

    /// Describes the failures, or returns `None` if there were none.
    pub(crate) fn summary(&self) -> Option<String> {
        self.last.as_ref().map(|_| self.to_string())
    }
}

impl Display for FailureHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.last, &self.last_informative) {
            (None, _) => f.write_str("no response"),
            (Some(last), Some(last_informative)) if last.is_plain_timeout() => {
                write!(f, "{last}; before that: {last_informative}")
            }
            (Some(last), _) => write!(f, "{last}"),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::ErrorCode;
    use crate::error_kind::Failure;
    use parking_lot::Mutex;

    /// A hook that records the causes that it receives.
    #[derive(Debug, Default)]
    pub(crate) struct RecordingHook {
        patience: Duration,
        pub(crate) causes: Mutex<Vec<String>>,
    }

    impl RecordingHook {
        pub(crate) fn after(patience: Duration) -> Arc<RecordingHook> {
            Arc::new(RecordingHook {
                patience,
                causes: Mutex::default(),
            })
        }
    }

    impl WaitHook for RecordingHook {
        fn patience(&self) -> Duration {
            self.patience
        }

        fn waits(&self, waited: Duration, cause: &Error) {
            assert!(waited >= self.patience);
            self.causes.lock().push(cause.to_string());
        }
    }

    fn timeout_error() -> Error {
        Failure::no_response_within(Duration::from_millis(29_999)).at("a:1")
    }

    fn no_leader() -> Error {
        Error::NoLeader {
            topic: "t".into(),
            partition: 0,
        }
    }

    #[test]
    fn the_last_informative_error_is_reported_with_a_timeout() {
        let mut causes = FailureHistory::default();
        assert_eq!(causes.summary(), None);
        causes.record(&timeout_error(), &WaitReporter::default());
        assert_eq!(causes.summary(), Some(timeout_error().to_string()));
        causes.record(&no_leader(), &WaitReporter::default());
        assert_eq!(causes.summary(), Some(no_leader().to_string()));
        for timed_out in [
            timeout_error(),
            Error::broker("t", ErrorCode::REQUEST_TIMED_OUT),
        ] {
            causes.record(&timed_out, &WaitReporter::default());
            let expected = format!("{timed_out}; before that: partition t-0 has no leader");
            assert_eq!(causes.summary(), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_operations_are_reported() {
        let patience = Duration::from_millis(20);
        let hook = RecordingHook::after(patience);
        let waits = WaitReporter {
            waits: Some(hook.clone()),
            metrics: None,
        };
        waits.watch(async {}, no_leader).await;
        assert_eq!(hook.causes.lock().len(), 0);
        waits
            .watch(tokio::time::sleep(2 * patience), no_leader)
            .await;
        assert_eq!(hook.causes.lock().len(), 1);
        waits.report(Instant::now() + patience, &no_leader());
        assert_eq!(hook.causes.lock().len(), 1);
        waits.report(Instant::now() - patience, &no_leader());
        assert_eq!(hook.causes.lock().len(), 2);
    }
}
