//! The stored format of the layout, which is a document in the cluster's metadata.

use crate::session::state::Offsets;
use prost::Message;

const GENERATIONS_MAX: usize = 64;
const CUTS_MAX: usize = 256;
/// The maximum size of the encoded history. It is limited because every change writes the whole
/// history to the metadata log.
const BYTES_MAX: usize = 128 << 10;

/// One value of `mqtt.routes`, and the records that it applies to.
#[derive(Clone, PartialEq, Message)]
pub struct Generation {
    /// The number of changes of the routes before this generation.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(string, tag = "2")]
    pub routes: String,
    #[prost(int64, tag = "3")]
    pub started_ms: i64,
    /// The start offsets of the generation. None of its records precedes them.
    #[prost(message, repeated, tag = "4")]
    pub starts: Vec<Offsets>,
    /// The end offsets of a closed generation. Its routes apply only to the records before them.
    #[prost(message, repeated, tag = "5")]
    pub ends: Vec<Offsets>,
    #[prost(bool, tag = "6")]
    pub is_closed: bool,
}

/// The end offsets of all routed topics at one moment. A session delivers all records before a cut
/// before it delivers any record after it.
#[derive(Clone, PartialEq, Message)]
pub struct Cut {
    /// The sequence number of the cut, which starts at 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The generation that all live brokers had before the end offsets were read.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    #[prost(message, repeated, tag = "3")]
    pub ends: Vec<Offsets>,
}

/// The generations and the cuts of the layout. Both lists begin with their oldest element.
#[derive(Clone, PartialEq, Message)]
pub struct History {
    #[prost(message, repeated, tag = "1")]
    pub generations: Vec<Generation>,
    #[prost(message, repeated, tag = "2")]
    pub cuts: Vec<Cut>,
}

pub fn offsets_of<'a>(all: &'a [Offsets], topic_id: &[u8]) -> Option<&'a Offsets> {
    all.iter().find(|offsets| offsets.topic_id == topic_id)
}

/// Returns the offset that `all` has for a partition, or 0 if the topic or the partition did not
/// exist yet.
pub fn offset_of(all: &[Offsets], topic_id: &[u8], partition: usize) -> i64 {
    offsets_of(all, topic_id).map_or(0, |offsets| offsets.of(partition))
}

impl History {
    pub fn generation(&self) -> u64 {
        self.generations.last().map_or(0, |last| last.number)
    }

    pub fn next_cut_number(&self) -> u64 {
        self.cuts.last().map_or(1, |last| last.number + 1)
    }

    pub fn add_generation(&mut self, routes: String, starts: Vec<Offsets>, now_ms: i64) {
        let number = self.generations.last().map_or(0, |last| last.number + 1);
        self.generations.push(Generation {
            number,
            routes,
            started_ms: now_ms,
            starts,
            ends: Vec::new(),
            is_closed: false,
        });
        self.prune();
    }

    pub fn add_cut(&mut self, ends: Vec<Offsets>) {
        let (number, generation) = (self.next_cut_number(), self.generation());
        self.cuts.push(Cut {
            number,
            generation,
            ends,
        });
        self.prune();
    }

    /// Closes all generations but the last at `ends`, and records a cut there.
    pub fn close_generations(&mut self, ends: Vec<Offsets>) {
        for generation in self.generations.iter_mut().rev().skip(1) {
            if !generation.is_closed {
                (generation.ends, generation.is_closed) = (ends.clone(), true);
            }
        }
        self.add_cut(ends);
    }

    /// Removes the oldest cuts and closed generations until the history is within its limits. Cuts
    /// are removed first, because an old cut matters only to a session that has not passed it yet.
    fn prune(&mut self) {
        while self.cuts.len() > CUTS_MAX || (self.cuts.len() > 1 && self.encoded_len() > BYTES_MAX)
        {
            self.cuts.remove(0);
        }
        while self
            .generations
            .first()
            .is_some_and(|first| first.is_closed)
            && (self.generations.len() > GENERATIONS_MAX || self.encoded_len() > BYTES_MAX)
        {
            let routes = self.generations.remove(0).routes;
            tracing::warn!(
                "the history of mqtt.routes is full; records that only the routes {routes:?} apply \
                 to are no longer delivered"
            );
        }
    }
}
