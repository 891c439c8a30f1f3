//! Cluster state and statistics for front ends, filtered by the user's permissions.

use super::{FrontEnd, User};
use crate::figures::cluster::{self, ClusterState};
use crate::peer_calls::{FiguresAsked, ReplicasAsked, ToldReplica, ToldSeries, TopicIndex};
use crate::security::{CLUSTER, Operation, Resource};
use std::collections::{BTreeMap, HashMap};
use tidelog_replication::BrokerId;

impl FrontEnd {
    fn sees_cluster(&self, user: &User) -> bool {
        self.may(user, Operation::Describe, (Resource::Cluster, CLUSTER))
    }

    /// The state of the cluster. `None` if the user lacks Describe on the cluster.
    pub async fn cluster(&self, user: &User) -> Option<ClusterState> {
        if !self.sees_cluster(user) {
            return None;
        }
        let mut state = cluster::look(self.broker()).await;
        // Counts need only Describe on the cluster. Names also need Describe on the named resource.
        let sees = |kind, name: &str| self.may(user, Operation::Describe, (kind, name));
        let sees_topic = |place: &TopicIndex| sees(Resource::Topic, &place.topic);
        state.first_leaderless.retain(sees_topic);
        for told in state.brokers.iter_mut().filter_map(|b| b.told.as_mut()) {
            told.first_behind.retain(sees_topic);
            told.busiest
                .retain(|busy| sees(Resource::Topic, &busy.topic));
            told.latest
                .retain(|late| sees(Resource::Group, &late.group));
            told.stuck
                .retain(|stuck| sees(Resource::Group, &stuck.group));
        }
        Some(state)
    }

    /// A topic's write rates, as recorded by each leader of its partitions. Empty if the user lacks
    /// Describe on the topic.
    pub async fn of_topic(&self, user: &User, topic: &str) -> BTreeMap<i32, Vec<ToldSeries>> {
        if !self.may(user, Operation::Describe, (Resource::Topic, topic)) {
            return BTreeMap::new();
        }
        cluster::series(self.broker(), &FiguresAsked::Topic(topic.to_owned())).await
    }

    /// A group's lag, as recorded by its coordinators. Empty if the user lacks Describe on the
    /// group.
    pub async fn of_group(&self, user: &User, group: &str) -> BTreeMap<i32, Vec<ToldSeries>> {
        if !self.may(user, Operation::Describe, (Resource::Group, group)) {
            return BTreeMap::new();
        }
        cluster::series(self.broker(), &FiguresAsked::Group(group.to_owned())).await
    }

    /// The replicas of the given partitions on all brokers that respond. Empty if the user lacks
    /// Describe on the cluster.
    pub async fn replicas(
        &self,
        user: &User,
        of: &[TopicIndex],
    ) -> Vec<(BrokerId, TopicIndex, ToldReplica)> {
        if !self.sees_cluster(user) {
            return Vec::new();
        }
        let image = self.broker().cluster.metadata.load_full();
        let groups = of.iter().filter_map(|place| {
            let partitions = &image.topic(&place.topic)?.partitions;
            let partition = partitions.get(usize::try_from(place.partition).ok()?)?;
            Some((partition.group.0, place))
        });
        let groups: HashMap<u64, &TopicIndex> = groups.collect();
        let asked = FiguresAsked::Replicas(ReplicasAsked {
            groups: groups.keys().copied().collect(),
        });
        let told = cluster::ask_all(self.broker(), &asked).await.into_iter();
        let replicas = told.flat_map(|(broker, told)| {
            let replicas = told.replicas.into_iter();
            replicas.map(move |replica| (broker, replica))
        });
        let named = replicas.filter_map(|(broker, replica)| {
            let place = groups.get(&replica.group)?;
            Some((broker, (*place).clone(), replica))
        });
        named.collect()
    }
}
