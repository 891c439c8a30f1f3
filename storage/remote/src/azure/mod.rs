//! A store in a container of Azure Blob Storage.

mod issuers;
#[cfg(test)]
mod tests;

use crate::cloud::connection::Timeouts;
use crate::cloud::error::Rejection;
use crate::cloud::renewal::Renewal;
use crate::cloud::store::{Cloud, CloudStore};
use crate::cloud::transport::{Origins, Transport};
use crate::cloud::{INSTANCE_METADATA_ORIGIN, RETRY, origin};
use crate::config::azure::{ACCOUNT, ACCOUNT_KEY, AUTHORITY_HOST, CLIENT_ID, TENANT_ID};
use crate::config::{AzureConfig, AzureCredentials, ENDPOINT, TOKEN_FILE, URL};
use async_trait::async_trait;
use hyper::Method;
use issuers::{EntraId, MetadataService};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::path::Path;
use std::sync::Arc;
use url::Url;

pub fn open(config: &AzureConfig) -> Result<CloudStore, String> {
    open_with(config, INSTANCE_METADATA_ORIGIN)
}

fn open_with(config: &AzureConfig, metadata_origin: &str) -> Result<CloudStore, String> {
    let (builder, origins) = setup(config, metadata_origin)?;
    let transport = Transport::new(origins, &config.network, Timeouts::DEFAULT, remedy)?;
    let builder = match config.credentials.clone() {
        AzureCredentials::AccountKey(_) => builder,
        AzureCredentials::WorkloadIdentity {
            authority,
            tenant_id,
            client_id,
            token_file,
        } => {
            let authority = origin(AUTHORITY_HOST, &authority)?;
            let issuer = EntraId {
                url: format!("{authority}/{tenant_id}/oauth2/v2.0/token"),
                client_id,
                token_file: token_file.into(),
            };
            builder.with_credentials(Arc::new(Renewal::new(issuer, transport.clone())))
        }
        AzureCredentials::ManagedIdentity { client_id } => {
            let issuer = MetadataService {
                origin: metadata_origin.to_owned(),
                client_id,
            };
            builder.with_credentials(Arc::new(Renewal::new(issuer, transport.clone())))
        }
    };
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

/// Configures a client, except for its transport and the issuer of its tokens, and lists the servers
/// that it may contact.
fn setup(
    config: &AzureConfig,
    metadata_origin: &str,
) -> Result<(MicrosoftAzureBuilder, Origins), String> {
    let mut origins = Origins::of(origin(ENDPOINT, &config.endpoint)?);
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&config.account)
        .with_container_name(&config.container)
        .with_endpoint(config.endpoint.clone())
        .with_retry(RETRY);
    let builder = match &config.credentials {
        AzureCredentials::AccountKey(key) => {
            // The decoder's error would quote a part of the key.
            AzureAccessKey::try_new(key).map_err(|_| format!("{ACCOUNT_KEY} is not in Base64"))?;
            builder
                .with_credential_type("access_key")
                .with_access_key(key)
        }
        AzureCredentials::WorkloadIdentity { authority, .. } => {
            origins.remote.push(origin(AUTHORITY_HOST, authority)?);
            builder
        }
        AzureCredentials::ManagedIdentity { .. } => {
            origins.local = Some(metadata_origin.to_owned());
            builder
        }
    };
    Ok((builder, origins))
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
