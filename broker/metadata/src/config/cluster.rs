//! Checks the configurations of several brokers against each other.

use super::{Address, BrokerConfig};
use std::collections::BTreeSet;
use tidelog_replication::{BrokerId, PeerAddress};

/// The conflicts that would prevent these brokers from forming one cluster. Each broker comes with
/// a label for messages, such as its file name.
pub fn conflicts(brokers: &[(String, BrokerConfig)]) -> Vec<String> {
    // A single broker has nothing to conflict with, whatever its seed list contains.
    if brokers.len() < 2 {
        return Vec::new();
    }
    let mut found = duplicate_ids(brokers);
    found.extend(seed_mismatch(brokers));
    found.extend(port_mismatches(brokers));
    found.extend(tls_mismatch(brokers));
    found
}

fn duplicate_ids(brokers: &[(String, BrokerConfig)]) -> Vec<String> {
    let mut found = Vec::new();
    for (index, (name, config)) in brokers.iter().enumerate() {
        let id = config.broker_id();
        let first = brokers[..index].iter().find(|(_, c)| c.broker_id() == id);
        if let Some((first, _)) = first {
            found.push(format!(
                "{first} and {name} both have broker.id = {id}: give each broker a unique id"
            ));
        }
    }
    found
}

/// Only brokers that are in their own seed list form the cluster; a joining broker may have a
/// different list.
fn seed_mismatch(brokers: &[(String, BrokerConfig)]) -> Option<String> {
    let mut founders = brokers.iter().filter_map(|(name, config)| {
        let mut seeds = config.seeds();
        seeds.sort_by_key(|seed| seed.broker);
        let is_named = seeds.iter().any(|seed| seed.broker == config.broker_id());
        is_named.then_some((name, format_seeds(&seeds)))
    });
    let (first, seeds) = founders.next()?;
    let (other, other_value) = founders.find(|(_, other_value)| *other_value != seeds)?;
    Some(format!(
        "seed.brokers must be the same on both brokers: {first} has \"{seeds}\", {other} has \
         \"{other_value}\""
    ))
}

fn format_seeds(seeds: &[PeerAddress]) -> String {
    let format_seed = |seed: &PeerAddress| format!("{}@{}", seed.broker, seed.address);
    seeds.iter().map(format_seed).collect::<Vec<_>>().join(",")
}

/// Brokers can connect to each other only if their `peer.tls` modes are at most one step apart.
fn tls_mismatch(brokers: &[(String, BrokerConfig)]) -> Option<String> {
    let step = |(_, config): &&(String, BrokerConfig)| config.peer_tls();
    let (first, last) = (
        brokers.iter().min_by_key(step)?,
        brokers.iter().max_by_key(step)?,
    );
    let (least, most) = (first.1.peer_tls(), last.1.peer_tls());
    (most as u8 - least as u8 > 1).then(|| {
        format!(
            "brokers cannot connect to each other: peer.tls is {least} in {} and {most} in {}; \
             move through off, accept, connect and require in order, completing each step on \
             all brokers before the next",
            first.0, last.0
        )
    })
}

/// Seed addresses must point to the peer listeners, not to the client listeners.
fn port_mismatches(brokers: &[(String, BrokerConfig)]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (name, config) in brokers {
        for seed in config.seeds() {
            let named = brokers.iter().find(|(_, c)| c.broker_id() == seed.broker);
            let Some((other_value, listener)) = named.and_then(|(n, c)| Some((n, peer_port(c)?)))
            else {
                continue;
            };
            let Ok(address) = seed.address.parse::<Address>() else {
                continue;
            };
            if address.port != listener {
                found.insert(wrong_port(
                    name,
                    seed.broker,
                    address,
                    other_value,
                    listener,
                ));
            }
        }
    }
    found
}

/// The port of the peer listener, or `None` if the operating system chooses it.
fn peer_port(config: &BrokerConfig) -> Option<u16> {
    let listener: Address = config.fixed.peer_listener.parse().ok()?;
    Some(listener.port).filter(|port| *port != 0)
}

fn wrong_port(
    name: &str,
    broker: BrokerId,
    address: Address,
    other_value: &str,
    listener: u16,
) -> String {
    let corrected = Address {
        port: listener,
        ..address.clone()
    };
    format!(
        "seed.brokers of {name} has {broker}@{address}, but in {other_value} the port of peer.listener is {listener}: \
         write {broker}@{corrected}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: &str = "seed.brokers=1@10.0.0.1:9192,2@10.0.0.2:9192";

    fn conflicts_of(brokers: &[&[&str]]) -> Vec<String> {
        let load = |set: &&[&str]| {
            let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
            BrokerConfig::load(None, std::iter::empty(), &set).expect("valid by itself")
        };
        let names = (1..).map(|n| format!("b{n}"));
        conflicts(&names.zip(brokers.iter().map(load)).collect::<Vec<_>>())
    }

    #[test]
    fn brokers_of_one_cluster_agree() {
        let reordered = "seed.brokers=2@10.0.0.2:9192, 1@10.0.0.1:9192";
        let joins = [
            "broker.id=3",
            "seed.brokers=1@10.0.0.1:9192",
            "listeners=10.0.0.3:9092",
        ];
        let all: [&[&str]; 3] = [&["broker.id=1", SEEDS], &["broker.id=2", reordered], &joins];
        assert_eq!(conflicts_of(&all), Vec::<String>::new());
        assert_eq!(
            conflicts_of(&[&["broker.id=1"], &["broker.id=2"]]),
            Vec::<String>::new()
        );
    }

    #[test]
    fn conflicts_are_reported_with_a_remedy() {
        let first: &[&str] = &["broker.id=1", SEEDS];
        assert_eq!(
            conflicts_of(&[first, first]),
            ["b1 and b2 both have broker.id = 1: give each broker a unique id"]
        );
        let other = "seed.brokers=1@10.0.0.1:9192,2@10.0.0.7:9192";
        assert_eq!(
            conflicts_of(&[first, &["broker.id=2", other]]),
            ["seed.brokers must be the same on both brokers: b1 has \
                 \"1@10.0.0.1:9192,2@10.0.0.2:9192\", b2 has \
                 \"1@10.0.0.1:9192,2@10.0.0.7:9192\""]
        );
        assert_eq!(
            conflicts_of(&[first, &["broker.id=2", SEEDS, "peer.listener=:9193"]]),
            [
                "seed.brokers of b1 has 2@10.0.0.2:9192, but in b2 the port of peer.listener is 9193: \
                 write 2@10.0.0.2:9193",
                "seed.brokers of b2 has 2@10.0.0.2:9192, but in b2 the port of peer.listener is 9193: \
                 write 2@10.0.0.2:9193"
            ]
        );
    }

    #[test]
    fn peer_tls_modes_may_differ_by_one_step() {
        const FILES: [&str; 2] = ["ssl.keystore.location=/a", "ssl.truststore.location=/b"];
        let steps = ["off", "accept", "connect", "require"].map(|step| format!("peer.tls={step}"));
        for (a, one) in steps.iter().enumerate() {
            for (b, other) in steps.iter().enumerate() {
                let found = conflicts_of(&[
                    &["broker.id=1", SEEDS, one, FILES[0], FILES[1]],
                    &["broker.id=2", SEEDS, other, FILES[0], FILES[1]],
                ]);
                assert_eq!(found.is_empty(), a.abs_diff(b) < 2, "{found:?}");
            }
        }
    }
}
