//! The topics that an application reads, writes and stores state in, as its members report them.

use super::heartbeat::invalid_topology;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_metadata::api_error::ApiError;

/// A topology, with its subtopologies by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<String, Subtopology>,
}

/// A part of a topology that shares no state with the others and is connected to them by topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// External source topics.
    pub sources: Vec<String>,
    /// Patterns of source topics; no client sends these yet.
    pub source_regexes: Vec<String>,
    /// The changelog topics of its state stores.
    pub changelogs: Vec<InternalTopic>,
    /// Repartition topics that the subtopology writes to.
    pub repartition_sinks: Vec<String>,
    /// Repartition topics that the subtopology reads.
    pub repartition_sources: Vec<InternalTopic>,
    pub copartitioned: Vec<Copartitioned>,
}

/// A topic that the application uses internally.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: String,
    /// 0 means that the count is derived from the topology.
    pub partitions: i32,
    /// 0 means the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// A group of co-partitioned topics, as indexes into the subtopology's lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copartitioned {
    pub sources: Vec<i16>,
    pub source_regexes: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

fn at<T>(list: &[T], index: i16) -> Option<&T> {
    list.get(usize::try_from(index).ok()?)
}

impl Subtopology {
    /// Every topic that the subtopology reads.
    pub fn reads(&self) -> impl Iterator<Item = &str> {
        let internal = self.repartition_sources.iter().map(|t| t.name.as_str());
        self.sources.iter().map(String::as_str).chain(internal)
    }

    /// The topic names of a copartition group. Indexes that are out of range are ignored.
    pub fn copartitioned<'a>(&'a self, group: &'a Copartitioned) -> BTreeSet<&'a str> {
        let sources = group.sources.iter().filter_map(|i| at(&self.sources, *i));
        let internal = group.repartition_sources.iter();
        let internal = internal.filter_map(|i| at(&self.repartition_sources, *i));
        let internal = internal.map(|t| t.name.as_str());
        sources.map(String::as_str).chain(internal).collect()
    }

    /// Whether its tasks keep state that a standby can copy.
    pub fn is_stateful(&self) -> bool {
        !self.changelogs.is_empty()
    }
}

impl Topology {
    /// Checks for errors that do not depend on which topics exist.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY`, `INVALID_REQUEST`.
    pub fn check(&self) -> Result<(), ApiError> {
        for (id, part) in &self.subtopologies {
            if !part.source_regexes.is_empty() {
                return Err(super::heartbeat::invalid(
                    "Regular expressions for source topics are not supported yet.",
                ));
            }
            if part.reads().next().is_none() {
                return Err(invalid_topology(format!(
                    "Subtopology {id} reads no topic."
                )));
            }
            if let Some(topic) = part.changelogs.iter().find(|t| t.partitions != 0) {
                return Err(invalid_topology(format!(
                    "Changelog topic {} has {} partitions set; their number follows from the topics \
                     that subtopology {id} reads.",
                    topic.name, topic.partitions
                )));
            }
            let outside = part.copartitioned.iter().any(|group| {
                let (sources, internal) = (&group.sources, &group.repartition_sources);
                sources.iter().any(|i| at(&part.sources, *i).is_none())
                    || internal
                        .iter()
                        .any(|i| at(&part.repartition_sources, *i).is_none())
            });
            if outside {
                return Err(invalid_topology(format!(
                    "A copartition group of subtopology {id} names a topic that it does not read."
                )));
            }
        }
        Ok(())
    }

    /// The topics that must exist before tasks can be assigned.
    pub fn required_topics(&self) -> BTreeSet<&String> {
        let parts = self.subtopologies.values();
        let each = parts.flat_map(|part| {
            let internal = part.repartition_sources.iter().chain(&part.changelogs);
            part.sources.iter().chain(internal.map(|t| &t.name))
        });
        each.collect()
    }

    /// Every topic that the topology names.
    pub fn names(&self) -> BTreeSet<&String> {
        let sinks = self
            .subtopologies
            .values()
            .flat_map(|p| &p.repartition_sinks);
        self.required_topics().into_iter().chain(sinks).collect()
    }

    /// The subtopology that reads a topic.
    pub fn reader(&self, topic: &str) -> Option<&str> {
        let mut parts = self.subtopologies.iter();
        let (id, _) = parts.find(|(_, part)| part.reads().any(|read| read == topic))?;
        Some(id)
    }
}
