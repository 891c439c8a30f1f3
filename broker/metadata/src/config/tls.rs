//! TLS settings of a listener, from Kafka's `ssl.…` settings. Per-listener values override the
//! broker's.

use super::PrincipalMapper;
use super::per_listener::{Effective, HTTP, PEERS};
use super::table::broker_name;
use super::{Address, BrokerConfig, ConfigError, Secret, Source, find_setting, invalid, ports};
use std::path::PathBuf;
use tidelog_net::tls::{StoreKind, Version, cipher_suites};

const ALLOW_SAN_CHANGES: &str = broker_name("ssl.allow.san.changes");
const CIPHER_SUITES: &str = broker_name("ssl.cipher.suites");
pub(super) const CLIENT_AUTH: &str = broker_name("ssl.client.auth");
const PROTOCOLS: &str = broker_name("ssl.enabled.protocols");
const KEY_PASSWORD: &str = broker_name("ssl.key.password");
const RULES: &str = broker_name("ssl.principal.mapping.rules");
const KEYSTORE: StoreNames = StoreNames {
    location: broker_name("ssl.keystore.location"),
    texts: &[
        broker_name("ssl.keystore.key"),
        broker_name("ssl.keystore.certificate.chain"),
    ],
    password: broker_name("ssl.keystore.password"),
    kind: broker_name("ssl.keystore.type"),
};
const TRUSTSTORE: StoreNames = StoreNames {
    location: broker_name("ssl.truststore.location"),
    texts: &[broker_name("ssl.truststore.certificates")],
    password: broker_name("ssl.truststore.password"),
    kind: broker_name("ssl.truststore.type"),
};

/// The setting names of a keystore or truststore.
struct StoreNames {
    location: &'static str,
    texts: &'static [&'static str],
    password: &'static str,
    kind: &'static str,
}

/// The TLS settings of one listener.
#[derive(Debug, Clone)]
pub struct TlsSettings {
    pub keystore: StoreSettings,
    /// `None` means the keystore password.
    pub key_password: Option<Secret>,
    /// `None` if client certificates are not requested.
    pub clients: Option<ClientCertificates>,
    pub versions: Vec<Version>,
    /// Empty means all supported suites.
    pub cipher_suites: Vec<String>,
    /// Whether a new certificate may lack host names of the current one.
    pub allows_san_changes: bool,
    /// The host names under which this port is known to be reached.
    pub hosts: Vec<String>,
    /// The broker's configuration file, in which passwords may be changed while the broker runs.
    pub config_file: Option<PathBuf>,
}

impl TlsSettings {
    /// These settings with the passwords that the configuration file has now. A password that it
    /// lacks may come from the environment or may have been removed, so there is a variant for each
    /// case. Empty if the file cannot be read. Blocks.
    pub fn with_current_passwords(&self, listener: &str) -> Vec<TlsSettings> {
        let mut config = BrokerConfig::default();
        let path = self.config_file.as_ref().filter(|path| path.is_file());
        if path.is_none_or(|path| config.load_file(path).is_err()) {
            return Vec::new();
        }
        let variant = |keeps_missing: bool| {
            let configured = |setting| {
                let password = config.effective_for(listener, setting).value;
                (!password.is_empty() || !keeps_missing).then(|| Secret::from(password))
            };
            let mut settings = self.clone();
            if let Some(password) = configured(KEYSTORE.password) {
                settings.keystore.password = password;
            }
            if let Some(password) = configured(KEY_PASSWORD) {
                settings.key_password = Some(password).filter(|password| !password.is_empty());
            }
            if let Some((clients, password)) = settings
                .clients
                .as_mut()
                .zip(configured(TRUSTSTORE.password))
            {
                clients.truststore.password = password;
            }
            settings
        };
        vec![variant(true), variant(false)]
    }
}

/// For a keystore or truststore setting, explains why it cannot be altered through Kafka's admin
/// API, and how certificates are replaced instead. `None` for other settings.
pub fn alter_remedy(name: &str) -> Option<String> {
    let (_, setting) = find_setting(name)?;
    let stores = ["ssl.key.", "ssl.keystore.", "ssl.truststore."];
    let is_store_setting = stores.iter().any(|store| setting.name.starts_with(store));
    is_store_setting.then(|| {
        format!(
            "{name} cannot be altered through the admin API, and no restart is needed: the broker \
             watches its keystore and truststore files, so replace them in place, and write a new \
             password into the broker's configuration file"
        )
    })
}

/// How client certificates are verified and mapped to principals.
#[derive(Debug, Clone)]
pub struct ClientCertificates {
    pub truststore: StoreSettings,
    pub is_required: bool,
    pub rules: PrincipalMapper,
}

/// The location and format of a keystore or truststore.
#[derive(Debug, Clone)]
pub struct StoreSettings {
    /// The name of the setting that has the location, for error messages.
    pub setting: String,
    pub source: StoreSource,
    pub kind: StoreKind,
    /// Empty if the store has no password.
    pub password: Secret,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreSource {
    File(PathBuf),
    Text(Secret),
}

impl BrokerConfig {
    /// The TLS settings of a client listener.
    ///
    /// # Errors
    /// Fails on the first missing or invalid setting. The files are not read.
    pub fn tls_of(&self, listener: &str) -> Result<TlsSettings, ConfigError> {
        let of = |setting| self.effective_for(listener, setting);
        let client_auth = of(CLIENT_AUTH);
        // As in Kafka, a SASL listener requests client certificates only if it has its own
        // `ssl.client.auth`.
        let is_requested = client_auth.name != CLIENT_AUTH || !self.has_sasl(listener);
        let client_auth = client_auth.value;
        let rules = of(RULES);
        let rules = PrincipalMapper::parse(rules.value)
            .map_err(|reason| self.invalid_setting(&rules, reason))?;
        let is_requested = is_requested && client_auth != "none";
        self.tls(
            listener,
            is_requested.then(|| (client_auth == "required", rules)),
        )
    }

    /// The TLS settings of the peer port, where both sides present certificates.
    ///
    /// # Errors
    /// See [`BrokerConfig::tls_of`].
    pub fn tls_of_peers(&self) -> Result<TlsSettings, ConfigError> {
        self.tls(PEERS, Some((true, PrincipalMapper::default())))
    }

    /// The TLS settings of the HTTP port. Health checks never require a client certificate.
    ///
    /// # Errors
    /// See [`BrokerConfig::tls_of`].
    pub fn tls_of_http(&self) -> Result<TlsSettings, ConfigError> {
        // The broker-wide `ssl.client.auth` is for Kafka clients and does not apply to HTTP
        // clients.
        let client_auth = self.listener_override(HTTP, CLIENT_AUTH).unwrap_or("none");
        self.tls(
            HTTP,
            (client_auth != "none").then(|| (false, PrincipalMapper::default())),
        )
    }

    /// `clients` is set if client certificates are requested: whether they are required, and the
    /// principal mapping rules.
    fn tls(
        &self,
        listener: &str,
        clients: Option<(bool, PrincipalMapper)>,
    ) -> Result<TlsSettings, ConfigError> {
        let of = |setting| self.effective_for(listener, setting);
        let versions = list_items(of(PROTOCOLS).value).map(|version| match version {
            "TLSv1.2" => Version::Tls12,
            _ => Version::Tls13,
        });
        let key_password = of(KEY_PASSWORD).value;
        let clients = match clients {
            None => None,
            Some((is_required, rules)) => Some(ClientCertificates {
                truststore: self.store(listener, &TRUSTSTORE)?,
                is_required,
                rules,
            }),
        };
        Ok(TlsSettings {
            keystore: self.store(listener, &KEYSTORE)?,
            key_password: (!key_password.is_empty()).then(|| key_password.into()),
            clients,
            versions: versions.collect(),
            cipher_suites: self.known_suites(&of(CIPHER_SUITES))?,
            allows_san_changes: of(ALLOW_SAN_CHANGES).value == "true",
            hosts: self.hosts_of(listener),
            config_file: self.file.clone(),
        })
    }

    /// The HTTP port has no advertised address, so it gets the hosts of all other ports.
    fn hosts_of(&self, port: &str) -> Vec<String> {
        let listeners = self.client_listeners().unwrap_or_default().into_iter();
        let listeners = listeners.map(|listener| (listener.name, listener.advertised));
        let peers = self.peer_address().parse::<Address>().ok();
        let all = listeners.chain(peers.map(|address| (PEERS.to_owned(), address)));
        let own = all.filter(|(name, _)| name == port || port == HTTP);
        own.map(|(_, address)| address.host).collect()
    }

    fn store(&self, listener: &str, names: &StoreNames) -> Result<StoreSettings, ConfigError> {
        let of = |setting| self.effective_for(listener, setting);
        let (location, password) = (of(names.location), of(names.password));
        let kind = match of(names.kind).value {
            "PEM" => StoreKind::Pem,
            _ => StoreKind::Java,
        };
        let texts = names.texts.iter().map(|name| of(name));
        let texts: Vec<Effective<'_>> = texts.filter(|text| !text.value.is_empty()).collect();
        if kind == StoreKind::Pem && !password.value.is_empty() {
            let reason = format!(
                "a PEM store has no password, only its key does ({KEY_PASSWORD}): remove this \
                 setting"
            );
            return Err(self.invalid_setting(&password, reason));
        }
        let (setting, source) = match &texts[..] {
            [] if location.value.is_empty() => {
                let reason = format!(
                    "{listener} uses TLS: specify the file here, and its format with {}",
                    names.kind
                );
                return Err(self.invalid_setting(&location, reason));
            }
            [] => (location.name, StoreSource::File(location.value.into())),
            [first, ..] if !location.value.is_empty() => {
                let reason = format!("{} is also set: remove one of them", location.name);
                return Err(self.invalid_setting(first, reason));
            }
            [first, ..] if kind != StoreKind::Pem => {
                let reason = format!("an inline value must be PEM: set {} to PEM", names.kind);
                return Err(self.invalid_setting(first, reason));
            }
            [only] if names.texts.len() > 1 => {
                let reason = format!("{} must be set together", names.texts.join(" and "));
                return Err(self.invalid_setting(only, reason));
            }
            [first, ..] => {
                let all: Vec<&str> = texts.iter().map(|text| text.value).collect();
                (first.name.clone(), StoreSource::Text(all.join("\n").into()))
            }
        };
        Ok(StoreSettings {
            setting,
            source,
            kind,
            password: password.value.into(),
        })
    }

    fn known_suites(&self, suites: &Effective<'_>) -> Result<Vec<String>, ConfigError> {
        let known = cipher_suites();
        let requested = list_items(suites.value).map(str::to_owned);
        let requested: Vec<String> = requested.collect();
        match requested.iter().find(|suite| !known.contains(suite)) {
            None => Ok(requested),
            Some(unknown) => {
                let reason = format!(
                    "unsupported cipher suite {unknown}, expected any of {}",
                    known.join(", ")
                );
                Err(self.invalid_setting(suites, reason))
            }
        }
    }

    /// The error for an invalid setting, including where the setting was made.
    pub(super) fn invalid_setting(&self, setting: &Effective<'_>, reason: String) -> ConfigError {
        let error = invalid(&setting.name, setting.value, setting.source, reason);
        match (setting.source, self.lines.get(&setting.name)) {
            (Source::File(_), Some(line)) => error.at_line(*line),
            _ => error,
        }
    }
}

fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
}

/// Validates the settings of all TLS listeners.
///
/// # Errors
/// Fails on the first invalid setting.
pub fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let listeners = config.all_listeners();
    let mut encrypted = listeners.iter().filter(|l| l.protocol.has_tls);
    encrypted.try_for_each(|listener| config.tls_of(&listener.name).map(drop))?;
    if config.fixed.amqp_tls_detection_enable {
        for listener in config
            .listeners_of(super::Service::Amqp)
            .unwrap_or_default()
        {
            config.tls_of(&listener.name)?;
        }
    }
    ports::check(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<BrokerConfig, String> {
        let listeners = "listeners=SSL://:1,OTHER://:2,OPEN://:3";
        let map = "listener.security.protocol.map=SSL:SSL,OTHER:SSL,OPEN:PLAINTEXT";
        let set = [listeners, map].into_iter().chain(set.iter().copied());
        let set: Vec<String> = set.map(str::to_owned).collect();
        BrokerConfig::load(None, std::iter::empty(), &set).map_err(|e| e.to_string())
    }

    const KEYSTORE: &str = "ssl.keystore.location=/a.p12";

    #[test]
    fn listener_settings_override_broker_settings() {
        let config = load(&[
            KEYSTORE,
            "ssl.keystore.password=secret",
            "listener.name.other.ssl.client.auth=required",
            "listener.name.other.ssl.truststore.certificates=-----BEGIN",
            "listener.name.other.ssl.truststore.type=PEM",
            "listener.name.other.ssl.enabled.protocols=TLSv1.3",
        ]);
        let config = config.expect("valid");
        let (plain, other) = (config.tls_of("SSL"), config.tls_of("OTHER"));
        let (plain, other) = (plain.expect("settings"), other.expect("settings"));
        assert!(plain.clients.is_none() && plain.versions.len() == 2);
        assert_eq!(other.keystore.source, StoreSource::File("/a.p12".into()));
        assert_eq!(other.versions, [Version::Tls13]);
        let clients = other.clients.expect("asked for certificates");
        assert_eq!(
            clients.truststore.source,
            StoreSource::Text("-----BEGIN".into())
        );
        assert!(clients.is_required);
        let shown: Vec<_> = config.all().map(|(_, value, _)| value).collect();
        assert!(shown.contains(&"(hidden)") && shown.contains(&"/a.p12"));
        assert!(
            !shown
                .iter()
                .any(|v| v.contains("secret") || v.contains("BEGIN"))
        );
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_remedy() {
        let cases: [(&[&str], [&str; 2]); 9] = [
            (&[], ["ssl.keystore.location = \"\"", "SSL uses TLS"]),
            (
                &[KEYSTORE, "ssl.keystore.key=x", "ssl.keystore.type=PEM"],
                ["ssl.keystore.key = \"(hidden)\"", "remove one of them"],
            ),
            (
                &["ssl.keystore.key=x"],
                ["ssl.keystore.key", "set ssl.keystore.type to PEM"],
            ),
            (
                &["ssl.keystore.key=x", "ssl.keystore.type=PEM"],
                [
                    "ssl.keystore.key",
                    "ssl.keystore.certificate.chain must be set together",
                ],
            ),
            (
                &[KEYSTORE, "ssl.keystore.type=PEM", "ssl.keystore.password=x"],
                ["ssl.keystore.password", "ssl.key.password"],
            ),
            (
                &[KEYSTORE, "listener.name.other.ssl.client.auth=requested"],
                ["ssl.truststore.location", "OTHER uses TLS"],
            ),
            (
                &[KEYSTORE, "ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_MD5"],
                ["ssl.cipher.suites", "TLS_MD5, expected any of TLS_"],
            ),
            (
                &[KEYSTORE, "ssl.enabled.protocols=TLSv1.1"],
                ["ssl.enabled.protocols", "any of TLSv1.2, TLSv1.3"],
            ),
            (
                &[KEYSTORE, "ssl.principal.mapping.rules=RULE:a"],
                ["ssl.principal.mapping.rules", "RULE:PATTERN/REPLACEMENT/"],
            ),
        ];
        for (set, parts) in cases {
            let error = load(set).map(drop).expect_err("rejected");
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        }
    }

    #[test]
    fn altering_a_keystore_returns_the_supported_procedure() {
        for name in [
            "listener.name.ssl.ssl.keystore.location",
            "listener.name.internal.ssl.key.password",
            "ssl.truststore.location",
        ] {
            let remedy = alter_remedy(name).expect(name);
            assert!(remedy.contains("watches its keystore"), "{remedy}");
        }
        assert_eq!(alter_remedy("ssl.client.auth"), None);
        assert_eq!(alter_remedy("ssl.keystore.nothing"), None);
    }
}
