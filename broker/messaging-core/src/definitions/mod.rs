//! Reads and changes the catalog for clients. Each change is validated and authorized here, and
//! decided by the metadata state machine.

pub(crate) mod default_target;
mod deletion;
mod dry_run;
mod effects;
mod exchanges;
mod limits;
mod namespaces;
mod owners;
mod queues;
mod reserved;
mod rules;

pub(super) use queues::bind_virtual_topic;

use super::Core;
use super::access::{Subject, explain};
use exchanges::Bound;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::controller::catalog::freshness::Freshness;
use tidelog_broker_cluster::controller::catalog::pool::Pool;
use tidelog_broker_cluster::controller::catalog::storage::adoptable;
use tidelog_broker_cluster::controller::catalog::wait_for_live_brokers;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_messaging::access::{AccessRequest, AccessResponse};
use tidelog_messaging::catalog::{
    Binding, ConnectionId, DEFAULT_NAMESPACE, Destination, Exchange, Parent, Policy, Queue,
    QueueDefinition, QueueSettings, namespace_prefix,
};
use tidelog_messaging::{
    Client, Declared, Definitions, DeleteConditions, DryRun, Error, Result, Shortened, Table,
    Topic, Topics as _, User,
};
use tokio::sync::RwLock;

/// The state that a broker keeps between requests about definitions.
#[derive(Default)]
pub(super) struct State {
    pub freshness: Arc<Freshness>,
    pool: Pool,
    dry_run: Arc<tokio::sync::Mutex<()>>,
    /// The connections that have declared queues of their own. Each declaration in flight holds a
    /// read lock, so that the deletion at the connection's end follows it.
    owners: Mutex<HashMap<ConnectionId, Arc<RwLock<()>>>>,
}

fn contended(name: &str) -> Error {
    Error::Unavailable(format!(
        "concurrent changes have prevented the change of '{name}'"
    ))
}

impl Core {
    /// Completes a request that `image` satisfies already. The request that made the change may
    /// still be waiting for the other brokers.
    async fn confirm_unchanged(&self, image: &MetadataImage) {
        wait_for_live_brokers(&self.broker.cluster, image.applied_index).await;
    }

    /// Charges created partitions to the user's quota, and returns the throttle time.
    fn partitions_throttle(&self, client: &Client, partitions: usize) -> Duration {
        self.charge(&client.user.name, |usage| {
            usage.record_mutation(partitions, false);
        })
    }

    /// Charges created partitions to the user's quota, and waits for the throttle time.
    async fn charge_partitions(&self, client: &Client, partitions: usize) {
        let throttle = self.partitions_throttle(client, partitions);
        if !throttle.is_zero() {
            tokio::time::sleep(throttle).await;
        }
    }
}

impl Definitions for Core {
    fn dry_run(&self) -> BoxFuture<'_, Result<Box<dyn DryRun>>> {
        dry_run::begin(self).boxed()
    }

    fn explain_access<'a>(
        &'a self,
        viewer: &'a User,
        request: &'a AccessRequest,
    ) -> BoxFuture<'a, Result<AccessResponse>> {
        explain(self, viewer, request).boxed()
    }

    fn explain_route<'a>(
        &'a self,
        client: &'a Client,
        message: &'a tidelog_messaging::Message,
    ) -> BoxFuture<'a, Result<Vec<tidelog_messaging::RouteStep>>> {
        super::route_explanation::explain(self, client, message).boxed()
    }

    fn has_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool>> {
        async move { Ok(self.image().await?.catalog.has_namespace(name)) }.boxed()
    }

    fn namespaces(&self, user: &User) -> Vec<String> {
        let image = self.broker.cluster.metadata.load();
        let sees_all = self.is_allowed(user, Operation::Describe, (ResourceType::Cluster, CLUSTER));
        let visible = image.catalog.namespaces().filter(|name| {
            sees_all
                || *name == DEFAULT_NAMESPACE
                || self.may_describe(user, &namespace_prefix(name))
        });
        visible.map(str::to_owned).collect()
    }

    fn create_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<bool>> {
        namespaces::declare(self, client, None).boxed()
    }

    fn declare_namespace<'a>(
        &'a self,
        client: &'a Client,
        attributes: Table,
    ) -> BoxFuture<'a, Result<bool>> {
        namespaces::declare(self, client, Some(attributes)).boxed()
    }

    fn namespace_attributes(&self, name: &str) -> Table {
        let encoded = self
            .broker
            .cluster
            .metadata
            .load()
            .catalog
            .namespace_attributes(name);
        match encoded.is_empty() {
            true => Table::new(),
            false => tidelog_messaging::record::decode_table(encoded),
        }
    }

    fn delete_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<()>> {
        namespaces::delete(self, client).boxed()
    }

    fn declare_queue<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
    ) -> BoxFuture<'a, Result<Declared<Queue>>> {
        self.declare_subscription(client, definition, &client.namespace)
    }

    fn check_declaration<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
    ) -> BoxFuture<'a, Result<()>> {
        queues::check_declaration(self, client, definition).boxed()
    }

    fn declare_subscription<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
        topic_namespace: &'a str,
    ) -> BoxFuture<'a, Result<Declared<Queue>>> {
        queues::declare(self, client, definition, topic_namespace).boxed()
    }

    fn subscriptions(&self, user: &User, topic: &str) -> Vec<Arc<Queue>> {
        let image = self.broker.cluster.metadata.load();
        let topic = image.topic(topic).into_iter();
        let all = topic.flat_map(|topic| image.catalog.subscriptions_of(topic.id.into_bytes()));
        let visible = all.filter(|queue| self.may_describe(user, &queue.resource));
        blocking(|| visible.cloned().collect())
    }

    fn queue<'a>(&'a self, client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<Arc<Queue>>> {
        queues::describe(self, client, name).boxed()
    }

    fn consumed_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Queue>>> {
        self.readable_queue(client, name).boxed()
    }

    fn refreshed(&self, queue: &Arc<Queue>) -> Arc<Queue> {
        let image = self.broker.cluster.metadata.load();
        image.catalog.queue_by_id(queue.id).unwrap_or(queue).clone()
    }

    fn find_queue(&self, namespace: &str, name: &str) -> Option<Arc<Queue>> {
        let image = self.broker.cluster.metadata.load();
        image.catalog.queue(namespace, name).cloned()
    }

    fn children(&self, namespace: &str, parent: &Parent) -> Vec<Arc<Queue>> {
        let image = self.broker.cluster.metadata.load();
        let all = image.catalog.queues_in(namespace);
        let children = all.filter(|queue| queue.definition.parent.as_ref() == Some(parent));
        blocking(|| children.cloned().collect())
    }

    fn may_delete(&self, user: &User, queue: &Queue) -> bool {
        self.may(user, Operation::Delete, &Subject::of(queue))
    }

    fn may_alter(&self, user: &User, resource: &str) -> bool {
        let image = self.broker.cluster.metadata.load();
        if let Some(queue) = image.catalog.queue_of_group(resource) {
            return self.may(user, Operation::AlterConfigs, &Subject::of(queue));
        }
        self.is_allowed(
            user,
            Operation::AlterConfigs,
            (ResourceType::Topic, resource),
        )
    }

    fn plain_topic(&self, client: &Client, name: &str) -> Option<Topic> {
        let image = self.broker.cluster.metadata.load();
        self.find_topic(&adoptable(&image, &client.namespace, name)?.name)
    }

    fn plain_topics(&self, client: &Client) -> Vec<String> {
        let (image, prefix) = (
            self.broker.cluster.metadata.load(),
            namespace_prefix(&client.namespace),
        );
        let names = image.topics.values().filter_map(|topic| {
            let name = topic.name.strip_prefix(&prefix)?;
            adoptable(&image, &client.namespace, name)?;
            self.may_describe(&client.user, &topic.name)
                .then(|| name.to_owned())
        });
        blocking(|| names.collect())
    }

    fn alter_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        settings: QueueSettings,
    ) -> BoxFuture<'a, Result<()>> {
        queues::alter(self, client, name, settings).boxed()
    }

    fn update_queue<'a>(
        &'a self,
        client: &'a Client,
        current: &'a Queue,
        settings: QueueSettings,
        attributes: Table,
    ) -> BoxFuture<'a, Result<bool>> {
        queues::update(self, client, current, settings, attributes).boxed()
    }

    fn delete_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        conditions: DeleteConditions,
    ) -> BoxFuture<'a, Result<u64>> {
        deletion::delete(self, client, name, conditions).boxed()
    }

    fn delete_queues_of(&self, connection: ConnectionId) -> BoxFuture<'_, ()> {
        deletion::delete_owned(self, connection).boxed()
    }

    fn declare_exchange<'a>(
        &'a self,
        client: &'a Client,
        exchange: Exchange,
    ) -> BoxFuture<'a, Result<Declared<Exchange>>> {
        exchanges::declare(self, client, exchange).boxed()
    }

    fn exchange<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Exchange>>> {
        exchanges::describe(self, client, name).boxed()
    }

    fn delete_exchange<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        if_unused: bool,
    ) -> BoxFuture<'a, Result<()>> {
        exchanges::delete(self, client, name, if_unused).boxed()
    }

    fn bind<'a>(&'a self, client: &'a Client, binding: Binding) -> BoxFuture<'a, Result<()>> {
        exchanges::set_binding(self, client, binding, Bound::Always).boxed()
    }

    fn bind_subscriber<'a>(
        &'a self,
        client: &'a Client,
        binding: Binding,
    ) -> BoxFuture<'a, Result<()>> {
        exchanges::set_binding(self, client, binding, Bound::WhileAllowed).boxed()
    }

    fn unbind<'a>(&'a self, client: &'a Client, binding: Binding) -> BoxFuture<'a, Result<()>> {
        exchanges::set_binding(self, client, binding, Bound::No).boxed()
    }

    fn set_policy<'a>(&'a self, client: &'a Client, policy: Policy) -> BoxFuture<'a, Result<()>> {
        namespaces::set_policy(self, client, policy).boxed()
    }

    fn delete_policy<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        is_operator: bool,
    ) -> BoxFuture<'a, Result<()>> {
        namespaces::delete_policy(self, client, name, is_operator).boxed()
    }

    fn shortened_by(&self, user: &User, mut policies: Vec<Policy>) -> Vec<Shortened> {
        // The work is that of setting the policies, so it needs the same permission.
        policies.retain(|policy| {
            self.is_allowed(
                user,
                namespaces::operation_for(policy.is_operator),
                (ResourceType::Cluster, CLUSTER),
            )
        });
        let image = self.broker.cluster.metadata.load_full();
        let mut all = blocking(|| image.catalog.shortened_by(policies));
        all.retain(|it| self.may_describe(user, &it.queue.resource));
        all
    }

    fn operator_policy_of(&self, queue: &Queue) -> Option<String> {
        let image = self.broker.cluster.metadata.load();
        Some(image.catalog.operator_policy_of(queue)?.name.clone())
    }

    fn queues(&self, client: &Client) -> Vec<Arc<Queue>> {
        self.queues_named(client, &|_| true)
    }

    fn queues_named(&self, client: &Client, matches: &dyn Fn(&str) -> bool) -> Vec<Arc<Queue>> {
        let image = self.broker.cluster.metadata.load();
        let all = image.catalog.queues_in(&client.namespace);
        let named = all.filter(|queue| matches(&queue.definition.name));
        let visible = named.filter(|queue| self.may_describe(&client.user, &queue.resource));
        blocking(|| visible.cloned().collect())
    }

    fn exchanges(&self, client: &Client) -> Vec<Arc<Exchange>> {
        let image = self.broker.cluster.metadata.load();
        let all = image.catalog.exchanges_in(&client.namespace);
        let visible = all.filter(|(exchange, resource)| {
            exchange.name.is_empty() || self.may_describe(&client.user, resource)
        });
        blocking(|| visible.map(|(exchange, _)| exchange.clone()).collect())
    }

    fn bindings(&self, client: &Client) -> Vec<Binding> {
        let image = self.broker.cluster.metadata.load();
        let (catalog, namespace) = (&image.catalog, &*client.namespace);
        let sees_exchange = |name: &str| {
            let found = catalog.exchange_with_resource(namespace, name);
            found.is_some_and(|(_, resource)| self.may_describe(&client.user, resource))
        };
        let sees_destination = |destination: &Destination| match destination {
            Destination::Exchange(name) => sees_exchange(name),
            Destination::Queue(name) => {
                let found = catalog.queue(namespace, name);
                found.is_some_and(|queue| self.may_describe(&client.user, &queue.resource))
            }
        };
        let all = catalog.bindings_in(namespace);
        let visible = all.filter(|b| sees_exchange(&b.source) && sees_destination(&b.destination));
        blocking(|| visible.collect())
    }

    fn policies(&self, client: &Client) -> Vec<Policy> {
        let cluster = (ResourceType::Cluster, CLUSTER);
        if !self.is_allowed(&client.user, Operation::DescribeConfigs, cluster) {
            return Vec::new();
        }
        let image = self.broker.cluster.metadata.load();
        let all = image.catalog.policies_in(&client.namespace);
        all.cloned().collect()
    }
}
