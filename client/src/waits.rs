//! Why a call takes so long: what failed so far, and who wants to hear of it.

use crate::config::ClientConfig;
use crate::error::Error;
use std::fmt::{self, Debug, Display};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Hears why calls of this crate are not done yet, so that a person can be told. Without one, calls
/// wait in silence until they succeed or give up.
pub trait WaitHook: Debug + Send + Sync {
    /// How long something may take before it is told of.
    fn patience(&self) -> Duration {
        Duration::from_secs(3)
    }

    /// Something is tried for `waited` by now, and this is why it is not done. Comes again with
    /// every further failure, whether the cause is the same or another, and from several tasks at
    /// once. It must not block.
    fn waits(&self, waited: Duration, cause: &Error);
}

/// The client's hook, if it has one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Waits(Option<Arc<dyn WaitHook>>);

impl Waits {
    pub(crate) fn new(config: &ClientConfig) -> Waits {
        Waits(config.wait_hook.clone())
    }

    /// Tells of a failure of what is tried since `since`.
    pub(crate) fn tell(&self, since: Instant, cause: &Error) {
        if let Some(hook) = &self.0 {
            let waited = since.elapsed();
            if waited >= hook.patience() {
                hook.waits(waited, cause);
            }
        }
    }

    /// Awaits `done`, and tells `cause` while that takes long.
    pub(crate) async fn watch<T>(
        &self,
        done: impl Future<Output = T>,
        cause: impl FnOnce() -> Error,
    ) -> T {
        let Some(hook) = &self.0 else {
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

/// Why the attempts at something have failed so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Causes {
    /// When the first of them failed.
    since: Option<Instant>,
    last: Option<Error>,
    /// The last that says more than that nobody answered in time.
    telling: Option<Error>,
}

impl Causes {
    /// Another attempt has failed.
    pub(crate) fn note(&mut self, error: &Error, waits: &Waits) {
        let since = *self.since.get_or_insert_with(Instant::now);
        waits.tell(since, error);
        if !error.is_silence() {
            self.telling = Some(error.clone());
        }
        self.last = Some(error.clone());
    }

    /// None when none has failed.
    pub(crate) fn told(&self) -> Option<String> {
        self.last.as_ref().map(|_| self.to_string())
    }
}

impl Display for Causes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.last, &self.telling) {
            (None, _) => f.write_str("no answer"),
            (Some(last), Some(telling)) if last.is_silence() => {
                write!(f, "{last}; before that: {telling}")
            }
            (Some(last), _) => write!(f, "{last}"),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::ErrorCode;
    use parking_lot::Mutex;

    /// Keeps what it hears.
    #[derive(Debug, Default)]
    pub(crate) struct Heard {
        patience: Duration,
        pub(crate) causes: Mutex<Vec<String>>,
    }

    impl Heard {
        pub(crate) fn after(patience: Duration) -> Arc<Heard> {
            Arc::new(Heard {
                patience,
                causes: Mutex::default(),
            })
        }
    }

    impl WaitHook for Heard {
        fn patience(&self) -> Duration {
            self.patience
        }

        fn waits(&self, waited: Duration, cause: &Error) {
            assert!(waited >= self.patience);
            self.causes.lock().push(cause.to_string());
        }
    }

    fn silence() -> Error {
        Error::Connection {
            address: "a:1".into(),
            reason: Error::no_answer_within(Duration::from_millis(29_999)),
        }
    }

    fn no_leader() -> Error {
        Error::NoLeader {
            topic: "t".into(),
            partition: 0,
        }
    }

    #[test]
    fn the_last_cause_that_says_something_is_kept_beside_a_silence() {
        let mut causes = Causes::default();
        assert_eq!(causes.told(), None);
        causes.note(&silence(), &Waits::default());
        assert_eq!(causes.told(), Some(silence().to_string()));
        causes.note(&no_leader(), &Waits::default());
        assert_eq!(causes.told(), Some(no_leader().to_string()));
        for silent in [silence(), Error::broker("t", ErrorCode::REQUEST_TIMED_OUT)] {
            causes.note(&silent, &Waits::default());
            let expected = format!("{silent}; before that: partition t-0 has no leader");
            assert_eq!(causes.told(), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_takes_long_is_told_of() {
        let patience = Duration::from_millis(20);
        let heard = Heard::after(patience);
        let waits = Waits(Some(heard.clone()));
        waits.watch(async {}, no_leader).await;
        assert_eq!(heard.causes.lock().len(), 0);
        waits
            .watch(tokio::time::sleep(2 * patience), no_leader)
            .await;
        assert_eq!(heard.causes.lock().len(), 1);
        waits.tell(Instant::now() + patience, &no_leader());
        assert_eq!(heard.causes.lock().len(), 1);
        waits.tell(Instant::now() - patience, &no_leader());
        assert_eq!(heard.causes.lock().len(), 2);
    }
}
