//! The part of the [model of storage faults](super::storage::model) that combines with all other
//! faults: damage to the files of a stopped broker, on an ordinary file system.
//!
//! The run does not scrub, and its logs may report only corruption.

use super::random::Random;
use super::storage::model::{Harm, Kind, Place};

pub type Plan = Vec<(Kind, Place<'static>, Harm)>;

/// Closed segments and indexes. The journal is hit only half of the time, because the broker then
/// rebuilds all its replicas.
pub fn of_closed_files(random: &mut Random) -> Plan {
    let mut harms = vec![(Kind::Segment, Harm::FlippedBit); 3];
    // Only scrubbing finds a wrong entry of a time index.
    harms.push(random.pick(&[
        (Kind::OffsetIndex, Harm::FlippedBit),
        (Kind::OffsetIndex, Harm::Truncated),
        (Kind::TimeIndex, Harm::Truncated),
    ]));
    harms.extend(random.pick(&[None, Some((Kind::Journal, Harm::FlippedBit))]));
    harms
        .into_iter()
        .map(|(kind, harm)| (kind, Place::ClosedFile, harm))
        .collect()
}

/// Makes the broker rebuild all its replicas.
pub fn of_journal(_: &mut Random) -> Plan {
    vec![(Kind::Journal, Place::Anywhere, Harm::FlippedBit)]
}
