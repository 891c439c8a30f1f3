//! Reads and changes the catalog.
//!
//! A change resolves once every live broker has applied it. An identical declaration writes
//! nothing. Deleting what does not exist succeeds.

use crate::access::{AccessRequest, AccessResponse};
use crate::catalog::{
    Binding, ConnectionId, Destination, Exchange, Parent, Policy, Protocol, Queue, QueueDefinition,
    QueueSettings,
};
use crate::routing::Passage;
use crate::{Message, Result, Table, Topic, User};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_budget::Account;

/// The user who requests an operation, and the namespace that it applies to.
#[derive(Debug, Clone)]
pub struct Client {
    pub user: User,
    pub namespace: String,
    /// The protocol of the request, which limits the use of other protocols' entries.
    pub protocol: Protocol,
    /// The listener's name, for the audit log.
    pub listener: String,
    /// The client's connection, if it can own queues. Operations on the queues of other owners fail
    /// with `Locked`.
    pub connection: Option<ConnectionId>,
    /// The account that pays for the memory of the client's publishes, consumers and deliveries.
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

/// A queue or stream that a change would let discard messages which it keeps now.
#[derive(Debug, Clone)]
pub struct Shortened {
    pub queue: Arc<Queue>,
    /// The new settings that have this effect, such as `max-length 3`.
    pub limits: Vec<String>,
}

/// A message's way from one exchange to the next entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteStep {
    pub source: String,
    pub destination: Destination,
    pub passage: Passage,
}

pub trait Definitions: Send + Sync + 'static {
    fn has_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool>>;
    fn namespaces(&self, user: &User) -> Vec<String>;
    /// Creates `client.namespace`. Returns whether it is new.
    fn create_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<bool>>;
    /// Like [`Definitions::create_namespace`], and sets the attributes that adapters store with it.
    /// Changing those of an existing namespace needs Alter on the cluster.
    fn declare_namespace<'a>(
        &'a self,
        client: &'a Client,
        attributes: Table,
    ) -> BoxFuture<'a, Result<bool>>;
    /// Returns the attributes of a namespace. They are empty for a namespace that does not exist.
    fn namespace_attributes(&self, name: &str) -> Table;
    /// Deletes `client.namespace` with everything in it.
    fn delete_namespace<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<()>>;

    /// Creates the queue unless one of its name exists.
    fn declare_queue<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
    ) -> BoxFuture<'a, Result<Declared<Queue>>>;
    /// Begins a dry run on the current metadata. A broker has one at a time, to bound their memory.
    fn dry_run(&self) -> BoxFuture<'_, Result<Box<dyn crate::DryRun>>>;
    /// Explains an access by the code that authorizes the requests of all protocols. The caller must
    /// have checked that `viewer` may see the ACLs and the super users.
    fn explain_access<'a>(
        &'a self,
        viewer: &'a User,
        request: &'a AccessRequest,
    ) -> BoxFuture<'a, Result<AccessResponse>>;
    /// Routes a message by its `exchange` and `routing_key` as a publish would, but stores nothing.
    /// Returns the steps between the entries that the user may describe, each after those that lead
    /// to its source.
    fn explain_route<'a>(
        &'a self,
        client: &'a Client,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Vec<RouteStep>>>;
    /// Validates and authorizes a declaration, but creates nothing.
    fn check_declaration<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
    ) -> BoxFuture<'a, Result<()>>;
    /// Like [`Definitions::declare_queue`], but for a subscription to a topic of `topic_namespace`.
    /// The subscription is deleted with either namespace.
    fn declare_subscription<'a>(
        &'a self,
        client: &'a Client,
        definition: QueueDefinition,
        topic_namespace: &'a str,
    ) -> BoxFuture<'a, Result<Declared<Queue>>>;
    /// Returns the topic's subscriptions in all namespaces that the user may describe, sorted by
    /// id.
    fn subscriptions(&self, user: &User, topic: &str) -> Vec<Arc<Queue>>;
    fn queue<'a>(&'a self, client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<Arc<Queue>>>;
    /// Like [`Definitions::queue`], but needs the permissions of a consumer instead of Describe.
    fn consumed_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Queue>>>;
    /// Returns the current version of the queue's entry, or the given one if the queue has been
    /// deleted.
    fn refreshed(&self, queue: &Arc<Queue>) -> Arc<Queue>;
    /// Looks an entry up for the adapter's own use, without authorization, in metadata that may be
    /// stale. To wait for fresh metadata, make a call such as [`Definitions::queue`] first.
    fn find_queue(&self, namespace: &str, name: &str) -> Option<Arc<Queue>>;
    /// Like [`Definitions::find_queue`], but returns all queues that belong to `parent`.
    fn children(&self, namespace: &str, parent: &Parent) -> Vec<Arc<Queue>>;
    /// Returns whether the user has the permission to delete the queue. The check is not audited.
    fn may_delete(&self, user: &User, queue: &Queue) -> bool;
    /// Returns whether the user may change the queue with this derived name. The check is not
    /// audited.
    fn may_alter(&self, user: &User, resource: &str) -> bool;
    /// Returns the topic that a new queue of this name would adopt. Call [`Definitions::queue`]
    /// first, which authorizes the user and waits for fresh metadata.
    fn plain_topic(&self, client: &Client, name: &str) -> Option<Topic>;
    /// Returns the names of all topics that a new queue could adopt, and that the user may
    /// describe.
    fn plain_topics(&self, client: &Client) -> Vec<String>;
    /// Replaces the declared settings of a queue.
    fn alter_queue<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        settings: QueueSettings,
    ) -> BoxFuture<'a, Result<()>>;
    /// Replaces the declared settings and the attributes. Returns false, and changes nothing, if
    /// they are no longer those of `current`. For a stream, only the attributes and a declared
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
    /// Looks up an exchange. Every namespace has the default exchange, whose name is empty, and the
    /// `amq.` exchanges.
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
    /// Like [`Definitions::bind`], but for a binding that the client has not asked for and never
    /// sees. The binding is removed when the user is removed or loses Read on the source.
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
    /// Returns the queues that setting these policies would shorten, as far as the user may describe
    /// them.
    fn shortened_by(&self, user: &User, policies: Vec<Policy>) -> Vec<Shortened>;
    /// Returns the name of the operator policy that applies to the queue.
    fn operator_policy_of(&self, queue: &Queue) -> Option<String>;

    /// Returns the entries of `client.namespace` that the user may describe, sorted by name.
    fn queues(&self, client: &Client) -> Vec<Arc<Queue>>;
    /// Like [`Definitions::queues`], but returns only the queues whose names match, which is much
    /// cheaper.
    fn queues_named(&self, client: &Client, matches: &dyn Fn(&str) -> bool) -> Vec<Arc<Queue>>;
    fn exchanges(&self, client: &Client) -> Vec<Arc<Exchange>>;
    fn bindings(&self, client: &Client) -> Vec<Binding>;
    /// Returns the policies of `client.namespace`. The operator policies follow the others.
    fn policies(&self, client: &Client) -> Vec<Policy>;
}
