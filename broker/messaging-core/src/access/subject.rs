//! The names under which an entry of the catalog is authorized.

use std::borrow::Cow;
use tidelog_broker_metadata::config::feature_topics::FeatureTopics;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_messaging::catalog::{Kind, Queue, Storage, resource_name};

/// The name that stands for the default exchange when the queues that it will reach are not known.
const DEFAULT_EXCHANGE: &str = "amq.default";

/// The entry of the catalog that an operation is authorized for. It need not exist.
pub struct Subject<'a> {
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

    /// Returns the subject for a plain topic, to which only ACLs apply.
    pub fn topic(name: &'a str) -> Subject<'a> {
        Subject {
            kind: Kind::Queue,
            name,
            resource: name.into(),
            subscribed: None,
            namespace: None,
            permission_name: name,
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
    /// subject stands for a topic that belongs to Kafka's applications, to a feature or to another
    /// entry.
    pub(super) fn permission_entry(
        &self,
        image: &MetadataImage,
        reserved: &FeatureTopics,
    ) -> Option<(&'a str, &'a str)> {
        let namespace = self.namespace?;
        let is_own = match image.catalog.queue_of_group(&self.resource) {
            _ if self.kind == Kind::Exchange => true,
            Some(queue) => {
                let definition = &queue.definition;
                (&*definition.namespace, &*definition.name) == (namespace, self.name)
                    && !is_kafka_topic(image, &self.resource)
            }
            None => {
                !is_kafka_topic(image, &self.resource) && reserved.find(&self.resource).is_none()
            }
        };
        let topic = self.subscribed.unwrap_or(&self.resource);
        let sources = image.catalog.source_topics().of(topic);
        let mut read = self.subscribed.into_iter().chain(sources);
        let reads_kafka_topic = read.any(|topic| is_kafka_topic(image, topic));
        (is_own && !reads_kafka_topic).then_some((namespace, self.permission_name))
    }
}

/// Returns whether this is an internal topic, or one of the default namespace that no queue has
/// created.
pub fn is_kafka_topic(image: &MetadataImage, name: &str) -> bool {
    let (catalog, queue) = (&image.catalog, image.catalog.queue_of_group(name));
    is_internal(name)
        || (image.topic(name).is_some()
            && catalog.namespace_of_prefix(name).is_none()
            && queue.is_none_or(|queue| queue.storage != Storage::Own))
}
