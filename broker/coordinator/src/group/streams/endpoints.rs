//! Endpoints for interactive queries. Instances that serve queries on task state report an address,
//! and discover each other's addresses through the coordinator.

use super::group::StreamsGroup;
use super::member::Endpoint;
use super::tasks::{BySubtopology, by_subtopology};
use tidelog_broker_metadata::metadata::MetadataImage;

/// Partitions by topic.
pub type Partitions = Vec<(String, Vec<i32>)>;

/// The partitions that one member's tasks read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointTasks {
    pub endpoint: Endpoint,
    pub active: Partitions,
    /// The partitions of standby and warm-up tasks.
    pub standby: Partitions,
}

impl StreamsGroup {
    /// One entry for each member that has reported an endpoint.
    pub(super) fn endpoints(&self, image: &MetadataImage) -> Vec<EndpointTasks> {
        let each = self.members.values().filter_map(|member| {
            let assigned = &member.current.assigned;
            Some(EndpointTasks {
                endpoint: member.metadata.endpoint.clone()?,
                active: self.partitions(&by_subtopology(assigned.active.keys()), image),
                standby: self.partitions(
                    &by_subtopology(assigned.standby.union(&assigned.warmup)),
                    image,
                ),
            })
        });
        each.collect()
    }

    fn partitions(&self, tasks: &BySubtopology, image: &MetadataImage) -> Partitions {
        let topology = self.topology.iter();
        let parts = topology.flat_map(|topology| &topology.subtopologies);
        let parts = parts.filter_map(|(id, part)| Some((part, tasks.get(id)?)));
        let topics = parts.flat_map(|(part, tasks)| part.reads().map(move |topic| (topic, tasks)));
        let each = topics.filter_map(|(topic, tasks)| {
            // If a topic has fewer partitions than the subtopology has tasks, the last tasks read
            // none of it.
            let count = image.topic(topic)?.partitions.len() as i32;
            let partitions = tasks.iter().copied().filter(|p| *p < count);
            let partitions: Vec<i32> = partitions.collect();
            (!partitions.is_empty()).then(|| (topic.to_owned(), partitions))
        });
        each.collect()
    }
}
