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
pub struct LoginSettings {
    /// The enabled mechanisms; never empty.
    pub mechanisms: Vec<Mechanism>,
    /// Maximum size of a message before the client has authenticated.
    pub receive_bytes_max: usize,
    /// Maximum session lifetime. With `None`, a session lasts as long as its credential.
    pub session_max: Option<Duration>,
    /// Delay before the response to a failed authentication.
    pub refusal_delay: Duration,
}

impl BrokerConfig {
    /// The SASL settings of a listener.
    ///
    /// # Errors
    /// Fails if an enabled mechanism is not supported.
    pub fn login_of(&self, listener: &str) -> Result<LoginSettings, ConfigError> {
        // The values have been validated and are not negative.
        let number = |setting| {
            let value = self.of_listener(listener, setting).value;
            value.parse::<u64>().unwrap_or_default()
        };
        let session_ms = number(REAUTH);
        let setting = self.of_listener(listener, MECHANISMS);
        let mechanisms = self.mechanisms(&setting)?;
        let takes_tokens = mechanisms.contains(&Mechanism::OAuthBearer);
        if takes_tokens && self.bearers_of(listener)?.is_none() {
            let reason = "OAUTHBEARER needs the token issuer's signing keys: set \
                 sasl.oauthbearer.jwks.endpoint.url";
            return Err(self.wrong(&setting, reason.to_owned()));
        }
        Ok(LoginSettings {
            mechanisms,
            receive_bytes_max: usize::try_from(number(RECEIVE_SIZE)).unwrap_or(usize::MAX),
            session_max: (session_ms > 0).then(|| Duration::from_millis(session_ms)),
            refusal_delay: Duration::from_millis(number(DELAY)),
        })
    }

    /// Whether a listener requires SASL authentication.
    pub fn has_login(&self, listener: &str) -> bool {
        let listeners = self.client_listeners().unwrap_or_default();
        let mut with_login = listeners.iter().filter(|l| l.protocol.has_login);
        with_login.any(|l| l.name.eq_ignore_ascii_case(listener))
    }

    /// Whether a listener is reachable from other machines and grants unauthenticated clients full
    /// access.
    pub fn is_open(&self, listener: &ClientListener) -> bool {
        let fixed = &self.fixed;
        let mut super_users = fixed.super_users.split(';').map(str::trim);
        let may_everything = fixed.authorizer_class_name.is_empty()
            || super_users.any(|user| user == "User:ANONYMOUS");
        may_everything && self.takes_anybody(listener) && !listener.address.is_loopback()
    }

    /// Whether a listener accepts unauthenticated clients.
    pub fn takes_anybody(&self, listener: &ClientListener) -> bool {
        let tls = listener.protocol.has_tls;
        let tls = tls.then(|| self.tls_of(&listener.name).ok()).flatten();
        let clients = tls.and_then(|tls| tls.clients);
        !listener.protocol.has_login && !clients.is_some_and(|c| c.is_required)
    }

    /// Whether the HTTP port accepts unauthenticated requests from this address. It does if a
    /// client listener reachable from there accepts unauthenticated clients.
    pub fn takes_anybody_by_http(&self, from: IpAddr) -> bool {
        let http = self.fixed.http_listener.parse::<Address>();
        let listeners = self.client_listeners().unwrap_or_default();
        let mut open = listeners.iter().filter(|l| self.takes_anybody(l));
        open.any(|open| {
            let is_there = |http: &Address| http.host == open.address.host;
            from.to_canonical().is_loopback()
                || open.address.is_unspecified()
                || http.as_ref().is_ok_and(is_there)
        })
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
                return Err(self.wrong(setting, unknown(name)));
            };
            if !mechanisms.contains(&mechanism) {
                mechanisms.push(mechanism);
            }
        }
        if mechanisms.is_empty() {
            let reason = format!("no SASL mechanism is enabled: use any of {}", all_names());
            return Err(self.wrong(setting, reason));
        }
        Ok(mechanisms)
    }
}

fn all_names() -> String {
    Mechanism::ALL.map(Mechanism::name).join(", ")
}

fn unknown(name: &str) -> String {
    if name == "GSSAPI" {
        return "Kerberos (GSSAPI) is not supported: use SCRAM-SHA-512 with users stored in the \
             cluster, or OAUTHBEARER with tokens from your identity provider"
            .to_owned();
    }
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
        .given(FIRST_USER)
        .is_some_and(|given| !given.is_empty())
        && !config.first_user().is_some_and(has_both)
    {
        let setting = config.of_listener("", FIRST_USER);
        return Err(config.wrong(&setting, "expected NAME:PASSWORD".to_owned()));
    }
    let listeners = config.client_listeners().unwrap_or_default();
    let mut with_login = listeners.iter().filter(|l| l.protocol.has_login);
    with_login.try_for_each(|listener| config.login_of(&listener.name).map(drop))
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
    fn a_listener_has_its_own_settings_or_the_brokers() {
        let config = load(&[
            "connections.max.reauth.ms=1h",
            "listener.name.other.sasl.enabled.mechanisms=PLAIN, PLAIN",
            "listener.name.other.connections.max.reauth.ms=0",
            "listener.name.other.connection.failed.authentication.delay.ms=5",
            "listener.name.other.sasl.server.max.receive.size=2000",
        ]);
        let config = config.expect("valid");
        assert!(config.has_login("OTHER") && !config.has_login("PLAINTEXT"));
        let usual = LoginSettings {
            mechanisms: vec![Mechanism::ScramSha256, Mechanism::ScramSha512],
            receive_bytes_max: 524_288,
            session_max: Some(Duration::from_secs(3600)),
            refusal_delay: Duration::from_millis(100),
        };
        assert_eq!(config.login_of("SASL_PLAINTEXT"), Ok(usual));
        let own = LoginSettings {
            mechanisms: vec![Mechanism::Plain],
            receive_bytes_max: 2000,
            session_max: None,
            refusal_delay: Duration::from_millis(5),
        };
        assert_eq!(config.login_of("OTHER"), Ok(own));
    }

    #[test]
    fn a_listener_is_open_where_strangers_may_do_everything() {
        const RULES: &str = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
        for (listener, set, expected) in [
            ("PLAINTEXT://127.0.0.1:1", &[][..], false),
            ("PLAINTEXT://:1", &[], true),
            ("PLAINTEXT://:1", &[RULES], false),
            (
                "PLAINTEXT://:1",
                &[RULES, "super.users=User:a; User:ANONYMOUS"],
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
            assert_eq!(config.is_open(&listeners[0]), expected, "{set:?}");
        }
    }

    #[test]
    fn strangers_have_no_other_way_in_than_as_clients() {
        for (listeners, from, expected) in [
            ("PLAINTEXT://127.0.0.1:2", "127.0.0.1", true),
            ("PLAINTEXT://127.0.0.1:2", "10.0.0.7", false),
            ("PLAINTEXT://:2", "10.0.0.7", true),
            ("PLAINTEXT://10.0.0.1:2", "10.0.0.7", true),
            ("PLAINTEXT://10.1.0.1:2", "10.0.0.7", false),
            ("PLAINTEXT://10.1.0.1:2", "::ffff:127.0.0.1", true),
            ("SASL_PLAINTEXT://:2", "127.0.0.1", false),
        ] {
            let set = [
                format!("listeners=LOGIN://:1,{listeners}"),
                "listener.security.protocol.map=LOGIN:SASL_PLAINTEXT,\
                 SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT"
                    .to_owned(),
                "http.listener=10.0.0.1:9292".to_owned(),
                "first.user=a:b".to_owned(),
            ];
            let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("valid");
            let from = from.parse().expect("an address");
            let taken = config.takes_anybody_by_http(from);
            assert_eq!(taken, expected, "{listeners} {from}");
        }
    }

    /// As in Kafka.
    #[test]
    fn who_logs_in_shows_a_certificate_only_to_a_listener_that_asks() {
        let set = [
            "listeners=SASL_SSL://:1,OTHER://:2,SSL://:3",
            "listener.security.protocol.map=SASL_SSL:SASL_SSL,OTHER:SASL_SSL,SSL:SSL",
            "ssl.keystore.location=/a.p12",
            "ssl.truststore.location=/b.p12",
            "ssl.client.auth=required",
            "listener.name.other.ssl.client.auth=required",
        ];
        let config = load(&set).expect("valid");
        let asks = |listener| {
            let settings = config.tls_of(listener).expect("settings");
            settings.clients.is_some()
        };
        assert!(!asks("SASL_SSL") && asks("OTHER") && asks("SSL"));
    }

    #[test]
    fn what_is_not_there_is_refused_with_the_remedy() {
        for (set, parts) in [
            (
                "sasl.enabled.mechanisms=GSSAPI",
                ["Kerberos (GSSAPI) is not supported", "use SCRAM-SHA-512"],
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
            let refused = load(&[set]).map(drop).expect_err("rejected");
            assert!(parts.iter().all(|part| refused.contains(part)), "{refused}");
        }
    }
}
