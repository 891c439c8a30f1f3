//! Synonyms of broker settings in coarser units. They apply if the finer setting is not set.

use super::entries::broker_name;

const RETENTION_MS: &str = broker_name("log.retention.ms");
const RETENTION_MINUTES: &str = broker_name("log.retention.minutes");
const RETENTION_HOURS: &str = broker_name("log.retention.hours");
const JITTER_MS: &str = broker_name("log.roll.jitter.ms");
const JITTER_HOURS: &str = broker_name("log.roll.jitter.hours");
const ROLL_MS: &str = broker_name("log.roll.ms");
const ROLL_HOURS: &str = broker_name("log.roll.hours");

/// The synonyms of each setting with their units in milliseconds, finest first.
const SYNONYMS: &[(&str, &[(&str, i64)])] = &[
    (
        RETENTION_MS,
        &[(RETENTION_MINUTES, 60_000), (RETENTION_HOURS, 3_600_000)],
    ),
    (JITTER_MS, &[(JITTER_HOURS, 3_600_000)]),
    (ROLL_MS, &[(ROLL_HOURS, 3_600_000)]),
];

/// The synonyms in coarser units that apply if `name` is not set, finest first.
pub fn coarser_synonyms(name: &str) -> &'static [(&'static str, i64)] {
    let below = |(finest, units): &(&str, &'static [(&'static str, i64)])| {
        if *finest == name {
            return Some(*units);
        }
        let at = units.iter().position(|(other, _)| *other == name)?;
        Some(&units[at + 1..])
    };
    SYNONYMS.iter().find_map(below).unwrap_or_default()
}
