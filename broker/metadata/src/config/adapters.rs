//! The listeners of protocol adapters.
//!
//! Their names have the same meaning as those in `listeners`. Listeners of one name have the same
//! security protocol and settings, and share their connection limits.

use super::addresses::{ClientListener, LISTENERS};
use super::{Address, BrokerConfig, endpoint};

/// What a listener serves, other than Kafka's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Amqp,
    /// RabbitMQ's management HTTP API.
    AmqpManagement,
    Mqtt,
    MqttWebSocket,
    /// Google Pub/Sub, over gRPC and REST.
    PubSub,
    /// Redis Streams.
    Redis,
    /// Amazon SQS and SNS.
    Sqs,
    Stomp,
    StompWebSocket,
}

impl Service {
    pub const ALL: [Service; 9] = [
        Service::Amqp,
        Service::AmqpManagement,
        Service::Mqtt,
        Service::MqttWebSocket,
        Service::PubSub,
        Service::Redis,
        Service::Sqs,
        Service::Stomp,
        Service::StompWebSocket,
    ];

    /// The setting with its addresses.
    pub fn setting(self) -> &'static str {
        match self {
            Service::Amqp => "amqp.listeners",
            Service::AmqpManagement => "amqp.management.listeners",
            Service::Mqtt => "mqtt.listeners",
            Service::MqttWebSocket => "mqtt.websocket.listeners",
            Service::PubSub => "pubsub.listeners",
            Service::Redis => "redis.listeners",
            Service::Sqs => "sqs.listeners",
            Service::Stomp => "stomp.listeners",
            Service::StompWebSocket => "stomp.websocket.listeners",
        }
    }
}

impl BrokerConfig {
    /// The listeners of a service, in configured order.
    ///
    /// # Errors
    /// Returns the invalid setting, and the reason.
    pub fn listeners_of(
        &self,
        service: Service,
    ) -> Result<Vec<ClientListener>, (&'static str, String)> {
        let text = match service {
            Service::Amqp => &self.fixed.amqp_listeners,
            Service::AmqpManagement => &self.fixed.amqp_management_listeners,
            Service::Mqtt => &self.fixed.mqtt_listeners,
            Service::MqttWebSocket => &self.fixed.mqtt_websocket_listeners,
            Service::PubSub => &self.fixed.pubsub_listeners,
            Service::Redis => &self.fixed.redis_listeners,
            Service::Sqs => &self.fixed.sqs_listeners,
            Service::Stomp => &self.fixed.stomp_listeners,
            Service::StompWebSocket => &self.fixed.stomp_websocket_listeners,
        };
        if text.is_empty() {
            return Ok(Vec::new());
        }
        let endpoints = endpoint::listeners(text).map_err(|reason| (service.setting(), reason))?;
        let protocols = self.protocols(&endpoints, service.setting())?;
        let listeners = endpoints.into_iter().zip(protocols);
        let listeners = listeners.map(|(endpoint, protocol)| ClientListener {
            name: endpoint.listener,
            protocol,
            advertised: endpoint.address.clone(),
            address: endpoint.address,
        });
        Ok(listeners.collect())
    }

    /// The valid listeners of all protocols, each with the setting that has its address.
    pub fn listeners_by_setting(&self) -> Vec<(&'static str, ClientListener)> {
        let of_services = Service::ALL.map(|it| (it.setting(), self.listeners_of(it)));
        let all = std::iter::once((LISTENERS, self.client_listeners())).chain(of_services);
        all.flat_map(|(setting, all)| all.into_iter().flatten().map(move |one| (setting, one)))
            .collect()
    }

    /// The valid listeners of all protocols. A name may repeat.
    pub fn all_listeners(&self) -> Vec<ClientListener> {
        let all = self.listeners_by_setting().into_iter();
        all.map(|(_, listener)| listener).collect()
    }

    /// Whether a setting has this address without a listener name before it.
    pub fn is_unnamed(&self, setting: &str, address: &Address) -> bool {
        let written = match setting {
            LISTENERS => &self.written_listeners,
            _ => self.configured(setting).unwrap_or_default(),
        };
        let mut unnamed = written.split(',').filter(|part| !part.contains("://"));
        unnamed.any(|part| Address::parse_listener(part.trim()).is_ok_and(|it| it == *address))
    }
}

/// # Errors
/// Returns the first invalid setting, and the reason.
pub fn check(config: &BrokerConfig) -> Result<(), (&'static str, String)> {
    let mut services = Service::ALL.into_iter();
    services.try_for_each(|service| config.listeners_of(service).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<BrokerConfig, String> {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        BrokerConfig::load(None, std::iter::empty(), &set).map_err(|e| e.to_string())
    }

    #[test]
    fn adapters_listen_only_where_they_are_configured() {
        assert_eq!(load(&[]).expect("valid").all_listeners().len(), 1);
        let config = load(&[
            "amqp.listeners=127.0.0.1:5672,SASL_PLAINTEXT://:5673",
            "listener.name.sasl_plaintext.max.connections=7",
        ]);
        let listeners = config.expect("valid").listeners_of(Service::Amqp);
        let listeners = listeners.expect("valid").into_iter();
        let found: Vec<_> = listeners
            .map(|l| (l.address.port, l.protocol.has_sasl))
            .collect();
        assert_eq!(found, [(5672, false), (5673, true)]);
    }

    #[test]
    fn invalid_listeners_are_rejected() {
        for (set, expected) in [
            ("amqp.listeners=host", "missing port"),
            (
                "amqp.listeners=OUT://:1",
                "no entry for OUT from amqp.listeners",
            ),
            ("amqp.management.listeners=SSL://:1", "ssl.keystore"),
        ] {
            let error = load(&[set]).expect_err(set);
            assert!(error.contains(expected), "{error}");
        }
    }
}
