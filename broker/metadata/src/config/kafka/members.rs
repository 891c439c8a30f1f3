//! Derives cluster membership and listener addresses from a Kafka properties file.
//!
//! In Tidelog the brokers also act as controllers. The controller listener of a combined node
//! therefore becomes the peer listener, and the quorum voters become the seed brokers.

use super::{Translation, Values, parts};
use crate::config::{Address, per_listener};

const SEEDS: &str = "seed.brokers";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PEERS: &str = "peer.listener";

/// The role of the Kafka node that the file configures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeRole {
    /// Broker and controller in one process; also assumed if no role is set.
    Combined,
    Broker,
    Controller,
    /// A broker in ZooKeeper mode.
    ZooKeeperBroker,
    Unknown,
}

pub struct Members<'a> {
    values: &'a Values,
    node: NodeRole,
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
        let roles: Vec<&str> = parts(values.get("process.roles")).collect();
        let has = |role| roles.contains(&role);
        let node = match (has("broker"), has("controller")) {
            (true, true) => NodeRole::Combined,
            (true, false) => NodeRole::Broker,
            (false, true) => NodeRole::Controller,
            _ if !roles.is_empty() => NodeRole::Unknown,
            _ if values.get("zookeeper.connect").is_empty() => NodeRole::Combined,
            _ => NodeRole::ZooKeeperBroker,
        };
        Members { values, node }
    }

    pub fn is_controller_only(&self) -> bool {
        self.node == NodeRole::Controller
    }

    /// Translates a setting about cluster membership. Returns `None` for other settings.
    pub fn translate(&self, name: &str) -> Option<Translation> {
        match name {
            "process.roles" => self.roles(),
            "zookeeper.connect" if self.node == NodeRole::ZooKeeperBroker => {
                Some(self.reject_without_seeds(
                    "Tidelog brokers discover each other through seed.brokers instead of ZooKeeper",
                ))
            }
            "controller.quorum.voters" => self.voters(),
            "controller.quorum.bootstrap.servers" => Some(self.bootstrap()),
            "controller.listener.names" => self.controllers(),
            _ if self.is_controller_listener_setting(name) => Some(self.to_peer_setting(name)),
            "broker.id" => self.broker_id(),
            LISTENERS => Some(self.listeners()),
            ADVERTISED => Some(self.advertised()),
            _ => None,
        }
    }

    fn roles(&self) -> Option<Translation> {
        match self.node {
            NodeRole::Controller => Some(Translation::rejected(
                "Tidelog has no controller-only nodes, because the brokers store the metadata: \
                 start only the brokers, and omit this node",
                None,
            )),
            NodeRole::Broker => Some(self.reject_without_seeds(
                "Tidelog has no separate controllers, because the brokers store the metadata, \
                 so this file does not specify which brokers form the cluster",
            )),
            NodeRole::Unknown => Some(Translation::rejected("write broker,controller", None)),
            NodeRole::Combined | NodeRole::ZooKeeperBroker => None,
        }
    }

    /// Rejects a file that does not list the brokers. Otherwise each broker would silently form a
    /// cluster of its own.
    fn reject_without_seeds(&self, reason: &str) -> Translation {
        let id = [self.values.get("node.id"), self.values.get("broker.id")];
        let id = id.into_iter().find(|id| id.parse::<u32>().is_ok());
        let id = id.unwrap_or("ID");
        let remedy = format!(
            "{reason}. Give every broker the same list of seed brokers: --set {PEERS}=:9192 \
             --set {SEEDS}={id}@HOST:9192,…; or run this broker as a single-broker cluster: \
             --set {SEEDS}="
        );
        Translation::rejected(remedy, Some(SEEDS))
    }

    fn voters(&self) -> Option<Translation> {
        let has_voters = !self.values.get("controller.quorum.voters").is_empty();
        let applies = has_voters && self.node == NodeRole::Combined;
        (!applies).then_some(Translation::Ignored)
    }

    fn bootstrap(&self) -> Translation {
        if self.node != NodeRole::Combined {
            return Translation::Ignored;
        }
        if !self.values.get("controller.quorum.voters").is_empty() {
            return Translation::Overridden("controller.quorum.voters");
        }
        let servers = self.values.get("controller.quorum.bootstrap.servers");
        let servers: Vec<&str> = parts(servers).collect();
        match servers[..] {
            [] => Translation::Ignored,
            [one] if self.is_own(one) => Translation::Satisfied("this is a single-broker cluster"),
            _ => {
                let voters: Vec<String> = servers.iter().map(|at| format!("ID@{at}")).collect();
                let reason = format!(
                    "the addresses have no node ids: write controller.quorum.voters={}, with \
                     the node.id of each",
                    voters.join(",")
                );
                Translation::rejected(reason, Some(SEEDS))
            }
        }
    }

    /// Whether `server` is the address of this node's own controller.
    fn is_own(&self, server: &str) -> bool {
        let Ok(server) = server.parse::<Address>() else {
            return false;
        };
        let lists = [LISTENERS, ADVERTISED].map(|name| self.values.get(name));
        let own = || lists.iter().flat_map(|list| listeners(list));
        let address = |l: Listener<'_>| Address::parse_listener(l.address).ok();
        let port_matches = own()
            .filter(|l| self.is_for_controllers(*l))
            .filter_map(address)
            .any(|a| a.port == server.port);
        let host_matches = || own().filter_map(address).any(|a| a.host == server.host);
        port_matches && (server.is_loopback() || host_matches())
    }

    /// Older files have both `broker.id` and `node.id`, and may leave `broker.id` at -1.
    fn broker_id(&self) -> Option<Translation> {
        let (old, new) = (self.values.get("broker.id"), self.values.get("node.id"));
        if new.is_empty() {
            return None;
        }
        Some(if old == new || old == "-1" {
            Translation::Overridden("node.id")
        } else {
            Translation::rejected(
                format!("node.id is {new}: use the same value, or remove this setting"),
                None,
            )
        })
    }

    fn is_for_controllers(&self, listener: Listener<'_>) -> bool {
        let mut names = parts(self.values.get("controller.listener.names"));
        names.any(|name| name.eq_ignore_ascii_case(listener.name))
    }

    /// The security protocol of a listener, in upper case.
    fn protocol(&self, listener: Listener<'_>) -> String {
        let pairs = parts(self.values.get("listener.security.protocol.map"));
        let mut pairs = pairs.filter_map(|pair| pair.split_once(':'));
        let mapped = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener.name));
        let protocol = mapped.map_or(listener.name, |(_, protocol)| protocol.trim());
        protocol.to_uppercase()
    }

    /// Whether the listener uses SASL, which is not supported between brokers.
    fn uses_sasl(&self, listener: Listener<'_>) -> bool {
        self.protocol(listener).starts_with("SASL")
    }

    /// The controller listener becomes the peer listener, with TLS if it uses TLS.
    fn controllers(&self) -> Option<Translation> {
        let mut all = listeners(self.values.get(LISTENERS));
        let controller = all.find(|l| self.is_for_controllers(*l))?;
        if self.uses_sasl(controller) {
            let reason = format!(
                "{}: brokers authenticate each other with TLS certificates, not SASL. Set the \
                 address with --set {PEERS}=HOST:PORT, and set peer.tls to require",
                controller.text
            );
            return Some(Translation::rejected(reason, Some(PEERS)));
        }
        let has_tls = self.protocol(controller) == "SSL";
        has_tls.then(|| Translation::single("peer.tls", "require"))
    }

    /// Whether `name` is a per-listener setting of a controller listener.
    fn is_controller_listener_setting(&self, name: &str) -> bool {
        let mut names = parts(self.values.get("controller.listener.names"));
        names.any(|listener| {
            let prefix = format!("listener.name.{}.", listener.to_lowercase());
            name.to_lowercase().starts_with(&prefix)
        })
    }

    /// Translates a per-listener setting of a controller listener to its `peer.` counterpart.
    fn to_peer_setting(&self, name: &str) -> Translation {
        let setting = per_listener::split_listener(name).map(|(_, setting)| setting);
        let tidelog_name =
            setting.and_then(|setting| per_listener::find(&format!("peer.{setting}")));
        tidelog_name.map_or(Translation::Ignored, |(tidelog_name, _)| {
            Translation::single(&tidelog_name, self.values.get(name))
        })
    }

    fn listeners(&self) -> Translation {
        let all = listeners(self.values.get(LISTENERS));
        let (controllers, clients): (Vec<_>, Vec<_>) =
            all.partition(|l| self.is_for_controllers(*l));
        if clients.is_empty() {
            let reason = "there is no client listener: add PLAINTEXT://:9092";
            return Translation::rejected(reason, Some(LISTENERS));
        }
        let mut settings = vec![(LISTENERS.to_owned(), joined(&clients))];
        let controller = controllers.first().filter(|l| !self.uses_sasl(**l));
        settings.extend(controller.map(|l| (PEERS.to_owned(), l.address.to_owned())));
        Translation::Settings(settings)
    }

    fn advertised(&self) -> Translation {
        let all = listeners(self.values.get(ADVERTISED));
        let clients: Vec<_> = all.filter(|l| !self.is_for_controllers(*l)).collect();
        Translation::single(ADVERTISED, &joined(&clients))
    }
}

fn joined(listeners: &[Listener<'_>]) -> String {
    let texts: Vec<&str> = listeners.iter().map(|l| l.text).collect();
    texts.join(",")
}
