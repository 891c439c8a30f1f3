//! Creates and finds the queues and topics of JMS and STOMP. A topic is a routing key of the
//! exchange `amq.topic`, and each subscription to it is a queue.

use crate::activemq::{self, Member, is_wildcard_queue, virtual_topic};
use crate::arguments::{QueueDeclaration, QueueType, find};
use crate::error::{Exception, precondition};
use std::sync::Arc;
use tidelog_messaging::catalog::{
    Binding, Destination, NAMED_SUBSCRIPTION_PREFIX, Parent, Queue, SUBSCRIBED,
};
use tidelog_messaging::routing::FILTER_ARGUMENT;
use tidelog_messaging::{Client, DeleteConditions, Error, Filter, Messaging, Result, User, Value};

pub use tidelog_messaging::catalog::{TOPIC_EXCHANGE, topic_key};

/// The core, and the client on whose behalf an adapter calls it.
#[derive(Clone)]
pub struct Caller {
    pub core: Arc<dyn Messaging>,
    pub client: Arc<Client>,
}

/// The exchange, the binding keys and the selector that determine which messages a subscription
/// receives.
pub struct Interest<'a> {
    pub exchange: &'a str,
    /// The binding keys. Only a composite destination has more than one.
    pub keys: &'a [String],
    pub selector: Option<&'a Filter>,
}

/// Returns the name of a named subscription's queue. `client_id` is empty for a global
/// subscription.
pub fn subscription_queue(client_id: &str, name: &str) -> String {
    let client_id = client_id.replace('%', "%25").replace('.', "%2E");
    format!("{NAMED_SUBSCRIPTION_PREFIX}{client_id}.{name}")
}

/// Checks the user id that a publisher has put into a message.
pub fn check_user(user_id: Option<&[u8]>, user: &User) -> std::result::Result<(), Exception> {
    match user_id {
        None => Ok(()),
        Some(id) if id == user.name.as_bytes() => Ok(()),
        // Clients authenticate as `guest` by default, and a listener without authentication accepts
        // them as the anonymous user.
        Some(b"guest") if user.name == "ANONYMOUS" => Ok(()),
        Some(id) => Err(precondition(format!(
            "user_id property set to '{}' but authenticated user was '{}'",
            String::from_utf8_lossy(id),
            user.name
        ))),
    }
}

fn invalid(exception: Exception) -> Error {
    Error::Invalid(exception.explanation)
}

impl Caller {
    /// Creates the queue, or returns the existing queue of that name, whatever its settings are.
    pub async fn ensure_queue(&self, declaration: &QueueDeclaration) -> Result<Arc<Queue>> {
        // Such a queue is never created here, because only the broker chooses these names, and a
        // deleted temporary queue must not come back as a durable one.
        if declaration.name.starts_with("amq.") {
            return self.core.queue(&self.client, &declaration.name).await;
        }
        let declaration =
            declaration.with_default(QueueType::default_in(&*self.core, &self.client));
        let definition = declaration.definition(&self.client).map_err(invalid)?;
        Ok(self
            .core
            .declare_queue(&self.client, definition)
            .await?
            .entry)
    }

    /// Creates the queue like [`Caller::ensure_queue`], with ActiveMQ's rules for names: the queue
    /// of a virtual topic is bound to that topic, and no queue is created with a wildcard in its
    /// name.
    pub async fn ensure_destination(&self, declaration: &QueueDeclaration) -> Result<Arc<Queue>> {
        let name = &declaration.name;
        if is_wildcard_queue(name) && !self.has_queue(name) {
            return Err(Error::Invalid(format!(
                "the queue name '{name}' has a wildcard, which is not supported; list the queues with commas instead"
            )));
        }
        let queue = self.ensure_queue(declaration).await?;
        if let Some(topic) = virtual_topic(name) {
            self.bind(TOPIC_EXCHANGE, &topic_key(topic), name, None)
                .await?;
        }
        Ok(queue)
    }

    /// Returns the members of a composite destination, or `None` if the name has no comma. If a
    /// queue has the whole name, the name is not treated as composite, so that the queue's messages
    /// stay reachable.
    pub fn members<'a>(&self, name: &'a str, is_topic: bool) -> Result<Option<Vec<Member<'a>>>> {
        let is_composite = name.contains(',') && (is_topic || !self.has_queue(name));
        is_composite
            .then(|| activemq::members(name, is_topic))
            .transpose()
    }

    fn has_queue(&self, name: &str) -> bool {
        self.core.find_queue(&self.client.namespace, name).is_some()
    }

    async fn bind(
        &self,
        exchange: &str,
        key: &str,
        queue: &str,
        selector: Option<&str>,
    ) -> Result<()> {
        let binding = Binding {
            namespace: self.client.namespace.clone(),
            source: exchange.to_owned(),
            destination: Destination::Queue(queue.to_owned()),
            key: key.to_owned(),
            arguments: Vec::from_iter(
                selector.map(|sql| (FILTER_ARGUMENT.to_owned(), Value::text(sql))),
            ),
        };
        self.core.bind_subscriber(&self.client, binding).await
    }

    /// Creates and binds a subscription's queue. As in JMS, an unused subscription with another
    /// topic or selector is replaced.
    pub async fn subscribe(
        &self,
        declaration: &QueueDeclaration,
        interest: Interest<'_>,
    ) -> Result<Arc<Queue>> {
        let (core, client) = (&self.core, &*self.client);
        core.exchange(client, interest.exchange).await?;
        let selector = interest.selector.map(Filter::text);
        // The keys are sorted, so that another order of a composite destination's members does not
        // replace the subscription.
        let mut keys = interest.keys.to_vec();
        keys.sort_unstable();
        let wanted = [
            interest.exchange,
            &keys.join(","),
            selector.unwrap_or_default(),
        ];
        let wanted = Value::List(wanted.map(Value::text).into());
        let mut definition = declaration.definition(client).map_err(invalid)?;
        let name = definition.name.clone();
        // Only the queue of a named subscription is replaced, because a queue that the client has
        // named itself may have several bindings.
        let is_replaceable = name.starts_with(NAMED_SUBSCRIPTION_PREFIX);
        if is_replaceable || definition.is_temporary {
            definition.parent = Some(Parent::Exchange(interest.exchange.to_owned()));
        }
        definition
            .attributes
            .push((SUBSCRIBED.to_owned(), wanted.clone()));
        let mut queue = core.declare_queue(client, definition.clone()).await?;
        let earlier = find(&queue.entry.definition.attributes, SUBSCRIBED);
        if is_replaceable && earlier.is_some_and(|earlier| *earlier != wanted) {
            self.delete_queue(&name, true).await?;
            queue = core.declare_queue(client, definition).await?;
        }
        let mut bound = Ok(());
        for key in interest.keys {
            bound = self.bind(interest.exchange, key, &name, selector).await;
            if bound.is_err() {
                break;
            }
        }
        if bound.is_err() && queue.is_new {
            let _ = self.delete_queue(&name, true).await;
        }
        bound.map(|()| queue.entry)
    }

    /// Deletes a queue, and returns the number of messages that it had.
    pub async fn delete_queue(&self, name: &str, if_unused: bool) -> Result<u64> {
        let conditions = DeleteConditions {
            if_unused,
            if_empty: false,
        };
        self.core.delete_queue(&self.client, name, conditions).await
    }
}
