//! Configuration. Startup settings come from built-in defaults, a file, the environment and
//! `--set`. Dynamic settings are set at runtime for a topic, a group, one broker or all brokers.
//!
//! Request handlers get the current values from
//! [`Cluster::settings`](crate::cluster::Cluster::settings). `settings.topic(&topic)` returns a
//! topic's [`TopicConfig`], which is resolved when one of its inputs changes and is shared by all
//! callers.

mod addresses;
pub mod bearer;
mod beginning;
pub mod check;
pub mod client_metrics;
pub mod cluster;
pub mod collector;
pub mod connections;
pub mod endpoint;
mod file;
pub mod group;
mod java_pattern;
pub mod kafka;
pub mod login;
mod mechanism;
mod name_rules;
mod per_listener;
pub mod ports;
mod secret;
pub mod table;
pub mod tls;
pub mod topic;
pub(crate) mod value;

pub use addresses::{ClientListener, Protocol};
pub use beginning::Beginning;
pub use endpoint::Endpoint;
pub use mechanism::Mechanism;
pub use name_rules::NameRules;
pub use per_listener::{HTTP, PEERS};
pub use secret::Secret;
pub use tidelog_values::address::Address;
pub use topic::TopicConfig;

use check::{broker_setting, nearest, written};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use table::{BROKER, FixedValues, Kind, Scope, Setting, broker_name};
use tidelog_replication::BrokerId;
use value::Values as _;

/// The per-broker setting that moves leadership away from a broker.
pub const MAINTENANCE: &str = broker_name("broker.maintenance");
/// The per-broker setting that moves all replicas away from a broker.
pub const DECOMMISSION: &str = broker_name("broker.decommission");

/// The current and the former name of renamed settings. Setting one sets both.
pub const ALIASES: [[&str; 2]; 1] = [["replica.idle.after.ms", "replica.rest.after.ms"]];

/// Broker settings that were changed at run time: those of one broker, and under `None` the
/// defaults of all brokers.
pub type BrokerConfigs = BTreeMap<Option<BrokerId>, BTreeMap<String, String>>;

/// Where an effective value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Default,
    File(String),
    Environment(String),
    Set,
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File(path) => write!(f, "file {path}"),
            Source::Environment(name) => write!(f, "environment {name}"),
            Source::Set => f.write_str("--set"),
        }
    }
}

/// An unknown or invalid setting, or an unreadable configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown setting \"{name}\" ({source_text}){}", hint(.name, .nearest))]
    Unknown {
        name: String,
        source_text: String,
        nearest: Option<String>,
    },
    #[error("setting {name} = \"{value}\" ({source_text}): {reason}")]
    Invalid {
        name: String,
        value: String,
        source_text: String,
        reason: String,
    },
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("--set {0}: expected NAME=VALUE")]
    Assignment(String),
}

fn hint(name: &str, nearest: &Option<String>) -> String {
    let plain = per_listener::without_listener(name).map_or(name, |(_, plain)| plain);
    match (kafka::instead_of(plain), nearest) {
        (Some(instead), _) => format!("; {instead}"),
        (None, Some(nearest)) => format!("; did you mean \"{nearest}\"?"),
        (None, None) => String::new(),
    }
}

impl ConfigError {
    /// Adds the setting's line number in the file to the error.
    fn at_line(mut self, line: usize) -> ConfigError {
        if let ConfigError::Unknown { source_text, .. } | ConfigError::Invalid { source_text, .. } =
            &mut self
        {
            *source_text = format!("{source_text}, line {line}");
        }
        self
    }
}

/// Effective settings of one broker.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// Settings that are fixed at startup. Dynamic settings are in [`Settings`].
    pub fixed: FixedValues,
    values: BTreeMap<&'static str, (Secret, Source)>,
    /// Per-listener overrides, by full name.
    of_listeners: BTreeMap<String, (Secret, Source)>,
    /// The file that the settings were read from.
    file: Option<PathBuf>,
    /// The line number of each setting in the file.
    lines: BTreeMap<String, usize>,
    /// How each line was interpreted, if the file is an Apache Kafka properties file.
    pub kafkas: Vec<kafka::Line>,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        BrokerConfig {
            fixed: FixedValues::default(),
            values: BROKER
                .iter()
                .map(|s| (s.name, (s.default.into(), Source::Default)))
                .collect(),
            of_listeners: BTreeMap::new(),
            file: None,
            lines: BTreeMap::new(),
            kafkas: Vec::new(),
        }
    }
}

impl BrokerConfig {
    /// Merges the sources in order of precedence: `--set`, the environment, the file, the defaults.
    ///
    /// # Errors
    /// Fails on the first unknown or invalid setting.
    pub fn load(
        file: Option<&Path>,
        environment: impl Iterator<Item = (String, String)>,
        set: &[String],
    ) -> Result<BrokerConfig, ConfigError> {
        let mut config = BrokerConfig::default();
        if let Some(path) = file {
            config.load_file(path)?;
            config.file = Some(path.to_owned());
        }
        for (variable, value) in environment {
            let name = setting_of_variable(&variable).map(str::to_owned);
            if let Some(name) = name.or_else(|| per_listener::of_variable(&variable)) {
                config.put(&name, &value, Source::Environment(variable))?;
            }
        }
        for assignment in set {
            let (name, value) = assignment
                .split_once('=')
                .ok_or_else(|| ConfigError::Assignment(assignment.clone()))?;
            config.put(name.trim(), value.trim(), Source::Set)?;
        }
        if let Some(path) = file {
            config.check_kafkas(path)?;
        }
        config.check_whole()?;
        Ok(config)
    }

    fn load_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let shown = path.display().to_string();
        let given = match file::read(path)? {
            file::Contents::Ours(given) => given,
            file::Contents::Kafkas(lines) => {
                for (name, value, origin) in kafka::settings(&lines) {
                    self.put(name, value, Source::File(format!("{shown}, {origin}")))?;
                }
                self.kafkas = lines;
                return Ok(());
            }
        };
        let source = Source::File(shown);
        for file::Given { name, value, line } in given {
            self.put(&name, &value, source.clone())
                .map_err(|error| error.at_line(line))?;
            self.lines.insert(name, line);
        }
        Ok(())
    }

    /// Checks that a Kafka properties file does not require an unsupported feature.
    fn check_kafkas(&self, path: &Path) -> Result<(), ConfigError> {
        let is_given = |name: &str| self.source(name) != &Source::Default;
        kafka::check(&self.kafkas, is_given).map_err(|reason| ConfigError::File {
            path: path.display().to_string(),
            reason,
        })
    }

    /// Validates and sets one value.
    pub fn put(&mut self, name: &str, value: &str, source: Source) -> Result<(), ConfigError> {
        if let Some((name, setting)) = per_listener::find(name) {
            let kept = written(setting, value);
            let kept = kept.map_err(|reason| invalid(&name, value, &source, reason))?;
            self.of_listeners.insert(name, (kept.into(), source));
            return Ok(());
        }
        let Some(setting) = broker_setting(name) else {
            let nearest = nearest(name, BROKER.iter().map(|s| s.name)).map(str::to_owned);
            return Err(ConfigError::Unknown {
                name: name.to_owned(),
                source_text: source.to_string(),
                nearest: per_listener::nearest(name).or(nearest),
            });
        };
        let kept = written(setting, value);
        let kept = kept.map_err(|reason| invalid(name, value, &source, reason))?;
        let aliased = ALIASES.iter().find(|names| names.contains(&setting.name));
        for name in aliased.into_iter().flatten() {
            self.fixed.set(name, &kept);
            self.values
                .insert(name, (kept.clone().into(), source.clone()));
        }
        if setting.scope == Scope::Static && !self.fixed.set(setting.name, &kept) {
            let reason = "cannot be parsed".to_owned();
            return Err(invalid(name, value, &source, reason));
        }
        self.values.insert(setting.name, (kept.into(), source));
        Ok(())
    }

    fn check_whole(&self) -> Result<(), ConfigError> {
        let wrong = |(name, reason): (&'static str, String)| {
            let (value, source) = &self.values[name];
            let error = invalid(name, value.reveal(), source, reason);
            match (source, self.lines.get(name)) {
                (Source::File(_), Some(line)) => error.at_line(*line),
                _ => error,
            }
        };
        addresses::check(self).map_err(wrong)?;
        per_listener::check(self)?;
        tls::check(self)?;
        login::check(self)?;
        self.collector().map_err(wrong)?;
        // If set in a file, the state would return on every restart, and no command could clear it.
        for (name, command) in [
            (MAINTENANCE, "tidelog broker maintenance N on"),
            (DECOMMISSION, "tidelog broker decommission N"),
        ] {
            if self.given(name) == Some("true") {
                let reason = format!("can only be set while the broker runs: {command}");
                return Err(wrong((name, reason)));
            }
        }
        group::check_bounds(self).map_err(wrong)
    }

    /// The explicitly configured value of a setting, or `None` if it has its default.
    pub fn given(&self, name: &str) -> Option<&str> {
        let (value, source) = self.values.get(name)?;
        (source != &Source::Default).then(|| value.reveal())
    }

    /// Where a value comes from.
    pub fn source(&self, name: &str) -> &Source {
        self.values.get(name).map_or(&Source::Default, |(_, s)| s)
    }

    pub fn broker_id(&self) -> BrokerId {
        BrokerId(self.fixed.broker_id)
    }

    /// All settings in order, with per-listener overrides last: name, value (with secrets hidden)
    /// and source.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str, &Source)> {
        let of_listeners = self.of_listeners.iter().map(|(n, set)| (n.as_str(), set));
        let all = self.values.iter().map(|(n, set)| (*n, set));
        all.chain(of_listeners)
            .map(|(n, (v, s))| (n, shown(n, v.reveal()), s))
    }
}

/// Looks up a broker setting and its canonical name, which includes the listener for a per-listener
/// override.
fn setting_of(name: &str) -> Option<(String, &'static Setting)> {
    let of_broker = || broker_setting(name).map(|setting| (setting.name.to_owned(), setting));
    per_listener::find(name).or_else(of_broker)
}

/// The value for display, with secrets hidden.
fn shown<'a>(name: &str, value: &'a str) -> &'a str {
    let setting = setting_of(name);
    // `sasl.jaas.config` is not a Tidelog setting, but in Kafka it contains users and passwords.
    let is_secret = setting.map_or(name.ends_with("sasl.jaas.config"), |(_, setting)| {
        setting.kind == Kind::Secret
    });
    if is_secret && !value.is_empty() {
        "(hidden)"
    } else {
        value
    }
}

fn invalid(name: &str, value: &str, source: &Source, reason: String) -> ConfigError {
    ConfigError::Invalid {
        name: name.to_owned(),
        value: shown(name, value).to_owned(),
        source_text: source.to_string(),
        reason,
    }
}

/// The environment variable for a setting: `TIDELOG_BROKER_ID` for `broker.id`.
fn variable_of(name: &str) -> String {
    format!("TIDELOG_{}", name.replace('.', "_").to_uppercase())
}

/// The setting for an environment variable. Other variables with the prefix belong to other
/// programs, such as the CLI's `TIDELOG_BOOTSTRAP`.
fn setting_of_variable(variable: &str) -> Option<&'static str> {
    let mut names = BROKER.iter().map(|s| s.name);
    names.find(|name| variable_of(name) == variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_name_of_a_setting_sets_the_current_one() {
        let environment = [("TIDELOG_REPLICA_REST_AFTER_MS".to_owned(), "7".to_owned())];
        let load = |set: &[String]| BrokerConfig::load(None, environment.clone().into_iter(), set);
        let config = load(&[]).expect("valid");
        assert_eq!(config.fixed.replica_idle_after_ms, Some(7));
        let config = load(&["replica.idle.after.ms=9".to_owned()]).expect("valid");
        assert_eq!(config.given("replica.rest.after.ms"), Some("9"));
    }

    fn load(file: &str, env: &[(&str, &str)], set: &[&str]) -> Result<BrokerConfig, ConfigError> {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("broker.toml");
        std::fs::write(&path, file).expect("write");
        let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        BrokerConfig::load(Some(&path), env, &set)
    }

    #[test]
    fn later_sources_win() {
        let config = load(
            "broker.id = 1\nnum.partitions = 3\nlisteners = \"127.0.0.1:1\"",
            &[("TIDELOG_NUM_PARTITIONS", "4"), ("TIDELOG_BROKER_ID", "5")],
            &["num.partitions=6"],
        )
        .expect("valid");
        assert_eq!(config.given("num.partitions"), Some("6"));
        assert_eq!(config.source("num.partitions"), &Source::Set);
        assert_eq!(config.broker_id(), BrokerId(5));
        assert_eq!(config.fixed.listeners, "127.0.0.1:1");
    }

    #[test]
    fn unknown_and_wrong_settings_are_named() {
        let error = load("num.partition = 3", &[], &[]).expect_err("unknown");
        assert!(
            error
                .to_string()
                .contains("did you mean \"num.partitions\""),
            "{error}"
        );
        let error = load("", &[], &["num.partitions=many"]).expect_err("wrong");
        assert!(error.to_string().contains("whole number"), "{error}");
        let error = load("", &[], &["unclean.leader.election.enable=true"]).expect_err("rejected");
        assert!(error.to_string().contains("must be false"), "{error}");
        let error = load("broker.maintenance = true", &[], &[]).expect_err("rejected");
        assert!(
            error.to_string().contains("while the broker runs"),
            "{error}"
        );
    }

    #[test]
    fn no_secret_is_in_what_developers_print() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("server.properties");
        let file = "listeners=SSL://:9093\nssl.keystore.location=/a.p12\n\
                    ssl.keystore.password=of-store\nlistener.name.ssl.ssl.key.password=of-key\n";
        std::fs::write(&path, file).expect("written");
        let config = BrokerConfig::load(Some(&path), std::iter::empty(), &[]).expect("valid");
        let tls = config.tls_of("SSL").expect("settings");
        assert_eq!(tls.keystore.password.reveal(), "of-store");
        let printed = format!("{config:?} {:?} {tls:?}", config.fixed);
        assert!(printed.contains("/a.p12") && printed.contains("(hidden)"));
        assert!(!printed.contains("of-store") && !printed.contains("of-key"));
    }

    #[test]
    fn a_mistake_in_a_file_is_told_with_its_line() {
        for (file, env, expected) in [
            ("\n\nnode.id = 1", None, "line 3); use broker.id instead"),
            ("num.partitions = 'many'", None, "line 1): must be"),
            (
                "broker.id = 1\nbroker.maintenance = true",
                None,
                "line 2): ",
            ),
            ("\nseed.brokers = '1'", None, "line 2): "),
            (
                "\nseed.brokers = ''",
                Some(("TIDELOG_SEED_BROKERS", "1")),
                "(environment TIDELOG_SEED_BROKERS): ",
            ),
        ] {
            let env: Vec<_> = env.into_iter().collect();
            let error = load(file, &env, &[]).expect_err(file).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
