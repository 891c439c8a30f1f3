//! Validates the settings of a store. Everything here is a pure function, so the choice of
//! credentials is made, and tested, without any connection.

use percent_encoding::percent_decode_str;
use std::fmt;
use std::path::PathBuf;

pub const URL: &str = "remote.storage.url";
pub const ENDPOINT: &str = "remote.storage.endpoint";
pub const REGION: &str = "remote.storage.region";
pub const CREDENTIALS: &str = "remote.storage.credentials";
pub const ACCESS_KEY_ID: &str = "remote.storage.access.key.id";
pub const SECRET_ACCESS_KEY: &str = "remote.storage.secret.access.key";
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
    pub role_arn: &'a str,
    pub token_file: &'a str,
    /// `https.ca.location`
    pub ca_file: &'a str,
}

/// The name of an invalid setting, and the reason.
pub type Invalid = (&'static str, String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    Directory(PathBuf),
    S3(S3Config),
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
}

/// Where the credentials come from. There is no default, because `object_store` would fall back to
/// the cloud's metadata service.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    Static {
        key_id: String,
        secret: String,
    },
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
        };
        match cfg!(feature = "s3") {
            true => Ok(StoreConfig::S3(config)),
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

fn credentials(settings: &Settings<'_>) -> Result<Credentials, Invalid> {
    let kind = settings.credentials;
    let required = |name: &'static str, value: &str| match value.trim() {
        "" => Err((name, format!("is required with {CREDENTIALS}={kind}"))),
        value if value.chars().any(char::is_control) => {
            Err((name, "must not contain control characters".to_owned()))
        }
        value => Ok(value.to_owned()),
    };
    match kind {
        "static" => Ok(Credentials::Static {
            key_id: required(ACCESS_KEY_ID, settings.access_key_id)?,
            secret: required(SECRET_ACCESS_KEY, settings.secret_access_key)?,
        }),
        "web-identity" => Ok(Credentials::WebIdentity {
            role_arn: required(ROLE_ARN, settings.role_arn)?,
            token_file: required(TOKEN_FILE, settings.token_file)?.into(),
        }),
        "instance" => Ok(Credentials::Instance),
        _ => {
            let reason = "must be static, web-identity or instance for an s3:// URL";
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
        role_arn: "role",
        token_file: "/token",
        ca_file: "/ca.pem",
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
        let expected = StoreConfig::S3(S3Config {
            bucket: "bucket".to_owned(),
            prefix: "a/b".to_owned(),
            endpoint: Some("http://127.0.0.1:9000".to_owned()),
            region: "us-east-1".to_owned(),
            credentials: Credentials::Static {
                key_id: "test-id".to_owned(),
                secret: "test-secret".to_owned(),
            },
            ca_file: Some("/ca.pem".into()),
        });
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
        for kind in ["static", "web-identity", "instance"] {
            let settings = Settings {
                credentials: kind,
                ..S3
            };
            assert_eq!(format!("{:?}", credentials(&settings).unwrap()), kind);
        }
    }
}
