//! Chooses the servers and the credentials. These are pure functions of the settings: nothing comes
//! from the environment.

use crate::cloud::{INSTANCE_METADATA_ORIGIN, RETRY, origin};
use crate::config::{self, Credentials, S3Config};
use object_store::aws::AmazonS3Builder;

/// The partitions of AWS that have a domain of their own, by the prefix of their regions.
const DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The only servers that the store may contact. An origin is `SCHEME://HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    pub bucket_origin: String,
    /// `/BUCKET`, or empty if the host name includes the bucket.
    pub bucket_path: String,
    /// The issuer of temporary credentials.
    pub credentials_origin: Option<String>,
}

impl Servers {
    pub fn of(config: &S3Config) -> Result<Servers, String> {
        let S3Config { bucket, region, .. } = config;
        let partition = DOMAINS
            .iter()
            .find(|(prefix, _)| region.starts_with(*prefix));
        let domain = partition.map_or("amazonaws.com", |(_, domain)| *domain);
        // Amazon's certificates cover only one label before `s3`.
        let is_label = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let (bucket_origin, bucket_path) = match &config.endpoint {
            Some(endpoint) => (origin(config::ENDPOINT, endpoint)?, format!("/{bucket}")),
            None if bucket.chars().all(is_label) => {
                let url = format!("https://{bucket}.s3.{region}.{domain}");
                (origin(config::URL, &url)?, String::new())
            }
            None => {
                let url = format!("https://s3.{region}.{domain}");
                (origin(config::REGION, &url)?, format!("/{bucket}"))
            }
        };
        let credentials_origin = match &config.credentials {
            Credentials::Static { .. } | Credentials::File { .. } => None,
            Credentials::Container(endpoint) => Some(origin(config::CREDENTIALS, &endpoint.url)?),
            Credentials::WebIdentity {
                sts_endpoint: Some(url),
                ..
            } => Some(origin(config::STS_ENDPOINT, url)?),
            Credentials::WebIdentity { .. } => {
                let url = format!("https://sts.{region}.{domain}");
                Some(origin(config::REGION, &url)?)
            }
            Credentials::Instance => Some(INSTANCE_METADATA_ORIGIN.to_owned()),
        };
        Ok(Servers {
            bucket_origin,
            bucket_path,
            credentials_origin,
        })
    }
}

/// Configures a client, except for its transport, its checksum, and credentials that change.
pub fn builder(config: &S3Config, servers: &Servers) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&config.bucket)
        .with_region(&config.region)
        // With this option, the endpoint is the URL of the bucket in either style.
        .with_virtual_hosted_style_request(true)
        .with_endpoint(format!("{}{}", servers.bucket_origin, servers.bucket_path))
        // TLS and the checksum protect the body, which saves hashing it for the signature.
        .with_unsigned_payload(servers.bucket_origin.starts_with("https:"))
        // Not every server has DeleteObjects, and the broker deletes one object at a time.
        .with_disable_bulk_delete(true)
        .with_retry(RETRY);
    if let Some(key_id) = &config.kms_key_id {
        builder = builder.with_sse_kms_encryption(key_id);
    }
    match &config.credentials {
        Credentials::Static {
            key_id,
            secret,
            session_token,
        } => {
            let builder = builder
                .with_access_key_id(key_id)
                .with_secret_access_key(secret);
            match session_token {
                Some(token) => builder.with_token(token),
                None => builder,
            }
        }
        _ => builder,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::aws::AmazonS3ConfigKey as Key;

    fn config(bucket: &str, endpoint: Option<&str>) -> S3Config {
        S3Config {
            bucket: bucket.to_owned(),
            prefix: String::new(),
            endpoint: endpoint.map(str::to_owned),
            region: "eu-west-1".to_owned(),
            credentials: Credentials::Static {
                key_id: "id".to_owned(),
                secret: "secret".to_owned(),
                session_token: None,
            },
            checksum: config::Checksum::None,
            kms_key_id: None,
            network: config::Network::default(),
        }
    }

    #[test]
    fn the_url_of_the_bucket_is_normalized() {
        for (bucket, endpoint, url) in [
            ("logs-1", None, "https://logs-1.s3.eu-west-1.amazonaws.com"),
            ("a.b", None, "https://s3.eu-west-1.amazonaws.com/a.b"),
            ("b", Some("https://S3.Example:443"), "https://s3.example/b"),
            ("b", Some("http://[::1]:9000"), "http://[::1]:9000/b"),
        ] {
            let config = config(bucket, endpoint);
            let builder = builder(&config, &Servers::of(&config).unwrap());
            assert_eq!(builder.get_config_value(&Key::Endpoint).unwrap(), url);
        }
        let error = Servers::of(&config("b", Some("http://1.2.3.999"))).unwrap_err();
        assert!(error.starts_with(config::ENDPOINT), "{error}");
    }

    /// No client is built.
    #[test]
    fn only_instance_credentials_use_the_metadata_service() {
        let bucket = "http://127.0.0.1:9000";
        let mut config = config("b", Some(bucket));
        for (credentials, issuer) in [
            (config.credentials.clone(), None),
            (
                web_identity(None),
                Some("https://sts.eu-west-1.amazonaws.com"),
            ),
            (
                web_identity(Some("https://STS.example:443")),
                Some("https://sts.example"),
            ),
            (Credentials::Instance, Some(INSTANCE_METADATA_ORIGIN)),
        ] {
            config.credentials = credentials;
            let servers = Servers::of(&config).unwrap();
            assert_eq!(servers.credentials_origin.as_deref(), issuer);
        }
    }

    fn web_identity(sts_endpoint: Option<&str>) -> Credentials {
        Credentials::WebIdentity {
            role_arn: "role".to_owned(),
            token_file: "/token".into(),
            sts_endpoint: sts_endpoint.map(str::to_owned),
        }
    }

    #[test]
    fn the_region_chooses_the_domain() {
        for (region, domain) in [
            ("us-gov-west-1", "amazonaws.com"),
            ("cn-north-1", "amazonaws.com.cn"),
            ("eusc-de-east-1", "amazonaws.eu"),
            ("us-iso-east-1", "c2s.ic.gov"),
            ("us-isob-east-1", "sc2s.sgov.gov"),
        ] {
            let config = S3Config {
                region: region.to_owned(),
                credentials: web_identity(None),
                ..config("b", None)
            };
            let expected = ["b.s3", "sts"].map(|host| format!("https://{host}.{region}.{domain}"));
            let servers = Servers::of(&config).unwrap();
            let issuer = servers.credentials_origin.unwrap();
            assert_eq!([servers.bucket_origin, issuer], expected);
        }
    }
}
