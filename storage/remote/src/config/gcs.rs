//! The settings of a bucket of Google Cloud Storage.

use super::network::secure_endpoint;
use super::{CREDENTIALS, CREDENTIALS_FILE, ENDPOINT, Invalid, Location, Network, Settings};
use std::path::PathBuf;

const PUBLIC_ENDPOINT: &str = "https://storage.googleapis.com";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcsConfig {
    pub bucket: String,
    /// Without leading or trailing `/`; may be empty.
    pub prefix: String,
    /// `SCHEME://HOST[:PORT]`
    pub endpoint: String,
    pub credentials: GcsCredentials,
    pub network: Network,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GcsCredentials {
    /// A service account's key in JSON.
    KeyFile(PathBuf),
    /// The metadata server of Compute Engine or GKE.
    Instance,
}

impl GcsConfig {
    pub(super) fn parse(location: Location, settings: &Settings<'_>) -> Result<GcsConfig, Invalid> {
        let credentials = match settings.credentials {
            "file" => GcsCredentials::KeyFile(
                settings
                    .required(CREDENTIALS_FILE, settings.credentials_file)?
                    .into(),
            ),
            "instance" => GcsCredentials::Instance,
            _ => {
                let reason = "must be file or instance for a gs:// URL; GKE's workload identity is \
                              instance, and HMAC keys belong to an s3:// URL";
                return Err((CREDENTIALS, reason.to_owned()));
            }
        };
        let endpoint = secure_endpoint(ENDPOINT, settings.endpoint)?;
        Ok(GcsConfig {
            bucket: location.bucket,
            prefix: location.prefix,
            endpoint: endpoint.unwrap_or_else(|| PUBLIC_ENDPOINT.to_owned()),
            credentials,
            network: Network::parse(settings)?,
        })
    }
}
