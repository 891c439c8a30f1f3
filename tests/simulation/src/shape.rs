//! The shape of a cluster of whole brokers, which a run draws from its seed.

use crate::entropy::Random;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

pub const BROKERS_MAX: usize = 12;

#[derive(Debug, Clone)]
pub struct Shape {
    /// The brokers are numbered from one.
    pub brokers: usize,
    /// The brokers in `seed.brokers`. The others join them.
    pub seeds: BTreeSet<usize>,
    /// The rack of each broker. Empty if the cluster has no racks.
    pub racks: Vec<usize>,
    /// The replication factor of all topics, including the internal ones.
    pub replicas: usize,
    /// When each broker starts for the first time.
    pub start_times: Vec<Duration>,
    /// The last broker, if it joins only after the topics have been created.
    pub latecomer: Option<usize>,
}

impl Shape {
    /// Draws a cluster with one of these numbers of brokers.
    pub fn draw(random: &mut Random, sizes: RangeInclusive<usize>) -> Shape {
        let brokers = sizes.start() + random.below(sizes.clone().count());
        // `tidelog dev` and the Helm chart make every broker a seed.
        let seeds = if random.one_in(3) {
            brokers
        } else {
            1 + random.below(brokers)
        };
        let seeds = BTreeSet::from_iter(random.shuffled(1..=brokers).into_iter().take(seeds));
        let racks = match random.one_in(4) {
            true => Vec::new(),
            false => {
                // Every rack has a broker, and their sizes differ.
                let mut racks = Vec::from_iter(0..=random.below(brokers));
                let count = racks.len();
                racks.resize_with(brokers, || random.below(count));
                random.shuffled(racks)
            }
        };
        let factors = Vec::from_iter([1, 3, 3, 3, 5, 5].into_iter().filter(|n| *n <= brokers));
        let replicas = factors[random.below(factors.len())];
        // The starts are simultaneous, within `cluster.formation.delay.ms`, or further apart.
        let spread_ms = [0, 300, 3_000][random.below(3)];
        let start_times = (0..brokers).map(|_| random.millis(0, spread_ms)).collect();
        let is_last_spare = brokers > replicas.max(3) && !seeds.contains(&brokers);
        Shape {
            brokers,
            seeds,
            racks,
            replicas,
            start_times,
            latecomer: is_last_spare.then_some(brokers),
        }
    }

    /// At least three seed brokers that start together, without racks and with three replicas.
    pub fn plain(brokers: usize) -> Shape {
        Shape {
            brokers,
            seeds: (1..=brokers).collect(),
            racks: Vec::new(),
            replicas: 3,
            start_times: vec![Duration::ZERO; brokers],
            latecomer: None,
        }
    }

    /// The number of brokers without the latecomer.
    pub fn initial_brokers(&self) -> usize {
        self.brokers - usize::from(self.latecomer.is_some())
    }

    pub fn start_time(&self, broker: usize) -> Duration {
        self.start_times[broker - 1]
    }

    /// Whether a partition on the initial brokers has replicas in several racks.
    pub fn replicates_across_racks(&self) -> bool {
        let racks = BTreeSet::from_iter(self.racks.iter().take(self.initial_brokers()));
        self.replicas > 1 && racks.len() > 1
    }

    /// A broker's rack and replication factors.
    pub fn settings(&self, broker: usize) -> impl Iterator<Item = (&'static str, String)> {
        let factors = [
            "default.replication.factor",
            "offsets.topic.replication.factor",
            "transaction.state.log.replication.factor",
        ];
        let factors = factors.map(|setting| (setting, self.replicas.to_string()));
        let rack = self.racks.get(broker - 1);
        factors
            .into_iter()
            .chain(rack.map(|rack| ("broker.rack", format!("rack-{rack}"))))
    }
}
