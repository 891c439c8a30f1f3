//! The front ends that are off until they are configured, and their listeners.

use anyhow::{Result, ensure};
use clap::ValueEnum;
use tidelog_broker::config::{BrokerConfig, Service};

/// A front end, as `tidelog dev --enable` and its Cargo feature name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Optional {
    /// AMQP 0-9-1 and 1.0, Service Bus, Event Hubs, and RabbitMQ's management API
    Amqp,
    /// MQTT 3.1.1 and 5, also over WebSocket
    Mqtt,
    /// Google Pub/Sub, over gRPC and REST
    Pubsub,
    /// Redis Streams
    Redis,
    /// The schema registry
    Registry,
    /// The REST API, webhooks and Event Grid
    Rest,
    /// Amazon SQS and SNS
    Sqs,
    /// STOMP, also over WebSocket
    Stomp,
    /// Every front end of this build
    All,
}

/// A listener of a front end.
#[derive(Debug)]
pub struct Endpoint {
    pub front_end: Optional,
    pub service: Service,
    /// Its key in the output of `tidelog dev --temporary`.
    pub name: &'static str,
    pub usual_port: u16,
    /// How to connect. `{s}` is `s` with TLS, and `{login}` is a user name with a password.
    pub hint: &'static str,
}

/// The order determines the ports of `tidelog dev`, so new entries go last.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        front_end: Optional::Amqp,
        service: Service::Amqp,
        name: "amqp",
        usual_port: 5672,
        hint: "AMQP: amqp{s}://{login}@{address}/%2F",
    },
    Endpoint {
        front_end: Optional::Amqp,
        service: Service::AmqpManagement,
        name: "amqp-management",
        usual_port: 15672,
        hint: "  curl --user {login} http{s}://{address}/api/queues",
    },
    Endpoint {
        front_end: Optional::Sqs,
        service: Service::Sqs,
        name: "sqs",
        usual_port: 9324,
        hint: "SQS and SNS: AWS_ENDPOINT_URL=http{s}://{address}",
    },
    Endpoint {
        front_end: Optional::Mqtt,
        service: Service::Mqtt,
        name: "mqtt",
        usual_port: 1883,
        hint: "MQTT: mqtt{s}://{login}@{address}",
    },
    Endpoint {
        front_end: Optional::Mqtt,
        service: Service::MqttWebSocket,
        name: "mqtt-websocket",
        usual_port: 8083,
        hint: "  ws{s}://{address}/mqtt",
    },
    Endpoint {
        front_end: Optional::Stomp,
        service: Service::Stomp,
        name: "stomp",
        usual_port: 61613,
        hint: "STOMP: stomp{s}://{login}@{address}",
    },
    Endpoint {
        front_end: Optional::Stomp,
        service: Service::StompWebSocket,
        name: "stomp-websocket",
        usual_port: 15674,
        hint: "  ws{s}://{address}/ws",
    },
    Endpoint {
        front_end: Optional::Redis,
        service: Service::Redis,
        name: "redis",
        usual_port: 6379,
        hint: "Redis Streams: redis{s}://{login}@{address}",
    },
    Endpoint {
        front_end: Optional::Pubsub,
        service: Service::PubSub,
        name: "pubsub",
        usual_port: 8085,
        hint: "Pub/Sub: http{s}://{address}, or without TLS PUBSUB_EMULATOR_HOST={address}",
    },
];

/// The front ends on the HTTP port, and the settings that enable them.
const SWITCHES: [(Optional, &str); 2] = [
    (Optional::Registry, "schema.registry.enable"),
    (Optional::Rest, "rest.enable"),
];

impl Optional {
    /// The Cargo feature, and whether this build has it.
    fn feature(self) -> (&'static str, bool) {
        match self {
            Optional::Amqp => ("amqp", cfg!(feature = "amqp")),
            Optional::Mqtt => ("mqtt", cfg!(feature = "mqtt")),
            Optional::Pubsub => ("pubsub", cfg!(feature = "pubsub")),
            Optional::Redis => ("redis", cfg!(feature = "redis")),
            Optional::Registry => ("registry", cfg!(feature = "registry")),
            Optional::Rest => ("rest", cfg!(feature = "rest")),
            Optional::Sqs => ("sqs", cfg!(feature = "sqs")),
            Optional::Stomp => ("stomp", cfg!(feature = "stomp")),
            Optional::All => ("default", true),
        }
    }

    pub fn is_among(self, enabled: &[Optional]) -> bool {
        enabled.contains(&self) || (enabled.contains(&Optional::All) && self.feature().1)
    }
}

/// The settings that all brokers need for these front ends, as `NAME=VALUE`.
pub fn settings(enabled: &[Optional]) -> Vec<String> {
    // Templates that were written for a cloud often ask for encryption, TLS or regions, and
    // tests flush Redis.
    let lenient = [
        (Optional::Sqs, "sqs.encryption.attributes.ignore"),
        (Optional::Sqs, "sqs.tls.policies.ignore"),
        (Optional::Pubsub, "pubsub.storage.policies.ignore"),
        (Optional::Redis, "redis.flush.enable"),
    ];
    let on = SWITCHES
        .iter()
        .chain(&lenient)
        .filter(|(name, _)| name.is_among(enabled));
    on.map(|(_, setting)| format!("{setting}=true")).collect()
}

/// Rejects settings that enable a front end which this build lacks.
pub fn check(config: &BrokerConfig) -> Result<()> {
    #[cfg(any(feature = "pubsub", feature = "rest", feature = "sqs"))]
    super::push::sender(config)?;
    #[cfg(feature = "link")]
    super::link::sources(config)?;
    ensure!(
        cfg!(feature = "link") || config.link_sources().is_empty(),
        "link.source.* is set, but this build lacks cluster linking: build with the feature `link`"
    );
    #[cfg(feature = "mqtt")]
    super::mqtt::routes(config)?;
    #[cfg(feature = "pubsub")]
    super::pubsub::settings(config)?;
    #[cfg(feature = "sqs")]
    super::sqs::settings(config)?;
    let values = [
        config.fixed.schema_registry_enable,
        config.fixed.rest_enable,
    ];
    let listeners = ENDPOINTS.iter().map(|endpoint| {
        let listeners = config.listeners_of(endpoint.service);
        let is_on = listeners.is_ok_and(|all| !all.is_empty());
        ((endpoint.front_end, endpoint.service.setting()), is_on)
    });
    for ((front_end, setting), is_on) in SWITCHES.into_iter().zip(values).chain(listeners) {
        let (feature, is_built) = front_end.feature();
        ensure!(
            is_built || !is_on,
            "{setting} is set, but this build lacks that front end: build with the feature \
             `{feature}`"
        );
    }
    Ok(())
}
