//! Settings under the names of Kafka's Java client and of librdkafka.
//!
//! `rules` applies each property to a configuration, `names` lists those that need no rule, and
//! `security` reads TLS and SASL, also for Tidelog's commands.

mod names;
mod rules;
mod security;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use security::{SaslSettings, TlsError, TlsSettings};

use crate::error::{Error, Result};
use crate::{
    Assignor, ClientConfig, ConsumerConfig, GroupConfig, Isolation, OffsetReset, Partitioner,
    ProducerConfig, RdkafkaPartitioner, ShareConfig,
};
use rules::Rule;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use tidelog_values::text;

/// The client for which properties were written.
///
/// The same properties mean different things to the two. A property that is not set has that client's
/// default wherever the default decides a result:
///
/// | Property | Java | librdkafka |
/// |---|---|---|
/// | the hash of a key | murmur2 | CRC-32 |
/// | `isolation.level` | `read_uncommitted` | `read_committed` |
/// | `auto.offset.reset` | `latest` | `latest` |
/// | `partition.assignment.strategy` | range, cooperative-sticky | range, roundrobin |
///
/// All other defaults are this crate's, so a producer is idempotent unless the properties prevent that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Apache Kafka's Java client. Its files have escapes and continued lines.
    Java,
    /// librdkafka, and the clients that are built on it, such as rdkafka. Its files have literal lines.
    Librdkafka,
}

/// Kafka's client properties, from which the configurations of this crate are made.
///
/// A property is applied, or ignored if it only tunes the other client, or belongs to another role, such
/// as a consumer's property in [`Properties::producer`]. Any other one is an error: an unknown name, a
/// Java class, or a restriction that this client would not enforce.
///
/// ```
/// use tidelog_client::{Dialect, Properties};
///
/// let properties = Properties::new(Dialect::Librdkafka)
///     .with("bootstrap.servers", "localhost:9092")
///     .with("group.id", "billing")
///     .with("linger.ms", "20");
/// let (client, producer) = (properties.client()?, properties.producer()?);
/// assert_eq!(producer.linger.as_millis(), 20);
/// assert!(properties.with("enable.idempotance", "true").producer().is_err());
/// # Ok::<(), tidelog_client::Error>(())
/// ```
#[derive(Clone)]
pub struct Properties {
    dialect: Dialect,
    values: BTreeMap<String, String>,
}

/// Omits the properties, because some are secret.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Properties")
            .field("dialect", &self.dialect)
            .finish_non_exhaustive()
    }
}

fn error(reason: impl fmt::Display) -> Error {
    Error::Config {
        setting: "properties",
        reason: reason.to_string(),
    }
}

/// Adds properties, and replaces earlier values. Whitespace around a value is dropped, as Kafka does.
impl<N: Into<String>, V: AsRef<str>> Extend<(N, V)> for Properties {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, properties: I) {
        for (name, value) in properties {
            self.values
                .insert(name.into(), value.as_ref().trim().to_owned());
        }
    }
}

impl Properties {
    /// Creates an empty set.
    pub fn new(dialect: Dialect) -> Properties {
        Properties {
            dialect,
            values: BTreeMap::new(),
        }
    }

    /// Reads a file. Like the methods that read the files of TLS, it blocks the thread.
    ///
    /// # Errors
    /// [`Error::Config`] if the file cannot be read or parsed.
    pub fn read(dialect: Dialect, file: impl AsRef<Path>) -> Result<Properties> {
        let file = file.as_ref();
        let failed = |reason: &dyn fmt::Display| error(format!("{}: {reason}", file.display()));
        let bytes = std::fs::read(file).map_err(|e| failed(&e))?;
        let text = text::decode_or_latin1(&bytes).map_err(|e| failed(&e))?;
        Properties::parse_text(dialect, &text).map_err(|e| failed(&e))
    }

    /// Parses the text of a file.
    ///
    /// # Errors
    /// [`Error::Config`] if an escape is invalid.
    pub fn parse(dialect: Dialect, text: &str) -> Result<Properties> {
        Properties::parse_text(dialect, text).map_err(error)
    }

    #[doc(hidden)]
    pub fn parse_text(dialect: Dialect, text: &str) -> Result<Properties, String> {
        let text = text.trim_start_matches('\u{feff}');
        let mut properties = Properties::new(dialect);
        if dialect == Dialect::Java {
            let parsed = text::properties::parse(text)?;
            properties.extend(parsed.into_iter().map(|it| (it.name, it.value)));
        } else {
            let lines = text.split(['\n', '\r']).map(str::trim);
            let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
            let pairs = lines.map(|line| line.split_once('=').unwrap_or((line, "")));
            properties.extend(pairs.map(|(name, value)| (name.trim(), value)));
        }
        Ok(properties)
    }

    /// Sets a property.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl AsRef<str>) -> Properties {
        self.extend([(name, value)]);
        self
    }

    /// The value of a property, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Takes out a property, such as one that belongs to the application.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        self.values.remove(name)
    }

    /// All names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The bootstrap servers, timeouts, TLS and SASL. Keystores and encrypted keys need the feature
    /// `keystores`.
    ///
    /// # Errors
    /// [`Error::Config`] names the property that is missing, invalid or unsupported.
    pub fn client(&self) -> Result<ClientConfig> {
        let mut config = self.apply(rules::CLIENT, ClientConfig::new(""))?;
        if config.bootstrap.is_empty() {
            return Err(error("bootstrap.servers is not set"));
        }
        self.secure(&mut config).map_err(error)?;
        config.check()?;
        Ok(config)
    }

    /// The settings of a [`Producer`](crate::Producer).
    ///
    /// # Errors
    /// As [`Properties::client`].
    pub fn producer(&self) -> Result<ProducerConfig> {
        let mut config = ProducerConfig::default();
        if self.dialect == Dialect::Librdkafka {
            config.partitioner = Partitioner::Rdkafka(RdkafkaPartitioner::default());
        }
        let config = self.apply(rules::PRODUCER, config)?;
        config.check()?;
        Ok(config)
    }

    /// The settings of a [`Consumer`](crate::Consumer), with a group if `group.id` is set.
    ///
    /// # Errors
    /// As [`Properties::client`].
    pub fn consumer(&self) -> Result<ConsumerConfig> {
        let (isolation, second_assignor) = match self.dialect {
            Dialect::Java => (Isolation::ReadUncommitted, Assignor::CooperativeSticky),
            Dialect::Librdkafka => (Isolation::ReadCommitted, Assignor::RoundRobin),
        };
        let config = ConsumerConfig::default().with_offset_reset(OffsetReset::Latest);
        let mut config = self.apply(rules::CONSUMER, config.with_isolation(isolation))?;
        if let Some(id) = self.get("group.id") {
            let group = GroupConfig::new(id).with_assignors([Assignor::Range, second_assignor]);
            config.group = Some(self.apply(rules::GROUP, group)?);
        }
        config.check()?;
        Ok(config)
    }

    /// The settings of a [`ShareConsumer`](crate::ShareConsumer).
    ///
    /// # Errors
    /// As [`Properties::client`].
    pub fn share_consumer(&self) -> Result<ShareConfig> {
        let id = self
            .get("group.id")
            .ok_or_else(|| error("group.id is not set"))?;
        let config = self.apply(rules::SHARE, ShareConfig::new(id))?;
        config.check()?;
        Ok(config)
    }

    fn apply<T>(&self, rules: &[Rule<T>], mut config: T) -> Result<T> {
        for name in self.values.keys() {
            names::check(name, self.dialect).map_err(error)?;
        }
        for (names, apply) in rules {
            for name in *names {
                if let Some(value) = self.get(name) {
                    // No rule reads a secret, but a stray backslash joins the next line to a value.
                    let shown = value.split('=').next().unwrap_or_default().escape_debug();
                    let failed = |reason| error(format!("{name}={shown}: {reason}"));
                    apply(&mut config, value).map_err(failed)?;
                }
            }
        }
        Ok(config)
    }
}
