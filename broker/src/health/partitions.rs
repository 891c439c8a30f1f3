//! What partitions lack, by one look at all of them: among tens of thousands another would be felt.

use super::{Detail, listed};
use crate::cluster::Cluster;
use crate::metadata::MetadataImage;
use crate::peer_calls::TopicIndex;

/// Of those behind, the ones that are named.
const BEHIND_NAMED_MAX: usize = 20;

/// Of all that are known here.
#[derive(Debug, Default)]
pub struct Partitions {
    /// By the names of their folders.
    leaderless: Vec<String>,
    /// Led here, and take no writes.
    refusing: Vec<String>,
    /// Led here, with fewer replicas in sync than there should be.
    pub behind: u32,
    pub first_behind: Vec<TopicIndex>,
    /// Led here, with no other replica in sync.
    pub alone: u32,
}

impl Partitions {
    pub fn of(cluster: &Cluster, image: &MetadataImage) -> Partitions {
        let (node, settings) = (&cluster.node, cluster.settings());
        let mut found = Partitions::default();
        for topic in image.topics.values() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let Some(info) = node.leader_of(partition.group) else {
                    let name = MetadataImage::folder(&topic.name, index);
                    found.leaderless.push(name);
                    continue;
                };
                if info.leader != cluster.id {
                    continue;
                }
                let all = partition.least_replicas();
                if all == 1 {
                    found.alone += 1;
                    continue;
                }
                let Some(replica) = node.partition(partition.group) else {
                    continue;
                };
                let in_sync = replica.in_sync_replicas().len();
                found.alone += u32::from(in_sync <= 1);
                if in_sync >= all {
                    continue;
                }
                found.behind += 1;
                if found.first_behind.len() < BEHIND_NAMED_MAX {
                    found.first_behind.push(TopicIndex {
                        topic: topic.name.clone(),
                        partition: index as i32,
                    });
                }
                if in_sync < needed(all, settings.topic(topic).min_insync_replicas) {
                    let name = MetadataImage::folder(&topic.name, index);
                    found.refusing.push(name);
                }
            }
        }
        found
    }

    /// A line for each kind of trouble.
    pub fn notes(&self, detail: Detail) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.leaderless.is_empty() {
            let leaderless = listed(&self.leaderless, detail);
            notes.push(format!("partitions without a leader: {leaderless}"));
        }
        if !self.refusing.is_empty() {
            let refusing = listed(&self.refusing, detail);
            notes.push(format!(
                "partitions led here that take no writes, as too few replicas are in sync: {refusing}"
            ));
        }
        notes
    }
}

/// Replicas that a write with `acks=all` takes: a majority, or more where `min.insync.replicas`
/// says so.
fn needed(replicas: usize, min_insync: usize) -> usize {
    min_insync.min(replicas).max(replicas / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_take_a_majority_whatever_the_minimum_is() {
        assert_eq!(needed(3, 1), 2);
        assert_eq!(needed(3, 3), 3);
        // More than there are means all of them.
        assert_eq!(needed(3, 5), 3);
        assert_eq!(needed(1, 2), 1);
    }
}
