//! Converts the entries of the catalog to their [stored records](tidelog_catalog::records) and back.

use super::usage::creator;
pub use tidelog_catalog::records::*;
use tidelog_messaging::catalog::{
    Binding, BrokerSessionId, ConnectionId, Destination, Exchange, ExchangeKind, Parent, Policy,
    Queue, QueueDefinition, QueueId, QueueKind, Role, Storage, Subscription,
};
use tidelog_messaging::filter::Filter;
use tidelog_messaging::record::{decode_table, encode_table};

/// The stored form of an entry.
pub trait Stored {
    type Entry;

    fn of(entry: &Self::Entry) -> Self;
    fn entry(&self) -> Self::Entry;
}

/// A kind is stored as its position in this array.
const EXCHANGE_KINDS: [ExchangeKind; 5] = [
    ExchangeKind::Direct,
    ExchangeKind::Fanout,
    ExchangeKind::Topic,
    ExchangeKind::Headers,
    ExchangeKind::Hash,
];

fn position<T: PartialEq>(all: &[T], value: T) -> u32 {
    let position = all.iter().position(|other| *other == value);
    position.expect("every value is listed") as u32
}

impl Stored for OwnerRecord {
    type Entry = ConnectionId;

    fn of(owner: &ConnectionId) -> OwnerRecord {
        OwnerRecord {
            broker_session: owner.broker_session.0,
            number: owner.number,
        }
    }

    fn entry(&self) -> ConnectionId {
        ConnectionId {
            broker_session: BrokerSessionId(self.broker_session),
            number: self.number,
        }
    }
}

impl Stored for QueueRecord {
    type Entry = Queue;

    fn of(queue: &Queue) -> QueueRecord {
        let definition = &queue.definition;
        let mut record = QueueRecord {
            id: queue.id.0,
            original_id: queue.original_id.map(|id| id.0),
            namespace: definition.namespace.clone(),
            name: definition.name.clone(),
            owner: definition.owner.as_ref().map(OwnerRecord::of),
            auto_delete: definition.auto_delete,
            is_temporary: definition.is_temporary,
            partitions: definition.partitions,
            settings: Some(SettingsRecord::of(&definition.settings)),
            attributes: encode_table(&definition.attributes),
            resource: queue.resource.clone(),
            topic_id: queue.topic_id.to_vec(),
            creator: queue.creator.as_deref().unwrap_or_default().to_owned(),
            role: role_record(definition),
            dead_letter_owner: definition.dead_letter_owner.as_ref().map(UserRecord::of),
            ..QueueRecord::default()
        };
        match definition.kind {
            QueueKind::Queue => {}
            QueueKind::Retired => record.is_retired = true,
            QueueKind::Stream {
                max_age_ms,
                max_bytes,
            } => {
                record.stream = Some(StreamRecord {
                    max_age_ms,
                    max_bytes,
                });
            }
            QueueKind::Forwarder { ref exchange } => {
                record.forwarded_exchange = Some(exchange.clone());
            }
        }
        match queue.storage {
            Storage::Own => {}
            Storage::Adopted => record.is_adopted = true,
            Storage::Pooled { partition } => record.pooled_partition = Some(partition),
            Storage::Subscribed {
                first_partitions,
                is_orphan,
            } => {
                let subscription = definition.subscription.as_ref();
                record.subscription = subscription.map(|subscription| SubscriptionRecord {
                    topic: subscription.topic.clone(),
                    filter: subscription.filter.as_ref().map(|f| f.text().to_owned()),
                    first_partitions,
                    is_orphan,
                });
            }
        }
        record
    }

    /// Returns the queue, before any policy is applied.
    fn entry(&self) -> Queue {
        let kind = match (&self.stream, &self.forwarded_exchange) {
            (Some(stream), _) => QueueKind::Stream {
                max_age_ms: stream.max_age_ms,
                max_bytes: stream.max_bytes,
            },
            (None, Some(exchange)) => QueueKind::Forwarder {
                exchange: exchange.clone(),
            },
            (None, None) if self.is_retired => QueueKind::Retired,
            (None, None) => QueueKind::Queue,
        };
        let settings = SettingsRecord::settings(self.settings.as_ref());
        Queue {
            id: QueueId(self.id),
            original_id: self.original_id.map(QueueId),
            definition: QueueDefinition {
                namespace: self.namespace.clone(),
                name: self.name.clone(),
                kind,
                role: self.role.as_ref().map(role).unwrap_or_default(),
                parent: self.role.as_ref().and_then(parent),
                is_role_inferred: self.role.is_none(),
                dead_letter_owner: self.dead_letter_owner.as_ref().and_then(UserRecord::user),
                owner: self.owner.as_ref().map(OwnerRecord::entry),
                auto_delete: self.auto_delete,
                is_temporary: self.is_temporary,
                subscription: self.subscription.as_ref().map(|record| Subscription {
                    topic: record.topic.clone(),
                    filter: (record.filter.as_deref()).and_then(|text| Filter::parse(text).ok()),
                }),
                partitions: self.partitions,
                settings: settings.clone(),
                attributes: decode_table(self.attributes.clone()),
            },
            settings,
            policy: None,
            creator: creator(&self.creator),
            resource: self.resource.clone(),
            topic_id: self.topic_id[..].try_into().unwrap_or_default(),
            storage: match (self.pooled_partition, &self.subscription) {
                (Some(partition), _) => Storage::Pooled { partition },
                (None, Some(record)) => Storage::Subscribed {
                    first_partitions: record.first_partitions,
                    is_orphan: record.is_orphan,
                },
                (None, None) if self.is_adopted => Storage::Adopted,
                (None, None) => Storage::Own,
            },
        }
    }
}

impl Stored for ExchangeRecord {
    type Entry = Exchange;

    fn of(exchange: &Exchange) -> ExchangeRecord {
        ExchangeRecord {
            namespace: exchange.namespace.clone(),
            name: exchange.name.clone(),
            alternate: exchange.alternate.clone(),
            is_logged: exchange.is_logged,
            hashes_names: exchange.hashes_names,
            is_internal: exchange.is_internal,
            auto_delete: exchange.auto_delete,
            kind: position(&EXCHANGE_KINDS, exchange.kind),
            attributes: encode_table(&exchange.attributes),
            creator: String::new(),
        }
    }

    fn entry(&self) -> Exchange {
        let kind = EXCHANGE_KINDS.get(self.kind as usize);
        Exchange {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            alternate: self.alternate.clone(),
            is_logged: self.is_logged,
            hashes_names: self.hashes_names,
            is_internal: self.is_internal,
            auto_delete: self.auto_delete,
            kind: kind.copied().unwrap_or_default(),
            attributes: decode_table(self.attributes.clone()),
        }
    }
}

impl Stored for BindingRecord {
    type Entry = Binding;

    fn of(binding: &Binding) -> BindingRecord {
        let (Destination::Queue(destination) | Destination::Exchange(destination)) =
            &binding.destination;
        let mut arguments = binding.arguments.clone();
        arguments.sort_by(|a, b| a.0.cmp(&b.0));
        BindingRecord {
            namespace: binding.namespace.clone(),
            source: binding.source.clone(),
            destination: destination.clone(),
            is_to_exchange: matches!(binding.destination, Destination::Exchange(_)),
            key: binding.key.clone(),
            arguments: encode_table(&arguments),
            ..BindingRecord::default()
        }
    }

    fn entry(&self) -> Binding {
        Binding {
            namespace: self.namespace.clone(),
            source: self.source.clone(),
            destination: match self.is_to_exchange {
                true => Destination::Exchange(self.destination.clone()),
                false => Destination::Queue(self.destination.clone()),
            },
            key: self.key.clone(),
            arguments: decode_table(self.arguments.clone()),
        }
    }
}

impl Stored for PolicyRecord {
    type Entry = Policy;

    fn of(policy: &Policy) -> PolicyRecord {
        PolicyRecord {
            namespace: policy.namespace.clone(),
            name: policy.name.clone(),
            pattern: policy.pattern.clone(),
            alternate_exchange: policy.alternate_exchange.clone(),
            priority: policy.priority,
            applies_to_queues: policy.applies_to_queues,
            applies_to_exchanges: policy.applies_to_exchanges,
            applies_to_streams: policy.applies_to_streams,
            is_operator: policy.is_operator,
            settings: Some(SettingsRecord::of(&policy.settings)),
            attributes: encode_table(&policy.attributes),
            now_ms: 0,
        }
    }

    fn entry(&self) -> Policy {
        Policy {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            pattern: self.pattern.clone(),
            alternate_exchange: self.alternate_exchange.clone(),
            priority: self.priority,
            applies_to_queues: self.applies_to_queues,
            applies_to_exchanges: self.applies_to_exchanges,
            applies_to_streams: self.applies_to_streams,
            is_operator: self.is_operator,
            settings: SettingsRecord::settings(self.settings.as_ref()),
            attributes: decode_table(self.attributes.clone()),
        }
    }
}

fn role_record(queue: &QueueDefinition) -> Option<RoleRecord> {
    let (parent_exchange, parent_queue) = match queue.parent.clone() {
        Some(Parent::Exchange(name)) => (Some(name), None),
        Some(Parent::Queue(name)) => (None, Some(name)),
        None => (None, None),
    };
    (!queue.is_role_inferred).then_some(RoleRecord {
        role: queue.role as u32,
        parent_exchange,
        parent_queue,
    })
}

fn role(record: &RoleRecord) -> Role {
    Role::ALL
        .get(record.role as usize)
        .copied()
        .unwrap_or_default()
}

fn parent(record: &RoleRecord) -> Option<Parent> {
    let exchange = record.parent_exchange.clone().map(Parent::Exchange);
    exchange.or_else(|| record.parent_queue.clone().map(Parent::Queue))
}
