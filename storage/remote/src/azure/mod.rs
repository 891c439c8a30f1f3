//! A store in a container of Azure Blob Storage.

#[cfg(test)]
mod tests;

use crate::cloud::credentials::{Issuer, TokenExchange};
use crate::cloud::error::Rejection;
use crate::cloud::store::{Cloud, CloudStore};
use crate::cloud::transport::{Timeouts, Transport};
use crate::cloud::{INSTANCE_METADATA_ORIGIN, RETRY, origin};
use crate::config::azure::{ACCOUNT, ACCOUNT_KEY, AUTHORITY_HOST, CLIENT_ID, TENANT_ID};
use crate::config::{AzureConfig, AzureCredentials, ENDPOINT, TOKEN_FILE, URL};
use async_trait::async_trait;
use hyper::Method;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::path::Path;
use std::sync::Arc;
use url::Url;

pub fn open(config: &AzureConfig) -> Result<CloudStore, String> {
    open_with(config, INSTANCE_METADATA_ORIGIN)
}

fn open_with(config: &AzureConfig, metadata_origin: &str) -> Result<CloudStore, String> {
    let endpoint = origin(ENDPOINT, &config.endpoint)?;
    let transport = Transport::new(&endpoint, &config.network, Timeouts::DEFAULT, remedy)?;
    let builder = with_credentials(config, metadata_origin)?;
    let client = builder.with_http_connector(transport.clone()).build();
    let url = Url::parse(&format!("{}/{}", config.endpoint, config.container));
    let container = Container {
        client: Arc::new(client.map_err(|error| error.to_string())?),
        url: url.map_err(|error| format!("{ENDPOINT}: {error}"))?,
        account: config.account.clone(),
        transport,
    };
    Ok(CloudStore::new(container, &config.prefix))
}

/// Configures a client, except for its transport. The type of the credentials is always named, because
/// `object_store` would otherwise fall back to the metadata service.
fn with_credentials(
    config: &AzureConfig,
    metadata_origin: &str,
) -> Result<MicrosoftAzureBuilder, String> {
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&config.account)
        .with_container_name(&config.container)
        .with_endpoint(config.endpoint.clone())
        .with_retry(RETRY);
    let (name, issuer) = match &config.credentials {
        AzureCredentials::AccountKey(key) => {
            // The decoder's error would quote a part of the key.
            AzureAccessKey::try_new(key).map_err(|_| format!("{ACCOUNT_KEY} is not in Base64"))?;
            return Ok(builder
                .with_credential_type("access_key")
                .with_access_key(key));
        }
        AzureCredentials::WorkloadIdentity {
            authority,
            tenant_id,
            client_id,
            token_file,
        } => {
            let authority = origin(AUTHORITY_HOST, authority)?;
            let issuer = (builder.clone().with_credential_type("workload_identity"))
                .with_http_connector(TokenExchange(Transport::to_issuer(
                    &authority,
                    &config.network,
                    remedy,
                )?))
                .with_authority_host(authority)
                .with_tenant_id(tenant_id)
                .with_client_id(client_id)
                .with_federated_token_file(token_file);
            ("Entra ID", issuer)
        }
        AzureCredentials::ManagedIdentity { client_id } => {
            let network = config.network.without_proxy();
            let mut issuer = (builder.clone().with_credential_type("managed_identity"))
                .with_http_connector(Transport::to_issuer(metadata_origin, &network, remedy)?)
                .with_msi_endpoint(format!("{metadata_origin}/metadata/identity/oauth2/token"));
            if let Some(client_id) = client_id {
                issuer = issuer.with_client_id(client_id);
            }
            ("the metadata service", issuer)
        }
    };
    let issuer = issuer.build().map_err(|error| error.to_string())?;
    let provider = issuer.credentials().clone();
    Ok(builder.with_credentials(Arc::new(Issuer { name, provider })))
}

struct Container {
    client: Arc<MicrosoftAzure>,
    url: Url,
    account: String,
    transport: Transport,
}

#[async_trait]
impl Cloud for Container {
    fn client(&self) -> Arc<dyn object_store::ObjectStore> {
        self.client.clone()
    }

    /// `object_store` would send a batch, and drop the error code of its part. A missing container
    /// would then look like a missing blob.
    async fn delete(&self, path: &Path) -> object_store::Result<()> {
        let mut url = self.url.clone();
        url.path_segments_mut()
            .expect("an HTTP URL has a path")
            .extend(path.parts());
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = Method::DELETE;
        *request.uri_mut() =
            url.as_str()
                .parse()
                .map_err(|error| object_store::Error::Generic {
                    store: "Azure",
                    source: Box::new(error),
                })?;
        let credential = self.client.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        Ok(self.transport.execute(request).await.map(drop)?)
    }
}

fn remedy(rejection: &Rejection) -> Option<String> {
    Some(match rejection.code.as_deref()? {
        "ContainerNotFound" | "ContainerBeingDeleted" => {
            format!("create the container, or correct {URL}")
        }
        "AuthenticationFailed" => format!("check {ACCOUNT}, {ACCOUNT_KEY} and this broker's clock"),
        "AuthorizationFailure" => {
            format!("check {ACCOUNT_KEY}, and that the account's network rules admit this broker")
        }
        "AuthorizationPermissionMismatch" => {
            "give the identity the role Storage Blob Data Contributor on the container".to_owned()
        }
        "KeyBasedAuthenticationNotPermitted" => {
            "the account accepts no keys, so use a workload identity or a managed identity"
                .to_owned()
        }
        "InvalidAuthenticationInfo" => {
            "check that the identity is of the account's tenant".to_owned()
        }
        "AccountIsDisabled" | "ResourceNotFound" => format!("check {ACCOUNT} and {ENDPOINT}"),
        "BlobArchived" => "rehydrate the blob, and keep lifecycle rules from archiving".to_owned(),
        // The issuers of tokens use the codes of OAuth.
        "invalid_client" => format!("check that the identity trusts the token in {TOKEN_FILE}"),
        "invalid_request" | "unauthorized_client" => format!("check {CLIENT_ID} and {TENANT_ID}"),
        _ => return None,
    })
}
