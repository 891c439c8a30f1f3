//! What a cluster remembers of links that copy a whole cluster. Requires `metadata.version` 8.

use super::recoveries::TopicTails;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_messaging::persistent::PersistentMap;
use tidelog_proto_link::Seal;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Standby {
    /// The cluster that the marked definitions were copied from.
    pub copied_from: String,
    /// The [marks](tidelog_proto_link::Definition::mark) of those definitions. They outlast the link,
    /// because its reversal needs them.
    pub marks: PersistentMap<u64, ()>,
    /// The latest seal that the promotion of a standby has set on this cluster.
    pub seal: Option<Seal>,
    /// Where the source's recoveries have cut its topics, by name. Requires `metadata.version` 9.
    pub lost_tails: Arc<BTreeMap<String, TopicTails>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct StandbyRecord {
    #[prost(string, tag = "1")]
    copied_from: String,
    #[prost(fixed64, repeated, tag = "2")]
    marks: Vec<u64>,
    #[prost(message, optional, tag = "3")]
    seal: Option<Seal>,
    #[prost(btree_map = "string, message", tag = "4")]
    lost_tails: BTreeMap<String, TopicTails>,
}

impl Standby {
    pub fn active_seal(&self) -> Option<&Seal> {
        self.seal.as_ref().filter(|seal| !seal.is_lifted)
    }

    /// Returns `None` if there is nothing to store, because older builds do not know this record.
    pub fn record(&self) -> Option<StandbyRecord> {
        let record = StandbyRecord {
            copied_from: self.copied_from.clone(),
            marks: self.marks.keys().copied().collect(),
            seal: self.seal.clone(),
            lost_tails: (*self.lost_tails).clone(),
        };
        (record != StandbyRecord::default()).then_some(record)
    }

    pub fn from_record(record: Option<&StandbyRecord>) -> Standby {
        let mut standby = Standby::default();
        if let Some(record) = record {
            standby.copied_from.clone_from(&record.copied_from);
            standby.seal.clone_from(&record.seal);
            standby.lost_tails = Arc::new(record.lost_tails.clone());
            for mark in &record.marks {
                standby.marks.insert(*mark, ());
            }
        }
        standby
    }
}
