//! The settings of a bucket of S3.

use super::network::{endpoint, secure_endpoint};
use super::*;
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Config {
    pub bucket: String,
    /// Without leading or trailing `/`; may be empty.
    pub prefix: String,
    /// `http://HOST[:PORT]` or `https://…`, without a trailing `/`. `None` is Amazon S3.
    pub endpoint: Option<String>,
    pub region: String,
    pub credentials: Credentials,
    pub checksum: Checksum,
    /// The key with which the store encrypts new objects. `None` is the bucket's default.
    pub kms_key_id: Option<String>,
    pub network: Network,
}

/// The checksum that accompanies each upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checksum {
    Crc64Nvme,
    Sha256,
    /// SHA-256, unless the server does not support it.
    Sha256IfSupported,
    None,
}

/// Where the credentials come from. There is no default, because `object_store` would fall back to
/// the cloud's metadata service.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    Static {
        key_id: String,
        secret: String,
        session_token: Option<String>,
    },
    /// A profile of a file in the format of `~/.aws/credentials`, which another program may renew.
    File { path: PathBuf, profile: String },
    /// The credentials service of an ECS task, or the agent of EKS Pod Identity.
    Container(ContainerEndpoint),
    /// A token in a file is exchanged for the credentials of a role, as on Amazon EKS.
    WebIdentity {
        role_arn: String,
        token_file: PathBuf,
        /// `None` is Amazon's STS in the bucket's region.
        sts_endpoint: Option<String>,
    },
    /// The metadata service of an EC2 instance.
    Instance,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credentials::Static { .. } => "static",
            Credentials::WebIdentity { .. } => "web-identity",
            Credentials::File { .. } => "file",
            Credentials::Container(_) => "container",
            Credentials::Instance => "instance",
        })
    }
}

impl S3Config {
    pub(super) fn parse(location: Location, settings: &Settings<'_>) -> Result<S3Config, Invalid> {
        if !is_name(settings.region) {
            return Err((REGION, "must be a region, such as us-east-1".to_owned()));
        }
        Ok(S3Config {
            bucket: location.bucket,
            prefix: location.prefix,
            endpoint: endpoint(settings.endpoint)?,
            region: settings.region.to_owned(),
            credentials: credentials(settings)?,
            checksum: checksum(settings)?,
            kms_key_id: optional(KMS_KEY_ID, settings.kms_key_id)?,
            network: Network::parse(settings)?,
        })
    }
}

pub(super) fn checksum(settings: &Settings<'_>) -> Result<Checksum, Invalid> {
    match settings.checksum {
        // CRC-64 is far cheaper, but fewer servers verify it.
        "" | "auto" if settings.endpoint.is_empty() => Ok(Checksum::Crc64Nvme),
        "" | "auto" => Ok(Checksum::Sha256IfSupported),
        "crc64nvme" => Ok(Checksum::Crc64Nvme),
        "sha256" => Ok(Checksum::Sha256),
        "none" => Ok(Checksum::None),
        _ => Err((
            CHECKSUM,
            "must be auto, crc64nvme, sha256 or none".to_owned(),
        )),
    }
}

pub(super) fn credentials(settings: &Settings<'_>) -> Result<Credentials, Invalid> {
    match settings.credentials {
        "static" => Ok(Credentials::Static {
            key_id: settings.required(ACCESS_KEY_ID, settings.access_key_id)?,
            secret: settings.required(SECRET_ACCESS_KEY, settings.secret_access_key)?,
            session_token: optional(SESSION_TOKEN, settings.session_token)?,
        }),
        "file" => Ok(Credentials::File {
            path: settings
                .required(CREDENTIALS_FILE, settings.credentials_file)?
                .into(),
            profile: settings.required(PROFILE, settings.profile)?,
        }),
        "container" => ContainerEndpoint::from_environment(|name| settings.environment?(name))
            .map(Credentials::Container)
            .map_err(|reason| (CREDENTIALS, reason)),
        "web-identity" => Ok(Credentials::WebIdentity {
            role_arn: settings.required(ROLE_ARN, settings.role_arn)?,
            token_file: settings.required(TOKEN_FILE, settings.token_file)?.into(),
            sts_endpoint: secure_endpoint(STS_ENDPOINT, settings.sts_endpoint)?,
        }),
        "instance" => Ok(Credentials::Instance),
        _ => {
            let reason =
                "must be static, file, container, web-identity or instance for an s3:// URL";
            Err((CREDENTIALS, reason.to_owned()))
        }
    }
}
