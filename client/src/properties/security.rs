//! Reads the properties of TLS and SASL as plain data, and converts those to a configuration.

use super::rules::{boolean, one_of};
use super::{Dialect, Properties, names};
use crate::{ClientConfig, Sasl, ScramHash};
use tidelog_values::text::{jaas, normalize_pem};

type Result<T, E = String> = std::result::Result<T, E>;

const BEGIN: &str = "-----BEGIN";

/// Each text is either PEM or the name of a PEM file. No key is encrypted.
#[doc(hidden)]
pub struct TlsSettings {
    pub authorities: Option<String>,
    pub certificate: Option<String>,
    /// `None` if the key is beside the certificate.
    pub key: Option<String>,
    pub any_host: bool,
}

#[doc(hidden)]
#[derive(Default)]
pub struct SaslSettings {
    /// The name of a supported mechanism, in upper case.
    pub mechanism: String,
    pub user: Option<String>,
    pub password: Option<String>,
    pub is_delegation_token: bool,
    pub token_file: Option<String>,
    pub token_url: Option<String>,
    pub client: Option<String>,
    pub secret: Option<String>,
    pub scope: Option<String>,
    pub token_authorities: Option<String>,
}

/// Why the properties of TLS are unusable. To a check of a broker's settings, a file that cannot be read is
/// no error, because it may be on another machine.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct TlsError {
    reason: String,
    #[source]
    unreadable: Option<std::io::Error>,
}

impl From<String> for TlsError {
    fn from(reason: String) -> TlsError {
        TlsError {
            reason,
            unreadable: None,
        }
    }
}

impl From<TlsError> for String {
    fn from(TlsError { reason, unreadable }: TlsError) -> String {
        match unreadable {
            Some(cause) => format!("{reason}: {cause}"),
            None => reason,
        }
    }
}

impl Properties {
    /// The first of these properties that has a value.
    fn first(&self, names: &[&str]) -> Option<String> {
        names
            .iter()
            .find_map(|name| self.get(name))
            .map(str::to_owned)
    }

    /// Whether the connections are encrypted, and whether they use SASL.
    fn protocol(&self) -> Result<(bool, bool)> {
        let protocol = self.get("security.protocol").unwrap_or("PLAINTEXT");
        let protocols = [
            ("PLAINTEXT", (false, false)),
            ("SSL", (true, false)),
            ("SASL_PLAINTEXT", (false, true)),
            ("SASL_SSL", (true, true)),
        ];
        one_of(protocol, &protocols)
            .map_err(|e| format!("security.protocol={}: {e}", protocol.escape_debug()))
    }

    #[doc(hidden)]
    pub fn tls_settings(&self) -> Result<Option<TlsSettings>, TlsError> {
        if !self.protocol()?.0 {
            return Ok(None);
        }
        let algorithm = self.values.get("ssl.endpoint.identification.algorithm");
        let or_store = |pem: Option<String>, which| match pem {
            Some(pem) => Ok(Some(pem)),
            None => self.store(which),
        };
        if self.dialect == Dialect::Java {
            let key = self.get("ssl.keystore.key");
            let key = key
                .map(|key| self.to_pem(key.as_bytes(), "keystore"))
                .transpose();
            return Ok(Some(TlsSettings {
                authorities: or_store(self.first(&["ssl.truststore.certificates"]), "truststore")?,
                certificate: or_store(self.first(&["ssl.keystore.certificate.chain"]), "keystore")?,
                key: key.map_err(|e| format!("ssl.keystore.key: {e}"))?,
                any_host: algorithm.is_some_and(String::is_empty),
            }));
        }
        if self.get("enable.ssl.certificate.verification").map(boolean) == Some(Ok(false)) {
            return Err(
                "enable.ssl.certificate.verification=false would trust any certificate; set \
                        ssl.ca.location to the brokers' CA instead"
                    .to_owned()
                    .into(),
            );
        }
        Ok(Some(TlsSettings {
            // With `probe`, librdkafka looks for the system's CAs.
            authorities: self.pem("ssl.ca")?.filter(|file| file != "probe"),
            certificate: or_store(self.pem("ssl.certificate")?, "keystore")?,
            key: self.pem("ssl.key")?,
            any_host: algorithm.is_some_and(|name| name == "none"),
        }))
    }

    /// One of librdkafka's texts or files. The key may share its file with the certificate, and even with
    /// the CAs.
    fn pem(&self, stem: &str) -> Result<Option<String>> {
        let Some(pem) = self.first(&[&format!("{stem}.pem"), &format!("{stem}.location")]) else {
            return Ok(None);
        };
        match load(&pem) {
            Ok(bytes) if contains(&bytes, "ENCRYPTED") => {
                let plain = self.to_pem(&bytes, "keystore");
                plain
                    .map(Some)
                    .map_err(|e| format!("decrypt {stem}.location with ssl.key.password: {e}"))
            }
            _ => Ok(Some(pem)),
        }
    }

    /// Reads the `keystore` or the `truststore` as PEM.
    #[doc(hidden)]
    pub fn store(&self, which: &str) -> Result<Option<String>, TlsError> {
        let Some(file) = self.get(&format!("ssl.{which}.location")) else {
            return Ok(None);
        };
        let setting = format!("ssl.{which}.location={}", shown(file));
        let bytes = std::fs::read(file).map_err(|cause| TlsError {
            reason: setting.clone(),
            unreadable: Some(cause),
        })?;
        Ok(Some(
            self.to_pem(&bytes, which)
                .map_err(|e| format!("{setting}: {e}"))?,
        ))
    }

    /// Converts PKCS#12, JKS, or PEM with an encrypted key to plain PEM.
    #[cfg(feature = "keystores")]
    fn to_pem(&self, bytes: &[u8], which: &str) -> Result<String> {
        use tidelog_tls::keystore::{Passwords, Store, StoreKind};
        let bytes = &*normalize_pem(bytes).map_err(|e| e.to_string())?;
        let kind = if contains(bytes, BEGIN) {
            StoreKind::Pem
        } else {
            StoreKind::Java
        };
        let passwords = Passwords {
            store: self
                .get(&format!("ssl.{which}.password"))
                .unwrap_or_default(),
            key: self.get("ssl.key.password"),
        };
        Ok(Store::read(kind, bytes, passwords)?.to_pem())
    }

    #[cfg(not(feature = "keystores"))]
    #[expect(clippy::unused_self, reason = "only keystores have passwords")]
    fn to_pem(&self, bytes: &[u8], _which: &str) -> Result<String> {
        let bytes = &*normalize_pem(bytes).map_err(|e| e.to_string())?;
        if !contains(bytes, BEGIN) || contains(bytes, "ENCRYPTED") {
            return Err(needs_feature("a keystore or an encrypted key", "keystores"));
        }
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }

    #[doc(hidden)]
    pub fn sasl_settings(&self) -> Result<Option<SaslSettings>> {
        if !self.protocol()?.1 {
            return Ok(None);
        }
        let mechanism = self.first(&["sasl.mechanism", "sasl.mechanisms"]);
        let mechanism = mechanism.as_deref().unwrap_or("GSSAPI").to_uppercase();
        let login = jaas::options(self.get("sasl.jaas.config").unwrap_or_default());
        let value =
            |names: &[&str], option| self.first(names).or_else(|| login.get(option).cloned());
        let mut sasl = SaslSettings::default();
        match &*mechanism {
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
                sasl.user = value(&["sasl.username"], "username");
                sasl.password = value(&["sasl.password"], "password");
                sasl.is_delegation_token = login.get("tokenauth").is_some_and(|it| it == "true");
                if self.dialect == Dialect::Java && (sasl.user.is_none() || sasl.password.is_none())
                {
                    return Err("sasl.jaas.config has no username=\"…\" password=\"…\"".to_owned());
                }
            }
            "OAUTHBEARER" => {
                let url = self.get("sasl.oauthbearer.token.endpoint.url");
                let url = url.ok_or("sasl.oauthbearer.token.endpoint.url is not set")?;
                match url.strip_prefix("file:") {
                    Some(path) => sasl.token_file = Some(path.trim_start_matches("//").to_owned()),
                    None => sasl.token_url = Some(url.to_owned()),
                }
                let id = [
                    "sasl.oauthbearer.client.credentials.client.id",
                    "sasl.oauthbearer.client.id",
                ];
                let secret = [
                    "sasl.oauthbearer.client.credentials.client.secret",
                    "sasl.oauthbearer.client.secret",
                ];
                sasl.client = value(&id, "clientId");
                sasl.secret = value(&secret, "clientSecret");
                sasl.scope = value(&["sasl.oauthbearer.scope"], "scope");
                sasl.token_authorities = self.first(&["https.ca.location"]);
            }
            other => {
                return Err(format!(
                    "sasl.mechanism={}: this client supports PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER",
                    other.escape_debug()
                ));
            }
        }
        Ok(Some(SaslSettings { mechanism, ..sasl }))
    }

    /// Adds TLS and SASL to a configuration.
    pub(super) fn secure(&self, config: &mut ClientConfig) -> Result<()> {
        if self.get("security.protocol").is_none()
            && let Some((name, _)) = self
                .iter()
                .find(|(name, _)| names::needs_security_protocol(name))
        {
            return Err(format!(
                "{name} has no effect without security.protocol, and the connections would be \
                 unsecured; set security.protocol"
            ));
        }
        let login = jaas::options(self.get("sasl.jaas.config").unwrap_or_default());
        if login.keys().any(|option| option.starts_with("extension_")) {
            return Err("sasl.jaas.config: this client sends no SASL extensions".to_owned());
        }
        if let Some(tls) = self.tls_settings()? {
            tls.add_to(config)?;
        }
        config.sasl = self
            .sasl_settings()?
            .map(SaslSettings::into_sasl)
            .transpose()?;
        Ok(())
    }
}

impl TlsSettings {
    #[cfg(feature = "tls")]
    fn add_to(self, config: &mut ClientConfig) -> Result<()> {
        let mut builder = crate::TlsConfig::builder();
        if let Some(authorities) = &self.authorities {
            builder = builder.authorities(load(authorities)?);
        }
        if self.any_host {
            builder = builder.any_host();
        }
        if let Some(key) = self.key.as_ref().or(self.certificate.as_ref()) {
            let certificate = self
                .certificate
                .as_ref()
                .ok_or("the TLS key has no certificate")?;
            builder = builder.identity(load(certificate)?, load(key)?);
        }
        config.tls = Some(builder.build().map_err(|e| e.to_string())?);
        Ok(())
    }

    #[cfg(not(feature = "tls"))]
    #[expect(clippy::unused_self, reason = "the settings need the feature")]
    fn add_to(self, _config: &mut ClientConfig) -> Result<()> {
        Err(needs_feature("TLS", "tls"))
    }
}

impl SaslSettings {
    fn into_sasl(self) -> Result<Sasl> {
        let hash = match &*self.mechanism {
            "OAUTHBEARER" => return self.into_bearer(),
            "SCRAM-SHA-256" => Some(ScramHash::Sha256),
            "SCRAM-SHA-512" => Some(ScramHash::Sha512),
            _ => None,
        };
        let user = self.user.ok_or("sasl.username is not set")?;
        let password = self.password.ok_or("sasl.password is not set")?;
        match (hash, self.is_delegation_token) {
            (None, false) => Ok(Sasl::plain(user, password)),
            (None, true) => Err("tokenauth=true needs SCRAM-SHA-256 or SCRAM-SHA-512".to_owned()),
            (Some(hash), false) => Ok(Sasl::scram(hash, user, password)),
            (Some(hash), true) => Ok(Sasl::DelegationToken {
                hash,
                id: user,
                password,
            }),
        }
    }

    #[cfg(feature = "tokens")]
    fn into_bearer(self) -> Result<Sasl> {
        use crate::{ClientCredentials, TokenSource};
        if let Some(file) = self.token_file {
            return Ok(Sasl::tokens(TokenSource::File(file.into())));
        }
        let (Some(url), Some(client), Some(secret)) = (self.token_url, self.client, self.secret)
        else {
            return Err(
                "sasl.oauthbearer.token.endpoint.url needs a client's ID and secret".to_owned(),
            );
        };
        let mut provider = ClientCredentials::new(url, client, secret);
        provider.scope = self.scope;
        provider.authorities = self.token_authorities.map(Into::into);
        Ok(Sasl::tokens(TokenSource::ClientCredentials(provider)))
    }

    #[cfg(not(feature = "tokens"))]
    #[expect(clippy::unused_self, reason = "the settings need the feature")]
    fn into_bearer(self) -> Result<Sasl> {
        Err(needs_feature("OAUTHBEARER", "tokens"))
    }
}

#[cfg(not(all(feature = "keystores", feature = "tokens")))]
fn needs_feature(subject: &str, feature: &str) -> String {
    format!("{subject} needs the feature `{feature}` of tidelog-client")
}

fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// Returns PEM text as it is, and reads a file.
fn load(pem_or_file: &str) -> Result<Vec<u8>> {
    if pem_or_file.contains(BEGIN) {
        return Ok(pem_or_file.into());
    }
    // librdkafka also takes a directory of CA certificates.
    if let Ok(entries) = std::fs::read_dir(pem_or_file) {
        let files = entries
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.is_file());
        let files = files.map(|file| load(&file.to_string_lossy()));
        return Ok(files.collect::<Result<Vec<_>>>()?.join(&b'\n'));
    }
    let shown = shown(pem_or_file);
    let bytes = std::fs::read(pem_or_file).map_err(|e| format!("read {shown}: {e}"))?;
    Ok(normalize_pem(&bytes)
        .map_err(|e| format!("read {shown}: {e}"))?
        .into_owned())
}

/// The name of a file, for a message. A key that has lost its first line must not be printed.
fn shown(file: &str) -> &str {
    let is_name = file.len() < 40
        || (file.contains(['.', '_', '-']) && !file.contains('\n') && !file.contains("-----"));
    if is_name {
        file
    } else {
        "a text that is not PEM"
    }
}
