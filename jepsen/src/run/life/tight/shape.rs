//! Draws the resources and the incident of a tight life from its seed.

use std::fmt;

use clap::{Args, ValueEnum, value_parser};

use crate::run::random::Random;

const RACKS: [char; 3] = ['a', 'b', 'c'];
/// The slowest line carries this in 90 s, which is longer than any timeout between brokers.
const DATA_MB: u64 = 56;
/// Roughly what the journals of ext4 and of the broker take.
const JOURNALS_MB: u64 = 12;
/// The part of an empty ext4 that counts as used.
const UNAVAILABLE_PERCENT: u64 = 7;

/// The cause of the repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Incident {
    /// A broker misses nearly all data, and returns before it is dead
    Backlog,
    /// A broker restarts on an empty disk
    EmptyDisk,
    /// A broker is down until it has been drained, and then returns
    DeadBroker,
    /// A rack is down until it has been drained, and then returns
    DeadRack,
    /// A broker joins
    NewBroker,
}

/// Values that replace those of the seed.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Instead of the seed's choices, with --tight")]
pub struct Overrides {
    /// The cause of the repairs
    #[arg(long, requires = "tight")]
    incident: Option<Incident>,
    /// Number of brokers; at least 4 for new-broker
    #[arg(long, requires = "tight", value_parser = value_parser!(i32).range(3..=9))]
    brokers: Option<i32>,
    /// Number of partitions
    #[arg(long, requires = "tight", value_parser = value_parser!(i32).range(12..=2_000))]
    partitions: Option<i32>,
    /// How full the records make the fullest disk
    #[arg(long, requires = "tight", value_parser = value_parser!(u64).range(20..=75))]
    fill_percent: Option<u64>,
    /// Approximate size of the records on the fullest disk; default: 56
    #[arg(long, requires = "tight", value_parser = value_parser!(u64).range(20..=10_000))]
    data_mb: Option<u64>,
    /// Bandwidth at which each broker receives from its peers
    #[arg(long, requires = "tight", value_parser = value_parser!(u64).range(1..=10_000))]
    line_mbit: Option<u64>,
}

/// A cluster, and what happens to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    pub incident: Incident,
    pub brokers: i32,
    pub partitions: i32,
    pub fill_percent: u64,
    pub data_mb: u64,
    pub line_mbit: u64,
    pub round_trip_ms: u32,
    /// The brokers to which the incident happens.
    pub victims: Vec<i32>,
    /// Whether the victims are paused instead of killed.
    pub is_paused: bool,
    /// A broker that is killed and restarted during the last repair.
    pub interrupted: Option<i32>,
}

pub fn rack_of(id: i32) -> char {
    RACKS[(id - 1) as usize % RACKS.len()]
}

impl Shape {
    /// Consecutive seeds have the incidents in turn.
    pub fn draw(seed: u64, overrides: &Overrides) -> Self {
        let mut random = Random::new(seed);
        let incidents = Incident::value_variants();
        let incident = incidents[(seed % incidents.len() as u64) as usize];
        let incident = overrides.incident.unwrap_or(incident);
        let brokers = overrides
            .brokers
            .unwrap_or(random.pick(&[3, 4, 5, 6, 6, 7, 8, 9]));
        let brokers = brokers.max(3 + i32::from(incident == Incident::NewBroker));
        let mut victims = Vec::from_iter(1..=brokers);
        let (victim, any) = (random.pick(&victims), random.pick(&victims));
        victims.retain(|id| match incident {
            Incident::DeadRack => rack_of(*id) == rack_of(victim),
            Incident::NewBroker => *id == brokers,
            // The last rack is never larger than another, so its brokers have the most data.
            Incident::Backlog if brokers % 3 > 0 => *id == 3,
            _ => *id == victim,
        });
        let can_pause = !matches!(incident, Incident::EmptyDisk | Incident::NewBroker);
        Self {
            incident,
            brokers,
            partitions: overrides
                .partitions
                .unwrap_or(random.pick(&[24, 100, 200, 300])),
            fill_percent: overrides
                .fill_percent
                .unwrap_or(random.pick(&[30, 45, 60, 70, 70])),
            data_mb: overrides.data_mb.unwrap_or(DATA_MB),
            line_mbit: overrides
                .line_mbit
                .unwrap_or(random.pick(&[5, 5, 10, 20, 100])),
            round_trip_ms: random.pick(&[2, 20, 60]),
            is_paused: random.pick(&[false, false, can_pause]),
            interrupted: random.pick(&[None, None, Some(victims[0]), Some(any)]),
            victims,
        }
    }

    /// The size of a disk that the data fills to about `fill_percent`.
    pub fn disk_bytes(&self) -> u64 {
        (self.data_mb + JOURNALS_MB) * 1_000_000 * 100 / (self.fill_percent - UNAVAILABLE_PERCENT)
    }

    /// With a larger reserve, the brokers would hold back copies that fit according to the checks.
    pub fn reserve_bytes(&self) -> u64 {
        self.disk_bytes() / 25
    }

    /// The brokers that run before the incident.
    pub fn first_brokers(&self) -> Vec<i32> {
        let joining = i32::from(self.incident == Incident::NewBroker);
        Vec::from_iter(1..=self.brokers - joining)
    }

    /// The replicas of a broker in the smallest rack, before the incident.
    pub fn replicas_max(&self) -> u64 {
        self.partitions as u64 / (self.first_brokers().len() / RACKS.len()) as u64
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let incident = self.incident.to_possible_value().ok_or(fmt::Error)?;
        write!(
            out,
            "{} {:?}{}, {} brokers, {} partitions, disks {} % full, {} Mbit/s, {} ms",
            incident.get_name(),
            self.victims,
            if self.is_paused { " paused" } else { "" },
            self.brokers,
            self.partitions,
            self.fill_percent,
            self.line_mbit,
            self.round_trip_ms
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incident_affects_one_of_three_racks() {
        for seed in 0..500 {
            let shape = Shape::draw(seed, &Overrides::default());
            let rack = rack_of(shape.victims[0]);
            assert!(
                shape.victims.iter().all(|id| rack_of(*id) == rack),
                "{shape}"
            );
            assert!(shape.first_brokers().len() >= RACKS.len(), "{shape}");
        }
    }

    #[test]
    fn an_override_leaves_the_other_choices_alone() {
        let overrides = Overrides {
            partitions: Some(13),
            ..Overrides::default()
        };
        for seed in 0..20 {
            let mut expected = Shape::draw(seed, &Overrides::default());
            expected.partitions = 13;
            assert_eq!(Shape::draw(seed, &overrides), expected);
        }
    }
}
