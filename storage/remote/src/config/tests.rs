//! The settings of each kind of store.

use super::network::endpoint;
use super::s3::{checksum, credentials};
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
    sts_endpoint: "",
    token_file: "/token",
    ca_file: "/ca.pem",
    checksum: "auto",
    kms_key_id: "alias/logs",
    proxy: "http://user:test-password@127.0.0.1:3128",
    azure_account: "",
    azure_account_key: "",
    azure_authority_host: "",
    azure_client_id: "",
    azure_tenant_id: "",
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
        checksum: Checksum::Sha256IfSupported,
        kms_key_id: Some("alias/logs".to_owned()),
        network: Network {
            ca_file: Some("/ca.pem".into()),
            proxy: Some(ProxyUrl(S3.proxy.to_owned())),
        },
    }));
    assert!(!format!("{expected:?}").contains("test-"));
    assert_eq!(StoreConfig::parse(&S3), Ok(expected));
}

#[test]
fn invalid_addresses_are_rejected() {
    for url in ["", "/mnt", "file://mnt", "ftp://b", "s3://", "s3://b//a"] {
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

fn azure_and_google() -> [Settings<'static>; 2] {
    let defaults = Settings {
        region: "us-east-1",
        profile: "default",
        checksum: "auto",
        ..Settings::default()
    };
    [
        Settings {
            url: "az://logs/a",
            credentials: "static",
            azure_account: "acme",
            azure_account_key: "test-key",
            ..defaults
        },
        Settings {
            url: "gs://logs/a",
            credentials: "file",
            credentials_file: "/key.json",
            ..defaults
        },
    ]
}

#[cfg(feature = "s3")]
#[test]
fn azure_and_google_have_their_endpoints_and_keys_are_not_shown() {
    let [azure, google] = azure_and_google();
    for (settings, endpoint, expected) in [
        (azure, "", "https://acme.blob.core.windows.net"),
        (azure, "https://acme", "https://acme"),
        (azure, "http://[::1]:1/acme/", "http://[::1]:1/acme"),
        (google, "", "https://storage.googleapis.com"),
        (google, "http://localhost:1", "http://localhost:1"),
    ] {
        let config = StoreConfig::parse(&Settings {
            endpoint,
            ..settings
        });
        let shown = format!("{:?}", config.unwrap());
        assert!(
            shown.contains(&format!("{expected:?}")) && !shown.contains("test-"),
            "{shown}"
        );
    }
}

#[test]
fn azure_and_google_refuse_what_they_cannot_honour() {
    let refused = |mut settings: Settings<'static>, change: fn(&mut Settings<'static>)| {
        change(&mut settings);
        StoreConfig::parse(&settings).unwrap_err().0
    };
    let [azure, google] = azure_and_google();
    for cloud in [azure, google] {
        assert_eq!(refused(cloud, |s| s.kms_key_id = "key"), KMS_KEY_ID);
        assert_eq!(refused(cloud, |s| s.checksum = "sha256"), CHECKSUM);
        assert_eq!(refused(cloud, |s| s.region = "europe"), REGION);
        assert_eq!(refused(cloud, |s| s.credentials = ""), CREDENTIALS);
        assert_eq!(refused(cloud, |s| s.endpoint = "http://store"), ENDPOINT);
        assert_eq!(refused(cloud, |s| s.endpoint = "https://a/b"), ENDPOINT);
    }
    assert_eq!(
        refused(azure, |s| s.azure_account = "a.b/c"),
        azure::ACCOUNT
    );
    assert_eq!(
        refused(azure, |s| s.azure_account_key = ""),
        azure::ACCOUNT_KEY
    );
    assert_eq!(
        refused(azure, |s| s.credentials = "web-identity"),
        azure::TENANT_ID
    );
    assert_eq!(refused(azure, |s| s.credentials = "file"), CREDENTIALS);
    assert_eq!(refused(google, |s| s.credentials = "static"), CREDENTIALS);
    assert_eq!(
        refused(google, |s| s.credentials_file = ""),
        CREDENTIALS_FILE
    );
    assert_eq!(refused(S3, |s| s.azure_account = "acme"), azure::ACCOUNT);
}

#[test]
fn a_web_identity_token_leaves_the_machine_only_with_tls() {
    let setting = invalid(|settings| {
        settings.credentials = "web-identity";
        settings.sts_endpoint = "http://sts.example";
    });
    assert_eq!(setting, STS_ENDPOINT);
}

#[cfg(feature = "s3")]
#[test]
fn a_store_uses_tls_if_its_bucket_or_its_issuer_does() {
    let uses_tls = |settings: Settings<'_>| StoreConfig::parse(&settings).unwrap().uses_tls();
    assert!(!uses_tls(S3));
    assert!(uses_tls(Settings { endpoint: "", ..S3 }));
    assert!(uses_tls(Settings {
        credentials: "web-identity",
        ..S3
    }));
}
