//! The addresses that this broker binds and advertises to clients and other brokers.

use super::endpoint::{self, Endpoint, PLAINTEXT};
use super::{Address, BrokerConfig, Source};
use tidelog_replication::{BrokerId, PeerAddress};

pub(super) const SEEDS: &str = "seed.brokers";
pub(super) const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";

/// The security protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol's name in Kafka.
    pub name: &'static str,
    /// Whether connections use TLS.
    pub has_tls: bool,
    /// Whether clients must authenticate with SASL before any other request.
    pub has_sasl: bool,
}

const KNOWN_PROTOCOLS: [Protocol; 4] = [
    protocol(PLAINTEXT, false, false),
    protocol("SSL", true, false),
    protocol("SASL_PLAINTEXT", false, true),
    protocol("SASL_SSL", true, true),
];

const fn protocol(name: &'static str, has_tls: bool, has_sasl: bool) -> Protocol {
    Protocol {
        name,
        has_tls,
        has_sasl,
    }
}

/// The name of an invalid setting, and the reason.
type InvalidSetting = (&'static str, String);

/// A listener for client connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    /// The listener name, in upper case.
    pub name: String,
    pub protocol: Protocol,
    /// The bind address.
    pub address: Address,
    /// The address advertised to clients of this listener. Port 0 stands for the port that the
    /// listener was bound to.
    pub advertised: Address,
}

impl BrokerConfig {
    /// The peer addresses of the cluster's seed brokers.
    pub fn seeds(&self) -> Vec<PeerAddress> {
        parse_seeds(&self.fixed.seed_brokers).unwrap_or_default()
    }

    /// The client listeners, in configured order. If no address is advertised and a listener binds
    /// all interfaces, it advertises the host that other brokers use.
    ///
    /// # Errors
    /// Returns the setting that conflicts with the others, and the reason.
    pub fn client_listeners(&self) -> Result<Vec<ClientListener>, (&'static str, String)> {
        let listeners = endpoint::listeners(&self.fixed.listeners).map_err(|e| (LISTENERS, e))?;
        check_distinct(&listeners).map_err(|reason| (LISTENERS, reason))?;
        let protocols = self.protocols(&listeners, LISTENERS)?;
        let advertised = endpoint::advertised(&self.fixed.advertised_listeners);
        let advertised = advertised.map_err(|reason| (ADVERTISED, reason))?;
        check_advertised(&advertised, &listeners).map_err(|reason| (ADVERTISED, reason))?;
        let advertised_address = |listener: &Endpoint| {
            let configured = advertised.iter().find(|a| a.listener == listener.listener);
            if let Some(configured) = configured {
                return Ok(configured.address.clone());
            }
            if !listener.address.is_unspecified() {
                return Ok(listener.address.clone());
            }
            if !advertised.is_empty() {
                return Err((
                    ADVERTISED,
                    format!(
                        "listener {} binds all interfaces and needs an advertised address: add \
                         {}",
                        listener.listener,
                        with_host_placeholder(listener)
                    ),
                ));
            }
            let host = self.own_host().ok_or_else(|| {
                let all: Vec<_> = listeners.iter().map(with_host_placeholder).collect();
                let reason = format!(
                    "cannot determine which address to advertise to clients and other brokers: \
                     set {ADVERTISED} to {}",
                    endpoint::format_list(&all)
                );
                (LISTENERS, reason)
            })?;
            let port = listener.address.port;
            Ok(Address { host, port })
        };
        let to_client_listener = |(listener, protocol): (&Endpoint, Protocol)| {
            Ok(ClientListener {
                name: listener.listener.clone(),
                protocol,
                address: listener.address.clone(),
                advertised: advertised_address(listener)?,
            })
        };
        listeners
            .iter()
            .zip(protocols)
            .map(to_client_listener)
            .collect()
    }

    /// The host by which other brokers reach this machine, or `None` if this broker joins a cluster
    /// without configuring one.
    fn own_host(&self) -> Option<String> {
        let seeds = self.seeds();
        let own = seeds.iter().find(|seed| seed.broker == self.broker_id());
        let own = own.and_then(|seed| seed.address.parse::<Address>().ok());
        let peer = self.peer_listener();
        let known = own.into_iter().chain(peer).find(|a| !a.is_unspecified());
        let alone = || seeds.is_empty().then(|| "127.0.0.1".to_owned());
        known.map(|address| address.host).or_else(alone)
    }

    /// Whether the listener accepts remote clients but by default advertises a loopback address
    /// that they cannot use.
    pub fn advertises_loopback_by_default(&self, listener: &ClientListener) -> bool {
        listener.address.is_unspecified()
            && listener.advertised.is_loopback()
            && self.source(ADVERTISED) == &Source::Default
    }

    /// The address that other brokers connect to.
    pub fn peer_address(&self) -> String {
        let seeds = self.seeds();
        if let Some(seed) = seeds.into_iter().find(|s| s.broker == self.broker_id()) {
            return seed.address;
        }
        let first = self
            .client_listeners()
            .ok()
            .and_then(|all| all.into_iter().next());
        match (self.peer_listener(), first) {
            (Some(listener), Some(first)) if listener.is_unspecified() => Address {
                host: first.advertised.host,
                ..listener
            }
            .to_string(),
            _ => self.fixed.peer_listener.clone(),
        }
    }

    /// Whether other machines can join this broker, although it would form a cluster of its own on an
    /// empty data directory, and its configuration does not say so.
    pub fn lacks_seeds(&self) -> bool {
        self.seeds().is_empty()
            && self.peer_listener().is_some_and(|it| !it.is_loopback())
            && self.configured("cluster.formation.enable").is_none()
    }

    fn peer_listener(&self) -> Option<Address> {
        self.fixed.peer_listener.parse().ok()
    }

    /// The Kafka settings for inter-broker communication that are explicitly set.
    pub fn kafka_inter_broker_settings(&self) -> impl Iterator<Item = &'static str> {
        let is_set = |name: &&str| self.source(name) != &Source::Default;
        ["inter.broker.listener.name"].into_iter().filter(is_set)
    }

    /// The security protocol of each listener, in order.
    pub(super) fn protocols(
        &self,
        listeners: &[Endpoint],
        setting: &str,
    ) -> Result<Vec<Protocol>, InvalidSetting> {
        let protocols = parse_protocols(&self.fixed.listener_security_protocol_map)
            .map_err(|e| (PROTOCOLS, e))?;
        let find = |listener: &str| {
            let found = protocols.iter().find(|(name, _)| name == listener);
            found.map(|(_, protocol)| *protocol)
        };
        let remedy = || {
            let all = listeners.iter().map(|l| {
                let protocol = find(&l.listener).map_or(PLAINTEXT, |protocol| protocol.name);
                format!("{}:{protocol}", l.listener)
            });
            all.collect::<Vec<_>>().join(",")
        };
        let protocol = |Endpoint { listener, .. }: &Endpoint| {
            let missing = || format!("no entry for {listener} from {setting}: write {}", remedy());
            find(listener).ok_or_else(|| (PROTOCOLS, missing()))
        };
        listeners.iter().map(protocol).collect()
    }
}

/// The listener with a `HOST` placeholder, for error messages.
fn with_host_placeholder(listener: &Endpoint) -> Endpoint {
    Endpoint {
        listener: listener.listener.clone(),
        address: Address {
            host: "HOST".to_owned(),
            port: listener.address.port,
        },
    }
}

fn check_distinct(listeners: &[Endpoint]) -> Result<(), String> {
    for (index, one) in listeners.iter().enumerate() {
        for other in &listeners[..index] {
            if one.listener == other.listener {
                return Err(format!(
                    "{} and {} are both named {}: give each listener a unique name, as in \
                     INTERNAL://{}, and add all names to {PROTOCOLS}",
                    other.address, one.address, one.listener, one.address
                ));
            }
            let port = one.address.port;
            // As in Kafka, one listener may be for IPv4 and another for IPv6.
            let is_same = port == other.address.port && is_ipv6(one) == is_ipv6(other);
            if port != 0 && is_same {
                return Err(format!(
                    "{} and {} both have port {port}: give each listener a unique port",
                    other.listener, one.listener
                ));
            }
        }
    }
    Ok(())
}

fn is_ipv6(listener: &Endpoint) -> bool {
    listener.address.host.contains(':')
}

fn check_advertised(advertised: &[Endpoint], listeners: &[Endpoint]) -> Result<(), String> {
    let names = listeners.iter().map(|l| l.listener.as_str());
    for (index, Endpoint { listener, address }) in advertised.iter().enumerate() {
        if advertised[..index].iter().any(|a| a.listener == *listener) {
            return Err(format!(
                "{listener} is listed twice: a listener advertises only one address"
            ));
        }
        if !names.clone().any(|name| name == listener) {
            let names: Vec<&str> = names.collect();
            return Err(format!(
                "unknown listener {listener}: {LISTENERS} defines {}; use {}://{address}",
                names.join(", "),
                names[0]
            ));
        }
    }
    Ok(())
}

/// Parses pairs of listener name (in upper case) and security protocol.
fn parse_protocols(text: &str) -> Result<Vec<(String, Protocol)>, String> {
    let mut all: Vec<(String, Protocol)> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let (name, protocol) = part
            .split_once(':')
            .ok_or_else(|| format!("\"{part}\" is not NAME:PROTOCOL: write {part}:{PLAINTEXT}"))?;
        let (name, protocol) = (name.trim().to_uppercase(), protocol.trim().to_uppercase());
        let known = KNOWN_PROTOCOLS.iter().find(|known| known.name == protocol);
        let Some(protocol) = known else {
            let names = KNOWN_PROTOCOLS.map(|known| known.name).join(", ");
            return Err(format!(
                "\"{part}\" has an unknown security protocol; valid protocols are {names}"
            ));
        };
        if all.iter().any(|(known, _)| *known == name) {
            return Err(format!("{name} is listed twice"));
        }
        all.push((name, *protocol));
    }
    Ok(all)
}

/// Checks that the addresses, each valid in itself, are consistent with each other.
///
/// # Errors
/// Returns the invalid setting and the reason.
pub fn check(config: &BrokerConfig) -> Result<(), InvalidSetting> {
    let seeds = parse_seeds(&config.fixed.seed_brokers).map_err(|reason| (SEEDS, reason))?;
    let listeners = config.client_listeners()?;
    let own = seeds.iter().find(|s| s.broker == config.broker_id());
    let own = own.and_then(|seed| seed.address.parse::<Address>().ok());
    let peer = Address::parse_listener(&config.fixed.peer_listener).map_or(0, |a| a.port);
    let is_client_address = |own: &Address| {
        listeners.iter().any(|listener| {
            let port = listener.address.port;
            *own == listener.advertised || (own.port == port && port != peer)
        })
    };
    if let Some(own) = own.filter(|own| own.port != 0 && is_client_address(own)) {
        let clients = own.to_string();
        let corrected = Address { port: peer, ..own };
        let reason = format!(
            "{clients} is the client address of broker {}: write {corrected}, the port of its \
             peer.listener",
            config.broker_id()
        );
        return Err((SEEDS, reason));
    }
    Ok(())
}

fn parse_seeds(text: &str) -> Result<Vec<PeerAddress>, String> {
    let mut seeds: Vec<PeerAddress> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let invalid = |reason: &str| format!("\"{part}\" is not ID@HOST:PORT: {reason}");
        let (id, address) = part.split_once('@').ok_or_else(|| invalid("missing @"))?;
        let id = id.parse().ok().filter(|id| *id >= 0);
        let broker = BrokerId(id.ok_or_else(|| invalid("the id must be a non-negative number"))?);
        let address: Address = address
            .parse()
            .map_err(|e: tidelog_values::address::AddressError| invalid(&e.to_string()))?;
        if seeds.iter().any(|s| s.broker == broker) {
            return Err(format!("broker {broker} is listed twice"));
        }
        seeds.push(PeerAddress {
            broker,
            address: address.to_string(),
        });
    }
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<BrokerConfig, String> {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        BrokerConfig::load(None, std::iter::empty(), &set).map_err(|e| e.to_string())
    }

    #[test]
    fn advertised_and_peer_addresses_are_derived() {
        const SEEDS: &str = "seed.brokers=1@10.0.0.1:9192,2@[fd00::2]:9192";
        // (settings, address advertised to clients, address for other brokers)
        let cases: [(&[&str], &str, &str); 9] = [
            (&[], "127.0.0.1:9092", "127.0.0.1:9192"),
            (
                &["listeners=0.0.0.0:9092"],
                "127.0.0.1:9092",
                "127.0.0.1:9192",
            ),
            (
                &["listeners=PLAINTEXT://:7"],
                "127.0.0.1:7",
                "127.0.0.1:9192",
            ),
            (
                &["listeners=PLAINTEXT://10.0.0.9:7"],
                "10.0.0.9:7",
                "127.0.0.1:9192",
            ),
            (
                &[
                    "listeners=:9092",
                    "advertised.listeners=PLAINTEXT://kafka.example.com:19092",
                ],
                "kafka.example.com:19092",
                "127.0.0.1:9192",
            ),
            (
                &["listeners=[::]:9092", SEEDS],
                "10.0.0.1:9092",
                "10.0.0.1:9192",
            ),
            (
                &["listeners=[::]:9092", SEEDS, "broker.id=2"],
                "[fd00::2]:9092",
                "[fd00::2]:9192",
            ),
            // A broker that joins the cluster.
            (
                &[
                    "listeners=:9092",
                    SEEDS,
                    "broker.id=3",
                    "peer.listener=10.0.0.3:9192",
                ],
                "10.0.0.3:9092",
                "10.0.0.3:9192",
            ),
            (
                &[
                    "listeners=[fd00::3]:9092",
                    SEEDS,
                    "broker.id=3",
                    "peer.listener=:9192",
                ],
                "[fd00::3]:9092",
                "[fd00::3]:9192",
            ),
        ];
        for (set, clients, brokers) in cases {
            let config = load(set).expect("valid");
            let listeners = config.client_listeners().expect("addresses");
            let advertised_address = listeners[0].advertised.to_string();
            assert_eq!(
                (&*advertised_address, &*config.peer_address()),
                (clients, brokers),
                "{set:?}"
            );
            let misleads = set.len() == 1 && advertised_address.starts_with("127.0.0.1");
            let found = config.advertises_loopback_by_default(&listeners[0]);
            assert_eq!(found, misleads, "{set:?}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_setting_and_a_remedy() {
        let cases: [(&[&str], [&str; 2]); 9] = [
            (
                &["advertised.listeners=myhost"],
                ["advertised.listeners = \"myhost\"", "\"myhost:PORT\""],
            ),
            (
                &["advertised.listeners=PLAINTEXT://0.0.0.0:9092"],
                ["advertised.listeners = ", "\"HOST:9092\""],
            ),
            (
                &["advertised.listeners=[::]:9092"],
                ["advertised.listeners = ", "\"HOST:9092\""],
            ),
            (
                &["listeners=PLAINTEXT://:9092,SASL_SSL://:9093"],
                ["ssl.keystore.location = ", "SASL_SSL uses TLS"],
            ),
            (
                &["http.listener=9292"],
                ["http.listener = \"9292\"", "\"HOST:9292\""],
            ),
            (
                &["seed.brokers=1@h:1,1@h:2"],
                ["seed.brokers = ", "listed twice"],
            ),
            (
                &["seed.brokers=1@h,2@h:2"],
                ["seed.brokers = ", "\"h:PORT\""],
            ),
            (
                &["seed.brokers=1@10.0.0.1:9092", "listeners=0.0.0.0:9092"],
                ["seed.brokers = ", "write 10.0.0.1:9192, the port"],
            ),
            (
                &[
                    "seed.brokers=1@10.0.0.1:9092",
                    "listeners=0.0.0.0:9092",
                    "advertised.listeners=kafka.example:9092",
                ],
                ["seed.brokers = ", "peer.listener"],
            ),
        ];
        for (set, parts) in cases {
            let error = load(set).expect_err("rejected");
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        }
        let joins = [
            "broker.id=3",
            "seed.brokers=1@h:1",
            "listeners=:9092",
            "peer.listener=:9192",
        ];
        let error = load(&joins).expect_err("rejected");
        assert!(
            error.contains("set advertised.listeners to HOST:9092"),
            "{error}"
        );
    }

    const MAP: &str = "listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT";
    const BOTH: &str = "listeners=IN://:9092,OUT://:9093";

    #[test]
    fn each_listener_has_an_advertised_address() {
        let cases: [(&[&str], &str); 5] = [
            (&[BOTH, MAP], "IN 127.0.0.1:9092, OUT 127.0.0.1:9093"),
            (
                &[
                    "listeners=in://10.0.0.1:9092,OUT://:9093",
                    MAP,
                    "advertised.listeners=out://h:7",
                ],
                "IN 10.0.0.1:9092, OUT h:7",
            ),
            (
                &[BOTH, MAP, "advertised.listeners=OUT://h:1,IN://h:1"],
                "IN h:1, OUT h:1",
            ),
            (
                &["listeners=IN://10.0.0.1:0,OUT://10.0.0.1:0", MAP],
                "IN 10.0.0.1:0, OUT 10.0.0.1:0",
            ),
            (
                &["listeners=IN://0.0.0.0:9092,OUT://[fd00::1]:9092", MAP],
                "IN 127.0.0.1:9092, OUT [fd00::1]:9092",
            ),
        ];
        for (set, expected) in cases {
            let listeners = load(set).expect("valid").client_listeners();
            let listeners = listeners.expect("addresses").into_iter();
            let advertised_address = listeners.map(|l| format!("{} {}", l.name, l.advertised));
            assert_eq!(
                advertised_address.collect::<Vec<_>>().join(", "),
                expected,
                "{set:?}"
            );
        }
    }

    #[test]
    fn inconsistent_listeners_are_rejected_with_a_remedy() {
        let cases: [(&[&str], [&str; 2]); 14] = [
            (
                &["listeners=IN://:9092,in://:9093", MAP],
                [
                    "listeners = ",
                    "both named IN: give each listener a unique name",
                ],
            ),
            (
                &["listeners=:9092,:9093"],
                ["listeners = ", "both named PLAINTEXT"],
            ),
            (
                &["listeners=IN://a:9092,OUT://b:9092", MAP],
                ["listeners = ", "IN and OUT both have port 9092"],
            ),
            (
                &[BOTH],
                [
                    "listener.security.protocol.map = ",
                    "no entry for IN from listeners: write IN:PLAINTEXT,OUT:PLAINTEXT",
                ],
            ),
            (
                &[MAP],
                [
                    "listener.security.protocol.map = ",
                    "no entry for PLAINTEXT from listeners: write PLAINTEXT:PLAINTEXT",
                ],
            ),
            (
                &[BOTH, "listener.security.protocol.map=OUT:SASL_SSL"],
                [
                    "no entry for IN from listeners",
                    "write IN:PLAINTEXT,OUT:SASL_SSL",
                ],
            ),
            (
                &["listener.security.protocol.map=PLAINTEXT:TLS"],
                [
                    "\"PLAINTEXT:TLS\" has an unknown security protocol",
                    "SASL_SSL",
                ],
            ),
            (
                &["listener.security.protocol.map=PLAINTEXT"],
                ["is not NAME:PROTOCOL", "write PLAINTEXT:PLAINTEXT"],
            ),
            (
                &["listener.security.protocol.map=a:SSL,A:SSL"],
                ["listener.security.protocol.map = ", "A is listed twice"],
            ),
            (
                &[BOTH, MAP, "advertised.listeners=OTHER://h:9092"],
                [
                    "advertised.listeners = ",
                    "unknown listener OTHER: listeners defines IN, OUT; use IN://h:9092",
                ],
            ),
            (
                &[BOTH, MAP, "advertised.listeners=IN://h:1,IN://h:2"],
                ["advertised.listeners = ", "IN is listed twice"],
            ),
            (
                &[BOTH, MAP, "advertised.listeners=IN://h:9092"],
                [
                    "advertised.listeners = ",
                    "listener OUT binds all interfaces",
                ],
            ),
            (
                &[
                    BOTH,
                    MAP,
                    "broker.id=3",
                    "seed.brokers=1@h:1",
                    "peer.listener=:9192",
                ],
                [
                    "set advertised.listeners to",
                    "IN://HOST:9092,OUT://HOST:9093",
                ],
            ),
            (
                &["seed.brokers=1@10.0.0.1:9093", BOTH, MAP],
                ["seed.brokers = ", "peer.listener"],
            ),
        ];
        for (set, parts) in cases {
            let error = load(set).expect_err("rejected");
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        }
    }
}
