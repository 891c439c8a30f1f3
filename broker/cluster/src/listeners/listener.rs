//! The settings shared by all connections of a listener.

use super::authentication::SaslListener;
use super::tls::Tls;
use crate::start_error::StartError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::config::{BrokerConfig, ClientListener, Endpoint, Service};
use tidelog_net::Network;
use tidelog_replication::tasks::Tasks;

/// A named client listener.
#[derive(Debug)]
pub struct Listener {
    /// In upper case. Clients of this listener receive the addresses of the listeners with the same
    /// name.
    pub name: String,
    /// A connection that is idle for this long is closed.
    pub idle_max: Duration,
    /// The limit on concurrent connections, in addition to the broker-wide limits.
    pub connections_max: usize,
    /// Set if the listener requires SASL authentication.
    pub sasl: Option<Arc<SaslListener>>,
}

/// A listener with its bound socket.
pub struct Bound {
    pub listener: Arc<Listener>,
    /// Set if the listener requires TLS.
    pub tls: Option<Arc<Tls>>,
    /// Set if the listener does not require TLS, but accepts it from a client that begins a handshake.
    pub optional_tls: Option<Arc<Tls>>,
    /// The application protocols that TLS negotiates.
    pub protocols: &'static [&'static str],
    pub socket: tidelog_net::Listener,
}

impl Listener {
    pub fn of(config: &BrokerConfig, name: &str) -> Listener {
        let idle = config.listener_override_int(name, "connections.max.idle.ms");
        let idle_ms = idle.map_or(config.fixed.connections_max_idle_ms, |ms| {
            ms.try_into().ok()
        });
        let connections = config.listener_override_int(name, "max.connections");
        let connections = connections.and_then(|count| usize::try_from(count).ok());
        Listener {
            name: name.to_owned(),
            idle_max: idle_ms.map_or(Duration::MAX, Duration::from_millis),
            connections_max: connections.unwrap_or(usize::MAX),
            sasl: None,
        }
    }
}

/// Binds all client listeners. Returns them with their advertised endpoints, in the same order.
///
/// # Errors
/// Fails if a port is in use or the settings are invalid.
pub async fn bind(
    network: &Network,
    tasks: &Tasks,
    config: &BrokerConfig,
) -> Result<(Vec<Bound>, Vec<Endpoint>), StartError> {
    let (mut bound, mut endpoints) = (Vec::new(), Vec::new());
    let listeners = config.client_listeners();
    for listener in listeners.map_err(|(_, reason)| StartError::InvalidConfig(reason))? {
        let one = bind_one(network, tasks, config, ("listeners", &listener), None).await?;
        endpoints.push(advertised_endpoint(config, &listener, one.socket.port()));
        bound.push(one);
    }
    for name in config.kafka_inter_broker_settings() {
        tracing::info!(
            "{name} has no effect: brokers communicate over peer.listener, which is {}",
            config.fixed.peer_listener
        );
    }
    Ok((bound, endpoints))
}

/// Binds the listeners of adapters. Listeners of one name share their TLS and SASL state, also with
/// one of `kafka`.
///
/// # Errors
/// Fails if a port is in use or the settings are invalid.
pub async fn bind_adapters(
    network: &Network,
    tasks: &Tasks,
    config: &BrokerConfig,
    kafka: &[Bound],
) -> Result<Vec<(Service, Bound)>, StartError> {
    let mut bound: Vec<(Service, Bound)> = Vec::new();
    for service in Service::ALL {
        let listeners = config.listeners_of(service);
        for listener in listeners.map_err(|(_, reason)| StartError::InvalidConfig(reason))? {
            let is_namesake = |other: &&Bound| other.listener.name == listener.name;
            let earlier = bound.iter().map(|(_, bound)| bound).find(is_namesake);
            let namesake = kafka.iter().find(is_namesake).or(earlier);
            let mut one = bind_one(
                network,
                tasks,
                config,
                (service.setting(), &listener),
                namesake,
            )
            .await?;
            if service == Service::PubSub {
                one.protocols = &["h2", "http/1.1"];
            }
            if service == Service::Amqp
                && config.fixed.amqp_tls_detection_enable
                && one.tls.is_none()
            {
                one.optional_tls =
                    Some(match earlier.and_then(|other| other.optional_tls.clone()) {
                        Some(shared) => shared,
                        None => Arc::new(
                            Tls::of(config, &listener.name)
                                .map_err(|error| StartError::InvalidConfig(error.to_string()))?,
                        ),
                    });
            }
            bound.push((service, one));
        }
    }
    Ok(bound)
}

async fn bind_one(
    network: &Network,
    tasks: &Tasks,
    config: &BrokerConfig,
    (setting, listener): (&'static str, &ClientListener),
    namesake: Option<&Bound>,
) -> Result<Bound, StartError> {
    let name = &listener.name;
    let (shared, tls) = match namesake {
        Some(other) => (other.listener.clone(), other.tls.clone()),
        None => {
            let tls = listener.protocol.has_tls.then(|| Tls::of(config, name));
            let tls = tls.transpose();
            let tls = tls.map_err(|error| StartError::InvalidConfig(error.to_string()))?;
            let sasl = listener
                .protocol
                .has_sasl
                .then(|| SaslListener::of(config, name, tasks));
            let sasl = sasl.transpose();
            let sasl = sasl.map_err(|error| StartError::InvalidConfig(error.to_string()))?;
            let shared = Listener {
                sasl: sasl.map(Arc::new),
                ..Listener::of(config, name)
            };
            (Arc::new(shared), tls.map(Arc::new))
        }
    };
    let address = listener.address.to_string();
    let send_bytes = config.fixed.socket_send_buffer_bytes.try_into().ok();
    let receive_bytes = config.fixed.socket_receive_buffer_bytes.try_into().ok();
    let socket = network.bind(&address).await.and_then(|socket| {
        socket
            .set_buffer_sizes(send_bytes, receive_bytes)
            .map(|()| socket)
    });
    let socket = socket.map_err(|cause| StartError::Listen {
        setting,
        address,
        cause,
    })?;
    if config.is_unsecured(listener) {
        tracing::warn!(
            "listener {name} ({}) gives unauthenticated clients full access: restrict it \
             to a trusted network, or require authentication with SASL_SSL",
            listener.address
        );
    }
    Ok(Bound {
        listener: shared,
        tls,
        optional_tls: None,
        protocols: &[],
        socket,
    })
}

/// Returns a listener's advertised endpoint. `port` is the port that it is bound to.
fn advertised_endpoint(
    config: &BrokerConfig,
    listener: &ClientListener,
    port: Option<u16>,
) -> Endpoint {
    let mut address = listener.advertised.clone();
    if address.port == 0 {
        address.port = port.unwrap_or(0);
    }
    if config.advertises_loopback_by_default(listener) {
        tracing::warn!(
            "the advertised address {address} reaches this broker only from its own machine: \
             set advertised.listeners to a HOST:PORT that all clients can reach"
        );
    }
    Endpoint {
        listener: listener.name.clone(),
        address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(set: &[&str]) -> BrokerConfig {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        BrokerConfig::load(None, std::iter::empty(), &set).expect("valid")
    }

    #[test]
    fn listener_settings_override_broker_settings() {
        let config = config(&[
            "listeners=IN://:1,OUT://:2",
            "listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT",
            "connections.max.idle.ms=5000",
            "listener.name.out.connections.max.idle.ms=-1",
            "listener.name.in.max.connections=7",
        ]);
        let of = |name| {
            let Listener {
                idle_max,
                connections_max,
                ..
            } = Listener::of(&config, name);
            (idle_max, connections_max)
        };
        assert_eq!(of("IN"), (Duration::from_secs(5), 7));
        assert_eq!(of("OUT"), (Duration::MAX, usize::MAX));
    }

    #[tokio::test]
    async fn bound_ports_are_advertised() {
        let config = config(&[
            "listeners=IN://127.0.0.1:0,OUT://127.0.0.1:0",
            "listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT",
            "advertised.listeners=OUT://kafka.example:0",
        ]);
        let (bound, endpoints) = bind(&Network::System, &Tasks::default(), &config)
            .await
            .expect("free ports");
        let ports = bound.iter().map(|b| b.socket.port().expect("a port"));
        let ports: Vec<u16> = ports.collect();
        let shown: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
        assert_eq!(
            shown,
            [
                format!("IN://127.0.0.1:{}", ports[0]),
                format!("OUT://kafka.example:{}", ports[1]),
            ]
        );
        assert!(!ports.contains(&0) && ports[0] != ports[1]);
    }
}
