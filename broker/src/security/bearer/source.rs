//! Keeps the keys of an issuer up to date. When they cannot be read, the previous ones stay in
//! use. A valid JWKS always replaces them, even if it is empty: that is how an issuer revokes keys.

use super::keys::{KeySet, NO_KEYS, Unproven};
use super::token::Token;
use crate::config::bearer::{KeyPlace, KeySettings};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::{FetchError, Fetcher, check};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Maximum size of a JWKS. Keys are a few hundred bytes each.
const BYTES_MAX: usize = 1 << 20;
/// Timeout for the server's response.
const TIME_MAX: Duration = Duration::from_secs(10);
/// Minimum interval between refreshes for unknown keys. Any client can send made-up key IDs, which
/// must not overload the server.
const LOOKS_APART: Duration = Duration::from_secs(5);

/// The source of an issuer's keys, and its latest state.
#[derive(Debug)]
pub struct Source {
    seen: watch::Receiver<Seen>,
    /// Signals that a client presented a token with an unknown key.
    wanted: Arc<Notify>,
    /// The refresh task, which is aborted on drop.
    _reader: JoinSet<()>,
}

#[derive(Debug, Clone, Default)]
struct Seen {
    /// The last keys that were read successfully, or `None` before that.
    keys: Option<Arc<KeySet>>,
    /// The error of the last refresh, if it failed.
    failure: Option<String>,
    /// The numbers of refreshes started and finished.
    looks: u64,
    over: u64,
}

/// The task that refreshes the keys.
struct Reader {
    settings: KeySettings,
    looks_apart: Duration,
    seen: watch::Sender<Seen>,
    wanted: Arc<Notify>,
}

impl Source {
    /// Starts reading the keys.
    ///
    /// # Errors
    /// Fails if the keys are in a file that has no usable key.
    pub fn open(settings: KeySettings) -> Result<Source, String> {
        Source::with_pause(settings, LOOKS_APART)
    }

    /// Like [`KeySource::open`], with another minimum interval between refreshes for unknown keys.
    pub fn with_pause(settings: KeySettings, looks_apart: Duration) -> Result<Source, String> {
        let keys = match &settings.place {
            KeyPlace::File(path) => {
                let text = std::fs::read(path).map_err(|error| error.to_string())?;
                let keys = KeySet::read(&text)?;
                if keys.is_empty() {
                    return Err(NO_KEYS.to_owned());
                }
                Some(Arc::new(keys))
            }
            KeyPlace::Server { url, .. } => {
                check(url).map_err(|error| error.to_string())?;
                None
            }
        };
        let (sender, seen) = watch::channel(Seen {
            keys,
            ..Seen::default()
        });
        let wanted = Arc::new(Notify::new());
        let reader = Reader {
            settings,
            looks_apart,
            seen: sender,
            wanted: wanted.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(reader.run());
        Ok(Source {
            seen,
            wanted,
            _reader: tasks,
        })
    }

    /// Verifies the signature of a token, refreshing the keys if its key is unknown.
    ///
    /// # Errors
    /// Returns the reason why the signature was not verified.
    pub async fn verify(&self, token: &Token<'_>) -> Result<(), String> {
        let mut seen = self.seen.clone();
        // No token can be verified before the keys are loaded. Wait instead of rejecting: a
        // rejected client gives up for good, whereas one that times out retries.
        let _ = seen.wait_for(|seen| seen.keys.is_some()).await;
        let verify = |keys: Option<Arc<KeySet>>| {
            keys.map_or(Err(Unproven::UnknownKey), |keys| keys.verify(token))
        };
        let Seen { keys, looks, .. } = seen.borrow().clone();
        match verify(keys) {
            Ok(()) => return Ok(()),
            Err(Unproven::Wrong(reason)) => return Err(reason),
            Err(Unproven::UnknownKey) => self.wanted.notify_one(),
        }
        // A refresh that has already started may have missed the key, so wait for the next one.
        // After the timeout, the client is rejected.
        let _ = timeout(TIME_MAX, seen.wait_for(|seen| seen.over > looks)).await;
        let Seen { keys, failure, .. } = seen.borrow().clone();
        verify(keys).map_err(|unproven| match unproven {
            Unproven::Wrong(reason) => reason,
            Unproven::UnknownKey => {
                let key = token.header.kid.as_deref().unwrap_or("(no key ID)");
                let failure =
                    failure.map(|reason| format!("; the last key refresh failed: {reason}"));
                format!(
                    "the token's signing key {key:?} is unknown{}",
                    failure.unwrap_or_default()
                )
            }
        })
    }
}

impl Reader {
    async fn run(self) {
        let (first, longest) = self.settings.retry;
        let mut retry = first;
        loop {
            self.seen.send_modify(|seen| seen.looks += 1);
            let read = read(&self.settings.place).await;
            let pause = match &read {
                Ok(_) => self.settings.refresh,
                Err(_) => retry,
            };
            retry = match &read {
                Ok(_) => first,
                Err(_) => (retry * 2).min(longest),
            };
            self.keep(read);
            let unknown_key = async {
                sleep(self.looks_apart).await;
                self.wanted.notified().await;
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = unknown_key => {}
            }
        }
    }

    fn keep(&self, read: Result<KeySet, String>) {
        let setting = &self.settings.setting;
        let before = self.seen.borrow().clone();
        let was_empty = before.keys.as_ref().is_some_and(|keys| keys.is_empty());
        match (&read, before.failure) {
            (Ok(keys), _) if keys.is_empty() && !was_empty => {
                tracing::warn!("{setting}: {NO_KEYS}; all tokens are rejected");
            }
            (Ok(_), Some(_)) => tracing::info!("{setting}: the keys can be read again"),
            (Err(reason), failure) if failure.as_ref() != Some(reason) => {
                let meanwhile = match before.keys.is_none() || was_empty {
                    true => "all tokens are rejected",
                    false => "the last valid keys stay in use",
                };
                tracing::warn!("{setting}: {reason}; until a refresh succeeds, {meanwhile}");
            }
            _ => {}
        }
        self.seen.send_modify(|seen| {
            seen.over = seen.looks;
            match read {
                Ok(keys) => {
                    seen.keys = Some(Arc::new(keys));
                    seen.failure = None;
                }
                Err(reason) => seen.failure = Some(reason),
            }
        });
    }
}

async fn read(place: &KeyPlace) -> Result<KeySet, String> {
    match place {
        KeyPlace::File(path) => KeySet::read(&read_file(path).await?),
        KeyPlace::Server { url, trusted } => {
            let fetcher = Fetcher {
                authorities: trusted.clone(),
                time_max: TIME_MAX,
                bytes_max: BYTES_MAX,
            };
            let answer = fetcher
                .get(url)
                .await
                .map_err(|error| with_remedy(&error))?;
            let read = answer.document().and_then(|text| KeySet::read(&text));
            // The query string may contain a secret.
            let shown = url.split('?').next().unwrap_or_default();
            read.map_err(|reason| format!("{shown}: {reason}"))
        }
    }
}

fn with_remedy(error: &FetchError) -> String {
    let reason = error.to_string();
    match reason.contains("UnknownIssuer") {
        true => format!(
            "{reason}; set https.ca.location to the CA that issued the server's certificate"
        ),
        false => reason,
    }
}

async fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let read = tokio::fs::read(path).await;
    read.map_err(|error| format!("{}: {error}", path.display()))
}
