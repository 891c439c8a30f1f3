//! Validates the settings of a store. Everything here is a pure function, so the choice of
//! credentials is made, and tested, without any connection.

mod container;

pub use container::{ContainerEndpoint, ContainerToken};

use percent_encoding::percent_decode_str;
use std::fmt;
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
pub const TOKEN_FILE: &str = "remote.storage.web.identity.token.file";

pub(crate) const NO_S3: &str = "this build does not support S3: build it with the Cargo feature s3";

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
    pub token_file: &'a str,
    /// `https.ca.location`
    pub ca_file: &'a str,
    pub checksum: &'a str,
    pub kms_key_id: &'a str,
    pub proxy: &'a str,
    /// Reads an environment variable. Only container credentials use it.
    pub environment: Option<fn(&str) -> Option<String>>,
}

/// The name of an invalid setting, and the reason.
pub type Invalid = (&'static str, String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    Directory(PathBuf),
    S3(Box<S3Config>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Config {
    pub bucket: String,
    /// Without leading or trailing `/`; may be empty.
    pub prefix: String,
    /// `http://HOST[:PORT]` or `https://…`, without a trailing `/`. `None` is Amazon S3.
    pub endpoint: Option<String>,
    pub region: String,
    pub credentials: Credentials,
    /// The trusted CAs. `None` is the system's trust store.
    pub ca_file: Option<PathBuf>,
    pub checksum: Checksum,
    /// The key with which the store encrypts new objects. `None` is the bucket's default.
    pub kms_key_id: Option<String>,
    /// `None` leaves the choice to `HTTPS_PROXY`.
    pub proxy: Option<ProxyUrl>,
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

/// `http://[USER:PASSWORD@]HOST[:PORT]`
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl(pub String);

/// Omits the password.
impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.rsplit('@').next().unwrap_or_default())
    }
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

impl StoreConfig {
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
        let Some(location) = settings.url.strip_prefix("s3://") else {
            let reason = "tiered storage needs s3://BUCKET/PREFIX or file:///PATH";
            return Err((URL, reason.to_owned()));
        };
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let prefix = prefix.trim_end_matches('/');
        if !is_name(bucket) || !(prefix.is_empty() || prefix.split('/').all(is_name)) {
            let reason = "the bucket and each segment of the prefix must consist of ASCII \
                          letters, digits, '.', '-' and '_'";
            return Err((URL, reason.to_owned()));
        }
        if !is_name(settings.region) {
            return Err((REGION, "must be a region, such as us-east-1".to_owned()));
        }
        let config = S3Config {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: endpoint(settings.endpoint)?,
            region: settings.region.to_owned(),
            credentials: credentials(settings)?,
            ca_file: (!settings.ca_file.is_empty()).then(|| settings.ca_file.into()),
            checksum: checksum(settings)?,
            kms_key_id: optional(KMS_KEY_ID, settings.kms_key_id)?,
            proxy: proxy(settings.proxy)?,
        };
        match cfg!(feature = "s3") {
            true => Ok(StoreConfig::S3(Box::new(config))),
            false => Err((URL, NO_S3.to_owned())),
        }
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    text.chars().all(is_allowed) && !matches!(text, "" | "." | "..")
}

fn endpoint(text: &str) -> Result<Option<String>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let text = text.trim_end_matches('/');
    let authority = text.strip_prefix("http://");
    let authority = authority.or_else(|| text.strip_prefix("https://"));
    let is_authority = |authority: &str| {
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port),
            _ => (authority, "1"),
        };
        let ipv6 = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let is_host = ipv6.map_or(is_name(host), |ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
        is_host && port.parse::<u16>().is_ok()
    };
    let reason = "must be http://HOST[:PORT] or https://HOST[:PORT], with an ASCII host name";
    match authority.is_some_and(is_authority) {
        true => Ok(Some(text.to_owned())),
        false => Err((ENDPOINT, reason.to_owned())),
    }
}

fn checksum(settings: &Settings<'_>) -> Result<Checksum, Invalid> {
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

fn proxy(text: &str) -> Result<Option<ProxyUrl>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_valid = |rest: &str| {
        let (user, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let is_escaped = |c: char| c.is_ascii_graphic() && !"/?#@".contains(c);
        user.chars().all(is_escaped) && endpoint(&format!("http://{server}")).is_ok()
    };
    let reason = "must be http://[USER:PASSWORD@]HOST[:PORT], with special characters in the user \
                  and the password percent-encoded";
    match text.strip_prefix("http://").is_some_and(is_valid) {
        true => Ok(Some(ProxyUrl(text.to_owned()))),
        false => Err((PROXY, reason.to_owned())),
    }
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

fn credentials(settings: &Settings<'_>) -> Result<Credentials, Invalid> {
    let kind = settings.credentials;
    let required = |name: &'static str, value: &str| {
        let missing = || (name, format!("is required with {CREDENTIALS}={kind}"));
        optional(name, value)?.ok_or_else(missing)
    };
    match kind {
        "static" => Ok(Credentials::Static {
            key_id: required(ACCESS_KEY_ID, settings.access_key_id)?,
            secret: required(SECRET_ACCESS_KEY, settings.secret_access_key)?,
            session_token: optional(SESSION_TOKEN, settings.session_token)?,
        }),
        "file" => Ok(Credentials::File {
            path: required(CREDENTIALS_FILE, settings.credentials_file)?.into(),
            profile: required(PROFILE, settings.profile)?,
        }),
        "container" => ContainerEndpoint::from_environment(|name| settings.environment?(name))
            .map(Credentials::Container)
            .map_err(|reason| (CREDENTIALS, reason)),
        "web-identity" => Ok(Credentials::WebIdentity {
            role_arn: required(ROLE_ARN, settings.role_arn)?,
            token_file: required(TOKEN_FILE, settings.token_file)?.into(),
        }),
        "instance" => Ok(Credentials::Instance),
        _ => {
            let reason =
                "must be static, file, container, web-identity or instance for an s3:// URL";
            Err((CREDENTIALS, reason.to_owned()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S3: Settings<'static> = Settings {
        url: "s3://bucket/a/b/",
        endpoint: "http://127.0.0.1:9000/",
        region: "us-east-1",
        credentials: "static",
        access_key_id: "test-id",
        secret_access_key: "test-secret\n",
        session_token: " test-token ",
        credentials_file: "/credentials",
        profile: "default",
        role_arn: "role",
        token_file: "/token",
        ca_file: "/ca.pem",
        checksum: "auto",
        kms_key_id: "alias/logs",
        proxy: "http://user:test-password@127.0.0.1:3128",
        environment: None,
    };

    /// The setting that is reported after `change`.
    fn invalid(change: impl FnOnce(&mut Settings<'static>)) -> &'static str {
        let mut settings = S3;
        change(&mut settings);
        StoreConfig::parse(&settings).unwrap_err().0
    }

    #[test]
    fn a_directory_needs_only_its_url() {
        let settings = Settings {
            url: "file:///mnt/old%20records",
            ..Settings::default()
        };
        let expected = StoreConfig::Directory("/mnt/old records".into());
        assert_eq!(StoreConfig::parse(&settings), Ok(expected));
    }

    #[cfg(feature = "s3")]
    #[test]
    fn s3_settings_are_normalized_and_keys_are_not_shown() {
        let expected = StoreConfig::S3(Box::new(S3Config {
            bucket: "bucket".to_owned(),
            prefix: "a/b".to_owned(),
            endpoint: Some("http://127.0.0.1:9000".to_owned()),
            region: "us-east-1".to_owned(),
            credentials: Credentials::Static {
                key_id: "test-id".to_owned(),
                secret: "test-secret".to_owned(),
                session_token: Some("test-token".to_owned()),
            },
            ca_file: Some("/ca.pem".into()),
            checksum: Checksum::Sha256IfSupported,
            kms_key_id: Some("alias/logs".to_owned()),
            proxy: Some(ProxyUrl(S3.proxy.to_owned())),
        }));
        assert!(!format!("{expected:?}").contains("test-"));
        assert_eq!(StoreConfig::parse(&S3), Ok(expected));
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for url in ["", "/mnt", "file://mnt", "gs://b", "s3://", "s3://b//a"] {
            assert_eq!(invalid(|s| s.url = url), URL, "{url}");
        }
        for url in ["s3://b/../a", "s3://b/a?x", "s3://id:key@b", "s3://b/é"] {
            assert_eq!(invalid(|s| s.url = url), URL, "{url}");
        }
        for text in ["s3", "http://", "http://a/b", "http://u@a", "http://a:x"] {
            assert_eq!(invalid(|s| s.endpoint = text), ENDPOINT, "{text}");
        }
        for text in ["https://s3.example", "http://[::1]", "http://[::1]:9000"] {
            assert_eq!(endpoint(text), Ok(Some(text.to_owned())));
        }
        assert_eq!(invalid(|s| s.region = "a/b"), REGION);
        for text in [
            "proxy:3128",
            "https://proxy",
            "socks5://proxy",
            "http://",
            "http://a/b@c",
        ] {
            assert_eq!(invalid(|s| s.proxy = text), PROXY, "{text}");
        }
    }

    #[test]
    fn uploads_have_a_checksum_unless_it_is_turned_off() {
        let of = |name, endpoint| {
            checksum(&Settings {
                checksum: name,
                endpoint,
                ..S3
            })
        };
        assert_eq!(of("auto", ""), Ok(Checksum::Crc64Nvme));
        assert_eq!(of("sha256", S3.endpoint), Ok(Checksum::Sha256));
        assert_eq!(of("none", ""), Ok(Checksum::None));
        assert_eq!(invalid(|s| s.checksum = "md5"), CHECKSUM);
    }

    #[test]
    fn incomplete_credentials_never_become_another_kind() {
        assert_eq!(invalid(|s| s.credentials = ""), CREDENTIALS);
        assert_eq!(invalid(|s| s.credentials = "default"), CREDENTIALS);
        assert_eq!(invalid(|s| s.access_key_id = " "), ACCESS_KEY_ID);
        assert_eq!(invalid(|s| s.access_key_id = "a\nb"), ACCESS_KEY_ID);
        assert_eq!(invalid(|s| s.secret_access_key = ""), SECRET_ACCESS_KEY);
        let no_role = invalid(|s| (s.credentials, s.role_arn) = ("web-identity", ""));
        let no_token = invalid(|s| (s.credentials, s.token_file) = ("web-identity", ""));
        assert_eq!((no_role, no_token), (ROLE_ARN, TOKEN_FILE));
        assert_eq!(invalid(|s| s.session_token = "a\nb"), SESSION_TOKEN);
        assert_eq!(invalid(|s| s.credentials = "container"), CREDENTIALS);
        let no_file = invalid(|s| (s.credentials, s.credentials_file) = ("file", ""));
        assert_eq!(no_file, CREDENTIALS_FILE);
        for kind in ["static", "file", "web-identity", "instance"] {
            let settings = Settings {
                credentials: kind,
                ..S3
            };
            assert_eq!(format!("{:?}", credentials(&settings).unwrap()), kind);
        }
    }
}
