//! SASL authentication at the start of each connection.

use super::scram::Scram;
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use crate::error_kind::ErrorKind;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

type FetchToken = dyn Fn() -> BoxFuture<'static, Result<String>> + Send + Sync;

/// The client's SASL mechanism and credentials.
#[derive(Clone)]
#[non_exhaustive]
pub enum Sasl {
    /// SASL/PLAIN. Sends the password in clear text, so use it only over TLS.
    Plain {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// SCRAM, which proves knowledge of the password without sending it (RFC 5802).
    Scram {
        /// The hash function of the credential stored on the broker.
        hash: ScramHash,
        /// The user name.
        user: String,
        /// The password. It is not normalized, so non-ASCII characters must match the stored
        /// password exactly.
        password: String,
    },
    /// A delegation token (KIP-48), authenticated with SCRAM.
    #[non_exhaustive]
    DelegationToken {
        /// The SCRAM hash function.
        hash: ScramHash,
        /// The token ID.
        id: String,
        /// The token's HMAC in base64, which serves as the password.
        password: String,
    },
    /// An OAuth bearer token (RFC 7628), requested for each new connection and each
    /// reauthentication. Use it only over TLS.
    OAuthBearer {
        /// Gets a token.
        token: Arc<FetchToken>,
    },
}

/// The hash of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Sasl {
    /// [`Sasl::Plain`].
    pub fn plain(user: impl Into<String>, password: impl Into<String>) -> Sasl {
        Sasl::Plain {
            user: user.into(),
            password: password.into(),
        }
    }

    /// [`Sasl::Scram`].
    pub fn scram(hash: ScramHash, user: impl Into<String>, password: impl Into<String>) -> Sasl {
        Sasl::Scram {
            hash,
            user: user.into(),
            password: password.into(),
        }
    }

    /// Creates a [`Sasl::DelegationToken`] from a token's ID and HMAC.
    pub fn delegation_token(hash: ScramHash, id: impl Into<String>, hmac: &[u8]) -> Sasl {
        Sasl::DelegationToken {
            hash,
            id: id.into(),
            password: BASE64.encode(hmac),
        }
    }

    /// [`Sasl::OAuthBearer`], calling `token` for each new connection and each reauthentication.
    pub fn oauth_bearer<F>(token: impl Fn() -> F + Send + Sync + 'static) -> Sasl
    where
        F: Future<Output = Result<String>> + Send + 'static,
    {
        Sasl::OAuthBearer {
            token: Arc::new(move || Box::pin(token())),
        }
    }

    /// Gets the bearer token, if the mechanism uses one. Called before the exchange with the broker
    /// starts.
    pub(crate) async fn fetch_token(&self) -> Result<Option<String>> {
        match self {
            Sasl::OAuthBearer { token } => token().await.map(Some),
            _ => Ok(None),
        }
    }

    fn mechanism(&self) -> &'static str {
        match self {
            Sasl::Plain { .. } => "PLAIN",
            Sasl::Scram { hash, .. } | Sasl::DelegationToken { hash, .. } => match hash {
                ScramHash::Sha256 => "SCRAM-SHA-256",
                ScramHash::Sha512 => "SCRAM-SHA-512",
            },
            Sasl::OAuthBearer { .. } => "OAUTHBEARER",
        }
    }
}

/// Omits secrets.
impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mechanism())?;
        match self {
            Sasl::Plain { user, .. } | Sasl::Scram { user, .. } => write!(f, " as {user:?}"),
            Sasl::DelegationToken { id, .. } => write!(f, " with token {id:?}"),
            Sasl::OAuthBearer { .. } => Ok(()),
        }
    }
}

/// Authenticates and returns the session lifetime, if the broker limits it. `token` comes from
/// [`Sasl::fetch_token`]. The timeouts apply to the first response and to each later one,
/// respectively.
pub(crate) async fn authenticate(
    connection: &Connection,
    sasl: &Sasl,
    token: Option<String>,
    [first, limit]: [Duration; 2],
) -> Result<Option<Duration>> {
    let rejection = match sasl {
        Sasl::OAuthBearer { .. } => ErrorKind::TokenRejected,
        _ => ErrorKind::CredentialsRejected,
    };
    let exchange = Exchange {
        connection,
        limit,
        rejection,
    };
    exchange.handshake(sasl.mechanism(), first).await?;
    match sasl {
        Sasl::Plain { user, password } => {
            let (_, lifetime) = exchange.send(format!("\0{user}\0{password}")).await?;
            Ok(lifetime)
        }
        Sasl::Scram {
            hash,
            user,
            password,
        } => exchange.scram(*hash, user, password, "").await,
        Sasl::DelegationToken { hash, id, password } => {
            exchange.scram(*hash, id, password, ",tokenauth=true").await
        }
        Sasl::OAuthBearer { .. } => {
            let token = token.unwrap_or_default();
            let first = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
            match exchange.send(first).await? {
                (response, lifetime) if response.is_empty() => Ok(lifetime),
                // A non-empty response is the error. The broker waits for this acknowledgement
                // before failing the exchange.
                (reason, _) => match exchange.send("\u{1}".to_owned()).await {
                    Err(error) => Err(error),
                    Ok(_) => {
                        Err(exchange.auth_error(String::from_utf8_lossy(&reason).into_owned()))
                    }
                },
            }
        }
    }
}

struct Exchange<'a> {
    connection: &'a Connection,
    limit: Duration,
    /// The kind of the error if the exchange fails after the handshake.
    rejection: ErrorKind,
}

impl Exchange<'_> {
    fn auth_error(&self, reason: String) -> Error {
        Error::authentication(self.connection.address().clone(), reason, self.rejection)
    }

    async fn handshake(&self, mechanism: &'static str, limit: Duration) -> Result<()> {
        let request =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let version = self.connection.version::<SaslHandshakeRequest>(i16::MAX)?;
        let response = self.connection.send(version, &request, limit).await?;
        if response.error_code == 0 {
            return Ok(());
        }
        let address = self.connection.address().clone();
        if ErrorCode(response.error_code) != ErrorCode::UNSUPPORTED_SASL_MECHANISM {
            let reason = ErrorCode(response.error_code).to_string();
            return Err(Error::authentication(
                address,
                reason,
                ErrorKind::CredentialsRejected,
            ));
        }
        let supported: Vec<_> = response.mechanisms.iter().map(|m| m.as_str()).collect();
        let reason = format!(
            "the broker supports {}, not {mechanism}",
            supported.join(", ")
        );
        Err(Error::authentication(
            address,
            reason,
            ErrorKind::UnsupportedMechanism,
        ))
    }

    /// Sends one SaslAuthenticate message and returns the response and the session lifetime.
    async fn send(&self, message: String) -> Result<(Bytes, Option<Duration>)> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let version = self
            .connection
            .version::<SaslAuthenticateRequest>(i16::MAX)?;
        let response = self.connection.send(version, &request, self.limit).await?;
        if response.error_code != 0 {
            let reason = response.error_message.map(|message| message.to_string());
            return Err(
                self.auth_error(reason.unwrap_or_else(|| "authentication failed".to_owned()))
            );
        }
        let lifetime = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
        let lifetime = (lifetime > 0).then(|| Duration::from_millis(lifetime));
        Ok((response.auth_bytes, lifetime))
    }

    async fn scram(
        &self,
        hash: ScramHash,
        user: &str,
        password: &str,
        extensions: &str,
    ) -> Result<Option<Duration>> {
        let nonce = uuid::Uuid::new_v4().simple().to_string();
        let (scram, first) = Scram::begin(hash, user, password, &nonce, extensions);
        let (response, _) = self.send(first).await?;
        let text = |bytes: Bytes| {
            let text = String::from_utf8(bytes.into());
            text.map_err(|_| {
                self.auth_error("the broker's SCRAM message is not valid UTF-8".to_owned())
            })
        };
        let server_first = text(response)?;
        let proving = tokio::task::spawn_blocking(move || scram.prove(&server_first));
        let proven = proving.await.map_err(|_| Error::Closed)?;
        let (proven, last) = proven.map_err(|reason| self.auth_error(reason))?;
        let (response, lifetime) = self.send(last).await?;
        proven
            .check(&text(response)?)
            .map_err(|reason| self.auth_error(reason))?;
        Ok(lifetime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        let shown = [
            Sasl::plain("ann", "secret"),
            Sasl::scram(ScramHash::Sha512, "ann", "secret"),
            Sasl::oauth_bearer(async || Ok("secret".to_owned())),
        ]
        .map(|sasl| format!("{sasl:?}"));
        let expected = [
            "PLAIN as \"ann\"",
            "SCRAM-SHA-512 as \"ann\"",
            "OAUTHBEARER",
        ];
        assert_eq!(shown, expected);
    }
}
