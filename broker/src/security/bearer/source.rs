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

/// Keys are some hundred bytes each.
const BYTES_MAX: usize = 1 << 20;
/// For an answer of the server.
const TIME_MAX: Duration = Duration::from_secs(10);
/// Anybody can ask with names of keys that do not exist, and the server has others to serve.
const LOOKS_APART: Duration = Duration::from_secs(5);

/// Where keys come from, and what it said last.
#[derive(Debug)]
pub struct Source {
    seen: watch::Receiver<Seen>,
    /// Somebody has a token with an unknown key.
    wanted: Arc<Notify>,
    /// Ends with this.
    _reader: JoinSet<()>,
}

#[derive(Debug, Clone, Default)]
struct Seen {
    /// The last ones that could be read; `None` until then.
    keys: Option<Arc<KeySet>>,
    /// Why the last look brought none.
    failure: Option<String>,
    /// Looks so far, and those that are over.
    looks: u64,
    over: u64,
}

/// Reads keys again and again.
struct Reader {
    settings: KeySettings,
    looks_apart: Duration,
    seen: watch::Sender<Seen>,
    wanted: Arc<Notify>,
}

impl Source {
    /// Begins to read the keys.
    ///
    /// # Errors
    /// When they are in a file that has none.
    pub fn open(settings: KeySettings) -> Result<Source, String> {
        Source::with_pause(settings, LOOKS_APART)
    }

    /// With another pause between looks for unknown keys.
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

    /// Checks the signature of a token; by newer keys where its own is unknown.
    ///
    /// # Errors
    /// Why it proves nothing.
    pub async fn verify(&self, token: &Token<'_>) -> Result<(), String> {
        let mut seen = self.seen.clone();
        // Before there are keys nobody can say whether a token is good. A client that is refused
        // gives up for good, and one that has waited in vain comes back.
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
        // A look that has begun may have missed the key. When the time is over, so is the client's.
        let _ = timeout(TIME_MAX, seen.wait_for(|seen| seen.over > looks)).await;
        let Seen { keys, failure, .. } = seen.borrow().clone();
        verify(keys).map_err(|unproven| match unproven {
            Unproven::Wrong(reason) => reason,
            Unproven::UnknownKey => {
                let key = token.header.kid.as_deref().unwrap_or("without a name");
                let failure = failure.map(|reason| format!("; the last look for keys: {reason}"));
                format!("its key {key:?} is unknown{}", failure.unwrap_or_default())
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
                    true => "nobody gets in by a token",
                    false => "the last good keys count",
                };
                tracing::warn!("{setting}: {reason}; until that works, {meanwhile}");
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
            // What follows may be a secret.
            let shown = url.split('?').next().unwrap_or_default();
            read.map_err(|reason| format!("{shown}: {reason}"))
        }
    }
}

fn with_remedy(error: &FetchError) -> String {
    let reason = error.to_string();
    match reason.contains("UnknownIssuer") {
        true => format!("{reason}; name who signs its certificate in https.ca.location"),
        false => reason,
    }
}

async fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let read = tokio::fs::read(path).await;
    read.map_err(|error| format!("{}: {error}", path.display()))
}
