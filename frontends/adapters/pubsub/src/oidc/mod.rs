//! The OpenID Connect tokens that push subscriptions send, and the documents with which receivers
//! verify them.

mod keys;

use crate::status::{Code, Result};
use crate::wire::OidcToken;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use keys::{ALGORITHM, Keys, TOKEN_LIFETIME_SECONDS};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tidelog_messaging::{Documents, Messaging, User};
use tidelog_values::clock::now_ms;

pub const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
pub const KEYS_PATH: &str = "/.well-known/jwks.json";
/// The prefix that turns an email address into the name of a topic, whose ACLs stand for those of
/// the service account.
const ACCOUNT_PREFIX: &str = "pubsub-service-account.";

/// Checks that the user may have tokens issued in the name of the service account.
pub fn authorize(core: &dyn Messaging, user: &User, token: &OidcToken) -> Result<()> {
    let email = &token.service_account_email;
    let resource = format!("{ACCOUNT_PREFIX}{email}");
    if user.name == *email || core.is_administrator(user) || core.administers_topic(user, &resource)
    {
        return Ok(());
    }
    Err(Code::PermissionDenied.because(format!(
        "the user {:?} may not act as {email}; that needs Alter on the topic {resource}",
        user.name
    )))
}

pub struct Issuer {
    core: Arc<dyn Messaging>,
    url: Option<String>,
    keys: Keys,
}

impl Issuer {
    pub fn new(
        core: Arc<dyn Messaging>,
        documents: Arc<dyn Documents>,
        url: Option<String>,
    ) -> Issuer {
        Issuer {
            keys: Keys::new(documents, core.vault()),
            core,
            url,
        }
    }

    fn name(&self) -> String {
        self.url
            .clone()
            .unwrap_or_else(|| format!("urn:tidelog:{}", self.core.cluster().id))
    }

    /// Returns a signed JWT with the claims of Google's tokens. The default audience is the
    /// endpoint.
    pub async fn token(&self, settings: &OidcToken, endpoint: &str) -> Result<String> {
        let (key, now) = (self.keys.current().await?, now_ms() / 1000);
        let email = &settings.service_account_email;
        let header = json!({ "alg": ALGORITHM, "kid": key.id, "typ": "JWT" });
        let claims = json!({
            "aud": if settings.audience.is_empty() { endpoint } else { &settings.audience },
            "azp": email,
            "email": email,
            "email_verified": true,
            "exp": now + TOKEN_LIFETIME_SECONDS,
            "iat": now,
            "iss": self.name(),
            "sub": email,
        });
        let signed = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        Ok(format!(
            "{signed}.{}",
            BASE64.encode(key.sign(signed.as_bytes())?)
        ))
    }

    /// Returns the document at [`DISCOVERY_PATH`]. `origin` is the scheme and the host of the
    /// request.
    pub fn discovery(&self, origin: &str) -> Json {
        json!({
            "issuer": self.name(),
            "jwks_uri": format!("{}{KEYS_PATH}", self.url.as_deref().unwrap_or(origin)),
            "id_token_signing_alg_values_supported": [ALGORITHM],
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
        })
    }

    /// Returns the document at [`KEYS_PATH`].
    pub async fn key_set(&self) -> Result<Json> {
        Ok(json!({ "keys": self.keys.published(now_ms()).await? }))
    }
}
