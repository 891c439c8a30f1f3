//! StreamsGroupDescribe.

use super::group::{Progress, StreamsGroup};
use super::member::Member;
use super::tasks::Assignment;
use super::topics::configure;
use super::topology::Topology;
use tidelog_broker_metadata::metadata::MetadataImage;

/// A group, as plain data.
#[derive(Debug, Clone, PartialEq)]
pub struct Description {
    pub state: &'static str,
    pub epoch: i32,
    pub target_epoch: i32,
    /// Includes the partition counts of internal topics, if they are known.
    pub topology: Option<Topology>,
    pub members: Vec<DescribedMember>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DescribedMember {
    pub id: String,
    pub member: Member,
    pub target: Assignment,
    pub progress: Progress,
}

impl StreamsGroup {
    pub fn describe(&self, image: &MetadataImage) -> Description {
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            id: id.clone(),
            member: member.clone(),
            target: self.target.get(id).cloned().unwrap_or_default(),
            progress: self.progress.get(id).cloned().unwrap_or_default(),
        });
        Description {
            state: self.state().name(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            topology: self
                .topology
                .as_ref()
                .map(|t| with_partition_counts(t, image)),
            members: members.collect(),
        }
    }
}

fn with_partition_counts(topology: &Topology, image: &MetadataImage) -> Topology {
    let mut result = topology.clone();
    let Ok(configured) = configure(topology, image) else {
        return result;
    };
    for part in result.subtopologies.values_mut() {
        for topic in part
            .repartition_sources
            .iter_mut()
            .chain(&mut part.changelogs)
        {
            if let Some(size) = configured.partitions.get(&topic.name) {
                topic.partitions = *size;
            }
        }
    }
    result
}
