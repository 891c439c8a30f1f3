//! Limits the time of a provider of temporary credentials, and explains its failures.
//!
//! `object_store` creates its providers only as parts of a client. Each cloud therefore builds a second
//! client, whose transport reaches only the configured issuer, and takes that client's provider.

use super::error::Failure;
use super::transport::Transport;
use async_trait::async_trait;
use hyper::http::uri::InvalidUri;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, CredentialProvider};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::causes;
use url::form_urlencoded;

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
    let cause = causes(error).last().unwrap_or(error).to_string();
    // The provider for STS reports its parser's error only as text.
    let is_invalid = http_errors.any(|error| error.kind() == HttpErrorKind::Decode)
        || cause.starts_with("Invalid AssumeRole");
    if is_invalid {
        INVALID_RESPONSE.to_owned()
    } else {
        cause
    }
}

/// The transport of a provider that exchanges the token in a file. `object_store` sends the whole file as
/// a parameter, including the line end and the byte order mark that an editor adds.
#[derive(Debug, Clone)]
pub struct TokenExchange(pub Transport);

impl HttpConnector for TokenExchange {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for TokenExchange {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some((path, query)) = request.uri().to_string().split_once('?') {
            let uri = format!("{path}?{}", trim_parameters(query.as_bytes())).parse();
            *request.uri_mut() =
                uri.map_err(|error: InvalidUri| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        if let Some(form) = request.body().as_bytes() {
            *request.body_mut() = trim_parameters(form).into();
        }
        self.0.call(request).await
    }
}

fn trim_parameters(encoded: &[u8]) -> String {
    let mut trimmed = form_urlencoded::Serializer::new(String::new());
    for (name, value) in form_urlencoded::parse(encoded) {
        trimmed.append_pair(&name, value.trim_start_matches('\u{feff}').trim());
    }
    trimmed.finish()
}
