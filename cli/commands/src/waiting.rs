//! Prints to standard error what a slow command is waiting for. If a broker does not respond or a
//! partition has no leader, it queries the cluster for the reason.

use crate::cluster::trouble;
use crate::color;
use std::collections::HashMap;
use std::io::{IsTerminal, stderr};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tidelog_client::{Admin, ClientConfig, Error, RetryPolicy, WaitHook};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// A cause that has not occurred for this long is reported again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// The wait hook. All clients of a command share its state, so that each cause is reported once.
pub fn hook(client: &ClientConfig) -> Arc<dyn WaitHook> {
    static SPEAKER: LazyLock<Arc<Speaker>> = LazyLock::new(Arc::default);
    *lock(&SPEAKER.cluster) = Some(client.clone().with_retry(RetryPolicy::never()));
    Arc::new(Hook(SPEAKER.clone()))
}

#[derive(Debug, Default)]
struct Speaker {
    /// When each cause last occurred.
    heard: Mutex<HashMap<String, Instant>>,
    /// The client configuration for diagnosis. It has no wait hook, because this module reports the
    /// result.
    cluster: Mutex<Option<ClientConfig>>,
}

#[derive(Debug)]
struct Hook(Arc<Speaker>);

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Speaker {
    fn is_news(&self, cause: &str, now: Instant) -> bool {
        let mut heard = lock(&self.heard);
        heard.retain(|_, at| now.duration_since(*at) < FORGOTTEN_AFTER);
        heard.insert(cause.to_owned(), now).is_none()
    }

    fn say(&self, cause: &str) {
        let line = format!("still trying: {}", color::plain(cause));
        if stderr().is_terminal() {
            // Overwrite any progress line.
            eprintln!("\r{line:<79}");
        } else {
            eprintln!("{line}");
        }
    }

    /// Why the metadata quorum has no leader, if that is the case and a broker reports it.
    async fn ask(&self) -> Option<String> {
        let cluster = lock(&self.cluster).clone()?;
        let asked = async { trouble::undecided(&Admin::new(cluster).await.ok()?).await };
        timeout(trouble::ANSWER_LIMIT, asked).await.ok()?
    }
}

impl WaitHook for Hook {
    fn waits(&self, _waited: Duration, cause: &Error) {
        let told = describe(cause);
        if !self.0.is_news(&told, Instant::now()) {
            return;
        }
        let says_why = !is_silence(cause) && !is_leaderless(cause);
        let Some(runtime) = Handle::try_current().ok().filter(|_| !says_why) else {
            return self.0.say(&told);
        };
        let speaker = self.0.clone();
        let what = is_leaderless(cause).then(|| format!("{told}; "));
        runtime.spawn(async move {
            match speaker.ask().await {
                Some(why) if speaker.is_news(&why, Instant::now()) => {
                    speaker.say(&format!("{}{why}", what.unwrap_or_default()));
                }
                Some(_) => {}
                None => speaker.say(&told),
            }
        });
    }
}

/// Whether the error is a timeout without further detail.
fn is_silence(cause: &Error) -> bool {
    matches!(cause, Error::Connection { reason, .. } if reason.starts_with("no answer"))
}

/// Whether the error names a partition without a leader, which does not say why.
fn is_leaderless(cause: &Error) -> bool {
    matches!(cause, Error::NoLeader { .. })
}

/// Describes the cause without details that vary between attempts.
fn describe(cause: &Error) -> String {
    let Error::Connection { address, reason } = cause else {
        return cause.to_string();
    };
    if reason.contains("Connection refused") {
        format!("broker {address} refuses connections")
    } else if reason.starts_with("no answer within") {
        format!("broker {address} does not respond")
    } else {
        cause.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_told_once_while_it_lasts_and_anew_when_it_comes_back() {
        let speaker = Speaker::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(speaker.is_news("a", at(0)));
        for seconds in (0..120).step_by(10) {
            assert!(!speaker.is_news("a", at(seconds)));
        }
        assert!(speaker.is_news("b", at(120)));
        assert!(
            !speaker.is_news("a", at(121)),
            "alternating causes are not reported again"
        );
        assert!(speaker.is_news("a", at(121) + FORGOTTEN_AFTER));
    }

    #[test]
    fn a_cause_reads_the_same_at_every_attempt() {
        let told = |reason: &str| {
            describe(&Error::Connection {
                address: "a:1".into(),
                reason: reason.to_owned(),
            })
        };
        let refused = told("Connection refused (os error 111)");
        assert_eq!(refused, "broker a:1 refuses connections");
        assert_eq!(
            told("no answer within 29999 ms"),
            told("no answer within 7 ms")
        );
        assert_eq!(told("odd"), "connection to a:1: odd");
    }
}
