//! The sources of cluster links: `link.source.PROFILE.`, followed by a setting of Kafka's Java client.

use super::validate::nearest;
use super::{BrokerConfig, env_variable_name};
use std::collections::BTreeMap;

const PREFIX: &str = "link.source.";
/// The types of stores and the callback handler are accepted, but follow from the other settings.
const PUBLIC: [&str; 13] = [
    "bootstrap.servers",
    "sasl.login.callback.handler.class",
    "sasl.mechanism",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "security.protocol",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.truststore.location",
    "ssl.truststore.type",
];
const HIDDEN: [&str; 7] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.key.password",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];

fn settings() -> impl Iterator<Item = &'static str> + Clone {
    PUBLIC.into_iter().chain(HIDDEN)
}

/// The profile and the client setting, whether or not it exists.
fn split(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PREFIX)?.split_once('.')
}

pub(super) fn has_prefix(name: &str) -> bool {
    name.starts_with(PREFIX)
}

pub(super) fn is_setting(name: &str) -> bool {
    split(name).is_some_and(|(profile, setting)| {
        profile == canonical(profile) && settings().any(|known| known == setting)
    })
}

/// Profile names must survive the conversion to an environment variable.
fn canonical(profile: &str) -> String {
    match profile {
        "" => "profile".to_owned(),
        _ => profile
            .replace(|c: char| !c.is_ascii_alphanumeric(), "-")
            .to_lowercase(),
    }
}

pub(super) fn is_secret(name: &str) -> bool {
    split(name).is_some_and(|(_, setting)| !PUBLIC.contains(&setting))
}

pub(super) fn nearest_setting(name: &str) -> Option<String> {
    let (profile, setting) = split(name)?;
    Some(format!(
        "{PREFIX}{}.{}",
        canonical(profile),
        nearest(setting, settings())?
    ))
}

pub(super) fn setting_for_env_variable(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix(&env_variable_name(PREFIX))?;
    settings().find_map(|setting| {
        let profile = rest.strip_suffix(env_variable_name(setting).strip_prefix("TIDELOG")?)?;
        Some(format!("{PREFIX}{}.{setting}", canonical(profile)))
    })
}

impl BrokerConfig {
    /// The client settings of each profile, with their secrets.
    pub fn link_sources(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut profiles = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (name, (value, _)) in &self.link_settings {
            if let Some((profile, setting)) = split(name) {
                let own = profiles.entry(profile.to_owned()).or_default();
                own.insert(setting.to_owned(), value.reveal().to_owned());
            }
        }
        profiles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_merges_its_sources_and_hides_its_secrets() {
        let variable = "TIDELOG_LINK_SOURCE_OLD_SITE_SSL_KEY_PASSWORD".to_owned();
        let set = ["link.source.old-site.bootstrap.servers=a:1".to_owned()];
        let environment = [(variable, "sesame".to_owned())].into_iter();
        let config = BrokerConfig::load(None, environment, &set).expect("valid");
        let values: Vec<_> = config.link_sources()["old-site"]
            .values()
            .cloned()
            .collect();
        assert_eq!(values, ["a:1", "sesame"]);
        let shown = config.all().filter(|(name, ..)| has_prefix(name));
        assert_eq!(shown.map(|s| s.1).collect::<Vec<_>>(), ["a:1", "(hidden)"]);
    }

    #[test]
    fn a_misspelled_name_gets_a_suggestion() {
        let set = ["link.source.Old.bootstrap.server=a:1".to_owned()];
        let error = BrokerConfig::load(None, std::iter::empty(), &set).expect_err("unknown");
        assert!(
            error
                .to_string()
                .contains("link.source.old.bootstrap.servers"),
            "{error}"
        );
    }
}
