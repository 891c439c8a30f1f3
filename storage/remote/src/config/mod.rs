//! Validates the settings of a store. Everything here is a pure function, so the choice of
//! credentials is made, and tested, without any connection.

pub mod azure;
mod container;
mod gcs;
mod network;
mod s3;
#[cfg(test)]
mod tests;

pub use azure::{AzureConfig, AzureCredentials};
pub use container::{ContainerEndpoint, ContainerToken};
pub use gcs::{GcsConfig, GcsCredentials};
pub use network::{Network, ProxyUrl};
pub use s3::{Checksum, Credentials, S3Config};

use percent_encoding::percent_decode_str;
use std::path::PathBuf;

pub const URL: &str = "remote.storage.url";
pub const ENDPOINT: &str = "remote.storage.endpoint";
pub const REGION: &str = "remote.storage.region";
pub const CREDENTIALS: &str = "remote.storage.credentials";
pub const ACCESS_KEY_ID: &str = "remote.storage.access.key.id";
pub const SECRET_ACCESS_KEY: &str = "remote.storage.secret.access.key";
pub const SESSION_TOKEN: &str = "remote.storage.session.token";
pub const CREDENTIALS_FILE: &str = "remote.storage.credentials.file";
pub const PROFILE: &str = "remote.storage.credentials.profile";
pub const CHECKSUM: &str = "remote.storage.checksum";
pub const KMS_KEY_ID: &str = "remote.storage.kms.key.id";
pub const PROXY: &str = "remote.storage.proxy";
pub const ROLE_ARN: &str = "remote.storage.role.arn";
pub const STS_ENDPOINT: &str = "remote.storage.sts.endpoint";
pub const TOKEN_FILE: &str = "remote.storage.web.identity.token.file";

pub(crate) const NO_CLOUDS: &str =
    "this build does not support S3, Azure and Google Cloud: build it with the Cargo feature s3";

/// The broker's settings, as text. Empty means unset.
#[derive(Clone, Copy, Default)]
pub struct Settings<'a> {
    pub url: &'a str,
    pub endpoint: &'a str,
    pub region: &'a str,
    pub credentials: &'a str,
    pub access_key_id: &'a str,
    pub secret_access_key: &'a str,
    pub session_token: &'a str,
    pub credentials_file: &'a str,
    pub profile: &'a str,
    pub role_arn: &'a str,
    pub sts_endpoint: &'a str,
    pub token_file: &'a str,
    /// `https.ca.location`
    pub ca_file: &'a str,
    pub checksum: &'a str,
    pub kms_key_id: &'a str,
    pub proxy: &'a str,
    pub azure_account: &'a str,
    pub azure_account_key: &'a str,
    pub azure_authority_host: &'a str,
    pub azure_client_id: &'a str,
    pub azure_tenant_id: &'a str,
    /// Reads an environment variable. Only container credentials use it.
    pub environment: Option<fn(&str) -> Option<String>>,
}

impl Settings<'_> {
    /// The value of a setting that the chosen credentials need.
    fn required(&self, name: &'static str, value: &str) -> Result<String, Invalid> {
        let missing = || {
            (
                name,
                format!("is required with {CREDENTIALS}={}", self.credentials),
            )
        };
        optional(name, value)?.ok_or_else(missing)
    }

    /// Refuses the settings of other clouds. An operator may rely on one, such as a key for encryption.
    fn check_scheme(&self, scheme: &str) -> Result<(), Invalid> {
        // The name, the value, the default, and the schemes that have the setting.
        let specific: [(_, _, _, &[&str]); _] = [
            (REGION, self.region, "us-east-1", &["s3"]),
            (ACCESS_KEY_ID, self.access_key_id, "", &["s3"]),
            (SECRET_ACCESS_KEY, self.secret_access_key, "", &["s3"]),
            (SESSION_TOKEN, self.session_token, "", &["s3"]),
            (PROFILE, self.profile, "default", &["s3"]),
            (ROLE_ARN, self.role_arn, "", &["s3"]),
            (STS_ENDPOINT, self.sts_endpoint, "", &["s3"]),
            (CHECKSUM, self.checksum, "auto", &["s3"]),
            (KMS_KEY_ID, self.kms_key_id, "", &["s3"]),
            (CREDENTIALS_FILE, self.credentials_file, "", &["s3", "gs"]),
            (TOKEN_FILE, self.token_file, "", &["s3", "az"]),
            (azure::ACCOUNT, self.azure_account, "", &["az"]),
            (azure::ACCOUNT_KEY, self.azure_account_key, "", &["az"]),
            (
                azure::AUTHORITY_HOST,
                self.azure_authority_host,
                "",
                &["az"],
            ),
            (azure::CLIENT_ID, self.azure_client_id, "", &["az"]),
            (azure::TENANT_ID, self.azure_tenant_id, "", &["az"]),
        ];
        for (name, value, default, schemes) in specific {
            if !value.is_empty() && value != default && !schemes.contains(&scheme) {
                return Err((
                    name,
                    format!("has no effect with {scheme}:// URLs, so remove it"),
                ));
            }
        }
        Ok(())
    }
}

/// The parts of a URL after its scheme.
struct Location {
    bucket: String,
    prefix: String,
}

/// The name of an invalid setting, and the reason.
pub type Invalid = (&'static str, String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    Directory(PathBuf),
    S3(Box<S3Config>),
    Azure(Box<AzureConfig>),
    Gcs(Box<GcsConfig>),
}

impl StoreConfig {
    /// Whether the store or the issuer of its credentials is reached with TLS.
    pub fn uses_tls(&self) -> bool {
        let is_https = |url: &str| url.starts_with("https:");
        match self {
            StoreConfig::Directory(_) => false,
            StoreConfig::S3(s3) => {
                let has_https_issuer = match &s3.credentials {
                    Credentials::WebIdentity { sts_endpoint, .. } => {
                        sts_endpoint.as_deref().is_none_or(is_https)
                    }
                    Credentials::Container(endpoint) => is_https(&endpoint.url),
                    _ => false,
                };
                has_https_issuer || s3.endpoint.as_deref().is_none_or(is_https)
            }
            StoreConfig::Azure(azure) => match &azure.credentials {
                AzureCredentials::WorkloadIdentity { authority, .. } if is_https(authority) => true,
                _ => is_https(&azure.endpoint),
            },
            StoreConfig::Gcs(gcs) => is_https(&gcs.endpoint),
        }
    }

    /// # Errors
    /// Returns the first invalid or missing setting.
    pub fn parse(settings: &Settings<'_>) -> Result<StoreConfig, Invalid> {
        if let Some(path) = settings.url.strip_prefix("file://") {
            let path = percent_decode_str(path).decode_utf8().ok();
            let path = path.filter(|path| path.starts_with('/'));
            let relative = || (URL, "must be file:///PATH, with three slashes".to_owned());
            return Ok(StoreConfig::Directory(
                (&*path.ok_or_else(relative)?).into(),
            ));
        }
        let Some((scheme @ ("s3" | "az" | "gs"), location)) = settings.url.split_once("://") else {
            let reason = "tiered storage needs s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, \
                          gs://BUCKET/PREFIX or file:///PATH";
            return Err((URL, reason.to_owned()));
        };
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let prefix = prefix.trim_end_matches('/');
        if !is_name(bucket) || !(prefix.is_empty() || prefix.split('/').all(is_name)) {
            let reason = "the bucket and each segment of the prefix must consist of ASCII \
                          letters, digits, '.', '-' and '_'";
            return Err((URL, reason.to_owned()));
        }
        if may_have_secret(CREDENTIALS_FILE, settings.credentials_file) {
            let reason = "must be the path of a file, not its content";
            return Err((CREDENTIALS_FILE, reason.to_owned()));
        }
        let location = Location {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        };
        let config = match scheme {
            "az" => StoreConfig::Azure(AzureConfig::parse(location, settings)?.into()),
            "gs" => StoreConfig::Gcs(GcsConfig::parse(location, settings)?.into()),
            _ => StoreConfig::S3(S3Config::parse(location, settings)?.into()),
        };
        settings.check_scheme(scheme)?;
        match cfg!(feature = "s3") {
            true => Ok(config),
            false => Err((URL, NO_CLOUDS.to_owned())),
        }
    }
}

/// Whether an operator seems to have put a secret into a public setting: a signed URL, a connection
/// string, or a key instead of its file's path. No such value is valid.
pub fn may_have_secret(name: &str, value: &str) -> bool {
    match name {
        URL | ENDPOINT | STS_ENDPOINT => {
            !value.starts_with("file://") && value.contains(['=', '@'])
        }
        CREDENTIALS | CREDENTIALS_FILE => {
            value.trim_start().starts_with(['{', '[']) || value.contains("PRIVATE KEY-----")
        }
        _ => false,
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    text.chars().all(is_allowed) && !matches!(text, "" | "." | "..")
}

/// A value that can be sent in a header, or `None` if it is blank.
fn optional(name: &'static str, value: &str) -> Result<Option<String>, Invalid> {
    match value.trim() {
        value if value.chars().any(char::is_control) => {
            Err((name, "must not contain control characters".to_owned()))
        }
        value => Ok((!value.is_empty()).then(|| value.to_owned())),
    }
}
