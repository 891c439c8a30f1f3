//! Derives a topology's internal topics, their partition counts, and the resulting number of tasks.

use super::heartbeat::invalid_topology;
use super::topology::{InternalTopic, Subtopology, Topology};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;

/// A topology resolved against the existing topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfiguredTopology {
    /// By subtopology id; empty while source topics are missing or not co-partitioned.
    pub parts: BTreeMap<String, SubtopologyTasks>,
    /// The partition counts of the internal topics.
    pub partitions: BTreeMap<String, i32>,
    /// The internal topics that must be created.
    pub missing: Vec<InternalTopic>,
    /// Why tasks cannot be assigned yet.
    pub problem: Option<TopicProblem>,
}

/// The tasks of a subtopology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubtopologyTasks {
    pub tasks: i32,
    pub is_stateful: bool,
}

/// A problem with the topics, with a message for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicProblem {
    MissingSources(String),
    IncorrectlyPartitioned(String),
    MissingInternal(String),
}

/// The maximum number of names in a message.
const NAMED_MAX: usize = 3;

fn abbreviate<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    let named = names.iter().take(NAMED_MAX).copied();
    let named = named.collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// The partition counts of topics, including those derived so far.
struct Sizes<'a> {
    image: &'a MetadataImage,
    decided: BTreeMap<&'a str, i32>,
}

/// Why the topology could not be configured.
enum ConfigureError {
    Topics(TopicProblem),
    Topology(ApiError),
}

impl From<ApiError> for ConfigureError {
    fn from(rejection: ApiError) -> ConfigureError {
        ConfigureError::Topology(rejection)
    }
}

/// Derives the internal topics of a topology that has passed [`Topology::check`].
///
/// # Errors
/// `STREAMS_INVALID_TOPOLOGY` if the topology is invalid regardless of the topics.
pub fn configure(
    topology: &Topology,
    image: &MetadataImage,
) -> Result<ConfiguredTopology, ApiError> {
    match Sizes::decide(topology, image) {
        Ok(sizes) => Ok(sizes.configured(topology)),
        Err(ConfigureError::Topology(rejection)) => Err(rejection),
        Err(ConfigureError::Topics(problem)) => Ok(ConfiguredTopology {
            problem: Some(problem),
            ..ConfiguredTopology::default()
        }),
    }
}

impl<'a> Sizes<'a> {
    fn decide(
        topology: &'a Topology,
        image: &'a MetadataImage,
    ) -> Result<Sizes<'a>, ConfigureError> {
        let mut sizes = Sizes {
            image,
            decided: BTreeMap::new(),
        };
        let parts = topology.subtopologies.values();
        let sources = parts.clone().flat_map(|part| &part.sources);
        let missing = sources.filter(|topic| image.topic(topic).is_none());
        let missing: BTreeSet<&str> = missing.map(String::as_str).collect();
        if !missing.is_empty() {
            let names = abbreviate(missing);
            return Err(ConfigureError::Topics(TopicProblem::MissingSources(
                format!("Source topics {names} are missing."),
            )));
        }
        sizes.decide_repartition(topology)?;
        for part in parts.clone() {
            for group in &part.copartitioned {
                sizes.align(part, &part.copartitioned(group))?;
            }
        }
        for part in parts {
            let tasks = sizes.tasks(part);
            let changelogs = part.changelogs.iter();
            let changelogs = changelogs.map(|topic| (topic.name.as_str(), tasks));
            sizes.decided.extend(changelogs);
        }
        sizes.check_existing()?;
        Ok(sizes)
    }

    fn of(&self, topic: &str) -> Option<i32> {
        let decided = self.decided.get(topic).copied();
        decided.or_else(|| Some(self.image.topic(topic)?.partitions.len() as i32))
    }

    /// The number of tasks: the largest partition count among the sources.
    fn tasks(&self, part: &Subtopology) -> i32 {
        let sizes = part.reads().filter_map(|topic| self.of(topic));
        sizes.max().unwrap_or(0)
    }

    /// Unless the application sets its size, a repartition topic has as many partitions as the
    /// largest source of the subtopology that writes it.
    fn decide_repartition(&mut self, topology: &'a Topology) -> Result<(), ApiError> {
        let parts = || topology.subtopologies.values();
        let internal = || parts().flat_map(|part| &part.repartition_sources);
        let fixed = internal().filter(|topic| topic.partitions > 0);
        self.decided
            .extend(fixed.map(|topic| (topic.name.as_str(), topic.partitions)));
        let open: BTreeSet<&str> = internal().map(|t| t.name.as_str()).collect();
        let is_known = |sizes: &Sizes<'_>, topic: &str| {
            sizes.decided.contains_key(topic) || !open.contains(topic)
        };
        // In a cycle of subtopologies, not all sources can be known first, so the known ones must
        // suffice.
        let mut allow_partial = false;
        loop {
            let (mut left, mut progress) = (false, false);
            for part in parts() {
                let ready = if allow_partial {
                    part.reads().any(|topic| is_known(self, topic))
                } else {
                    part.reads().all(|topic| is_known(self, topic))
                };
                let sinks = part.repartition_sinks.iter().map(String::as_str);
                let sinks = sinks.filter(|sink| !self.decided.contains_key(sink));
                let sinks: Vec<&str> = sinks.collect();
                if sinks.is_empty() {
                    continue;
                }
                if !ready {
                    left = true;
                    continue;
                }
                let known = part.reads().filter(|topic| is_known(self, topic));
                let size = known.filter_map(|topic| self.of(topic)).max().unwrap_or(0);
                self.decided
                    .extend(sinks.into_iter().map(|sink| (sink, size)));
                progress = true;
                if allow_partial {
                    // This size may determine others.
                    left = true;
                    break;
                }
            }
            match (left, progress) {
                (false, _) => break,
                (true, true) => allow_partial = false,
                (true, false) if !allow_partial => allow_partial = true,
                (true, false) => {
                    return Err(invalid_topology(
                        "Cannot determine the partition counts of the repartition topics: the \
                         subtopologies read only topics that they write.",
                    ));
                }
            }
        }
        match open.into_iter().find(|t| !self.decided.contains_key(t)) {
            None => Ok(()),
            Some(topic) => Err(invalid_topology(format!(
                "Repartition topic {topic} is read, but no subtopology writes to it."
            ))),
        }
    }

    /// Gives all repartition topics in a copartition group the same partition count.
    fn align(
        &mut self,
        part: &'a Subtopology,
        copartitioned: &BTreeSet<&'a str>,
    ) -> Result<(), ConfigureError> {
        let is_in = |topic: &&'a InternalTopic| copartitioned.contains(topic.name.as_str());
        let internal = part.repartition_sources.iter().filter(is_in);
        let internal: Vec<&InternalTopic> = internal.collect();
        let external = part.sources.iter().map(String::as_str);
        let external = external.filter(|topic| copartitioned.contains(topic));
        // The fixed counts: those of the source topics, and those that the application has set.
        let fixed = internal.iter().filter(|topic| topic.partitions > 0);
        let fixed_sizes = external.chain(fixed.map(|topic| topic.name.as_str()));
        let fixed_sizes: BTreeMap<&str, i32> =
            fixed_sizes.filter_map(|t| Some((t, self.of(t)?))).collect();
        let different: BTreeSet<i32> = fixed_sizes.values().copied().collect();
        if different.len() > 1 {
            let each = fixed_sizes
                .iter()
                .map(|(topic, size)| format!("{topic} has {size}"));
            let each: Vec<String> = each.collect();
            return Err(ConfigureError::Topics(
                TopicProblem::IncorrectlyPartitioned(format!(
                    "Topics that are joined must have the same number of partitions: {}.",
                    abbreviate(each.iter().map(String::as_str))
                )),
            ));
        }
        let decided = || internal.iter().filter_map(|topic| self.of(&topic.name));
        let size = different.first().copied().or_else(|| decided().max());
        if let Some(size) = size {
            let names = internal.iter().map(|topic| topic.name.as_str());
            self.decided.extend(names.map(|name| (name, size)));
        }
        Ok(())
    }

    /// Checks that existing internal topics have the derived partition counts.
    fn check_existing(&self) -> Result<(), ConfigureError> {
        for (topic, expected) in &self.decided {
            let actual = self.image.topic(topic).map(|t| t.partitions.len() as i32);
            if let Some(actual) = actual.filter(|actual| actual != expected) {
                return Err(ConfigureError::Topics(
                    TopicProblem::IncorrectlyPartitioned(format!(
                        "Internal topic {topic} has {actual} partitions, but the topology needs \
                     {expected}."
                    )),
                ));
            }
        }
        Ok(())
    }

    fn configured(&self, topology: &Topology) -> ConfiguredTopology {
        let parts = topology.subtopologies.iter().map(|(id, part)| {
            let tasks = self.tasks(part);
            let is_stateful = part.is_stateful();
            (id.clone(), SubtopologyTasks { tasks, is_stateful })
        });
        let all = topology.subtopologies.values();
        let internal = all.flat_map(|part| part.repartition_sources.iter().chain(&part.changelogs));
        let missing = internal.filter(|topic| self.image.topic(&topic.name).is_none());
        let missing = missing.map(|topic| InternalTopic {
            partitions: self.of(&topic.name).unwrap_or(topic.partitions),
            ..topic.clone()
        });
        let missing: Vec<InternalTopic> = missing.collect();
        let problem = (!missing.is_empty()).then(|| {
            let names = abbreviate(missing.iter().map(|t| t.name.as_str()));
            TopicProblem::MissingInternal(format!("Internal topics are missing: {names}."))
        });
        let decided = self.decided.iter();
        ConfiguredTopology {
            parts: parts.collect(),
            partitions: decided.map(|(t, size)| ((*t).to_owned(), *size)).collect(),
            missing,
            problem,
        }
    }
}
