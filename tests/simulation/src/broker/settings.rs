//! The configuration of a simulated broker.

use super::clients::Phase;
use super::cluster::Cluster;
use super::tiering;
use crate::world::{kafka_address, peer_address};
use tidelog_broker::config::{BrokerConfig, Source};
use tidelog_jepsen::run::amqp::{self, AMQP};
use tidelog_jepsen::run::relay;

impl Cluster {
    pub fn config(&self, broker: usize) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        let seeds = self
            .shape
            .seeds
            .iter()
            .map(|b| format!("{b}@{}", peer_address(*b)));
        let dir = self.data_dir(broker);
        let settings = [
            ("broker.id", broker.to_string()),
            ("data.dir", dir.display().to_string()),
            ("listeners", "0.0.0.0:9092".to_owned()),
            ("advertised.listeners", kafka_address(broker)),
            ("peer.listener", "0.0.0.0:9094".to_owned()),
            ("cluster.formation.enable", "true".to_owned()),
            ("seed.brokers", seeds.collect::<Vec<_>>().join(",")),
            // Small sizes and short intervals, so that files roll and are deleted within a run.
            ("journal.file.bytes", (1 << 20).to_string()),
            ("journal.direct.io", "false".to_owned()),
            ("log.cleaner.backoff.ms", "500".to_owned()),
            ("log.retention.check.interval.ms", "1000".to_owned()),
            ("disk.reserve.bytes", "0".to_owned()),
            ("offsets.topic.num.partitions", "2".to_owned()),
            ("transaction.state.log.num.partitions", "2".to_owned()),
            ("peer.heartbeat.interval.ms", "100".to_owned()),
            ("peer.suspicion.timeout.ms", "500".to_owned()),
            // Short enough that some crashed brokers have their replicas replaced.
            ("broker.dead.timeout.ms", "1500".to_owned()),
        ];
        for (setting, value) in settings {
            config.put(setting, &value, Source::Set).expect("a setting");
        }
        if self.store.is_some() {
            for (setting, value) in tiering::settings(self.options.seed) {
                config.put(setting, value, Source::Set).expect("a setting");
            }
        }
        if self.options.is_relayed {
            // Short enough that a slow store misses it.
            let timeout = ("remote.replication.timeout.ms", "700");
            for (setting, value) in relay::broker_settings(broker).into_iter().chain([timeout]) {
                config.put(setting, value, Source::Set).expect("a setting");
            }
        }
        if self.options.workloads.contains(AMQP) {
            let listener = format!("0.0.0.0:{}", amqp::PORT);
            // Short enough that faults end the runs of brokers.
            let timeout = ("messaging.broker.timeout.ms", "1000");
            for (setting, value) in [("amqp.listeners", &*listener), timeout] {
                config.put(setting, value, Source::Set).expect("a setting");
            }
        }
        if self.shape.seeds.len() == 1 && self.phase() != Phase::Beginning {
            // A single seed broker would form a second cluster on an empty directory.
            config
                .put("cluster.formation.enable", "false", Source::Set)
                .expect("a setting");
        }
        for (setting, value) in self.shape.settings(broker) {
            config.put(setting, &value, Source::Set).expect("a setting");
        }
        config
    }
}
