//! Console login sessions, identified by a secret in a cookie. They exist only in this broker's
//! memory and end when it stops.

use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};
use std::collections::HashMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

/// The idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12 * 60 * 60);
/// The maximum lifetime of a session.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// At this limit, the least recently used session is evicted.
const MAX_SESSIONS: usize = 10_000;

struct Session {
    name: String,
    /// The version of the credentials used to log in
    /// ([`BrokerHandle::credentials`](crate::BrokerHandle::credentials)).
    credentials: u64,
    began: Instant,
    used: Instant,
}

impl Session {
    fn has_ended(&self, now: Instant) -> bool {
        now.duration_since(self.used) >= IDLE_TIMEOUT || now.duration_since(self.began) >= MAX_AGE
    }
}

/// An unguessable token, or `None` if the system's random number generator fails.
pub fn secret() -> Option<String> {
    let mut secret = [0; 32];
    SystemRandom::new().fill(&mut secret).ok()?;
    Some(secret.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    }))
}

#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, Session>>);

impl Sessions {
    /// Starts a session and returns its secret, or `None` if the system's random number generator
    /// fails.
    pub fn begin(&self, name: &str, credentials: u64) -> Option<String> {
        let secret = secret()?;
        let now = Instant::now();
        let mut sessions = self.0.lock();
        if sessions.len() >= MAX_SESSIONS {
            sessions.retain(|_, session| !session.has_ended(now));
        }
        if sessions.len() >= MAX_SESSIONS {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.used);
            let oldest = oldest.map(|(secret, _)| secret.clone());
            oldest.map(|secret| sessions.remove(&secret));
        }
        let session = Session {
            name: name.to_owned(),
            credentials,
            began: now,
            used: now,
        };
        sessions.insert(secret.clone(), session);
        Some(secret)
    }

    /// Returns the session's user. A session ends when the password changes; `credentials` returns
    /// a user's current credentials version.
    pub fn find(&self, secret: &str, credentials: impl Fn(&str) -> Option<u64>) -> Option<String> {
        self.find_at(secret, credentials, Instant::now())
    }

    fn find_at(
        &self,
        secret: &str,
        credentials: impl Fn(&str) -> Option<u64>,
        now: Instant,
    ) -> Option<String> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(secret)?;
        if session.has_ended(now) || credentials(&session.name) != Some(session.credentials) {
            sessions.remove(secret);
            return None;
        }
        session.used = now;
        Some(session.name.clone())
    }

    /// Whether the session still exists. Unlike [`find`](Self::find), this does not count as use.
    pub fn is_valid(&self, secret: &str, credentials: impl Fn(&str) -> Option<u64>) -> bool {
        let sessions = self.0.lock();
        sessions.get(secret).is_some_and(|session| {
            !session.has_ended(Instant::now())
                && credentials(&session.name) == Some(session.credentials)
        })
    }

    pub fn end(&self, secret: &str) {
        self.0.lock().remove(secret);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_on_password_change_and_on_timeout() {
        let sessions = Sessions::default();
        let begin = || sessions.begin("ann", 1).expect("random numbers");
        let find = |secret: &str, credentials| sessions.find(secret, |_| credentials);
        let secret = begin();
        assert_eq!(find(&secret, Some(1)).as_deref(), Some("ann"));
        assert_eq!(find("other", Some(1)), None);
        assert_eq!(find(&secret, Some(2)), None, "the password changed");
        assert_eq!(find(&secret, Some(1)), None, "the session has ended");
        assert_eq!(find(&begin(), None), None, "the user was deleted");
        let secret = begin();
        sessions.end(&secret);
        assert_eq!(find(&secret, Some(1)), None);
        let (secret, now) = (begin(), Instant::now());
        let find_after = |time| sessions.find_at(&secret, |_| Some(1), now + time);
        // An active user stays logged in for a week.
        let mut often = (1..15).map(|times| Duration::from_secs(11 * 60 * 60) * times);
        assert!(often.all(|time| find_after(time).is_some()));
        assert_eq!(find_after(MAX_AGE + Duration::from_secs(1)), None);
        let secret = begin();
        assert_eq!(
            sessions.find_at(&secret, |_| Some(1), Instant::now() + IDLE_TIMEOUT),
            None
        );
    }

    #[test]
    fn sessions_are_bounded_and_recently_used_ones_stay() {
        let sessions = Sessions::default();
        let first = sessions.begin("ann", 1).expect("random numbers");
        for _ in 1..MAX_SESSIONS {
            sessions.begin("bob", 1);
        }
        sessions
            .find(&first, |_| Some(1))
            .expect("the session exists");
        sessions.begin("bob", 1);
        assert_eq!(sessions.0.lock().len(), MAX_SESSIONS);
        sessions.find(&first, |_| Some(1)).expect("it was used");
    }
}
