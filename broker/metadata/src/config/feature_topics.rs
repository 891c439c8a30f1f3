//! The topics that enabled features create on first use.

use super::BrokerConfig;
use tidelog_values::mqtt_routes;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    Mqtt,
    SchemaRegistry,
}

impl Feature {
    /// Returns the setting that reserves the feature's topics.
    pub fn setting(self) -> &'static str {
        match self {
            Feature::Mqtt => "mqtt.routes",
            Feature::SchemaRegistry => "schema.registry.enable",
        }
    }
}

/// The names that a broker's settings reserve, whether or not their topics exist.
#[derive(Debug, Default)]
pub struct FeatureTopics(pub Vec<(String, Feature)>);

impl FeatureTopics {
    pub fn of(config: &BrokerConfig) -> FeatureTopics {
        let fixed = &config.fixed;
        let has_mqtt =
            !fixed.mqtt_listeners.is_empty() || !fixed.mqtt_websocket_listeners.is_empty();
        let targets = mqtt_routes::targets(&fixed.mqtt_routes).filter(|_| has_mqtt);
        let mut all = Vec::from_iter(targets.map(|it| (it.topic.to_owned(), Feature::Mqtt)));
        all.extend(
            fixed
                .schema_registry_enable
                .then(|| ("_schemas".to_owned(), Feature::SchemaRegistry)),
        );
        FeatureTopics(all)
    }

    /// Returns the reserved topic that has this name or collides with it. Two topics cannot differ
    /// only in periods and underscores.
    pub fn find(&self, name: &str) -> Option<&(String, Feature)> {
        let unified = |byte| if byte == b'.' { b'_' } else { byte };
        self.0
            .iter()
            .find(|(topic, _)| topic.bytes().map(unified).eq(name.bytes().map(unified)))
    }
}
