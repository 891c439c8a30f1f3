//! The replication factor of a new topic or queue that names none.

use tidelog_broker_metadata::config::{BrokerConfig, DEFAULT_REPLICATION_FACTOR};
use tidelog_broker_metadata::metadata::MetadataImage;

/// Returns `default.replication.factor`. Unless that is set, a cluster with fewer brokers
/// creates topics with a replica on each broker.
pub fn default_replication_factor(config: &BrokerConfig, image: &MetadataImage) -> usize {
    let factor = usize::from(config.fixed.default_replication_factor.unsigned_abs());
    if config.configured(DEFAULT_REPLICATION_FACTOR).is_some() {
        return factor;
    }
    let leaving = image.decommissioning();
    let staying = image.brokers.keys().filter(|id| !leaving.contains(id));
    // A topic must not get too few replicas only because the cluster is still forming.
    let expected = config.seeds().into_iter().filter(|seed| {
        !image.brokers.contains_key(&seed.broker) && !image.retired.contains(&seed.broker)
    });
    factor.min(staying.count() + expected.count()).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::metadata::command::RegisterBroker;
    use tidelog_replication::BrokerId;

    fn config(seeds: u16, more: &[&str]) -> BrokerConfig {
        let seeds = (1..=seeds).map(|id| format!("{id}@127.0.0.1:{}", 9191 + id));
        let seeds = format!("seed.brokers={}", seeds.collect::<Vec<_>>().join(","));
        let mut set: Vec<String> = more.iter().map(|s| (*s).to_owned()).collect();
        set.push(seeds);
        BrokerConfig::load(None, std::iter::empty(), &set).expect("valid settings")
    }

    #[test]
    fn the_default_is_three_or_the_number_of_seed_brokers() {
        for (seeds, expected) in [(0, 1), (1, 1), (2, 2), (3, 3), (5, 3)] {
            let config = config(seeds, &[]);
            let factor = default_replication_factor(&config, &MetadataImage::default());
            assert_eq!(factor, expected, "{seeds} seeds");
        }
    }

    #[test]
    fn the_default_follows_a_cluster_that_has_grown() {
        let mut image = MetadataImage::default();
        for (id, expected) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
            let broker = RegisterBroker {
                id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(id), broker.meta());
            assert_eq!(
                default_replication_factor(&config(1, &[]), &image),
                expected
            );
        }
    }

    #[test]
    fn only_the_default_follows_a_cluster_that_has_shrunk() {
        let mut image = MetadataImage::default();
        image.retired.insert(BrokerId(3));
        assert_eq!(default_replication_factor(&config(3, &[]), &image), 2);
        for factor in [1, 3, 5] {
            let config = config(3, &[&format!("default.replication.factor={factor}")]);
            assert_eq!(default_replication_factor(&config, &image), factor);
        }
    }
}
