//! Fetches tokens from the metadata server of Compute Engine, which GKE's workload identity imitates.
//! `object_store` uses its own provider only if it finds no file of `gcloud` in the home directory, and
//! takes that server's address from the environment.

use crate::cloud::credentials::INVALID_RESPONSE;
use crate::cloud::transport::Transport;
use async_trait::async_trait;
use hyper::Request;
use object_store::CredentialProvider;
use object_store::client::HttpRequestBody;
use object_store::gcp::GcpCredential;
use serde_json::Value;
use std::sync::Arc;
use tidelog_http_client::Cause;
use tidelog_values::clock::now_ms;
use tokio::sync::Mutex;

const PATH: &str = "computeMetadata/v1/instance/service-accounts/default/token";
/// The server issues a new token only in the last five minutes of the old one.
const RENEWAL_MARGIN_MS: i64 = 240_000;

#[derive(Debug)]
pub struct MetadataServer {
    pub origin: String,
    pub transport: Transport,
    pub current: Mutex<Option<Token>>,
}

#[derive(Debug)]
pub struct Token {
    credential: Arc<GcpCredential>,
    renew_at_ms: i64,
}

impl MetadataServer {
    async fn fetch(&self) -> Result<Token, Cause> {
        let request = Request::get(format!("{}/{PATH}", self.origin))
            .header("metadata-flavor", "Google")
            .body(HttpRequestBody::empty())?;
        let body = self.transport.execute(request).await?.into_body();
        let document: Value = serde_json::from_slice(&body.bytes().await?).unwrap_or_default();
        let bearer = document["access_token"].as_str();
        let bearer = bearer.filter(|text| !text.is_empty() && !text.contains(char::is_control));
        let bearer = bearer.ok_or(INVALID_RESPONSE)?.to_owned();
        let lifetime_s = document["expires_in"].as_i64().ok_or(INVALID_RESPONSE)?;
        let lifetime_ms = lifetime_s.saturating_mul(1000);
        let margin_ms = RENEWAL_MARGIN_MS.min(lifetime_ms / 2);
        Ok(Token {
            credential: Arc::new(GcpCredential { bearer }),
            renew_at_ms: now_ms().saturating_add(lifetime_ms - margin_ms),
        })
    }
}

#[async_trait]
impl CredentialProvider for MetadataServer {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut current = self.current.lock().await;
        if let Some(token) = current.as_ref().filter(|it| now_ms() < it.renew_at_ms) {
            return Ok(token.credential.clone());
        }
        let failed = |source| object_store::Error::Generic {
            store: "GCS",
            source,
        };
        let token = self.fetch().await.map_err(failed)?;
        Ok(current.insert(token).credential.clone())
    }
}
