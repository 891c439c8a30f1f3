//! Imports the settings of other clients: Java's `client.properties`, and the `.conf` files of
//! librdkafka and kcat.
//!
//! Connection settings are imported, and unsupported ones are rejected. Producer and consumer
//! settings are no part of a profile.

use super::Profile;
use super::auth::{Mechanism, Pem, SaslProfile, Secret, Tls, absolute_path, read as read_file};
use super::registry::RegistryProfile;
use crate::color::plain;
use anyhow::{Context, Error, Result, anyhow, bail};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use tidelog_tls::keystore::{Passwords, Store, StoreKind};
use tidelog_values::cold::CollectMap as _;

/// Settings that only librdkafka has.
const LIBRDKAFKA_ONLY: &[&str] = &[
    "metadata.broker.list",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.method",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "enable.ssl.certificate.verification",
];

type Settings = BTreeMap<String, String>;

/// # Errors
/// Fails if the file cannot be read or requires a feature that this client lacks.
pub(super) fn read(file: &Path) -> Result<Profile> {
    parse(&contents(file)?).with_context(|| file.display().to_string())
}

/// Reads one setting that is no part of a profile.
pub(super) fn setting(file: &Path, name: &str) -> Result<Option<String>> {
    let bytes = contents(file)?;
    let text = tidelog_values::text::decode_or_latin1(&bytes)?;
    let mut settings = properties(&text).unwrap_or_else(|_| plain_lines(&text));
    Ok(settings.remove(name).filter(|value| !value.is_empty()))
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
    let text = tidelog_values::text::decode_or_latin1(bytes)?;
    let lines = plain_lines(&text);
    if LIBRDKAFKA_ONLY.iter().any(|name| lines.contains_key(*name)) {
        profile(&Librdkafka(lines))
    } else {
        profile(&Java(properties(&text)?))
    }
}

impl Profile {
    /// The profile for the settings of a Java client.
    ///
    /// # Errors
    /// Fails if a keystore cannot be read, or if the settings require a feature that this client lacks.
    pub fn of_java_settings(settings: Settings) -> Result<Profile> {
        profile(&Java(settings))
    }
}

/// Parses `name=value` lines literally, without escapes.
fn plain_lines(text: &str) -> Settings {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let settings = lines.filter_map(|line| {
        let (name, value) = line.split_once('=')?;
        Some((name.trim().to_owned(), value.trim().to_owned()))
    });
    settings.collect_map()
}

/// Parses Java's properties format and trims the values, as Kafka's clients do.
fn properties(text: &str) -> Result<Settings> {
    let all = tidelog_values::text::properties::parse(text).map_err(Error::msg)?;
    let settings = all.into_iter().map(|p| (p.name, p.value.trim().to_owned()));
    Ok(settings.collect_map())
}

/// The differences between Java and librdkafka settings.
trait Dialect {
    fn settings(&self) -> &Settings;

    /// The default SASL mechanism.
    const MECHANISM: &str = "GSSAPI";

    fn tls(&self) -> Result<Tls>;

    fn sasl(&self, mechanism: Mechanism) -> Result<SaslProfile>;

    /// The first of these settings with a non-empty value.
    fn get(&self, names: &[&str]) -> Option<&str> {
        let mut found = names.iter().filter_map(|name| self.settings().get(*name));
        found.find(|value| !value.is_empty()).map(String::as_str)
    }
}

fn profile(of: &impl Dialect) -> Result<Profile> {
    let protocol = of.get(&["security.protocol"]).unwrap_or("PLAINTEXT");
    let (encrypts, authenticates) = match &*protocol.to_uppercase() {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        _ => bail!(
            "security.protocol={}: expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
            plain(protocol)
        ),
    };
    let bootstrap = of.get(&["bootstrap.servers", "metadata.broker.list"]);
    let sasl = authenticates.then(|| of.sasl(mechanism(of)?)).transpose()?;
    Ok(Profile {
        bootstrap: bootstrap.map(str::to_owned),
        tls: encrypts.then(|| of.tls()).transpose()?,
        sasl,
        registry: registry(of)?,
        management_url: None,
    })
}

/// Reads the settings of Confluent's serializers.
fn registry(of: &impl Dialect) -> Result<Option<RegistryProfile>> {
    const PREFIX: &str = "schema.registry.";
    let Some(url) = of.get(&["schema.registry.url"]) else {
        return Ok(None);
    };
    let mut registry = RegistryProfile::new(url.to_owned().into());
    let names = [
        "schema.registry.basic.auth.user.info",
        "basic.auth.user.info",
    ];
    if let Some(user_info) = of.get(&names) {
        let parts = user_info.split_once(':');
        let (user, password) = parts.context("basic.auth.user.info: expected USER:PASSWORD")?;
        registry.user = Some(user.to_owned());
        registry.password = Some(Secret(password.to_owned()));
    }
    let own = of.settings().iter();
    let own =
        own.filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?.into(), value.clone())));
    let own = Java(own.collect_map());
    registry.authorities = match own.get(&["ssl.truststore.certificates", "ssl.ca.location"]) {
        Some(pem) => Some(Pem::new(pem).into_absolute()?),
        None => own.store("truststore").context("schema.registry")?,
    };
    Ok(Some(registry))
}

fn mechanism<D: Dialect>(of: &D) -> Result<Mechanism> {
    let named = of.get(&["sasl.mechanism", "sasl.mechanisms"]);
    let named = named.unwrap_or(D::MECHANISM);
    clap::ValueEnum::from_str(named, true).map_err(|_| {
        anyhow!(
            "sasl.mechanism={}: this client supports PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and \
             OAUTHBEARER",
            plain(named)
        )
    })
}

/// Sets the token endpoint or token file.
fn provider(of: &impl Dialect, sasl: &mut SaslProfile) -> Result<()> {
    let url = of.get(&["sasl.oauthbearer.token.endpoint.url"]);
    let url = url.context("sasl.oauthbearer.token.endpoint.url is not set")?;
    match url.strip_prefix("file:") {
        Some(path) => {
            sasl.token_file = Some(absolute_path(Path::new(path.trim_start_matches("//")))?)
        }
        None => sasl.token_url = Some(url.to_owned()),
    }
    Ok(())
}

struct Librdkafka(Settings);

impl Librdkafka {
    fn pem(&self, names: [&str; 2]) -> Result<Option<Pem>> {
        let pem = self.get(&names).map(Pem::new);
        let Some(pem) = pem.map(Pem::into_absolute).transpose()? else {
            return Ok(None);
        };
        // The key may share its file with the certificate, and even with the CAs.
        let is_encrypted = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("ENCRYPTED");
        let Some(bytes) = pem.load().ok().filter(is_encrypted) else {
            return Ok(Some(pem));
        };
        let passwords = Passwords {
            store: "",
            key: self.get(&["ssl.key.password"]),
        };
        let store = Store::read(StoreKind::Pem, &bytes, passwords).map_err(Error::msg);
        let store = store.with_context(|| format!("decrypt {} with ssl.key.password", names[1]))?;
        Ok(Some(Pem::new(store.to_pem())))
    }
}

impl Dialect for Librdkafka {
    fn settings(&self) -> &Settings {
        &self.0
    }

    fn tls(&self) -> Result<Tls> {
        if self.get(&["enable.ssl.certificate.verification"]) == Some("false") {
            bail!(
                "enable.ssl.certificate.verification=false would trust any certificate; set \
                 ssl.ca.location to the brokers' CA instead"
            );
        }
        if self.get(&["ssl.keystore.location"]).is_some() {
            bail!(
                "ssl.keystore.location (PKCS#12) is not supported in a librdkafka file; \
                 `openssl pkcs12 -in FILE -nodes -out own.pem` creates a file for \
                 ssl.certificate.location and ssl.key.location"
            );
        }
        Ok(Tls {
            authorities: self.pem(["ssl.ca.pem", "ssl.ca.location"])?,
            certificate: self.pem(["ssl.certificate.pem", "ssl.certificate.location"])?,
            key: self.pem(["ssl.key.pem", "ssl.key.location"])?,
            any_host: self.get(&["ssl.endpoint.identification.algorithm"]) == Some("none"),
        })
    }

    fn sasl(&self, mechanism: Mechanism) -> Result<SaslProfile> {
        let text = |name: &str| self.get(&[name]).map(str::to_owned);
        let mut sasl = SaslProfile::new(mechanism);
        if mechanism == Mechanism::Bearer {
            provider(self, &mut sasl)?;
            sasl.client = text("sasl.oauthbearer.client.id");
            sasl.secret = text("sasl.oauthbearer.client.secret").map(Secret);
            sasl.scope = text("sasl.oauthbearer.scope");
            let authorities = self.get(&["https.ca.location"]);
            sasl.token_authorities = authorities
                .map(|file| absolute_path(Path::new(file)))
                .transpose()?;
            return Ok(sasl);
        }
        sasl.user = text("sasl.username");
        sasl.password = text("sasl.password").map(Secret);
        Ok(sasl)
    }
}

struct Java(Settings);

impl Java {
    /// Reads a keystore or truststore in any supported format.
    fn store(&self, which: &str) -> Result<Option<Pem>> {
        let Some(file) = self.get(&[&format!("ssl.{which}.location")]) else {
            return Ok(None);
        };
        let text = self.to_pem(&read_file(Path::new(file))?, which);
        let text = text.with_context(|| format!("ssl.{which}.location={file}"))?;
        Ok(Some(Pem::new(text)))
    }

    /// Converts PKCS12, JKS or PEM with an optionally encrypted key to plain PEM.
    fn to_pem(&self, bytes: &[u8], which: &str) -> Result<String> {
        let password = |of: &str| self.get(&[&format!("ssl.{of}.password")]);
        let bytes = &*tidelog_values::text::normalize_pem(bytes)?;
        let is_pem = String::from_utf8_lossy(bytes).contains("-----BEGIN");
        let kind = if is_pem {
            StoreKind::Pem
        } else {
            StoreKind::Java
        };
        let passwords = Passwords {
            store: password(which).unwrap_or_default(),
            key: password("key"),
        };
        let store = Store::read(kind, bytes, passwords).map_err(Error::msg)?;
        Ok(store.to_pem())
    }
}

impl Dialect for Java {
    fn settings(&self) -> &Settings {
        &self.0
    }

    fn tls(&self) -> Result<Tls> {
        let text = |name: &str| self.get(&[name]).map(Pem::new);
        let or_store = |text: Option<Pem>, which| match text {
            Some(text) => Ok(Some(text)),
            None => self.store(which),
        };
        let checked = self.0.get("ssl.endpoint.identification.algorithm");
        Ok(Tls {
            authorities: or_store(text("ssl.truststore.certificates"), "truststore")?,
            certificate: or_store(text("ssl.keystore.certificate.chain"), "keystore")?,
            key: match self.get(&["ssl.keystore.key"]) {
                Some(key) => Some(Pem::new(self.to_pem(key.as_bytes(), "keystore")?)),
                None => None,
            },
            any_host: checked.is_some_and(String::is_empty),
        })
    }

    fn sasl(&self, mechanism: Mechanism) -> Result<SaslProfile> {
        let login = self.get(&["sasl.jaas.config"]).unwrap_or_default();
        let options = tidelog_values::text::jaas::options(login);
        let option = |name: &str| options.get(name).cloned();
        let mut sasl = SaslProfile::new(mechanism);
        if mechanism == Mechanism::Bearer {
            provider(self, &mut sasl)?;
            let text = |name: &str| self.get(&[name]).map(str::to_owned);
            let client = || option("clientId");
            let secret = || option("clientSecret");
            let scope = || option("scope");
            let of = "sasl.oauthbearer";
            sasl.client = text(&format!("{of}.client.credentials.client.id")).or_else(client);
            let own = text(&format!("{of}.client.credentials.client.secret"));
            sasl.secret = own.or_else(secret).map(Secret);
            sasl.scope = text(&format!("{of}.scope")).or_else(scope);
            return Ok(sasl);
        }
        sasl.user = option("username");
        sasl.password = option("password").map(Secret);
        sasl.delegation_token = option("tokenauth").as_deref() == Some("true");
        if sasl.user.is_none() || sasl.password.is_none() {
            bail!("sasl.jaas.config has no username=\"…\" password=\"…\"");
        }
        Ok(sasl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
