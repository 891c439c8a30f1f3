//! The issuers of temporary credentials for S3: a container's service, EC2's metadata service and STS.

use super::remedy;
use crate::cloud::RETRY;
use crate::cloud::credentials::{Issuer, TokenExchange};
use crate::cloud::transport::Transport;
use crate::config::{ContainerEndpoint, ContainerToken, Credentials, S3Config};
use async_trait::async_trait;
use hyper::header::{AUTHORIZATION, HeaderValue};
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use std::fmt;
use tidelog_http_client::Cause;
use url::Url;

/// The provider of the temporary credentials in `config`, whose issuer is at `origin`.
pub fn issuer(config: &S3Config, origin: &str) -> Result<Issuer<AwsCredential>, String> {
    let local = || Transport::to_issuer(origin, &config.network.without_proxy(), remedy);
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&config.bucket)
        .with_retry(RETRY);
    let (name, builder) = match &config.credentials {
        Credentials::Container(endpoint) => {
            let service = ContainerService {
                endpoint: endpoint.clone(),
                transport: local()?,
            };
            let builder = builder.with_config(Key::ContainerCredentialsRelativeUri, "/");
            (
                "the container's service",
                builder.with_http_connector(service),
            )
        }
        Credentials::WebIdentity {
            role_arn,
            token_file,
            ..
        } => {
            let builder = builder
                .with_config(Key::StsEndpoint, origin)
                .with_config(Key::RoleArn, role_arn)
                .with_config(Key::RoleSessionName, "tidelog")
                .with_config(Key::WebIdentityTokenFile, token_file.to_string_lossy());
            let transport = Transport::to_issuer(origin, &config.network, remedy)?;
            ("STS", builder.with_http_connector(TokenExchange(transport)))
        }
        Credentials::Instance => {
            let builder = builder.with_metadata_endpoint(origin);
            (
                "the metadata service",
                builder.with_http_connector(local()?),
            )
        }
        Credentials::Static { .. } | Credentials::File { .. } => {
            unreachable!("only temporary credentials have an issuer")
        }
    };
    let client = builder.build().map_err(|error| error.to_string())?;
    let provider = client.credentials().clone();
    Ok(Issuer { name, provider })
}

/// Gives the requests of the provider for ECS the configured URL and token. `object_store` itself takes
/// a full URL only together with a token file, and would otherwise use EC2's metadata service.
#[derive(Clone)]
struct ContainerService {
    endpoint: ContainerEndpoint,
    transport: Transport,
}

impl ContainerService {
    async fn address(&self, request: &mut HttpRequest) -> Result<(), Cause> {
        // The transport compares normalized origins.
        *request.uri_mut() = Url::parse(&self.endpoint.url)?.as_str().parse()?;
        let token = match &self.endpoint.token {
            None => return Ok(()),
            Some(ContainerToken::Text(token)) => token.clone(),
            Some(ContainerToken::File(path)) => {
                let token = tokio::fs::read(path).await;
                let token = token.and_then(|bytes| Ok(tidelog_values::text::decode(&bytes)?));
                token.map_err(|error| format!("{}: {error}", path.display()))?
            }
        };
        let token = HeaderValue::from_str(token.trim());
        let token = token.map_err(|_| "the token contains control characters")?;
        request.headers_mut().insert(AUTHORIZATION, token);
        Ok(())
    }
}

/// Omits the token.
impl fmt::Debug for ContainerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContainerService")
    }
}

impl HttpConnector for ContainerService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for ContainerService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let addressed = self.address(&mut request).await;
        addressed.map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))?;
        self.transport.call(request).await
    }
}
