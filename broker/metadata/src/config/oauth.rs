//! OAuth token validation for a listener, from Kafka's `sasl.oauthbearer.…` settings. Per-listener
//! values override the broker's.

use super::per_listener::Effective;
use super::table::broker_name;
use super::{BrokerConfig, ConfigError, Mechanism};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tidelog_http_client::{TrustRoots, Url};

const CA_LOCATION: &str = broker_name("https.ca.location");
const ANY_ISSUER: &str = broker_name("sasl.oauthbearer.allow.unverified.issuer");
const SKEW: &str = broker_name("sasl.oauthbearer.clock.skew.seconds");
const AUDIENCE: &str = broker_name("sasl.oauthbearer.expected.audience");
const ISSUER: &str = broker_name("sasl.oauthbearer.expected.issuer");
const GROUPS: &str = broker_name("sasl.oauthbearer.groups.claim.name");
const REFRESH: &str = broker_name("sasl.oauthbearer.jwks.endpoint.refresh.ms");
const RETRY_MAX: &str = broker_name("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms");
const RETRY: &str = broker_name("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms");
const TOKEN_FILE: &str = broker_name("sasl.oauthbearer.jwks.endpoint.token.file");
const KEYS: &str = broker_name("sasl.oauthbearer.jwks.endpoint.url");
pub const SHARED_NAMES: &str = broker_name("sasl.oauthbearer.shared.names");
const SUBJECT: &str = broker_name("sasl.oauthbearer.sub.claim.name");

/// The OAuth settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuthSettings {
    pub keys: KeySettings,
    pub claims: ClaimSettings,
}

/// Where and how often the token signing keys (JWKS) are loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySettings {
    /// The name of the setting that has the location, for error messages.
    pub setting: String,
    pub source: KeyLocation,
    /// The file with the bearer token that the keys' server demands.
    pub token_file: Option<PathBuf>,
    /// How often the keys are reloaded.
    pub refresh: Duration,
    /// The initial and the maximum backoff after a failure.
    pub retry: (Duration, Duration),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyLocation {
    File(PathBuf),
    Server {
        url: String,
        trust_roots: TrustRoots,
    },
}

/// The claims that a token must have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimSettings {
    /// The claim that holds the user name.
    pub subject: String,
    /// The claim that lists the user's groups. Without one, tokens have no groups.
    pub groups: Option<String>,
    /// The names of local users and super users that a token may have, or `*`.
    pub shared_names: Vec<String>,
    /// The token must name one of these audiences; if the list is empty, it must name none.
    pub audiences: Vec<String>,
    /// The expected issuer; `None` accepts any.
    pub issuer: Option<String>,
    pub clock_skew_ms: i64,
}

impl BrokerConfig {
    /// The OAuth settings of a listener, or `None` if no JWKS endpoint is configured.
    ///
    /// # Errors
    /// Fails on the first invalid setting. The keys are not loaded.
    pub fn oauth_settings(&self, listener: &str) -> Result<Option<OAuthSettings>, ConfigError> {
        let of = |setting| self.effective_for(listener, setting);
        let keys = of(KEYS);
        if keys.value.is_empty() {
            return Ok(None);
        }
        let trust_roots = match of(CA_LOCATION).value {
            "" => TrustRoots::System,
            path => TrustRoots::File(path.into()),
        };
        let source = parse_key_source(keys.value, trust_roots)
            .map_err(|reason| self.invalid_setting(&keys, reason))?;
        let subject = of(SUBJECT);
        if subject.value.trim().is_empty() {
            return Err(self.invalid_setting(&subject, "must name a claim, usually sub".to_owned()));
        }
        let audiences = of(AUDIENCE).value.split(',').map(str::trim);
        let audiences = audiences.filter(|audience| !audience.is_empty());
        let issuer = of(ISSUER).value.trim();
        let groups = of(GROUPS).value.trim();
        let shared_names = of(SHARED_NAMES).value.split(';').map(str::trim);
        let shared_names = shared_names.map(|name| name.strip_prefix("User:").unwrap_or(name));
        let time = |setting| Duration::from_millis(number(&of(setting)));
        Ok(Some(OAuthSettings {
            keys: KeySettings {
                token_file: self.token_file_for(listener, keys.value)?,
                setting: keys.name,
                source,
                refresh: time(REFRESH),
                retry: (time(RETRY), time(RETRY_MAX)),
            },
            claims: ClaimSettings {
                subject: subject.value.trim().to_owned(),
                groups: (!groups.is_empty()).then(|| groups.to_owned()),
                shared_names: shared_names
                    .filter(|name| !name.is_empty())
                    .map(str::to_owned)
                    .collect(),
                audiences: audiences.map(str::to_owned).collect(),
                issuer: (!issuer.is_empty()).then(|| issuer.to_owned()),
                clock_skew_ms: number(&of(SKEW)).saturating_mul(1000).cast_signed(),
            },
        }))
    }

    /// The broker's token is meant for the broker's URL, so a listener with another URL does not inherit it.
    fn token_file_for(&self, listener: &str, url: &str) -> Result<Option<PathBuf>, ConfigError> {
        let file = self.effective_for(listener, TOKEN_FILE);
        let applies = self.listener_override(listener, TOKEN_FILE).is_some()
            || url == self.fixed.sasl_oauthbearer_jwks_endpoint_url;
        if file.value.is_empty() || !applies {
            return Ok(None);
        }
        if !is_confidential(url) {
            let reason = format!("{KEYS} must use https://, unless its host is a loopback address");
            return Err(self.invalid_setting(&file, reason));
        }
        Ok(Some(file.value.into()))
    }

    /// The settings of each listener that accepts tokens, by its name.
    pub fn oauth_listeners(&self) -> BTreeMap<String, OAuthSettings> {
        let settings = |name: String| {
            let sasl = self.sasl_settings(&name).ok()?;
            let oauth = self.oauth_settings(&name).ok()??;
            sasl.mechanisms
                .contains(&Mechanism::OAuthBearer)
                .then_some((name, oauth))
        };
        let listeners = self.all_listeners().into_iter();
        listeners
            .filter(|listener| listener.protocol.has_sasl)
            .filter_map(|listener| settings(listener.name))
            .collect()
    }

    /// Whether a listener has no expected issuer, although the operator has not allowed that.
    pub fn lacks_expected_issuer(&self, listener: &str) -> bool {
        self.effective_for(listener, ISSUER).value.trim().is_empty()
            && self.effective_for(listener, ANY_ISSUER).value != "true"
    }

    /// The error for signing keys that cannot be used.
    pub fn unusable_keys(&self, listener: &str, reason: String) -> ConfigError {
        self.invalid_setting(&self.effective_for(listener, KEYS), reason)
    }
}

impl ClaimSettings {
    pub fn accepts_issuer(&self, issuer: &str) -> bool {
        self.issuer.as_ref().is_none_or(|own| own == issuer)
    }
}

impl KeyLocation {
    /// Whether a host on the network could replace the keys on their way to the broker.
    pub fn is_unprotected(&self) -> bool {
        matches!(self, KeyLocation::Server { url, .. } if !is_confidential(url))
    }
}

pub(super) fn is_confidential(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.is_encrypted() || url.is_loopback())
}

/// The value is a number because it was validated against the setting's kind.
fn number(setting: &Effective<'_>) -> u64 {
    setting.value.parse().unwrap_or_default()
}

fn parse_key_source(url: &str, trust_roots: TrustRoots) -> Result<KeyLocation, String> {
    if let Some(path) = url.strip_prefix("file:") {
        let path = path.strip_prefix("//localhost").unwrap_or(path);
        let path = path.strip_prefix("//").unwrap_or(path);
        return match path.strip_prefix('/') {
            Some(_) => Ok(KeyLocation::File(path.into())),
            None => Err("a file URL must have an absolute path: file:///PATH".to_owned()),
        };
    }
    tidelog_http_client::check(url).map_err(|error| format!("{error}, or file:///PATH"))?;
    let url = url.to_owned();
    Ok(KeyLocation::Server { url, trust_roots })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<Option<OAuthSettings>, String> {
        let listeners = ["listeners=IN://:1,OUT://:2"];
        let map = ["listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT"];
        let set = listeners.iter().chain(&map).chain(set);
        let set: Vec<String> = set.map(|s| (*s).to_owned()).collect();
        let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("valid");
        config
            .oauth_settings("IN")
            .map_err(|error| error.to_string())
    }

    #[test]
    fn listener_settings_override_broker_settings() {
        assert_eq!(load(&["sasl.oauthbearer.expected.issuer=x"]), Ok(None));
        let other = "listener.name.out.sasl.oauthbearer.jwks.endpoint.url=file:///b";
        assert_eq!(load(&[other]), Ok(None));
        let settings = load(&[
            "sasl.oauthbearer.jwks.endpoint.url=https://id.example/keys",
            "listener.name.in.oauthbearer.sasl.oauthbearer.expected.audience=kafka, tidelog",
            "listener.name.in.https.ca.location=/ca.pem",
        ]);
        let settings = settings.expect("valid").expect("some");
        assert_eq!(settings.claims.audiences, ["kafka", "tidelog"]);
        assert_eq!(settings.claims.clock_skew_ms, 30_000);
        assert_eq!(settings.keys.refresh, Duration::from_secs(3600));
        let expected = KeyLocation::Server {
            url: "https://id.example/keys".to_owned(),
            trust_roots: TrustRoots::File("/ca.pem".into()),
        };
        assert_eq!(settings.keys.source, expected);
    }

    #[test]
    fn file_urls_are_parsed_as_in_java() {
        for url in ["file:/a/b", "file:///a/b", "file://localhost/a/b"] {
            let source = parse_key_source(url, TrustRoots::System);
            assert_eq!(source, Ok(KeyLocation::File("/a/b".into())));
        }
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_remedy() {
        const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url=file:///a";
        for (set, expected) in [
            (
                &["sasl.oauthbearer.jwks.endpoint.url=file:keys.json"][..],
                "file:///PATH",
            ),
            (
                &["sasl.oauthbearer.jwks.endpoint.url=/keys.json"],
                "http://",
            ),
            (
                &["sasl.oauthbearer.jwks.endpoint.url=https://id.example/a/../keys"],
                "a segment of the path",
            ),
            (&[KEYS, "sasl.oauthbearer.sub.claim.name="], "usually sub"),
        ] {
            let error = load(set).expect_err("rejected");
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_token_is_sent_only_to_its_own_server_and_only_with_tls() {
        let file = |more: &str| {
            let (url, token) = (
                format!("{KEYS}=https://a.example"),
                format!("{TOKEN_FILE}=/token"),
            );
            load(&[url.as_str(), token.as_str(), more]).map(|it| it.expect("some").keys.token_file)
        };
        assert_eq!(file(&format!("{ISSUER}=a")), Ok(Some("/token".into())));
        let other = format!("listener.name.in.{KEYS}=https://b.example");
        assert_eq!(file(&other), Ok(None));
        let (url, token) = (
            format!("{KEYS}=http://a.example"),
            format!("{TOKEN_FILE}=/token"),
        );
        let error = load(&[url.as_str(), token.as_str()]).expect_err("no TLS");
        assert!(error.contains("must use https://"), "{error}");
    }
}
