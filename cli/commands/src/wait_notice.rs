//! Prints to standard error what a slow command is waiting for. If a broker does not respond or a
//! partition has no leader, it queries the cluster for the reason.

use crate::cluster::diagnosis;
use crate::color;
use crate::lost_majority::{is_unserved, quorum_error};
use std::collections::HashMap;
use std::io::{IsTerminal, stderr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tidelog_client::{ClientConfig, Error, ErrorKind, RetryPolicy, WaitHook};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// A cause that has not occurred for this long is reported again.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

static REPORTER: LazyLock<Arc<Reporter>> = LazyLock::new(Arc::default);

/// The configuration of the command's latest client.
pub fn cluster() -> Option<ClientConfig> {
    lock(&REPORTER.cluster).clone()
}

/// Whether the command has waited for a leader or a coordinator. Its error may have only the text of
/// that cause.
pub fn was_unserved() -> bool {
    REPORTER.was_unserved.load(Ordering::Relaxed)
}

/// The wait hook. All clients of a command share its state, so that each cause is reported once.
pub fn hook(client: &ClientConfig) -> Arc<dyn WaitHook> {
    *lock(&REPORTER.cluster) = Some(client.clone().with_retry(RetryPolicy::never()));
    Arc::new(Hook(REPORTER.clone()))
}

#[derive(Debug, Default)]
struct Reporter {
    /// When each cause last occurred.
    last_seen: Mutex<HashMap<String, Instant>>,
    /// The client configuration for diagnosis. It has no wait hook, because this module reports the
    /// result.
    cluster: Mutex<Option<ClientConfig>>,
    was_unserved: AtomicBool,
}

#[derive(Debug)]
struct Hook(Arc<Reporter>);

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Reporter {
    fn is_new(&self, cause: &str, now: Instant) -> bool {
        let mut last_seen = lock(&self.last_seen);
        last_seen.retain(|_, at| now.duration_since(*at) < REPEAT_AFTER);
        last_seen.insert(cause.to_owned(), now).is_none()
    }

    fn print(&self, cause: &str) {
        let line = format!("still trying: {}", color::plain(cause));
        if stderr().is_terminal() {
            // Overwrite any progress line.
            eprintln!("\r{line:<79}");
        } else {
            eprintln!("{line}");
        }
    }

    /// Why the metadata quorum has no leader, if that is the case and a broker reports it.
    async fn diagnose(&self) -> Option<String> {
        let cluster = lock(&self.cluster).clone()?;
        let diagnosis = quorum_error(cluster);
        timeout(diagnosis::REQUEST_TIMEOUT, diagnosis)
            .await
            .ok()?
            .ok()?
    }
}

impl WaitHook for Hook {
    fn waits(&self, _waited: Duration, cause: &Error) {
        let message = describe(cause);
        if !self.0.is_new(&message, Instant::now()) {
            return;
        }
        let is_unserved = is_unserved(cause);
        self.0.was_unserved.fetch_or(is_unserved, Ordering::Relaxed);
        let is_specific = !is_timeout(cause) && !is_leaderless(cause) && !is_unserved;
        let Some(runtime) = Handle::try_current().ok().filter(|_| !is_specific) else {
            return self.0.print(&message);
        };
        let reporter = self.0.clone();
        let prefix = is_leaderless(cause).then(|| format!("{message}; "));
        runtime.spawn(async move {
            match reporter.diagnose().await {
                Some(why) if is_unserved => reporter.print(&format!("{message}; {why}")),
                Some(why) if reporter.is_new(&why, Instant::now()) => {
                    reporter.print(&format!("{}{why}", prefix.unwrap_or_default()));
                }
                Some(_) => {}
                None => reporter.print(&message),
            }
        });
    }
}

/// Whether the error is a timeout without further detail.
fn is_timeout(cause: &Error) -> bool {
    matches!(cause, Error::Connection { .. }) && cause.kind() == Some(ErrorKind::NoResponse)
}

/// Whether the error names a partition without a leader, which does not say why.
fn is_leaderless(cause: &Error) -> bool {
    matches!(cause, Error::NoLeader { .. })
}

/// Describes the cause without details that vary between attempts.
fn describe(cause: &Error) -> String {
    let Error::Connection { address, .. } = cause else {
        return cause.to_string();
    };
    match cause.kind() {
        Some(ErrorKind::Refused) => format!("broker {address} refuses connections"),
        Some(ErrorKind::NoResponse) => format!("broker {address} does not respond"),
        _ => cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_reported_once_and_again_when_it_recurs() {
        let reporter = Reporter::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(reporter.is_new("a", at(0)));
        for seconds in (0..120).step_by(10) {
            assert!(!reporter.is_new("a", at(seconds)));
        }
        assert!(reporter.is_new("b", at(120)));
        assert!(
            !reporter.is_new("a", at(121)),
            "alternating causes are not reported again"
        );
        assert!(reporter.is_new("a", at(121) + REPEAT_AFTER));
    }

    #[test]
    fn a_cause_reads_the_same_at_every_attempt() {
        let message = |reason: &str, kind| describe(&Error::connection("a:1", reason, kind));
        let refused = message(
            "Connection refused (os error 111)",
            Some(ErrorKind::Refused),
        );
        assert_eq!(refused, "broker a:1 refuses connections");
        assert_eq!(
            message("no response within 29999 ms", Some(ErrorKind::NoResponse)),
            message("no response within 7 ms", Some(ErrorKind::NoResponse))
        );
        assert_eq!(message("odd", None), "connection to a:1: odd");
    }
}
