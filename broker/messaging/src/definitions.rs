//! Reads and changes the catalog.
//!
//! A change resolves once every live broker has applied it. An identical declaration writes
//! nothing. Deleting what does not exist succeeds.

use crate::catalog::{
    Binding, ConnectionId, Exchange, Policy, Queue, QueueDefinition, QueueSettings,
};
use crate::{Result, Table, Topic, User};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_budget::Account;

/// Who requests an operation, and in which namespace.
#[derive(Debug, Clone)]
pub struct Client {
    pub user: User,
    pub namespace: String,
    /// The listener's name, for the audit log.
    pub listener: String,
    /// The client's connection, if it can own queues. Other owners' queues fail with `Locked`.
    pub connection: Option<ConnectionId>,
    /// Pays for the memory of the client's publishes, consumers and deliveries.
    pub account: Account,
}

/// The result of a declaration. The adapter decides whether an existing entry is equivalent.
#[derive(Debug, Clone)]
pub struct Declared<T> {
    pub entry: Arc<T>,
    pub is_new: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct DeleteConditions {
    pub if_unused: bool,
    pub if_empty: bool,
}

pub trait Definitions: Send + Sync + 'static {
    fn has_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool>>;
    fn namespaces(&self, user: &User) -> Vec<String>;
    /// Creates `client.namespace`. Returns whether it is new.
    fn create_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<bool>>;
    /// Like [`Definitions::create_namespace`], and sets the attributes that adapters store with it.
    /// Changing those of an existing namespace needs Alter on the cluster, and storing any needs
    /// `metadata.version` 8.
    fn declare_namespace<'a>(
        &'a self,
        client: &'a Client,
        attributes: Table,
    ) -> BoxFuture<'a, Result<bool>>;
    /// Empty for a namespace that does not exist.
    fn namespace_attributes(&self, name: &str) -> Table;
    /// Deletes `client.namespace` with all that is in it.
    fn delete_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<()>>;

    /// Creates the queue unless one of its name exists.
    fn declare_queue<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
    ) -> BoxFuture<'a, Result<Declared<Queue>>>;
    /// Like [`Definitions::declare_queue`], for a subscription to a topic of `topic_namespace`. The
    /// subscription is deleted with either namespace.
    fn declare_subscription<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
        topic_namespace: &'a str,
    ) -> BoxFuture<'a, Result<Declared<Queue>>>;
    /// The topic's subscriptions in all namespaces that the user may describe, sorted by id.
    fn subscriptions(&self, user: &User, topic: &str) -> Vec<Arc<Queue>>;
    fn queue<'a>(&'a self, client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<Arc<Queue>>>;
    /// Like [`Definitions::queue`], with the permissions of a consumer instead of Describe.
    fn consumed_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Queue>>>;
    /// The queue's entry with the changes since, or the same one if it has been deleted.
    fn refreshed(&self, queue: &Arc<Queue>) -> Arc<Queue>;
    /// Looks an entry up for the adapter's own use, without authorization, in metadata that may be
    /// stale. A call such as [`Definitions::queue`] before it waits for fresh metadata.
    fn find_queue(&self, namespace: &str, name: &str) -> Option<Arc<Queue>>;
    /// Whether the user may change the queue with this derived name. Not audited.
    fn may_alter(&self, user: &User, resource: &str) -> bool;
    /// The topic that a new queue of this name would adopt. Call [`Definitions::queue`] first, which
    /// authorizes the user and waits for fresh metadata.
    fn plain_topic(&self, client: &Client, name: &str) -> Option<Topic>;
    /// The names of all such topics that the user may describe.
    fn plain_topics(&self, client: &Client) -> Vec<String>;
    /// Replaces the declared settings.
    fn alter_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        settings: QueueSettings,
    ) -> BoxFuture<'a, Result<()>>;
    /// Replaces the declared settings and the attributes. Returns false, and changes nothing, if they
    /// are no longer those of `current`. Of a stream, only the attributes and a declared
    /// `retention_ms` can change.
    fn update_queue<'a>(
        &'a self,
        client: &'a Client,
        current: &'a Queue,
        settings: QueueSettings,
        attributes: Table,
    ) -> BoxFuture<'a, Result<bool>>;
    /// Deletes the queue with its bindings. Returns the number of ready messages that it had.
    fn delete_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        conditions: DeleteConditions,
    ) -> BoxFuture<'a, Result<u64>>;
    /// Deletes the queues that a closed connection owns.
    fn delete_queues_of(&self, connection: ConnectionId) -> BoxFuture<'_, ()>;

    /// Creates the exchange unless one of its name exists.
    fn declare_exchange<'a>(
        &'a self,
        client: &'a Client,
        exchange: Exchange,
    ) -> BoxFuture<'a, Result<Declared<Exchange>>>;
    /// Every namespace has the default exchange, whose name is empty, and the `amq.` exchanges.
    fn exchange<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Exchange>>>;
    fn delete_exchange<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        if_unused: bool,
    ) -> BoxFuture<'a, Result<()>>;

    fn bind<'a>(&'a self, client: &'a Client, binding: Binding) -> BoxFuture<'a, Result<()>>;
    /// Like [`Definitions::bind`], for a binding that the client has not asked for and never sees. It
    /// ends when the user is removed or loses Read on the source.
    fn bind_subscriber<'a>(
        &'a self,
        client: &'a Client,
        binding: Binding,
    ) -> BoxFuture<'a, Result<()>>;
    fn unbind<'a>(&'a self, client: &'a Client, binding: Binding) -> BoxFuture<'a, Result<()>>;

    fn set_policy<'a>(&'a self, client: &'a Client, policy: Policy) -> BoxFuture<'a, Result<()>>;
    fn delete_policy<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        is_operator: bool,
    ) -> BoxFuture<'a, Result<()>>;
    /// The name of the operator policy that applies to the queue.
    fn operator_policy_of(&self, queue: &Queue) -> Option<String>;

    /// The entries of `client.namespace` that the user may describe, sorted by name.
    fn queues(&self, client: &Client) -> Vec<Arc<Queue>>;
    /// Like [`Definitions::queues`], but only those whose names match, which is much cheaper.
    fn queues_named(&self, client: &Client, matches: &dyn Fn(&str) -> bool) -> Vec<Arc<Queue>>;
    fn exchanges(&self, client: &Client) -> Vec<Arc<Exchange>>;
    fn bindings(&self, client: &Client) -> Vec<Binding>;
    /// The operator policies follow the others.
    fn policies(&self, client: &Client) -> Vec<Policy>;
}
