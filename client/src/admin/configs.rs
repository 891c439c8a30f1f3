//! Describes and alters the configs of topics, brokers and groups.

use super::{Admin, as_unknown_topic, missing_from_response, text};
use crate::attempt::{ALTER_SETTINGS, LIST_CONFIG_RESOURCES, SETTINGS_OF};
use crate::boxed;
use crate::cluster::Lane;
use crate::connection::Connection;
use crate::error::{Error, Result};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
};
use kafka_protocol::protocol::Request;
use std::fmt;
use tidelog_values::cold::ColdSort as _;

/// Earlier versions of ListConfigResources list only client metrics subscriptions.
const FIRST_LIST_OF_ALL_KINDS: i16 = 1;
/// The response for this many topics has about a megabyte.
const RESOURCES_PER_REQUEST: usize = 500;

/// A resource that has configs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// A broker, by ID. Requests for its configs go to that broker.
    Broker(i32),
    /// The cluster-wide dynamic broker defaults.
    AllBrokers,
    /// A broker's log levels, by broker ID (Kafka's `BROKER_LOGGER`, KIP-412).
    BrokerLogger(i32),
    /// A client metrics subscription, by name (KIP-714).
    ClientMetrics(String),
    /// A group, by ID (KIP-848).
    Group(String),
}

impl ConfigResource {
    /// Returns `None` for resource types that this client does not know.
    fn from_wire(kind: i8, name: &str) -> Option<ConfigResource> {
        Some(match kind {
            2 => ConfigResource::Topic(name.to_owned()),
            4 if name.is_empty() => ConfigResource::AllBrokers,
            4 => ConfigResource::Broker(name.parse().ok()?),
            8 => ConfigResource::BrokerLogger(name.parse().ok()?),
            16 => ConfigResource::ClientMetrics(name.to_owned()),
            32 => ConfigResource::Group(name.to_owned()),
            _ => return None,
        })
    }

    fn kind(&self) -> i8 {
        match self {
            ConfigResource::Topic(_) => 2,
            ConfigResource::Broker(_) | ConfigResource::AllBrokers => 4,
            ConfigResource::BrokerLogger(_) => 8,
            ConfigResource::ClientMetrics(_) => 16,
            ConfigResource::Group(_) => 32,
        }
    }

    fn to_describe(&self) -> DescribeConfigsResource {
        DescribeConfigsResource::default()
            .with_resource_type(self.kind())
            .with_resource_name(text(&self.name()))
            .with_configuration_keys(None)
    }

    fn as_unknown(&self, error: Error) -> Error {
        match self {
            ConfigResource::Topic(name) => as_unknown_topic(error, name),
            _ => error,
        }
    }

    fn name(&self) -> String {
        match self {
            ConfigResource::Topic(name)
            | ConfigResource::ClientMetrics(name)
            | ConfigResource::Group(name) => name.clone(),
            ConfigResource::Broker(id) | ConfigResource::BrokerLogger(id) => id.to_string(),
            ConfigResource::AllBrokers => String::new(),
        }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigResource::Topic(name) => write!(f, "topic {name:?}"),
            ConfigResource::Broker(id) => write!(f, "broker {id}"),
            ConfigResource::AllBrokers => f.write_str("all brokers"),
            ConfigResource::BrokerLogger(id) => write!(f, "loggers of broker {id}"),
            ConfigResource::ClientMetrics(name) => write!(f, "client metrics {name:?}"),
            ConfigResource::Group(name) => write!(f, "group {name:?}"),
        }
    }
}

/// The source of a config value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// Set on the topic (Kafka's `DYNAMIC_TOPIC_CONFIG`).
    Topic,
    /// Set dynamically for this broker.
    DynamicBroker,
    /// Set dynamically as the default for all brokers.
    DynamicDefaultBroker,
    /// Set in the broker's configuration file or on its command line.
    StaticBroker,
    /// The built-in default.
    Default,
    /// Set on the group.
    Group,
    /// A source ID that this client does not know, such as 7 (client metrics subscription).
    Other(i8),
}

impl ConfigSource {
    fn from_id(id: i8) -> ConfigSource {
        match id {
            1 => ConfigSource::Topic,
            2 => ConfigSource::DynamicBroker,
            3 => ConfigSource::DynamicDefaultBroker,
            4 => ConfigSource::StaticBroker,
            5 => ConfigSource::Default,
            8 => ConfigSource::Group,
            other => ConfigSource::Other(other),
        }
    }

    /// Whether the value is an override on the resource itself, which can be deleted.
    fn is_override(self) -> bool {
        matches!(
            self,
            ConfigSource::Topic | ConfigSource::DynamicBroker | ConfigSource::Group
        )
    }
}

impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigSource::Topic => f.write_str("topic"),
            ConfigSource::DynamicBroker => f.write_str("broker, changed while running"),
            ConfigSource::DynamicDefaultBroker => f.write_str("all brokers, changed while running"),
            ConfigSource::StaticBroker => f.write_str("broker"),
            ConfigSource::Default => f.write_str("default"),
            ConfigSource::Group => f.write_str("group"),
            ConfigSource::Other(id) => write!(f, "source {id}"),
        }
    }
}

/// A config and its current value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Kafka's name for the config, such as `retention.ms`.
    pub name: String,
    /// The value, or `None` if it is sensitive or has no value.
    pub value: Option<String>,
    /// The source of the effective value.
    pub source: ConfigSource,
    /// Whether changing the value requires a broker restart.
    pub read_only: bool,
    /// Whether the value is a secret, in which case `value` is `None`.
    pub sensitive: bool,
}

impl From<DescribeConfigsResourceResult> for ConfigEntry {
    fn from(config: DescribeConfigsResourceResult) -> ConfigEntry {
        ConfigEntry {
            name: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            source: ConfigSource::from_id(config.config_source),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
        }
    }
}

/// A config with its documentation and inherited value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigDescription {
    /// The config and its current value.
    pub entry: ConfigEntry,
    /// The config's documentation, if the broker provides it.
    pub documentation: Option<String>,
    /// The value that applies if the topic, group or broker has no override, and its source. `None`
    /// for secrets and if the broker does not report it.
    pub inherited: Option<(String, ConfigSource)>,
}

impl From<DescribeConfigsResourceResult> for ConfigDescription {
    fn from(config: DescribeConfigsResourceResult) -> ConfigDescription {
        let known = config.synonyms.iter().filter_map(|synonym| {
            let value = synonym.value.as_deref()?;
            Some((value.to_owned(), ConfigSource::from_id(synonym.source)))
        });
        let mut inherited = known.filter(|(_, source)| !source.is_override());
        ConfigDescription {
            inherited: inherited.next(),
            documentation: config.documentation.as_deref().map(str::to_owned),
            entry: config.into(),
        }
    }
}

/// An incremental change to one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the named config to a value in Kafka's text format.
    Set(String, String),
    /// Deletes the override, restoring the default.
    Delete(String),
}

/// Apache Kafka does not keep the order of the request.
fn configs_of_each(
    connection: &Connection,
    targets: &[ConfigResource],
    response: DescribeConfigsResponse,
) -> Result<Vec<Vec<ConfigEntry>>> {
    let mut all: Vec<Vec<ConfigEntry>> = Vec::new();
    for target in targets {
        let name = target.name();
        let result = response.results.iter().find(|result| {
            result.resource_type == target.kind() && result.resource_name.as_str() == name
        });
        let result = result.ok_or_else(|| missing_from_response(connection, &name))?;
        let message = result.error_message.as_deref();
        match Error::check(
            format!("{SETTINGS_OF} {target}"),
            result.error_code,
            message,
        ) {
            Err(error) if !error.is_unknown_topic() => return Err(error),
            _ => all.push(
                result
                    .configs
                    .iter()
                    .cloned()
                    .map(ConfigEntry::from)
                    .collect(),
            ),
        }
    }
    Ok(all)
}

impl Admin {
    /// Returns the configs of a resource, sorted by name.
    ///
    /// # Errors
    /// Fails if the broker rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_configs(&self, target: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        let found = self.fetch_configs(target, false).await?;
        Ok(found.into_iter().map(ConfigEntry::from).collect())
    }

    /// Returns the configs of a resource with their documentation and inherited values, sorted by
    /// name.
    ///
    /// # Errors
    /// Fails if the broker rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn explain_configs(&self, target: &ConfigResource) -> Result<Vec<ConfigDescription>> {
        let found = self.fetch_configs(target, true).await?;
        Ok(found.into_iter().map(ConfigDescription::from).collect())
    }

    /// Returns the configs of each topic or group, in the order of `targets`. One request describes
    /// up to 500 of them. A topic that does not exist has no configs.
    ///
    /// # Errors
    /// Fails if the broker rejects the request for any of the resources.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_many_configs(
        &self,
        targets: &[ConfigResource],
    ) -> Result<Vec<Vec<ConfigEntry>>> {
        let mut all = Vec::new();
        for chunk in targets.chunks(RESOURCES_PER_REQUEST) {
            let resources = chunk.iter().map(ConfigResource::to_describe).collect();
            let request = DescribeConfigsRequest::default().with_resources(resources);
            let described =
                self.call_controller("describe the settings", &request, |connection, response| {
                    configs_of_each(connection, chunk, response)
                });
            all.extend(described.await?);
        }
        Ok(all)
    }

    async fn fetch_configs(
        &self,
        target: &ConfigResource,
        include_details: bool,
    ) -> Result<Vec<DescribeConfigsResourceResult>> {
        let resource = target.to_describe();
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_synonyms(include_details)
            .with_include_documentation(include_details);
        let mut retry = self.cluster.retry("describe the settings");
        loop {
            let attempt = async {
                let connection = self.broker_for(target).await?;
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                let result = response.results.into_iter().next();
                let result =
                    result.ok_or_else(|| missing_from_response(&connection, &target.name()))?;
                let message = result.error_message.as_deref();
                Error::check(
                    format!("{SETTINGS_OF} {target}"),
                    result.error_code,
                    message,
                )?;
                Ok(result.configs)
            };
            let error = match attempt.await {
                Ok(mut configs) => {
                    configs.cold_sort_by(|a, b| a.name.cmp(&b.name));
                    return Ok(configs);
                }
                Err(error) => error,
            };
            retry.pause(error).await?;
            self.refresh_metadata().await;
        }
    }

    /// Alters the configs of a resource atomically. The configs of a broker that is down are
    /// altered through the controller, which Tidelog allows.
    ///
    /// # Errors
    /// Fails if the broker rejects the request.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_configs(
        &self,
        target: &ConfigResource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<()> {
        let configs = changes.iter().map(|change| match change {
            ConfigChange::Set(name, value) => AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(0)
                .with_value(Some(text(value))),
            ConfigChange::Delete(name) => AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(1)
                .with_value(None),
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(target.kind())
            .with_resource_name(text(&target.name()))
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(validate_only);
        let mut retry = self.cluster.retry("alter the settings");
        let mut is_down = false;
        loop {
            let attempt = async {
                let connection = match is_down {
                    true => self.cluster.controller().await?,
                    false => self.broker_for(target).await?,
                };
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                let result = response.responses.first();
                let result =
                    result.ok_or_else(|| missing_from_response(&connection, &target.name()))?;
                let operation = format!("{ALTER_SETTINGS} {target}");
                Error::check(
                    operation,
                    result.error_code,
                    result.error_message.as_deref(),
                )
            };
            let Err(error) = attempt.await else {
                return Ok(());
            };
            let error = target.as_unknown(error);
            if matches!(error, Error::UnknownTopic { .. }) {
                return Err(error);
            }
            retry.pause(error).await?;
            self.refresh_metadata().await;
            if let ConfigResource::Broker(id) = target {
                is_down = !self.cluster.metadata().brokers.contains_key(id);
            }
        }
    }

    /// Lists every topic and broker, and the groups and metrics subscriptions that have configs
    /// set, sorted by type and name (KIP-1142).
    ///
    /// # Errors
    /// [`Error::Unsupported`] from brokers older than Apache Kafka 4.1.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_config_resources(&self) -> Result<Vec<ConfigResource>> {
        let request = ListConfigResourcesRequest::default();
        let mut retry = self.cluster.retry(LIST_CONFIG_RESOURCES);
        let response = loop {
            let attempt = async {
                let connection = self.cluster.any().await?;
                let version = connection.version::<ListConfigResourcesRequest>(i16::MAX)?;
                if version < FIRST_LIST_OF_ALL_KINDS {
                    return Err(Error::Unsupported {
                        address: connection.address().clone(),
                        api: ListConfigResourcesRequest::KEY,
                    });
                }
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                Error::check(LIST_CONFIG_RESOURCES, response.error_code, None)?;
                Ok(response)
            };
            match attempt.await {
                Ok(response) => break response,
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        };
        let found = response.config_resources.iter();
        let found =
            found.filter_map(|r| ConfigResource::from_wire(r.resource_type, &r.resource_name));
        let mut found: Vec<_> = found.collect();
        found.sort();
        Ok(found)
    }

    /// Returns a connection to the broker itself for broker configs, and to the controller
    /// otherwise.
    async fn broker_for(&self, target: &ConfigResource) -> Result<Connection> {
        match target {
            ConfigResource::Broker(id) | ConfigResource::BrokerLogger(id) => {
                self.cluster.broker(*id, Lane::Main).await
            }
            _ => self.cluster.controller().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::describe_configs_response::DescribeConfigsSynonym;

    fn explained(synonyms: &[(&str, i8)]) -> ConfigDescription {
        let synonyms = synonyms.iter().map(|(value, source)| {
            DescribeConfigsSynonym::default()
                .with_value(Some(text(value)))
                .with_source(*source)
        });
        let config = DescribeConfigsResourceResult::default()
            .with_value(Some(text("1")))
            .with_config_source(1)
            .with_documentation(Some(text("how long")))
            .with_synonyms(synonyms.collect());
        config.into()
    }

    #[test]
    fn the_inherited_value_is_the_first_synonym_that_is_not_an_override() {
        let set = explained(&[("1", 1), ("2", 4), ("3", 5)]);
        let broker = ("2".to_owned(), ConfigSource::StaticBroker);
        assert_eq!(set.inherited, Some(broker));
        assert_eq!(set.entry.source, ConfigSource::Topic);
        assert_eq!(set.documentation.as_deref(), Some("how long"));
        assert_eq!(explained(&[("1", 1)]).inherited, None);
    }
}
