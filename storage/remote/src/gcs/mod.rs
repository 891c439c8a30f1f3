//! A store in a bucket of Google Cloud Storage, through its XML API. Its tokens are signed with a
//! service account's key, or come from the metadata server of an `instance`.

mod instance;
#[cfg(test)]
mod tests;

use crate::cloud::credentials::Issuer;
use crate::cloud::error::Rejection;
use crate::cloud::store::{Cloud, CloudStore};
use crate::cloud::transport::{Timeouts, Transport};
use crate::cloud::{INSTANCE_METADATA_ORIGIN, RETRY, origin};
use crate::config::{CREDENTIALS_FILE, ENDPOINT, GcsConfig, GcsCredentials, URL};
use instance::MetadataServer;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, ServiceAccountKey};
use serde_json::{Map, Value};
use std::path::Path;
use std::sync::Arc;

pub fn open(config: &GcsConfig) -> Result<CloudStore, String> {
    open_with(config, INSTANCE_METADATA_ORIGIN)
}

/// The builder always gets credentials. Otherwise it would read a file in the home directory, and
/// then use the metadata server that the environment names.
fn open_with(config: &GcsConfig, metadata_origin: &str) -> Result<CloudStore, String> {
    let endpoint = origin(ENDPOINT, &config.endpoint)?;
    let transport = Transport::new(&endpoint, &config.network, Timeouts::DEFAULT, remedy)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&config.bucket)
        .with_base_url(&endpoint)
        // The batch endpoint is in another API, and the broker deletes one object at a time.
        .with_disable_bulk_delete(true)
        .with_retry(RETRY)
        .with_http_connector(transport);
    let builder = match &config.credentials {
        GcsCredentials::KeyFile(path) => {
            let invalid = |reason| format!("{CREDENTIALS_FILE} {}: {reason}", path.display());
            builder.with_service_account_key(read_key(path).map_err(invalid)?)
        }
        GcsCredentials::Instance => {
            let network = config.network.without_proxy();
            builder.with_credentials(Arc::new(Issuer {
                name: "the metadata server",
                provider: Arc::new(MetadataServer {
                    origin: metadata_origin.to_owned(),
                    transport: Transport::to_issuer(metadata_origin, &network, remedy)?,
                    current: Default::default(),
                }),
            }))
        }
    };
    let client = builder.build().map_err(|error| error.to_string())?;
    Ok(CloudStore::new(Arc::new(client), &config.prefix))
}

/// Returns only the fields of the key, because `object_store` has others that turn authentication off.
/// An error quotes nothing of the file.
fn read_key(path: &Path) -> Result<String, String> {
    let text = tidelog_values::text::read(path).map_err(|error| error.to_string())?;
    let document: Value = serde_json::from_str(&text).map_err(|_| "the file is not JSON")?;
    let field = |name: &str| {
        let missing = || format!("the file has no {name}, so it is not a service account's key");
        document[name].as_str().ok_or_else(missing)
    };
    let mut key = Map::new();
    for name in ["private_key", "private_key_id", "client_email"] {
        key.insert(name.to_owned(), field(name)?.into());
    }
    ServiceAccountKey::from_pem(field("private_key")?.as_bytes())
        .map_err(|_| "its private_key is not an RSA key in PEM")?;
    Ok(Value::Object(key).to_string())
}

impl Cloud for Arc<GoogleCloudStorage> {
    fn client(&self) -> Arc<dyn object_store::ObjectStore> {
        self.clone()
    }
}

fn remedy(rejection: &Rejection) -> Option<String> {
    Some(match rejection.code.as_deref()? {
        "NoSuchBucket" | "InvalidBucketName" => format!("create the bucket, or correct {URL}"),
        "AuthenticationRequired" | "InvalidAuthentication" | "InvalidSecurity" => {
            "check that the service account and its key are enabled, and this broker's clock"
                .to_owned()
        }
        "AccessDenied" => {
            "give the service account the role Storage Object User on the bucket, and \
                           check the access scopes of a virtual machine"
                .to_owned()
        }
        "UserProjectMissing" => "turn Requester Pays off for the bucket".to_owned(),
        "AccountProblem" | "UserProjectAccountProblem" => {
            "check the project's billing account".to_owned()
        }
        "RetentionPolicyNotMet" | "ObjectUnderActiveHold" => {
            "use a bucket without a retention policy and holds".to_owned()
        }
        _ => return None,
    })
}
