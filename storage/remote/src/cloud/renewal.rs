//! Renews temporary credentials before they expire. A failed renewal fails no request while the old
//! credentials are still valid.

use super::transport::Transport;
use http_body_util::{BodyExt as _, Limited};
use object_store::client::HttpRequest;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Credentials are renewed this long before they expire.
const RENEWAL_MARGIN_MS: i64 = 300_000;
/// The least time between two renewals of credentials that are still valid.
const RENEWAL_INTERVAL_MS: i64 = 30_000;
/// Leaves time for the request that waits for the credentials.
const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

pub struct Issued<C> {
    pub credential: Arc<C>,
    pub expires_ms: i64,
    /// The time of the last attempt to get credentials.
    pub requested_ms: i64,
}

impl<C> Issued<C> {
    fn needs_renewal(&self, now_ms: i64) -> bool {
        let left_ms = self.expires_ms - now_ms;
        let has_waited = now_ms - self.requested_ms >= RENEWAL_INTERVAL_MS;
        left_ms <= 0 || left_ms <= RENEWAL_MARGIN_MS && has_waited
    }
}

/// The current credentials. They are locked during a renewal, so that concurrent requests share it.
pub struct Renewal<C>(Mutex<Option<Issued<C>>>);

impl<C> Default for Renewal<C> {
    fn default() -> Renewal<C> {
        Renewal(Mutex::default())
    }
}

/// Omits the credentials.
impl<C> fmt::Debug for Renewal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Renewal")
    }
}

impl<C> Renewal<C> {
    /// The credentials for a request at `now_ms`. `fetch` runs only if they need a renewal.
    pub async fn at(
        &self,
        now_ms: i64,
        fetch: impl Future<Output = Result<Issued<C>, String>>,
    ) -> Result<Arc<C>, String> {
        let mut issued = self.0.lock().await;
        if let Some(current) = issued.as_mut() {
            if !current.needs_renewal(now_ms) {
                return Ok(current.credential.clone());
            }
            current.requested_ms = now_ms;
        }
        let fetched = tokio::time::timeout(TIMEOUT, fetch).await;
        match fetched.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}"))) {
            Ok(new) => Ok(issued.insert(new).credential.clone()),
            Err(reason) => {
                let valid = issued.as_ref().filter(|old| now_ms < old.expires_ms);
                valid.map(|old| old.credential.clone()).ok_or(reason)
            }
        }
    }
}

/// An issuer's response in JSON. No error quotes it.
pub struct IssuerResponse(pub serde_json::Value);

impl IssuerResponse {
    pub async fn to(request: HttpRequest, transport: &Transport) -> Result<IssuerResponse, String> {
        let response = transport.execute(request).await;
        let body = response.map_err(|error| error.to_string())?.into_body();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        let document = serde_json::from_slice(&body).map_err(|_| "the response is not JSON")?;
        Ok(IssuerResponse(document))
    }

    /// A field that can be sent in a header.
    pub fn text(&self, name: &str) -> Result<String, String> {
        let text = self.0[name].as_str();
        let text = text.filter(|text| !text.is_empty() && !text.chars().any(char::is_control));
        text.map(str::to_owned).ok_or_else(|| invalid_field(name))
    }
}

pub fn invalid_field(name: &str) -> String {
    format!("the response has no valid {name}")
}
