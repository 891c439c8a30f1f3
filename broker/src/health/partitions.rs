//! Finds unhealthy partitions in a single pass, because each pass over tens of thousands is
//! expensive.

use super::{Detail, listed};
use crate::cluster::Cluster;
use crate::metadata::MetadataImage;
use crate::peer_calls::TopicIndex;

/// The most under-replicated partitions that are listed by name.
const BEHIND_NAMED_MAX: usize = 20;

/// The health of all partitions known to this broker.
#[derive(Debug, Default)]
pub struct Partitions {
    /// Directory names of the partitions without a leader.
    leaderless: Vec<String>,
    /// Partitions led by this broker that reject writes.
    refusing: Vec<String>,
    /// The number of under-replicated partitions that this broker leads.
    pub behind: u32,
    pub first_behind: Vec<TopicIndex>,
    /// The number of partitions that this broker leads with no other replica in sync.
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

    /// Returns one line for each kind of problem.
    pub fn notes(&self, detail: Detail) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.leaderless.is_empty() {
            let leaderless = listed(&self.leaderless, detail);
            notes.push(format!("partitions without a leader: {leaderless}"));
        }
        if !self.refusing.is_empty() {
            let refusing = listed(&self.refusing, detail);
            notes.push(format!(
                "partitions led by this broker that reject writes because too few replicas are \
                 in sync: {refusing}"
            ));
        }
        notes
    }
}

/// The number of replicas that an `acks=all` write needs: a majority, or `min.insync.replicas` if
/// that is higher.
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
        // A minimum above the replication factor means all replicas.
        assert_eq!(needed(3, 5), 3);
        assert_eq!(needed(1, 2), 1);
    }
}
