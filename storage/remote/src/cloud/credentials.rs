//! Limits the time of a provider of temporary credentials, and explains its failures.
//!
//! `object_store` creates its providers only as parts of a client. Each cloud therefore builds a second
//! client, whose transport reaches only the configured issuer, and takes that client's provider.

use super::error::Failure;
use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::client::{HttpError, HttpErrorKind};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::causes;

/// Leaves time for the request that waits for the credentials.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Replaces the error of a parser, which may quote a secret.
pub const INVALID_RESPONSE: &str = "the response has no valid credentials";

/// A source of temporary credentials.
pub struct Issuer<C> {
    /// Completes "cannot get credentials from".
    pub name: &'static str,
    pub provider: Arc<dyn CredentialProvider<Credential = C>>,
}

/// Omits the credentials.
impl<C> fmt::Debug for Issuer<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

#[async_trait]
impl<C: Send + Sync> CredentialProvider for Issuer<C> {
    type Credential = C;

    /// An error has no source, so that a status of the issuer is never taken for one of the store.
    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let reason = match tidelog_resolver::timeout(TIMEOUT, self.provider.get_credential()).await
        {
            Ok(Ok(credential)) => return Ok(credential),
            Ok(Err(error)) => explain(&error),
            Err(_) => format!("no response within {TIMEOUT:?}"),
        };
        Err(Failure::Credentials(format!("{}: {reason}", self.name)).into())
    }
}

fn explain(error: &object_store::Error) -> String {
    let mut http_errors = causes(error).filter_map(|cause| cause.downcast_ref::<HttpError>());
    match http_errors.any(|error| error.kind() == HttpErrorKind::Decode) {
        true => INVALID_RESPONSE.to_owned(),
        false => causes(error).last().unwrap_or(error).to_string(),
    }
}
