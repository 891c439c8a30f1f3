//! Serves MQTT.

use anyhow::{Result, anyhow};
use std::sync::Arc;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::{BrokerConfig, Service};
use tidelog_mqtt::{Routes, Server, Settings};

pub fn routes(config: &BrokerConfig) -> Result<Routes> {
    config
        .fixed
        .mqtt_routes
        .parse()
        .map_err(|reason| anyhow!("mqtt.routes: {reason}"))
}

pub fn serve(running: &mut RunningBroker) {
    let config = &running.broker.cluster.config;
    let routes = routes(config).expect("the settings were checked before the start");
    let settings = Settings {
        session_expiry_seconds_max: config.fixed.mqtt_session_expiry_max_seconds as u32,
        has_client_id_acls: config.fixed.mqtt_client_id_acls,
        packet_bytes_max: config.fixed.mqtt_packet_max_bytes,
        subscriptions_max: config.fixed.mqtt_subscriptions_max,
    };
    let server = Server::new(Arc::new(running.messaging.clone()), routes, settings);
    let tasks = &running.broker.cluster.tasks;
    tasks.periodic("mqtt-sessions", &server, tidelog_mqtt::reap_sessions);
    if config.fixed.mqtt_listeners.is_empty() && config.fixed.mqtt_websocket_listeners.is_empty() {
        return;
    }
    tasks.periodic("mqtt-maintenance", &server, Server::maintain);
    let (adapters, other) = (&mut running.adapters, server.clone());
    adapters.serve(Service::Mqtt, move |accepted| {
        tidelog_mqtt::serve(server.clone(), accepted)
    });
    adapters.serve(Service::MqttWebSocket, move |accepted| {
        tidelog_mqtt::serve_websocket(other.clone(), accepted)
    });
}
