//! Delegation tokens: expiring secrets that authenticate their holder as the token's owner
//! (KIP-48).

use super::{Admin, text};
use crate::boxed;
use crate::error::{Error, Result};
use crate::security::{Sasl, ScramHash};
use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};
use std::fmt;
use std::time::Duration;
use tidelog_values::cold::ColdSort as _;

/// The only principal type.
const USER: &str = "User";
/// Selects the cluster's default duration. As an expiry period, it means immediately.
const UNSET_MS: i64 = -1;

/// A delegation token to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewDelegationToken {
    /// The user that the token authenticates as. `None` is the client's own user.
    pub owner: Option<String>,
    /// Users other than the owner who may renew the token.
    pub renewers: Vec<String>,
    /// The lifetime beyond which the token cannot be renewed. `None` is the cluster's maximum.
    pub max_lifetime: Option<Duration>,
}

/// A delegation token.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelegationToken {
    /// The token ID, which is not secret.
    pub id: String,
    /// The secret.
    pub hmac: Vec<u8>,
    /// The user that the token authenticates as.
    pub owner: String,
    /// The user who created the token.
    pub requester: String,
    /// Users other than the owner who may renew the token.
    pub renewers: Vec<String>,
    /// When the token was issued, in milliseconds since the Unix epoch.
    pub issued_ms: i64,
    /// When the token expires unless it is renewed, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
    /// The end of the token's maximum lifetime, in milliseconds since the Unix epoch.
    pub ends_ms: i64,
}

/// Omits the secret.
impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegationToken")
            .field("id", &self.id)
            .field("owner", &self.owner)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

impl DelegationToken {
    /// Returns SASL credentials that authenticate with this token.
    pub fn sasl(&self) -> Sasl {
        Sasl::delegation_token(ScramHash::Sha256, &*self.id, &self.hmac)
    }
}

fn milliseconds(time: Option<Duration>) -> i64 {
    time.map_or(UNSET_MS, |time| {
        time.as_millis().try_into().unwrap_or(i64::MAX)
    })
}

impl Admin {
    /// Creates a delegation token.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request, for example with
    /// [`DELEGATION_TOKEN_AUTH_DISABLED`](crate::ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED).
    ///
    /// # Cancel safety
    /// If the call is cancelled, the token may still be created.
    /// [`Admin::describe_delegation_tokens`] finds it.
    #[boxed]
    pub async fn create_delegation_token(
        &self,
        token: &NewDelegationToken,
    ) -> Result<DelegationToken> {
        let renewers = token.renewers.iter().map(|name| {
            CreatableRenewers::default()
                .with_principal_type(text(USER))
                .with_principal_name(text(name))
        });
        let request = CreateDelegationTokenRequest::default()
            .with_owner_principal_type(token.owner.as_ref().map(|_| text(USER)))
            .with_owner_principal_name(token.owner.as_deref().map(text))
            .with_renewers(renewers.collect())
            .with_max_lifetime_ms(milliseconds(token.max_lifetime));
        let operation = "create a delegation token";
        let created = self.call_controller(operation, &request, |_, response| {
            Error::check(operation, response.error_code, None)?;
            Ok(DelegationToken {
                id: response.token_id.to_string(),
                hmac: response.hmac.to_vec(),
                owner: response.principal_name.to_string(),
                // Older brokers do not report the requester.
                requester: match &*response.token_requester_principal_name {
                    "" => response.principal_name.to_string(),
                    requester => requester.to_owned(),
                },
                renewers: token.renewers.clone(),
                issued_ms: response.issue_timestamp_ms,
                expires_ms: response.expiry_timestamp_ms,
                ends_ms: response.max_timestamp_ms,
            })
        });
        created.await
    }

    /// Lists the delegation tokens that the client may describe, optionally only those of the given
    /// owners.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_delegation_tokens(
        &self,
        owners: Option<&[String]>,
    ) -> Result<Vec<DelegationToken>> {
        let named = |owners: &[String]| {
            let owners = owners.iter().map(|name| {
                DescribeDelegationTokenOwner::default()
                    .with_principal_type(text(USER))
                    .with_principal_name(text(name))
            });
            owners.collect()
        };
        let request = DescribeDelegationTokenRequest::default().with_owners(owners.map(named));
        let operation = "list the delegation tokens";
        let described = self.call_controller(operation, &request, |_, response| {
            Error::check(operation, response.error_code, None)?;
            let tokens = response.tokens.into_iter().map(|token| {
                let renewers = token.renewers.iter();
                DelegationToken {
                    id: token.token_id.to_string(),
                    hmac: token.hmac.to_vec(),
                    owner: token.principal_name.to_string(),
                    requester: token.token_requester_principal_name.to_string(),
                    renewers: renewers.map(|r| r.principal_name.to_string()).collect(),
                    issued_ms: token.issue_timestamp,
                    expires_ms: token.expiry_timestamp,
                    ends_ms: token.max_timestamp,
                }
            });
            let mut tokens: Vec<_> = tokens.collect();
            tokens.cold_sort_by(|a, b| a.id.cmp(&b.id));
            Ok(tokens)
        });
        described.await
    }

    /// Renews a token for `period` from now, or for the cluster's default period. Returns the new
    /// expiry time in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request, for example because the token has expired or
    /// belongs to another user.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn renew_delegation_token(
        &self,
        hmac: &[u8],
        period: Option<Duration>,
    ) -> Result<i64> {
        let request = RenewDelegationTokenRequest::default()
            .with_hmac(Bytes::copy_from_slice(hmac))
            .with_renew_period_ms(milliseconds(period));
        let operation = "renew the delegation token";
        let renewed = self.call_controller(operation, &request, |_, response| {
            Error::check(operation, response.error_code, None)?;
            Ok(response.expiry_timestamp_ms)
        });
        renewed.await
    }

    /// Expires a token after the given delay, or immediately. Returns the expiry time in
    /// milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request. After a lost connection, an unknown token may mean
    /// that an earlier attempt succeeded.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn expire_delegation_token(
        &self,
        hmac: &[u8],
        after: Option<Duration>,
    ) -> Result<i64> {
        let request = ExpireDelegationTokenRequest::default()
            .with_hmac(Bytes::copy_from_slice(hmac))
            .with_expiry_time_period_ms(milliseconds(after));
        let operation = "expire the delegation token";
        let expired = self.call_controller(operation, &request, |_, response| {
            Error::check(operation, response.error_code, None)?;
            Ok(response.expiry_timestamp_ms)
        });
        expired.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::{
        CreateDelegationTokenResponse, ExpireDelegationTokenResponse, MetadataRequest,
    };

    #[tokio::test(start_paused = true)]
    async fn a_token_is_created_and_expired_and_debug_output_omits_its_secret() {
        let client = mock::client(|incoming| {
            let created = incoming.with(|request: CreateDelegationTokenRequest| {
                assert_eq!(request.owner_principal_type.as_deref(), Some("User"));
                assert_eq!(request.owner_principal_name.as_deref(), Some("ann"));
                assert_eq!(&*request.renewers[0].principal_name, "bob");
                assert_eq!(request.max_lifetime_ms, -1);
                CreateDelegationTokenResponse::default()
                    .with_principal_name("ann".into())
                    .with_token_id("id-1".into())
                    .with_hmac(Bytes::from_static(b"secret"))
                    .with_expiry_timestamp_ms(7)
            });
            let expired = incoming.with(|request: ExpireDelegationTokenRequest| {
                assert_eq!(
                    (&*request.hmac, request.expiry_time_period_ms),
                    (&b"secret"[..], -1)
                );
                ExpireDelegationTokenResponse::default().with_error_code(63)
            });
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[]));
            created.or(expired).or(metadata)
        });
        let admin = Admin::new(client).await.unwrap();
        let new = NewDelegationToken {
            owner: Some("ann".to_owned()),
            renewers: vec!["bob".to_owned()],
            max_lifetime: None,
        };
        let token = admin.create_delegation_token(&new).await.unwrap();
        assert_eq!((&*token.owner, token.expires_ms), ("ann", 7));
        let shown = format!("{token:?} {:?}", token.sasl());
        assert!(
            shown.contains("id-1") && !shown.contains("secret"),
            "{shown}"
        );
        assert!(!shown.contains("115, 101"), "{shown}");
        let rejected = admin.expire_delegation_token(&token.hmac, None).await;
        assert_eq!(rejected.unwrap_err().code().map(|code| code.0), Some(63));
    }
}
