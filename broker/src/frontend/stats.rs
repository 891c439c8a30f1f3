//! The statistics of the cluster, limited to what a user is authorized to describe.

use super::FrontEnd;
use std::collections::HashMap;
use tidelog_broker_api::stats::{Cluster, Finding, Replica, Series};
use tidelog_broker_api::{BrokerHandle as _, User};
use tidelog_broker_cluster::rpc::{ReplicasQuery, ReportQuery, StatsQuery};
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_services::stats::{checks, cluster};
use tidelog_proto_kafka::TopicPartition;

impl FrontEnd {
    fn can_describe(&self, user: &User, resource_type: ResourceType, name: &str) -> bool {
        self.is_authorized(user, Operation::Describe, (resource_type, name))
    }

    pub(super) async fn cluster_state(&self, user: &User) -> Option<Cluster> {
        if !self.can_describe(user, ResourceType::Cluster, CLUSTER) {
            return None;
        }
        // Describe on the cluster reveals counts. Names need Describe on the topic or group.
        let can_describe_topic = |name: &str| self.can_describe(user, ResourceType::Topic, name);
        let sees_group = |name: &str| self.can_describe(user, ResourceType::Group, name);
        let image = self.broker().cluster.metadata.load_full();
        // Authorizing thousands of topics can be slow.
        let omits_names = blocking(|| {
            image
                .topics
                .values()
                .any(|it| !can_describe_topic(&it.name))
        });
        let mut state = cluster::collect(&self.broker().stats, ReportQuery { omits_names }).await;
        state
            .leaderless
            .1
            .retain(|one| can_describe_topic(&one.topic));
        for report in state.brokers.iter_mut().filter_map(|b| b.report.as_mut()) {
            report
                .under_replicated
                .1
                .retain(|one| can_describe_topic(&one.topic));
            report.busiest.retain(|one| can_describe_topic(&one.topic));
            report.most_lagging.retain(|one| sees_group(&one.group));
            report
                .blocked_dead_letters
                .retain(|one| sees_group(&one.group) && can_describe_topic(&one.partition.topic));
        }
        Some(state)
    }

    pub(super) async fn check_cluster(&self, user: &User) -> Vec<Finding> {
        let cluster = (ResourceType::Cluster, CLUSTER);
        if !self.is_authorized(user, Operation::DescribeConfigs, cluster) {
            return Vec::new();
        }
        let is_visible = |topic: &str| self.can_describe(user, ResourceType::Topic, topic);
        checks::run(&self.broker().stats, &is_visible).await
    }

    /// Records and bytes per second, over all leaders of the topic's partitions.
    pub(super) async fn topic_series(&self, user: &User, topic: &str) -> Vec<Series> {
        if !self.can_describe(user, ResourceType::Topic, topic) {
            return Vec::new();
        }
        let request = StatsQuery::Topic(topic.to_owned());
        cluster::series(&self.broker().stats, &request).await
    }

    /// The group's lag. A former coordinator contributes the time until it was replaced.
    pub(super) async fn group_series(&self, user: &User, group: &str) -> Vec<Series> {
        if !self.can_describe(user, ResourceType::Group, group) {
            return Vec::new();
        }
        let request = StatsQuery::Group(group.to_owned());
        cluster::series(&self.broker().stats, &request).await
    }

    pub(super) async fn replica_sizes(
        &self,
        user: &User,
        partitions: &[TopicPartition],
    ) -> Vec<Replica> {
        if !self.can_describe(user, ResourceType::Cluster, CLUSTER) {
            return Vec::new();
        }
        let image = self.broker().cluster.metadata.load_full();
        let groups = partitions.iter().filter_map(|partition| {
            let all = &image.topic(&partition.topic)?.partitions;
            let metadata = all.get(usize::try_from(partition.partition).ok()?)?;
            Some((metadata.group.0, partition))
        });
        let groups: HashMap<u64, &TopicPartition> = groups.collect();
        let request = StatsQuery::Replicas(ReplicasQuery {
            groups: groups.keys().copied().collect(),
        });
        let mut replicas = Vec::new();
        for (broker, report) in cluster::query_all(&self.broker().stats, &request).await {
            replicas.extend(report.replicas.iter().filter_map(|replica| {
                Some(Replica {
                    broker: broker.0,
                    partition: TopicPartition::clone(groups.get(&replica.group)?),
                    bytes: i64::try_from(replica.bytes).unwrap_or(i64::MAX),
                })
            }));
        }
        replicas
    }
}
