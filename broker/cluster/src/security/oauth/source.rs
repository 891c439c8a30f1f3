//! Keeps the keys of an issuer up to date. When they cannot be read, the previous ones stay in
//! use. A valid JWKS always replaces them, even if it is empty: that is how an issuer revokes keys.

use super::keys::{KeySet, NO_KEYS, VerifyError};
use super::token::Token;
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::config::oauth::{KeyLocation, KeySettings};
use tidelog_http_client::{FetchError, Fetcher, Method, check};
use tidelog_replication::tasks::Tasks;
use tidelog_values::backoff::Backoff;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// Maximum size of a JWKS. Keys are a few hundred bytes each.
const BYTES_MAX: usize = 1 << 20;
/// Timeout for the server's response.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an authentication waits for the first keys.
const FIRST_KEYS_TIMEOUT: Duration = Duration::from_secs(3);
/// Kubernetes serves only the second type (RFC 7517, section 8.5).
const MEDIA_TYPES: &str = "application/json, application/jwk-set+json";
/// Minimum interval between refreshes for unknown keys. Any client can send made-up key IDs, which
/// must not overload the server.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The source of an issuer's keys, and its latest state.
#[derive(Debug, Clone)]
pub struct KeySource {
    state: watch::Receiver<KeyState>,
    /// Signals that a client presented a token that no known key has signed.
    refresh_requested: Arc<Notify>,
}

#[derive(Debug, Clone, Default)]
struct KeyState {
    /// The last keys that were read successfully, or `None` before that.
    keys: Option<Arc<KeySet>>,
    /// The error of the last refresh, if it failed.
    failure: Option<String>,
    /// The numbers of refreshes started and finished.
    refreshes_started: u64,
    refreshes_finished: u64,
}

/// The task that refreshes the keys.
struct Refresher {
    settings: KeySettings,
    refresh_interval_min: Duration,
    state: watch::Sender<KeyState>,
    refresh_requested: Arc<Notify>,
}

impl KeySource {
    /// Starts reading the keys.
    ///
    /// # Errors
    /// Fails if the keys are in a file that has no usable key.
    pub fn open(settings: KeySettings, tasks: &Tasks) -> Result<KeySource, String> {
        KeySource::with_min_interval(settings, REFRESH_INTERVAL_MIN, tasks)
    }

    /// Like [`KeySource::open`], with another minimum interval between refreshes for unknown keys.
    pub fn with_min_interval(
        settings: KeySettings,
        refresh_interval_min: Duration,
        tasks: &Tasks,
    ) -> Result<KeySource, String> {
        let keys = match &settings.source {
            KeyLocation::File(path) => {
                let text = std::fs::read(path).map_err(|error| error.to_string())?;
                let keys = KeySet::read(&text)?;
                if keys.is_empty() {
                    return Err(NO_KEYS.to_owned());
                }
                Some(Arc::new(keys))
            }
            KeyLocation::Server { url, .. } => {
                check(url).map_err(|error| error.to_string())?;
                None
            }
        };
        let (sender, state) = watch::channel(KeyState {
            keys,
            ..KeyState::default()
        });
        let refresh_requested = Arc::new(Notify::new());
        let refresher = Refresher {
            settings,
            refresh_interval_min,
            state: sender,
            refresh_requested: refresh_requested.clone(),
        };
        tasks.periodic("oauth-keys", &Arc::new(refresher), Refresher::run);
        Ok(KeySource {
            state,
            refresh_requested,
        })
    }

    /// Whether the keys have been read at least once.
    pub fn has_keys(&self) -> bool {
        self.state.borrow().keys.is_some()
    }

    /// Why no token can be verified. `None` while the first request for the keys is in flight.
    pub fn outage(&self) -> Option<String> {
        let KeyState { keys, failure, .. } = self.state.borrow().clone();
        match keys {
            Some(keys) if !keys.is_empty() => None,
            Some(_) => Some(failure.unwrap_or_else(|| NO_KEYS.to_owned())),
            None => failure,
        }
    }

    /// Waits briefly for the first keys, and otherwise returns the reason why there are none.
    pub async fn wait_for_keys(&self) -> Result<(), String> {
        let mut state = self.state.clone();
        let _ = timeout(
            FIRST_KEYS_TIMEOUT,
            state.wait_for(|state| state.keys.is_some()),
        )
        .await;
        let KeyState { keys, failure, .. } = state.borrow().clone();
        keys.map(drop).ok_or_else(|| {
            let reason = failure
                .as_deref()
                .unwrap_or("their server has not responded");
            format!("the broker has no signing keys yet: {reason}")
        })
    }

    /// Verifies the signature of a token, refreshing the keys if none of them has signed it.
    ///
    /// # Errors
    /// Returns the reason why the signature was not verified.
    pub async fn verify(&self, token: &Token<'_>) -> Result<(), String> {
        self.wait_for_keys().await?;
        let mut state = self.state.clone();
        let verify = |keys: Option<Arc<KeySet>>| {
            keys.map_or(Err(VerifyError::UnknownKey), |keys| keys.verify(token))
        };
        let KeyState {
            keys,
            refreshes_started,
            ..
        } = state.borrow().clone();
        match verify(keys) {
            Ok(()) => return Ok(()),
            Err(VerifyError::Invalid(reason)) => return Err(reason),
            Err(VerifyError::UnknownKey | VerifyError::WrongSignature) => {
                self.refresh_requested.notify_one()
            }
        }
        // A refresh that has already started may have missed the key, so wait for the next one.
        // After the timeout, the client is rejected.
        let _ = timeout(
            FETCH_TIMEOUT,
            state.wait_for(|state| state.refreshes_finished > refreshes_started),
        )
        .await;
        let KeyState { keys, failure, .. } = state.borrow().clone();
        verify(keys).map_err(|error| match error {
            VerifyError::Invalid(reason) => reason,
            VerifyError::WrongSignature => "the token's signature is invalid".to_owned(),
            VerifyError::UnknownKey => {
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

impl Refresher {
    async fn run(self: Arc<Self>) {
        let (first, longest) = self.settings.retry;
        let mut backoff = Backoff::new(first, longest);
        loop {
            self.state.send_modify(|state| state.refreshes_started += 1);
            let read = read(&self.settings).await;
            let delay = match &read {
                Ok(_) => {
                    backoff.reset();
                    self.settings.refresh
                }
                Err(_) => backoff.next_delay(),
            };
            self.publish(read);
            let unknown_key = async {
                sleep(self.refresh_interval_min).await;
                self.refresh_requested.notified().await;
            };
            tokio::select! {
                () = sleep(delay) => {}
                () = unknown_key => {}
            }
        }
    }

    fn publish(&self, read: Result<KeySet, String>) {
        let setting = &self.settings.setting;
        let before = self.state.borrow().clone();
        let was_empty = before.keys.as_ref().is_some_and(|keys| keys.is_empty());
        match (&read, before.failure) {
            (Ok(keys), _) if keys.is_empty() && !was_empty => {
                tracing::warn!("{setting}: {NO_KEYS}; all tokens are rejected");
            }
            (Ok(_), Some(_)) => tracing::info!("{setting}: the keys can be read again"),
            (Err(reason), failure) if failure.as_ref() != Some(reason) => {
                let consequence = match before.keys.is_none() || was_empty {
                    true => "all tokens are rejected",
                    false => "the last valid keys stay in use",
                };
                tracing::warn!("{setting}: {reason}; until a refresh succeeds, {consequence}");
            }
            _ => {}
        }
        self.state.send_modify(|state| {
            state.refreshes_finished = state.refreshes_started;
            match read {
                Ok(keys) => {
                    state.keys = Some(Arc::new(keys));
                    state.failure = None;
                }
                Err(reason) => state.failure = Some(reason),
            }
        });
    }
}

async fn read(settings: &KeySettings) -> Result<KeySet, String> {
    match &settings.source {
        KeyLocation::File(path) => KeySet::read(&read_file(path).await?),
        KeyLocation::Server {
            url,
            trust_roots: trusted,
        } => {
            let fetcher = Fetcher {
                trust_roots: trusted.clone(),
                timeout: FETCH_TIMEOUT,
                max_response_bytes: BYTES_MAX,
            };
            let authorization = match &settings.token_file {
                Some(path) => Some(read_authorization(path).await?),
                None => None,
            };
            let mut headers = vec![("accept", MEDIA_TYPES)];
            // With this header, the fetcher follows no redirect.
            if let Some(value) = &authorization {
                headers.push(("authorization", value.as_str()));
            }
            let response = fetcher
                .request(Method::GET, url, &headers, Bytes::new())
                .await
                .map_err(|error| with_remedy(&error))?;
            let remedy = match response.status {
                401 | 403 => "; check sasl.oauthbearer.jwks.endpoint.token.file",
                _ => "",
            };
            let read = response.document().and_then(|text| KeySet::read(&text));
            // The query string may contain a secret.
            let shown = url.split('?').next().unwrap_or_default();
            read.map_err(|reason| format!("{shown}: {reason}{remedy}"))
        }
    }
}

/// The file is read for each request, because Kubernetes replaces its tokens.
async fn read_authorization(path: &Path) -> Result<String, String> {
    let content = read_file(path).await?;
    let token = content.trim_ascii();
    if token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
        return Err(format!("{} must contain one token", path.display()));
    }
    Ok(format!("Bearer {}", String::from_utf8_lossy(token)))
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
