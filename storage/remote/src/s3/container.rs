//! Fetches a container's temporary credentials, and renews them before they expire.
//!
//! The providers of `object_store` accept a full URL only together with a token file, and fail a
//! request when a renewal fails although the credentials are still valid.

use crate::cloud::error::Failure;
use crate::cloud::renewal::{Issued, IssuerResponse, Renewal, invalid_field};
use crate::cloud::transport::Transport;
use crate::config::{ContainerEndpoint, ContainerToken};
use async_trait::async_trait;
use hyper::header::{AUTHORIZATION, HeaderValue};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use object_store::client::{HttpRequest, HttpRequestBody};
use std::fmt;
use std::sync::Arc;
use tidelog_values::clock::now_ms;
use tidelog_values::date_time::parse_ms;
use url::Url;

pub struct ContainerCredentials {
    endpoint: ContainerEndpoint,
    transport: Transport,
    renewal: Renewal<AwsCredential>,
}

impl ContainerCredentials {
    pub fn new(endpoint: ContainerEndpoint, transport: Transport) -> ContainerCredentials {
        ContainerCredentials {
            endpoint,
            transport,
            renewal: Renewal::default(),
        }
    }

    /// The credentials for a request at `now_ms`.
    pub async fn at(&self, now_ms: i64) -> Result<Arc<AwsCredential>, String> {
        self.renewal.at(now_ms, self.fetch(now_ms)).await
    }

    async fn fetch(&self, now_ms: i64) -> Result<Issued<AwsCredential>, String> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        // The transport compares normalized origins.
        let url = Url::parse(&self.endpoint.url).ok();
        let uri = url.and_then(|url| url.as_str().parse().ok());
        *request.uri_mut() = uri.ok_or("the URL is invalid")?;
        if let Some(token) = self.token().await? {
            let token = HeaderValue::from_str(token.trim());
            let token = token.map_err(|_| "the token contains control characters")?;
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        parse(&IssuerResponse::to(request, &self.transport).await?, now_ms)
    }

    async fn token(&self) -> Result<Option<String>, String> {
        match &self.endpoint.token {
            None => Ok(None),
            Some(ContainerToken::Text(token)) => Ok(Some(token.clone())),
            Some(ContainerToken::File(path)) => match tokio::fs::read_to_string(path).await {
                Ok(token) => Ok(Some(token)),
                Err(error) => Err(format!("{}: {error}", path.display())),
            },
        }
    }
}

fn parse(response: &IssuerResponse, requested_ms: i64) -> Result<Issued<AwsCredential>, String> {
    Ok(Issued {
        credential: Arc::new(AwsCredential {
            key_id: response.text("AccessKeyId")?,
            secret_key: response.text("SecretAccessKey")?,
            token: response.text("Token").ok(),
        }),
        expires_ms: parse_ms(&response.text("Expiration")?)
            .ok_or_else(|| invalid_field("Expiration"))?,
        requested_ms,
    })
}

/// Omits the token and the credentials.
impl fmt::Debug for ContainerCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContainerCredentials")
    }
}

#[async_trait]
impl CredentialProvider for ContainerCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let failed = |reason| Failure::Credentials(format!("the container's service: {reason}"));
        Ok(self.at(now_ms()).await.map_err(failed)?)
    }
}
