//! Derives cluster membership and listener addresses from a Kafka properties file.
//!
//! In Tidelog the brokers also act as controllers. The controller listener of a combined node
//! therefore becomes the peer listener, and the quorum voters become the seed brokers.

use super::{Became, Values, parts};
use crate::config::{Address, per_listener};

const SEEDS: &str = "seed.brokers";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PEERS: &str = "peer.listener";

/// The role of the Kafka node that the file configures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Node {
    /// Broker and controller in one process; also assumed if no role is set.
    Combined,
    Broker,
    Controller,
    /// A broker in ZooKeeper mode.
    OfZooKeeper,
    Unknown,
}

pub struct Members<'a> {
    values: &'a Values,
    node: Node,
}

/// One entry of `listeners`, as `NAME://HOST:PORT`.
#[derive(Debug, Clone, Copy)]
struct Listener<'a> {
    name: &'a str,
    address: &'a str,
    text: &'a str,
}

fn listeners(list: &str) -> impl Iterator<Item = Listener<'_>> {
    parts(list).map(|text| {
        let (name, address) = text.split_once("://").unwrap_or(("PLAINTEXT", text));
        Listener {
            name,
            address,
            text,
        }
    })
}

impl<'a> Members<'a> {
    pub fn of(values: &'a Values) -> Members<'a> {
        let roles: Vec<&str> = parts(values.of("process.roles")).collect();
        let has = |role| roles.contains(&role);
        let node = match (has("broker"), has("controller")) {
            (true, true) => Node::Combined,
            (true, false) => Node::Broker,
            (false, true) => Node::Controller,
            _ if !roles.is_empty() => Node::Unknown,
            _ if values.of("zookeeper.connect").is_empty() => Node::Combined,
            _ => Node::OfZooKeeper,
        };
        Members { values, node }
    }

    pub fn are_controllers_only(&self) -> bool {
        self.node == Node::Controller
    }

    /// Translates a setting about cluster membership. Returns `None` for other settings.
    pub fn became(&self, name: &str) -> Option<Became> {
        match name {
            "process.roles" => self.roles(),
            "zookeeper.connect" if self.node == Node::OfZooKeeper => Some(self.names_nobody(
                "Tidelog brokers discover each other through seed.brokers instead of ZooKeeper",
            )),
            "controller.quorum.voters" => self.voters(),
            "controller.quorum.bootstrap.servers" => Some(self.bootstrap()),
            "controller.listener.names" => self.controllers(),
            _ if self.is_of_controllers(name) => Some(self.of_peers(name)),
            "broker.id" => self.broker_id(),
            LISTENERS => Some(self.listeners()),
            ADVERTISED => Some(self.advertised()),
            _ => None,
        }
    }

    fn roles(&self) -> Option<Became> {
        match self.node {
            Node::Controller => Some(Became::refused(
                "Tidelog has no controller-only nodes, because the brokers store the metadata: \
                 start only the brokers, and omit this node",
                None,
            )),
            Node::Broker => Some(self.names_nobody(
                "Tidelog has no separate controllers, because the brokers store the metadata, \
                 so this file does not specify which brokers form the cluster",
            )),
            Node::Unknown => Some(Became::refused("write broker,controller", None)),
            Node::Combined | Node::OfZooKeeper => None,
        }
    }

    /// Rejects a file that does not list the brokers. Otherwise each broker would silently form a
    /// cluster of its own.
    fn names_nobody(&self, reason: &str) -> Became {
        let id = [self.values.of("node.id"), self.values.of("broker.id")];
        let id = id.into_iter().find(|id| id.parse::<u32>().is_ok());
        let id = id.unwrap_or("ID");
        let remedy = format!(
            "{reason}. Give every broker the same list of seed brokers: --set {PEERS}=:9192 \
             --set {SEEDS}={id}@HOST:9192,…; or run this broker as a single-broker cluster: \
             --set {SEEDS}="
        );
        Became::refused(remedy, Some(SEEDS))
    }

    fn voters(&self) -> Option<Became> {
        let has_voters = !self.values.of("controller.quorum.voters").is_empty();
        let counts = has_voters && self.node == Node::Combined;
        (!counts).then_some(Became::LeftOut)
    }

    fn bootstrap(&self) -> Became {
        if self.node != Node::Combined {
            return Became::LeftOut;
        }
        if !self.values.of("controller.quorum.voters").is_empty() {
            return Became::Behind("controller.quorum.voters");
        }
        let servers = self.values.of("controller.quorum.bootstrap.servers");
        let servers: Vec<&str> = parts(servers).collect();
        match servers[..] {
            [] => Became::LeftOut,
            [one] if self.is_own(one) => Became::Met("this is a single-broker cluster"),
            _ => {
                let voters: Vec<String> = servers.iter().map(|at| format!("ID@{at}")).collect();
                let reason = format!(
                    "the addresses have no node ids: write controller.quorum.voters={}, with \
                     the node.id of each",
                    voters.join(",")
                );
                Became::refused(reason, Some(SEEDS))
            }
        }
    }

    /// Whether `server` is the address of this node's own controller.
    fn is_own(&self, server: &str) -> bool {
        let Ok(server) = server.parse::<Address>() else {
            return false;
        };
        let lists = [LISTENERS, ADVERTISED].map(|name| self.values.of(name));
        let own = || lists.iter().flat_map(|list| listeners(list));
        let address = |l: Listener<'_>| Address::of_listener(l.address).ok();
        let is_its_port = own()
            .filter(|l| self.is_for_controllers(*l))
            .filter_map(address)
            .any(|a| a.port == server.port);
        let is_its_host = || own().filter_map(address).any(|a| a.host == server.host);
        is_its_port && (server.is_loopback() || is_its_host())
    }

    /// Older files have both `broker.id` and `node.id`, and may leave `broker.id` at -1.
    fn broker_id(&self) -> Option<Became> {
        let (old, new) = (self.values.of("broker.id"), self.values.of("node.id"));
        if new.is_empty() {
            return None;
        }
        Some(if old == new || old == "-1" {
            Became::Behind("node.id")
        } else {
            Became::refused(
                format!("node.id is {new}: use the same value, or remove this setting"),
                None,
            )
        })
    }

    fn is_for_controllers(&self, listener: Listener<'_>) -> bool {
        let mut names = parts(self.values.of("controller.listener.names"));
        names.any(|name| name.eq_ignore_ascii_case(listener.name))
    }

    /// The security protocol of a listener, in upper case.
    fn protocol(&self, listener: Listener<'_>) -> String {
        let pairs = parts(self.values.of("listener.security.protocol.map"));
        let mut pairs = pairs.filter_map(|pair| pair.split_once(':'));
        let mapped = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener.name));
        let protocol = mapped.map_or(listener.name, |(_, protocol)| protocol.trim());
        protocol.to_uppercase()
    }

    /// Whether the listener uses SASL, which is not supported between brokers.
    fn has_login(&self, listener: Listener<'_>) -> bool {
        self.protocol(listener).starts_with("SASL")
    }

    /// The controller listener becomes the peer listener, with TLS if it uses TLS.
    fn controllers(&self) -> Option<Became> {
        let mut all = listeners(self.values.of(LISTENERS));
        let controller = all.find(|l| self.is_for_controllers(*l))?;
        if self.has_login(controller) {
            let reason = format!(
                "{}: brokers authenticate each other with TLS certificates, not SASL. Set the \
                 address with --set {PEERS}=HOST:PORT, and set peer.tls to require",
                controller.text
            );
            return Some(Became::refused(reason, Some(PEERS)));
        }
        let has_tls = self.protocol(controller) == "SSL";
        has_tls.then(|| Became::one("peer.tls", "require"))
    }

    /// Whether `name` is a per-listener setting of a controller listener.
    fn is_of_controllers(&self, name: &str) -> bool {
        let mut names = parts(self.values.of("controller.listener.names"));
        names.any(|listener| {
            let prefix = format!("listener.name.{}.", listener.to_lowercase());
            name.to_lowercase().starts_with(&prefix)
        })
    }

    /// Translates a per-listener setting of a controller listener to its `peer.` counterpart.
    fn of_peers(&self, name: &str) -> Became {
        let setting = per_listener::without_listener(name).map(|(_, setting)| setting);
        let ours = setting.and_then(|setting| per_listener::find(&format!("peer.{setting}")));
        ours.map_or(Became::LeftOut, |(ours, _)| {
            Became::one(&ours, self.values.of(name))
        })
    }

    fn listeners(&self) -> Became {
        let all = listeners(self.values.of(LISTENERS));
        let (controllers, clients): (Vec<_>, Vec<_>) =
            all.partition(|l| self.is_for_controllers(*l));
        if clients.is_empty() {
            let reason = "there is no client listener: add PLAINTEXT://:9092";
            return Became::refused(reason, Some(LISTENERS));
        }
        let mut settings = vec![(LISTENERS.to_owned(), joined(&clients))];
        let controller = controllers.first().filter(|l| !self.has_login(**l));
        settings.extend(controller.map(|l| (PEERS.to_owned(), l.address.to_owned())));
        Became::Settings(settings)
    }

    fn advertised(&self) -> Became {
        let all = listeners(self.values.of(ADVERTISED));
        let clients: Vec<_> = all.filter(|l| !self.is_for_controllers(*l)).collect();
        Became::one(ADVERTISED, &joined(&clients))
    }
}

fn joined(listeners: &[Listener<'_>]) -> String {
    let texts: Vec<&str> = listeners.iter().map(|l| l.text).collect();
    texts.join(",")
}
