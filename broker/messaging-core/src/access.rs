//! Decides what a client may see and do. ACLs apply to derived names, and an exchange is authorized
//! as a topic.
//!
//! An operation that no ACL allows or denies may still be allowed by one of RabbitMQ's permissions,
//! which apply to the declared names. A name that does not exist is authorized like one that does,
//! so that a refusal reveals nothing.

use super::Core;
use super::route::route;
use std::borrow::Cow;
use std::sync::Arc;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_cluster::controller::catalog::broker_sessions;
use tidelog_broker_cluster::listeners::listener::Listener;
use tidelog_broker_cluster::listeners::session::Session;
use tidelog_broker_cluster::security::Decision;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, Permission, Principal, ResourceType};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_broker_metadata::metadata::version::{self, FIRST_WITH_MESSAGING};
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_messaging::catalog::{
    BrokerSessionId, DEFAULT_NAMESPACE, Kind, Queue, Storage, resource_name,
};
use tidelog_messaging::routing::Origin;
use tidelog_messaging::{Client, Error, Message, Result, User};

/// The name that stands for the default exchange when the queues that it will reach are not known.
const DEFAULT_EXCHANGE: &str = "amq.default";

/// The entry of the catalog that an operation is authorized for. It need not exist.
pub(super) struct Subject<'a> {
    pub kind: Kind,
    pub name: &'a str,
    /// The name that ACLs apply to.
    pub resource: Cow<'a, str>,
    /// The topic of a subscription, on which a client needs Read instead of `resource`.
    pub subscribed: Option<&'a str>,
    /// The entry's namespace. It is `None` for a plain topic, to which no permission applies.
    pub namespace: Option<&'a str>,
    /// The name that permissions apply to.
    pub permission_name: &'a str,
}

impl<'a> Subject<'a> {
    pub fn of(queue: &'a Queue) -> Subject<'a> {
        Subject {
            kind: Kind::Queue,
            name: &queue.definition.name,
            resource: Cow::Borrowed(&queue.resource),
            subscribed: queue.definition.subscription.as_ref().map(|s| &*s.topic),
            namespace: Some(&queue.definition.namespace),
            permission_name: &queue.definition.name,
        }
    }

    pub fn queue(catalog: &'a Catalog, namespace: &'a str, name: &'a str) -> Subject<'a> {
        match catalog.queue(namespace, name) {
            Some(queue) => Subject::of(queue),
            None => Subject {
                kind: Kind::Queue,
                name,
                resource: resource_name(namespace, name).into(),
                subscribed: None,
                namespace: Some(namespace),
                permission_name: name,
            },
        }
    }

    pub fn exchange(catalog: &'a Catalog, namespace: &'a str, name: &'a str) -> Subject<'a> {
        let resource = match catalog.exchange_with_resource(namespace, name) {
            _ if name.is_empty() => resource_name(namespace, DEFAULT_EXCHANGE).into(),
            Some((_, resource)) => resource.into(),
            None => resource_name(namespace, name).into(),
        };
        Subject {
            kind: Kind::Exchange,
            name,
            resource,
            subscribed: None,
            namespace: Some(namespace),
            permission_name: if name.is_empty() {
                DEFAULT_EXCHANGE
            } else {
                name
            },
        }
    }

    /// Returns the subject for a queue that is reached through the default exchange. An ACL must
    /// allow writing to the queue, but a permission must allow writing to that exchange, as in
    /// RabbitMQ.
    pub fn routed_queue(catalog: &'a Catalog, namespace: &'a str, name: &'a str) -> Subject<'a> {
        Subject {
            permission_name: DEFAULT_EXCHANGE,
            ..Subject::queue(catalog, namespace, name)
        }
    }

    /// Returns the namespace and the name that a permission must match. Returns `None` if the
    /// subject stands for a topic that belongs to Kafka's applications or to another entry.
    fn permission_entry(&self, image: &MetadataImage) -> Option<(&'a str, &'a str)> {
        let namespace = self.namespace?;
        let is_own = match image.catalog.queue_of_group(&self.resource) {
            _ if self.kind == Kind::Exchange => true,
            Some(queue) => {
                let definition = &queue.definition;
                (&*definition.namespace, &*definition.name) == (namespace, self.name)
                    && !is_kafka_topic(image, &self.resource)
            }
            None => !is_kafka_topic(image, &self.resource),
        };
        let reads_kafka_topic = self
            .subscribed
            .is_some_and(|topic| is_kafka_topic(image, topic));
        (is_own && !reads_kafka_topic).then_some((namespace, self.permission_name))
    }
}

/// Returns whether this is an internal topic, or one of the default namespace that no queue has
/// created.
pub(super) fn is_kafka_topic(image: &MetadataImage, name: &str) -> bool {
    let (catalog, queue) = (&image.catalog, image.catalog.queue_of_group(name));
    is_internal(name)
        || (image.topic(name).is_some()
            && catalog.namespace_of_prefix(name).is_none()
            && queue.is_none_or(|queue| queue.storage != Storage::Own))
}

/// Returns the namespace and the name of the queue whose permissions also apply to this derived
/// name.
fn owner_of(image: &MetadataImage, resource: &str) -> Option<(String, String)> {
    let queue = image.catalog.queue_of_group(resource)?;
    let (namespace, name) = Subject::of(queue).permission_entry(image)?;
    Some((namespace.to_owned(), name.to_owned()))
}

pub(super) fn not_found(kind: Kind, name: &str) -> Error {
    let name = name.to_owned();
    Error::NotFound { kind, name }
}

pub(super) fn forbidden(operation: Operation, kind: Kind, name: &str) -> Error {
    let access = match operation {
        Operation::Read => "read",
        Operation::Write => "write",
        _ => "configure",
    };
    let name = name.to_owned();
    Error::Forbidden { access, kind, name }
}

/// Fails with `Locked` if another connection owns the queue.
pub(super) fn check_owner(client: &Client, queue: &Queue) -> Result<()> {
    match queue.definition.owner {
        Some(owner) if client.connection != Some(owner) => {
            Err(Error::Locked(queue.definition.name.clone()))
        }
        _ => Ok(()),
    }
}

impl Core {
    /// Returns metadata that includes every change of the catalog that any broker has confirmed.
    ///
    /// # Errors
    /// Returns `Unavailable` without a metadata leader, below `metadata.version` 7, and while a
    /// required audit log cannot be written.
    pub async fn image(&self) -> Result<Arc<MetadataImage>> {
        let cluster = &self.broker.cluster;
        if let Some(reason) = self.broker.audit.rejection_reason() {
            return Err(Error::Unavailable(reason.to_owned()));
        }
        self.definitions.freshness.ensure(cluster).await?;
        let image = cluster.metadata.load_full();
        version::require(&image, FIRST_WITH_MESSAGING).map_err(Error::Unavailable)?;
        Ok(image)
    }

    /// Returns this broker's session, which is started on first use, and again if the cluster has
    /// ended it.
    ///
    /// # Errors
    /// Fails as [`Core::image`] does.
    pub async fn broker_session(&self) -> Result<BrokerSessionId> {
        self.image().await?;
        broker_sessions::current(&self.broker.cluster).await
    }

    /// Authorizes a publish, and returns the queues that get a copy.
    pub async fn publish_targets(
        &self,
        client: &Client,
        message: &Message,
        more_keys: &[String],
    ) -> Result<Vec<Arc<Queue>>> {
        const API: &str = "Publish";
        let image = self.image().await?;
        let (catalog, namespace) = (&image.catalog, &*client.namespace);
        let name = message.exchange.as_deref().unwrap_or_default();
        let key = [message.routing_key.as_deref().unwrap_or_default()];
        let mut keys = Cow::Borrowed(&key[..]);
        if !more_keys.is_empty() {
            keys.to_mut().extend(more_keys.iter().map(String::as_str));
        }
        if self.broker.access.is_enabled() || self.broker.audit.is_enabled() {
            if name.is_empty() {
                for key in keys.iter() {
                    let queue = Subject::routed_queue(catalog, namespace, key);
                    self.authorize(client, API, Operation::Write, &queue)?;
                }
            } else {
                let exchange = Subject::exchange(catalog, namespace, name);
                self.authorize(client, API, Operation::Write, &exchange)?;
            }
        }
        match catalog.exchange(namespace, name) {
            None => Err(not_found(Kind::Exchange, name)),
            Some(exchange) if exchange.is_internal => {
                Err(forbidden(Operation::Write, Kind::Exchange, name))
            }
            Some(_) => {
                let from = (namespace, (name, Origin::Publisher));
                let targets = route(catalog, from, (&keys, message), &client.account).await?;
                if targets.is_empty() {
                    self.broker.metrics.messaging.unroutable.inc();
                }
                Ok(targets)
            }
        }
    }

    /// Returns the queue, if the client may consume from it.
    pub async fn readable_queue(&self, client: &Client, name: &str) -> Result<Arc<Queue>> {
        let image = self.image().await?;
        let (catalog, namespace) = (&image.catalog, &*client.namespace);
        self.authorize_read(client, "Consume", &Subject::queue(catalog, namespace, name))?;
        let queue = catalog.queue(namespace, name);
        let queue = queue.ok_or_else(|| not_found(Kind::Queue, name))?;
        check_owner(client, queue)?;
        Ok(queue.clone())
    }

    /// Checks that the client still has Read on the queue's topic and group, and on any exchange
    /// that it has subscribed to.
    pub(super) fn check_read(&self, client: &Client, queue: &Queue) -> Result<()> {
        if self.broker.access.is_enabled()
            && let Some(exchange) = queue.subscribed_exchange()
        {
            let image = self.broker.cluster.metadata.load();
            let source = Subject::exchange(&image.catalog, &queue.definition.namespace, exchange);
            self.authorize(client, "Consume", Operation::Read, &source)?;
        }
        self.authorize_read(client, "Consume", &Subject::of(queue))
    }

    pub(super) fn authorize_read(&self, client: &Client, api: &str, queue: &Subject) -> Result<()> {
        self.authorize(client, api, Operation::Read, queue)?;
        let group = (ResourceType::Group, &*queue.resource);
        match self.decide_on(client, api, Operation::Read, group, Some(queue)) {
            true => Ok(()),
            false => Err(forbidden(Operation::Read, queue.kind, queue.name)),
        }
    }

    /// Authorizes an operation on the subject's topic. As in Kafka, Create on the cluster allows
    /// creating any.
    pub(super) fn authorize(
        &self,
        client: &Client,
        api: &str,
        operation: Operation,
        subject: &Subject,
    ) -> Result<()> {
        let cluster = (ResourceType::Cluster, CLUSTER);
        let subscribed = subject.subscribed.filter(|_| operation == Operation::Read);
        let topic = (ResourceType::Topic, subscribed.unwrap_or(&subject.resource));
        let is_allowed = (operation == Operation::Create
            && self.is_allowed(&client.user, operation, cluster))
            || self.decide_on(client, api, operation, topic, Some(subject));
        match is_allowed {
            true => Ok(()),
            false => Err(forbidden(operation, subject.kind, subject.name)),
        }
    }

    /// Authorizes reading an entry's definition. A user who may create the entry may also declare
    /// it again.
    pub(super) fn authorize_redeclaration(
        &self,
        client: &Client,
        api: &str,
        subject: &Subject,
    ) -> Result<()> {
        let topic = (ResourceType::Topic, &*subject.resource);
        let may_create = [topic, (ResourceType::Cluster, CLUSTER)]
            .into_iter()
            .any(|resource| self.is_allowed(&client.user, Operation::Create, resource));
        match may_create {
            true => Ok(()),
            false => self.authorize(client, api, Operation::Describe, subject),
        }
    }

    /// Authorizes a change of the namespace or policy `name`, which affects many queues.
    pub(super) fn authorize_on_cluster(
        &self,
        client: &Client,
        api: &str,
        operation: Operation,
        (kind, name): (Kind, &str),
    ) -> Result<()> {
        match self.decide(client, api, operation, (ResourceType::Cluster, CLUSTER)) {
            true => Ok(()),
            false => Err(forbidden(operation, kind, name)),
        }
    }

    /// Consults the ACLs, and then the user's permissions if the resource belongs to a subject.
    fn decision(
        &self,
        (principal, user): (&Principal, &User),
        operation: Operation,
        resource: (ResourceType, &str),
        subject: Option<&Subject>,
    ) -> Decision {
        let (access, metadata) = (&self.broker.access, &self.broker.cluster.metadata);
        let decision = access.authorize((principal, user.address.ip()), operation, resource);
        let request = (principal, operation);
        match subject {
            None => decision,
            Some(subject) if subject.resource == resource.1 => {
                access.with_permissions(decision, request, || {
                    subject.permission_entry(&metadata.load())
                })
            }
            // The resource is the topic of a subscription.
            Some(_) => access
                .with_permissions(decision, request, || owner_of(&metadata.load(), resource.1)),
        }
    }

    /// Decides without an entry in the audit log, as for filtering a list.
    pub(super) fn is_allowed(
        &self,
        user: &User,
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> bool {
        self.is_allowed_on(user, operation, resource, None)
    }

    /// Like [`Core::is_allowed`], but for the topic of a subject.
    pub(super) fn may(&self, user: &User, operation: Operation, subject: &Subject) -> bool {
        let topic = (ResourceType::Topic, &*subject.resource);
        self.is_allowed_on(user, operation, topic, Some(subject))
    }

    /// Removes the targets that the queue's dead letters may not reach through the default
    /// exchange.
    ///
    /// Without a dead-letter routing key, publishers choose the target. An ACL on `amq.default`
    /// allows every queue, but a permission allows only those that its user could publish to.
    pub(super) fn restrict_dead_letters(
        &self,
        catalog: &Catalog,
        source: &Queue,
        targets: &mut Vec<Arc<Queue>>,
    ) {
        let (settings, namespace) = (&source.settings, &*source.definition.namespace);
        let is_open = settings.dead_letter_exchange.as_deref() == Some("")
            && settings.dead_letter_routing_key.is_none();
        let Some(creator) = source.creator.as_deref().filter(|_| is_open) else {
            return;
        };
        let user = &User {
            name: creator.to_owned(),
            address: ([0, 0, 0, 0], 0).into(),
        };
        let exchange = Subject::exchange(catalog, namespace, "");
        let has_acl = self.is_allowed(
            user,
            Operation::Write,
            (ResourceType::Topic, &exchange.resource),
        );
        if !has_acl && self.may(user, Operation::Write, &exchange) {
            targets.retain(|target| {
                let queue = Subject::routed_queue(catalog, namespace, &target.definition.name);
                self.may(user, Operation::Write, &queue)
            });
        }
    }

    /// Returns whether the user may see the queue, exchange or topic with this derived name. The
    /// decision is not audited.
    pub(super) fn may_describe(&self, user: &User, resource: &str) -> bool {
        let image = self.broker.cluster.metadata.load();
        let namespace = image
            .catalog
            .namespace_of_prefix(resource)
            .unwrap_or(DEFAULT_NAMESPACE);
        // A permission shows all entries of its namespace, so their kinds and names do not matter.
        let subject = Subject {
            kind: Kind::Exchange,
            name: resource,
            resource: resource.into(),
            subscribed: None,
            namespace: (!is_kafka_topic(&image, resource)).then_some(namespace),
            permission_name: resource,
        };
        self.may(user, Operation::Describe, &subject)
    }

    fn is_allowed_on(
        &self,
        user: &User,
        operation: Operation,
        resource: (ResourceType, &str),
        subject: Option<&Subject>,
    ) -> bool {
        if !self.broker.access.is_enabled() {
            return true;
        }
        let principal = Principal::named(&user.name);
        let decision = self.decision((&principal, user), operation, resource, subject);
        decision.is_allowed && self.broker.can_authorize(&principal)
    }

    pub(super) fn decide(
        &self,
        client: &Client,
        api: &str,
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> bool {
        self.decide_on(client, api, operation, resource, None)
    }

    fn decide_on(
        &self,
        client: &Client,
        api: &str,
        operation: Operation,
        (resource, name): (ResourceType, &str),
        subject: Option<&Subject>,
    ) -> bool {
        let (access, audit) = (&self.broker.access, &self.broker.audit);
        if !access.is_enabled() && !audit.is_enabled() {
            return true;
        }
        let principal = Principal::named(&client.user.name);
        let caller = (&principal, &client.user);
        let decision = self.decision(caller, operation, (resource, name), subject);
        if audit.records(&decision) {
            let permission = Permission {
                operation,
                resource,
            };
            let session = self.audited_session(client);
            audit.record_authorization(&session, api, (permission, name), &decision);
        }
        decision.is_allowed
    }

    /// Records in the audit log that the client has changed an entry, or failed to.
    pub(super) fn record_change<T>(
        &self,
        client: &Client,
        api: &str,
        (kind, name): (Kind, &str),
        (requested, result): (impl FnOnce() -> String, &Result<T>),
    ) {
        let audit = &self.broker.audit;
        if !audit.is_enabled() {
            return;
        }
        let change = Change {
            resource: match kind {
                Kind::Namespace => "Namespace",
                Kind::Queue => "Queue",
                Kind::Exchange => "Exchange",
                Kind::Policy => "Policy",
            },
            name: name.to_owned(),
            requested: format!("in '{}': {}", client.namespace, requested()),
            rejection: result.as_ref().err().map(Error::to_string),
        };
        audit.record_change(&self.audited_session(client), api, &change);
    }

    pub(super) fn audited_session(&self, client: &Client) -> Session {
        let listener = Listener::of(&self.broker.cluster.config, &client.listener);
        let principal = Principal::named(&client.user.name);
        Session {
            account: client.account.clone(),
            ..Session::new(principal, client.user.address, Arc::new(listener))
        }
    }
}
