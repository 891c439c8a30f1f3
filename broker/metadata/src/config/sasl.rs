//! SASL authentication settings of a listener. Per-listener values override the broker's.

use super::Mechanism;
use super::per_listener::Effective;
use super::table::broker_name;
use super::{Address, BrokerConfig, ClientListener, ConfigError};
use std::net::IpAddr;
use std::time::Duration;

const MECHANISMS: &str = broker_name("sasl.enabled.mechanisms");
const RECEIVE_SIZE: &str = broker_name("sasl.server.max.receive.size");
const REAUTH: &str = broker_name("connections.max.reauth.ms");
const FIRST_USER: &str = broker_name("first.user");
const DELAY: &str = broker_name("connection.failed.authentication.delay.ms");

/// The SASL settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslSettings {
    /// The enabled mechanisms; never empty.
    pub mechanisms: Vec<Mechanism>,
    /// Maximum size of a message before the client has authenticated.
    pub receive_bytes_max: usize,
    /// Maximum session lifetime. With `None`, a session lasts as long as its credential.
    pub session_max: Option<Duration>,
    /// Delay before the response to a failed authentication.
    pub failure_delay: Duration,
}

impl BrokerConfig {
    /// The SASL settings of a listener.
    ///
    /// # Errors
    /// Fails if an enabled mechanism is not supported.
    pub fn sasl_settings(&self, listener: &str) -> Result<SaslSettings, ConfigError> {
        // The values have been validated and are not negative.
        let number = |setting| {
            let value = self.effective_for(listener, setting).value;
            value.parse::<u64>().unwrap_or_default()
        };
        let session_ms = number(REAUTH);
        let setting = self.effective_for(listener, MECHANISMS);
        let mechanisms = self.mechanisms(&setting)?;
        let accepts_tokens = mechanisms.contains(&Mechanism::OAuthBearer);
        if accepts_tokens && self.oauth_settings(listener)?.is_none() {
            let reason = "OAUTHBEARER needs the token issuer's signing keys: set \
                 sasl.oauthbearer.jwks.endpoint.url";
            return Err(self.invalid_setting(&setting, reason.to_owned()));
        }
        if mechanisms.contains(&Mechanism::Gssapi) {
            self.kerberos_settings(listener)?;
        }
        Ok(SaslSettings {
            mechanisms,
            receive_bytes_max: usize::try_from(number(RECEIVE_SIZE)).unwrap_or(usize::MAX),
            session_max: (session_ms > 0).then(|| Duration::from_millis(session_ms)),
            failure_delay: Duration::from_millis(number(DELAY)),
        })
    }

    /// Whether a listener requires SASL authentication.
    pub fn has_sasl(&self, listener: &str) -> bool {
        let listeners = self.all_listeners();
        let mut sasl_listeners = listeners.iter().filter(|l| l.protocol.has_sasl);
        sasl_listeners.any(|l| l.name.eq_ignore_ascii_case(listener))
    }

    /// Whether a listener is reachable from other machines and grants unauthenticated clients full
    /// access.
    pub fn is_unsecured(&self, listener: &ClientListener) -> bool {
        let fixed = &self.fixed;
        let mut super_users = fixed.super_users.split(';').map(str::trim);
        let has_full_access = fixed.authorizer_class_name.is_empty()
            || super_users.any(|user| user == "User:ANONYMOUS");
        has_full_access && self.allows_anonymous(listener) && !listener.address.is_loopback()
    }

    /// Whether a listener accepts unauthenticated clients.
    pub fn allows_anonymous(&self, listener: &ClientListener) -> bool {
        let tls = listener.protocol.has_tls;
        let tls = tls.then(|| self.tls_of(&listener.name).ok()).flatten();
        let clients = tls.and_then(|tls| tls.clients);
        !listener.protocol.has_sasl && !clients.is_some_and(|c| c.is_required)
    }

    /// Whether a listener of any protocol demands credentials. Other machines then get anonymous
    /// access only to the ports that the settings open by name.
    pub fn authenticates(&self) -> bool {
        let listeners = self.all_listeners();
        listeners.iter().any(|l| !self.allows_anonymous(l))
    }

    /// Whether the HTTP port accepts unauthenticated requests from this address. Unless
    /// `http.allow.anonymous` is set, a Kafka listener must accept them from there too.
    pub fn allows_anonymous_http(&self, from: IpAddr) -> bool {
        let http = self.fixed.http_listener.parse::<Address>();
        let is_reachable = |open: &ClientListener| {
            let is_same_host = |http: &Address| http.host == open.address.host;
            open.address.is_unspecified() || http.as_ref().is_ok_and(is_same_host)
        };
        let is_local = from.to_canonical().is_loopback();
        let listeners = self.client_listeners().unwrap_or_default();
        let mut open = listeners.iter().filter(|l| self.allows_anonymous(l));
        self.fixed.http_allow_anonymous
            || open.any(|open| is_local || (!self.authenticates() && is_reachable(open)))
    }

    /// The name and password of the bootstrap user, if one is to be created.
    pub fn first_user(&self) -> Option<(&str, &str)> {
        self.fixed.first_user.reveal().split_once(':')
    }

    fn mechanisms(&self, setting: &Effective<'_>) -> Result<Vec<Mechanism>, ConfigError> {
        let names = setting.value.split(',').filter(|name| !name.is_empty());
        let mut mechanisms = Vec::new();
        for name in names {
            let Some(mechanism) = Mechanism::find(name) else {
                return Err(self.invalid_setting(setting, unknown(name)));
            };
            if !mechanisms.contains(&mechanism) {
                mechanisms.push(mechanism);
            }
        }
        if mechanisms.is_empty() {
            let reason = format!("no SASL mechanism is enabled: use any of {}", all_names());
            return Err(self.invalid_setting(setting, reason));
        }
        Ok(mechanisms)
    }
}

fn all_names() -> String {
    Mechanism::ALL.map(Mechanism::name).join(", ")
}

fn unknown(name: &str) -> String {
    format!(
        "unsupported mechanism {name}, expected any of {}",
        all_names()
    )
}

/// Validates the settings of all SASL listeners, and `first.user`.
///
/// # Errors
/// Fails on the first invalid setting.
pub fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let has_both = |(name, password): (&str, &str)| !name.is_empty() && !password.is_empty();
    if config
        .configured(FIRST_USER)
        .is_some_and(|value| !value.is_empty())
        && !config.first_user().is_some_and(has_both)
    {
        let setting = config.effective_for("", FIRST_USER);
        return Err(config.invalid_setting(&setting, "expected NAME:PASSWORD".to_owned()));
    }
    let listeners = config.all_listeners();
    let mut sasl_listeners = listeners.iter().filter(|l| l.protocol.has_sasl);
    sasl_listeners.try_for_each(|listener| config.sasl_settings(&listener.name).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<BrokerConfig, String> {
        let listeners = "listeners=SASL_PLAINTEXT://:1,OTHER://:2,PLAINTEXT://:3";
        let map = "listener.security.protocol.map=\
                   SASL_PLAINTEXT:SASL_PLAINTEXT,OTHER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT";
        let set = [listeners, map].into_iter().chain(set.iter().copied());
        let set: Vec<String> = set.map(str::to_owned).collect();
        BrokerConfig::load(None, std::iter::empty(), &set).map_err(|e| e.to_string())
    }

    #[test]
    fn listener_settings_override_broker_settings() {
        let config = load(&[
            "connections.max.reauth.ms=1h",
            "listener.name.other.sasl.enabled.mechanisms=PLAIN, PLAIN",
            "listener.name.other.connections.max.reauth.ms=0",
            "listener.name.other.connection.failed.authentication.delay.ms=5",
            "listener.name.other.sasl.server.max.receive.size=2000",
        ]);
        let config = config.expect("valid");
        assert!(config.has_sasl("OTHER") && !config.has_sasl("PLAINTEXT"));
        let defaults = SaslSettings {
            mechanisms: vec![Mechanism::ScramSha256, Mechanism::ScramSha512],
            receive_bytes_max: 524_288,
            session_max: Some(Duration::from_secs(3600)),
            failure_delay: Duration::from_millis(100),
        };
        assert_eq!(config.sasl_settings("SASL_PLAINTEXT"), Ok(defaults));
        let own = SaslSettings {
            mechanisms: vec![Mechanism::Plain],
            receive_bytes_max: 2000,
            session_max: None,
            failure_delay: Duration::from_millis(5),
        };
        assert_eq!(config.sasl_settings("OTHER"), Ok(own));
    }

    #[test]
    fn a_listener_is_unsecured_if_remote_anonymous_clients_have_full_access() {
        const AUTHORIZER: &str = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
        for (listener, set, expected) in [
            ("PLAINTEXT://127.0.0.1:1", &[][..], false),
            ("PLAINTEXT://:1", &[], true),
            ("PLAINTEXT://:1", &[AUTHORIZER], false),
            (
                "PLAINTEXT://:1",
                &[AUTHORIZER, "super.users=User:a; User:ANONYMOUS"],
                true,
            ),
            ("SASL_PLAINTEXT://:1", &["first.user=a:b"], false),
            ("SSL://:1", &[], true),
            ("SSL://:1", &["ssl.client.auth=requested"], true),
            ("SSL://:1", &["ssl.client.auth=required"], false),
        ] {
            let listeners = format!("listeners={listener}");
            let stores = ["ssl.keystore.location=/a", "ssl.truststore.location=/b"];
            let set = stores.iter().chain(set).copied().chain([&*listeners]);
            let set: Vec<String> = set.map(str::to_owned).collect();
            let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("valid");
            let listeners = config.client_listeners().expect("listeners");
            assert_eq!(config.is_unsecured(&listeners[0]), expected, "{set:?}");
        }
    }

    #[test]
    fn http_allows_anonymous_access_only_where_a_client_listener_does() {
        const SASL: &str = "redis.listeners=SASL_PLAINTEXT://:1";
        const OPEN: &str = "http.allow.anonymous=true";
        for (listeners, more, from, expected) in [
            ("PLAINTEXT://127.0.0.1:2", &[SASL][..], "127.0.0.1", true),
            ("PLAINTEXT://127.0.0.1:2", &[], "10.0.0.7", false),
            ("PLAINTEXT://:2", &[], "10.0.0.7", true),
            ("PLAINTEXT://:2", &[SASL], "10.0.0.7", false),
            ("PLAINTEXT://:2", &[SASL, OPEN], "10.0.0.7", true),
            ("PLAINTEXT://10.0.0.1:2", &[], "10.0.0.7", true),
            ("PLAINTEXT://10.1.0.1:2", &[], "10.0.0.7", false),
            ("PLAINTEXT://10.1.0.1:2", &[], "::ffff:127.0.0.1", true),
            ("SASL_PLAINTEXT://:2", &[], "127.0.0.1", false),
        ] {
            let mut set = vec![
                format!("listeners={listeners}"),
                "http.listener=10.0.0.1:9292".to_owned(),
            ];
            set.extend(more.iter().map(|setting| (*setting).to_owned()));
            let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("valid");
            let allowed = config.allows_anonymous_http(from.parse().expect("an address"));
            assert_eq!(allowed, expected, "{set:?} {from}");
        }
    }

    /// As in Kafka.
    #[test]
    fn sasl_ssl_requests_client_certificates_only_with_a_listener_override() {
        let set = [
            "listeners=SASL_SSL://:1,OTHER://:2,SSL://:3",
            "listener.security.protocol.map=SASL_SSL:SASL_SSL,OTHER:SASL_SSL,SSL:SSL",
            "ssl.keystore.location=/a.p12",
            "ssl.truststore.location=/b.p12",
            "ssl.client.auth=required",
            "listener.name.other.ssl.client.auth=required",
        ];
        let config = load(&set).expect("valid");
        let requests_certificate = |listener| {
            let settings = config.tls_of(listener).expect("settings");
            settings.clients.is_some()
        };
        assert!(
            !requests_certificate("SASL_SSL")
                && requests_certificate("OTHER")
                && requests_certificate("SSL")
        );
    }

    #[test]
    fn unsupported_values_are_rejected_with_a_remedy() {
        for (set, parts) in [
            (
                "sasl.enabled.mechanisms=GSSAPI",
                ["GSSAPI needs", "sasl.kerberos.keytab"],
            ),
            (
                "listener.name.other.sasl.enabled.mechanisms=SCRAM",
                [
                    "listener.name.other.",
                    "mechanism SCRAM, expected any of PLAIN, SCRAM-SHA-256",
                ],
            ),
            (
                "first.user=secret",
                ["first.user = \"(hidden)\"", "NAME:PASSWORD"],
            ),
            (
                "sasl.enabled.mechanisms=",
                ["no SASL mechanism", "any of PLAIN"],
            ),
            (
                "sasl.enabled.mechanisms=OAUTHBEARER",
                ["signing keys", "sasl.oauthbearer.jwks.endpoint.url"],
            ),
        ] {
            let error = load(&[set]).map(drop).expect_err("rejected");
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        }
    }
}
