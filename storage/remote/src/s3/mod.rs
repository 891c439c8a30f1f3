//! A store in a bucket of S3.
//!
//! `setup` chooses the servers and the credentials, which may come from a `credentials_file` or one
//! of the `issuers`. `checksum` chooses the headers of uploads.

mod checksum;
mod credentials_file;
mod issuers;
mod setup;

#[cfg(test)]
mod tests;

use crate::cloud::error::Rejection;
use crate::cloud::store::CloudStore;
use crate::cloud::transport::{Timeouts, Transport};
use crate::config::{self, Credentials, S3Config};
use checksum::Clients;
use credentials_file::CredentialsFile;
use setup::Servers;
use std::sync::Arc;

pub fn open(config: &S3Config) -> Result<CloudStore, String> {
    open_at(config, &Servers::of(config)?, Timeouts::DEFAULT)
}

fn open_at(config: &S3Config, servers: &Servers, timeouts: Timeouts) -> Result<CloudStore, String> {
    let transport = Transport::new(&servers.bucket_origin, &config.network, timeouts, remedy)?;
    let mut builder = setup::builder(config, servers).with_http_connector(transport);
    if let Credentials::File { path, profile } = config.credentials.clone() {
        builder = builder.with_credentials(Arc::new(CredentialsFile::new(path, profile)));
    } else if let Some(origin) = &servers.credentials_origin {
        builder = builder.with_credentials(Arc::new(issuers::issuer(config, origin)?));
    }
    let clients = Clients::build(builder, config.checksum).map_err(|error| error.to_string())?;
    Ok(CloudStore::new(clients, &config.prefix))
}

fn remedy(rejection: &Rejection) -> Option<String> {
    Some(match rejection.code.as_deref()? {
        "NoSuchBucket" => format!("create the bucket, or correct {}", config::URL),
        "InvalidAccessKeyId" => format!("check {}", config::ACCESS_KEY_ID),
        "SignatureDoesNotMatch" => format!("check {}", config::SECRET_ACCESS_KEY),
        "AccessDenied" => "check the credentials and their permissions".to_owned(),
        "ExpiredToken" | "InvalidToken" => {
            "renew the credentials and their session token".to_owned()
        }
        "KMS.NotFoundException" | "KMS.DisabledException" | "KMS.KMSInvalidStateException" => {
            format!("check {} and the state of the key", config::KMS_KEY_ID)
        }
        "BadDigest" => "the content was corrupted on its way to the store".to_owned(),
        "RequestTimeTooSkewed" => "check this broker's clock".to_owned(),
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => match &rejection.region {
            Some(region) => format!("set {}={region}", config::REGION),
            None => format!("check {}", config::REGION),
        },
        _ => return None,
    })
}
