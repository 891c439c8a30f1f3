//! Imports the settings of other clients: Java's `client.properties`, and the `.conf` files of
//! librdkafka and kcat.
//!
//! Connection settings are imported, and unsupported ones are rejected. Producer and consumer
//! settings are no part of a profile.

use super::Profile;
use super::auth::{Pem, SaslProfile, Secret, Tls, absolute_path, read as read_file};
use super::registry::RegistryProfile;
use anyhow::{Context, Error, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use tidelog_client::{Dialect, Properties, SaslSettings, TlsSettings};

/// # Errors
/// Fails if the file cannot be read or requires a feature that this client lacks.
pub(super) fn read(file: &Path) -> Result<Profile> {
    parse(&contents(file)?).with_context(|| file.display().to_string())
}

/// Reads one setting that is no part of a profile.
pub(super) fn setting(file: &Path, name: &str) -> Result<Option<String>> {
    Ok(properties(&contents(file)?)?
        .remove(name)
        .filter(|value| !value.is_empty()))
}

/// Keeps the contents of a pipe, which can be read only once.
fn contents(file: &Path) -> Result<Vec<u8>> {
    static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(bytes) = pipes.get(file) {
        return Ok(bytes.clone());
    }
    let bytes = read_file(file)?;
    if !file.is_file() {
        pipes.insert(file.to_owned(), bytes.clone());
    }
    Ok(bytes)
}

fn parse(bytes: &[u8]) -> Result<Profile> {
    profile(&properties(bytes)?)
}

/// A file is Java's unless it has more of the settings that only librdkafka has.
fn properties(bytes: &[u8]) -> Result<Properties> {
    let text = tidelog_values::text::decode_or_latin1(bytes)?;
    let parse = |dialect| Properties::parse_text(dialect, &text).map_err(Error::msg);
    let literal = parse(Dialect::Librdkafka)?;
    let own = |dialect: Dialect| {
        literal
            .iter()
            .filter(|(name, _)| dialect.alone_has(name))
            .count()
    };
    if own(Dialect::Librdkafka) > own(Dialect::Java)
        || literal.get("metadata.broker.list").is_some()
    {
        return Ok(literal);
    }
    parse(Dialect::Java)
}

impl Profile {
    /// The profile for the settings of a Java client.
    ///
    /// # Errors
    /// Fails if a keystore cannot be read, or if the settings require a feature that this client lacks.
    pub fn of_java_settings(settings: BTreeMap<String, String>) -> Result<Profile> {
        let mut properties = Properties::new(Dialect::Java);
        properties.extend(settings);
        profile(&properties)
    }
}

fn profile(of: &Properties) -> Result<Profile> {
    let bootstrap = of
        .get("bootstrap.servers")
        .or(of.get("metadata.broker.list"));
    let sasl = of
        .sasl_settings()
        .map_err(Error::msg)?
        .map(sasl)
        .transpose()?;
    Ok(Profile {
        bootstrap: bootstrap.map(str::to_owned),
        tls: of.tls_settings()?.map(tls).transpose()?,
        sasl,
        registry: registry(of)?,
        management_url: None,
    })
}

fn pem(text_or_file: Option<String>) -> Result<Option<Pem>> {
    text_or_file
        .map(|it| Pem::new(it).into_absolute())
        .transpose()
}

fn tls(settings: TlsSettings) -> Result<Tls> {
    Ok(Tls {
        authorities: pem(settings.authorities)?,
        certificate: pem(settings.certificate)?,
        key: pem(settings.key)?,
        any_host: settings.any_host,
    })
}

fn sasl(settings: SaslSettings) -> Result<SaslProfile> {
    let path = |file: Option<String>| file.map(|it| absolute_path(Path::new(&it))).transpose();
    let mechanism = clap::ValueEnum::from_str(&settings.mechanism, false).map_err(Error::msg)?;
    Ok(SaslProfile {
        user: settings.user,
        password: settings.password.map(Secret),
        delegation_token: settings.is_delegation_token,
        token_file: path(settings.token_file)?,
        token_url: settings.token_url,
        client: settings.client,
        secret: settings.secret.map(Secret),
        scope: settings.scope,
        token_authorities: path(settings.token_authorities)?,
        ..SaslProfile::new(mechanism)
    })
}

/// Reads the settings of Confluent's serializers.
fn registry(of: &Properties) -> Result<Option<RegistryProfile>> {
    let mut own = Properties::new(Dialect::Java);
    let settings = of.iter();
    own.extend(
        settings.filter_map(|(name, value)| Some((name.strip_prefix("schema.registry.")?, value))),
    );
    let Some(url) = own.get("url") else {
        return Ok(None);
    };
    let mut registry = RegistryProfile::new(url.to_owned().into());
    if let Some(user_info) = own
        .get("basic.auth.user.info")
        .or(of.get("basic.auth.user.info"))
    {
        let parts = user_info.split_once(':');
        let (user, password) = parts.context("basic.auth.user.info: expected USER:PASSWORD")?;
        registry.user = Some(user.to_owned());
        registry.password = Some(Secret(password.to_owned()));
    }
    let authorities = match own
        .get("ssl.truststore.certificates")
        .or(own.get("ssl.ca.location"))
    {
        Some(pem) => Some(pem.to_owned()),
        None => own.store("truststore").context("schema.registry")?,
    };
    registry.authorities = pem(authorities)?;
    Ok(Some(registry))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::auth::Mechanism;

    fn read_text(text: &str) -> Result<Profile> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        read(file.path())
    }

    #[test]
    fn the_key_of_a_librdkafka_file_is_decrypted() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let arguments = "req -x509 -newkey ed25519 -subj /CN=ann -passout pass:right -keyout key -out certificate";
        let mut openssl = std::process::Command::new("openssl");
        assert!(
            openssl
                .args(arguments.split(' '))
                .current_dir(&dir)
                .output()?
                .status
                .success()
        );
        let read = |password| {
            read_text(&format!(
                "bootstrap.servers=a:1\nsecurity.protocol=ssl\nssl.key.password={password}\n\
             ssl.key.location={0}/key\nssl.certificate.location={0}/certificate\n",
                dir.path().display()
            ))
        };
        let key = read("right")?
            .tls
            .and_then(|tls| tls.key)
            .context("no key")?;
        assert!(key.load()?.starts_with(b"-----BEGIN PRIVATE KEY"));
        let error = read("wrong").err().context("accepted")?;
        assert!(format!("{error:#}").contains("ssl.key.password"));
        Ok(())
    }

    #[test]
    fn a_java_properties_file_is_imported() {
        let profile = read_text(
            "# ours\nbootstrap.servers=a:9093,\\\n   b:9093\nsecurity.protocol = SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n\
             ssl.truststore.certificates=-----BEGIN CERTIFICATE-----\\nAA==\\n\\\n\
             -----END CERTIFICATE-----\nssl.endpoint.identification.algorithm=\nacks=all\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n\
             username=\"ann\" password=\"a;b=\\\\\"c\" ;\n",
        );
        let profile = profile.unwrap();
        assert_eq!(profile.bootstrap.as_deref(), Some("a:9093,b:9093"));
        let tls = profile.tls.unwrap();
        let text = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----";
        assert_eq!(
            (tls.authorities, tls.any_host),
            (Some(Pem::new(text)), true)
        );
        let sasl = profile.sasl.unwrap();
        assert_eq!(
            (sasl.mechanism, sasl.user.as_deref()),
            (Mechanism::Scram512, Some("ann"))
        );
        assert_eq!(sasl.password, Some(Secret("a;b=\"c".to_owned())));
        let open = read_text("bootstrap.servers: a:1\n").unwrap();
        assert_eq!(
            (open.bootstrap.as_deref(), open.tls, open.sasl),
            (Some("a:1"), None, None)
        );
    }

    #[test]
    fn files_are_read_in_common_encodings() {
        let java = "security.protocol=SASL_SSL \r\nsasl.mechanism=PLAIN\t\r\n\
                    sasl.jaas.config=Login required username=\"ann\" password=\"grün \"; \r\n";
        let kcat = "security.protocol=SASL_SSL \r\nsasl.mechanisms=PLAIN\r\n\
                    sasl.username=ann\r\nsasl.password=grün\r\n";
        for (text, password) in [(java, "grün "), (kcat, "grün")] {
            let marked = format!("\u{feff}{text}");
            let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let latin1 = text.chars().map(|c| c as u8).collect();
            for bytes in [marked.into_bytes(), utf16, latin1] {
                let profile = parse(&bytes).unwrap();
                assert!(profile.tls.is_some(), "{bytes:?}");
                let read = profile.sasl.unwrap().password.unwrap();
                assert_eq!(read.0, password);
            }
        }
    }

    #[test]
    fn a_librdkafka_file_is_imported() {
        let profile = read_text(
            "bootstrap.servers=a:9093\nsecurity.protocol=sasl_ssl\nsasl.mechanisms=PLAIN\n\
             sasl.username=ann\nsasl.password=back\\slash=\nssl.ca.location=/ca.pem\n",
        );
        let profile = profile.unwrap();
        let (tls, sasl) = (profile.tls.unwrap(), profile.sasl.unwrap());
        assert_eq!(
            (tls.authorities, tls.any_host),
            (Some(Pem::new("/ca.pem")), false)
        );
        assert_eq!(sasl.password, Some(Secret("back\\slash=".to_owned())));
    }

    #[test]
    fn the_schema_registry_is_imported() {
        let profile = read_text(
            "schema.registry.url=https://a:8081\nbasic.auth.user.info=ann:a:b\n\
             schema.registry.ssl.ca.location=/ca.pem\n",
        );
        let expected = "registry = { url = 'https://a:8081', user = 'ann', password = 'a:b', \
                        authorities = '/ca.pem' }";
        assert_eq!(profile.unwrap(), toml::from_str(expected).unwrap());
        read_text("schema.registry.url=http://a\nbasic.auth.user.info=ann").unwrap_err();
    }

    #[test]
    fn the_token_endpoint_is_imported() {
        let of_java = read_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url=https://id/token\n\
             sasl.jaas.config=x.OAuthBearerLoginModule required clientId='app' clientSecret=pw;\n",
        );
        let of_librdkafka = read_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=app\n\
             sasl.oauthbearer.token.endpoint.url=https://id/token\n\
             sasl.oauthbearer.client.secret=pw\n",
        );
        for profile in [of_java, of_librdkafka] {
            let sasl = profile.unwrap().sasl.unwrap();
            assert_eq!(sasl.token_url.as_deref(), Some("https://id/token"));
            let shown = (sasl.client.as_deref(), &sasl.secret);
            assert_eq!(shown, (Some("app"), &Some(Secret("pw".to_owned()))));
        }
    }

    #[test]
    fn unsupported_settings_are_rejected_by_name() {
        for (text, expected) in [
            ("security.protocol=SASL_SSL", "sasl.mechanism=GSSAPI"),
            ("security.protocol=TLS", "SASL_SSL"),
            (
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
                "sasl.jaas.config has no username",
            ),
            (
                "security.protocol=SSL\nenable.ssl.certificate.verification=false",
                "ssl.ca.location",
            ),
        ] {
            let error = format!("{:#}", read_text(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
