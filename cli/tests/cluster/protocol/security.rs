//! SASL, SCRAM user, delegation token and quota requests on a broker without authentication.

use anyhow::{Result, bail, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::*;
use tidelog_tests::wire::Wire;

use super::calls::{code, ensure_codes, text};

const SCRAM_SHA_256: i8 = 1;

pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    match api {
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => authenticate(wire, api, version).await,
        ApiKey::DescribeClientQuotas => {
            let request = DescribeClientQuotasRequest::default();
            let response = wire.call(&request, version).await?;
            ensure!(response.entries.is_some_and(|found| found.is_empty()));
            ensure_codes([response.error_code], &[0])
        }
        ApiKey::AlterClientQuotas => alter_quotas(wire, version).await,
        ApiKey::DescribeUserScramCredentials | ApiKey::AlterUserScramCredentials => {
            unknown_user(wire, api, version).await
        }
        _ => delegation_token(wire, api, version).await,
    }
}

/// A client cannot authenticate on a listener without SASL.
async fn authenticate(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    let actual = if api == ApiKey::SaslHandshake {
        let request = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
        wire.call(&request, version).await?.error_code
    } else {
        let request = SaslAuthenticateRequest::default().with_auth_bytes("\0ann\0secret".into());
        wire.call(&request, version).await?.error_code
    };
    ensure_codes([actual], &[code(ResponseError::IllegalSaslState)])
}

async fn alter_quotas(wire: &mut Wire, version: i16) -> Result<()> {
    let entry = |user: &str, key: &str| {
        let user = EntityData::default()
            .with_entity_type(text("user"))
            .with_entity_name(Some(text(user)));
        let limit = OpData::default().with_key(text(key)).with_value(1_000.0);
        EntryData::default()
            .with_entity(vec![user])
            .with_ops(vec![limit])
    };
    let request = AlterClientQuotasRequest::default()
        .with_entries(vec![
            entry("ann", "producer_byte_rate"),
            entry("bob", "no_such_rate"),
        ])
        .with_validate_only(true);
    let response = wire.call(&request, version).await?;
    let rejected = code(ResponseError::InvalidRequest);
    // The order of the entries is unspecified.
    let mut codes: Vec<i16> = response.entries.iter().map(|e| e.error_code).collect();
    codes.sort_unstable();
    ensure_codes(codes, &[0, rejected])
}

async fn unknown_user(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    let actual = if api == ApiKey::DescribeUserScramCredentials {
        let requested = vec![UserName::default().with_name(text("nobody"))];
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(requested));
        let response = wire.call(&request, version).await?;
        ensure!(response.error_code == 0, "{response:?}");
        let results = response.results.iter();
        results.map(|r| r.error_code).collect::<Vec<_>>()
    } else {
        let requested = ScramCredentialDeletion::default()
            .with_name(text("nobody"))
            .with_mechanism(SCRAM_SHA_256);
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![requested]);
        let response = wire.call(&request, version).await?;
        response.results.iter().map(|r| r.error_code).collect()
    };
    ensure_codes(actual, &[code(ResponseError::ResourceNotFound)])
}

/// Delegation tokens require an authenticated principal.
async fn delegation_token(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    let actual = match api {
        ApiKey::CreateDelegationToken => {
            let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1);
            wire.call(&request, version).await?.error_code
        }
        ApiKey::RenewDelegationToken => {
            let request = RenewDelegationTokenRequest::default().with_hmac("secret".into());
            wire.call(&request, version).await?.error_code
        }
        ApiKey::ExpireDelegationToken => {
            let request = ExpireDelegationTokenRequest::default().with_hmac("secret".into());
            wire.call(&request, version).await?.error_code
        }
        ApiKey::DescribeDelegationToken => {
            let request = DescribeDelegationTokenRequest::default().with_owners(None);
            wire.call(&request, version).await?.error_code
        }
        other => bail!("{other:?} is advertised, but no test sends it"),
    };
    ensure_codes(
        [actual],
        &[code(ResponseError::DelegationTokenRequestNotAllowed)],
    )
}
