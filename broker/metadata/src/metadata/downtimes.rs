//! How long the controllers have seen each broker unreachable. The next controller continues the
//! count, so a broker is declared dead however often the controller changes.

use super::command::Reply;
use super::image::MetadataImage;
use prost::Message;
use std::collections::BTreeMap;
use tidelog_replication::BrokerId;

/// Milliseconds of observed downtime, for the brokers that have not been reachable since.
pub type Downtimes = BTreeMap<BrokerId, u64>;

/// Replaces all downtimes.
#[derive(Clone, PartialEq, Message)]
pub struct RecordDowntimes {
    #[prost(btree_map = "int32, uint64", tag = "1")]
    pub downtimes_ms: BTreeMap<i32, u64>,
}

pub fn encode(downtimes: &Downtimes) -> BTreeMap<i32, u64> {
    downtimes.iter().map(|(id, ms)| (id.0, *ms)).collect()
}

pub fn decode(downtimes_ms: &BTreeMap<i32, u64>) -> Downtimes {
    let entries = downtimes_ms.iter();
    entries.map(|(id, ms)| (BrokerId(*id), *ms)).collect()
}

pub(super) fn record(image: &mut MetadataImage, command: &RecordDowntimes) -> Reply {
    let mut downtimes = decode(&command.downtimes_ms);
    downtimes.retain(|id, _| image.brokers.contains_key(id));
    image.downtimes = downtimes;
    Reply::default()
}

#[cfg(test)]
mod tests {
    use super::super::command::{RegisterBroker, Snapshot};
    use super::*;

    #[test]
    fn the_downtimes_of_registered_brokers_survive_a_snapshot() {
        let mut image = MetadataImage::default();
        let broker = RegisterBroker {
            id: 2,
            ..RegisterBroker::default()
        };
        image.brokers.insert(BrokerId(2), broker.meta());
        let downtimes_ms = [(2, 70), (9, 80)].into();
        record(&mut image, &RecordDowntimes { downtimes_ms });
        let stored = Snapshot::of(&image).encode_to_vec();
        let restored = Snapshot::decode(&stored[..]).expect("a snapshot").image();
        assert_eq!(restored.downtimes, [(BrokerId(2), 70)].into());
    }
}
