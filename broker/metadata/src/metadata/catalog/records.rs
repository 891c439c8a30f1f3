//! The entries of the catalog as commands and snapshots store them. Tables are in the encoding of
//! [`encode_table`].

pub use super::role_records::{RoleRecord, UserRecord};
use super::usage::creator;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use tidelog_messaging::User;
use tidelog_messaging::catalog::{
    Binding, BrokerSessionId, ConnectionId, DeadLetterTopic, Destination, Exchange, ExchangeKind,
    Forwarding, Overflow, Policy, Queue, QueueDefinition, QueueId, QueueKind, QueueSettings,
    Storage, Subscription,
};
use tidelog_messaging::filter::Filter;
use tidelog_messaging::record::{decode_table, encode_table};

/// The overflow modes. A mode is stored as its position in this array.
const OVERFLOWS: [Overflow; 3] = [
    Overflow::DropOldest,
    Overflow::Refuse,
    Overflow::RefuseAndDeadLetter,
];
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

#[derive(Clone, PartialEq, Message)]
pub struct SettingsRecord {
    #[prost(uint64, optional, tag = "1")]
    pub message_ttl_ms: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub idle_expiry_ms: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub max_length: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub max_length_bytes: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub retry_delay_ms: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub retry_delay_max_ms: Option<u64>,
    #[prost(uint64, optional, tag = "7")]
    pub consumer_timeout_ms: Option<u64>,
    #[prost(uint64, optional, tag = "8")]
    pub delay_ms: Option<u64>,
    #[prost(uint64, optional, tag = "9")]
    pub dedup_window_ms: Option<u64>,
    #[prost(string, optional, tag = "10")]
    pub dead_letter_exchange: Option<String>,
    #[prost(string, optional, tag = "11")]
    pub dead_letter_routing_key: Option<String>,
    #[prost(uint32, optional, tag = "12")]
    pub overflow: Option<u32>,
    #[prost(uint32, optional, tag = "13")]
    pub max_priority: Option<u32>,
    #[prost(uint32, optional, tag = "14")]
    pub delivery_limit: Option<u32>,
    #[prost(bool, tag = "15")]
    pub single_active_consumer: bool,
    #[prost(bool, tag = "16")]
    pub is_ordered: bool,
    #[prost(uint64, optional, tag = "17")]
    pub retention_ms: Option<u64>,
    #[prost(bool, tag = "18")]
    pub discards_expired: bool,
    #[prost(message, optional, tag = "19")]
    pub forwarding: Option<ForwardingRecord>,
    #[prost(bool, tag = "20")]
    pub is_sequential: bool,
    #[prost(bool, tag = "21")]
    pub discards_dead_letters: bool,
    #[prost(message, optional, boxed, tag = "30")]
    pub dead_letter_topic: Option<Box<DeadLetterTopicRecord>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeadLetterTopicRecord {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(btree_map = "string, string", tag = "2")]
    properties: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    append_time_property: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ForwardingRecord {
    #[prost(string, tag = "1")]
    handler: String,
    #[prost(string, tag = "2")]
    parameters: String,
    #[prost(uint32, optional, tag = "3")]
    rate: Option<u32>,
    #[prost(uint32, tag = "4")]
    parallelism: u32,
    #[prost(string, optional, tag = "5")]
    pub pause: Option<String>,
    #[prost(int64, optional, tag = "6")]
    until_ms: Option<i64>,
    #[prost(string, tag = "7")]
    owner: String,
    #[prost(string, tag = "8")]
    owner_address: String,
}

impl ForwardingRecord {
    fn of(forwarding: &Forwarding) -> ForwardingRecord {
        let owner = forwarding.owner.as_ref();
        ForwardingRecord {
            handler: forwarding.handler.clone(),
            parameters: forwarding.parameters.clone(),
            rate: forwarding.rate,
            parallelism: forwarding.parallelism,
            pause: forwarding.pause.clone(),
            until_ms: forwarding.until_ms,
            owner: owner.map_or_else(String::new, |user| user.name.clone()),
            owner_address: owner.map_or_else(String::new, |user| user.address.to_string()),
        }
    }

    fn forwarding(&self) -> Box<Forwarding> {
        let (name, address) = (self.owner.clone(), self.owner_address.parse().ok());
        Box::new(Forwarding {
            handler: self.handler.clone(),
            parameters: self.parameters.clone(),
            rate: self.rate,
            parallelism: self.parallelism,
            pause: self.pause.clone(),
            until_ms: self.until_ms,
            owner: address.map(|address| User { name, address }),
        })
    }
}

impl SettingsRecord {
    pub fn of(settings: &QueueSettings) -> SettingsRecord {
        SettingsRecord {
            message_ttl_ms: settings.message_ttl_ms,
            idle_expiry_ms: settings.idle_expiry_ms,
            max_length: settings.max_length,
            max_length_bytes: settings.max_length_bytes,
            retry_delay_ms: settings.retry_delay_ms,
            retry_delay_max_ms: settings.retry_delay_max_ms,
            consumer_timeout_ms: settings.consumer_timeout_ms,
            delay_ms: settings.delay_ms,
            dedup_window_ms: settings.dedup_window_ms,
            single_active_consumer: settings.single_active_consumer,
            is_ordered: settings.is_ordered,
            is_sequential: settings.is_sequential,
            dead_letter_topic: settings.dead_letter_topic.clone().map(|topic| {
                Box::new(DeadLetterTopicRecord {
                    namespace: topic.namespace,
                    properties: topic.properties,
                    append_time_property: topic.append_time_property,
                })
            }),
            retention_ms: settings.retention_ms,
            discards_expired: settings.discards_expired,
            discards_dead_letters: settings.discards_dead_letters,
            forwarding: settings.forwarding.as_deref().map(ForwardingRecord::of),
            dead_letter_exchange: settings.dead_letter_exchange.clone(),
            dead_letter_routing_key: settings.dead_letter_routing_key.clone(),
            overflow: settings.overflow.map(|value| position(&OVERFLOWS, value)),
            max_priority: settings.max_priority.map(u32::from),
            delivery_limit: settings.delivery_limit.map(u32::from),
        }
    }

    pub fn settings(record: Option<&SettingsRecord>) -> QueueSettings {
        record.map_or_else(QueueSettings::default, |record| QueueSettings {
            message_ttl_ms: record.message_ttl_ms,
            idle_expiry_ms: record.idle_expiry_ms,
            max_length: record.max_length,
            max_length_bytes: record.max_length_bytes,
            retry_delay_ms: record.retry_delay_ms,
            retry_delay_max_ms: record.retry_delay_max_ms,
            consumer_timeout_ms: record.consumer_timeout_ms,
            delay_ms: record.delay_ms,
            dedup_window_ms: record.dedup_window_ms,
            single_active_consumer: record.single_active_consumer,
            is_ordered: record.is_ordered,
            is_sequential: record.is_sequential,
            dead_letter_topic: record.dead_letter_topic.clone().map(|topic| {
                Box::new(DeadLetterTopic {
                    namespace: topic.namespace,
                    properties: topic.properties,
                    append_time_property: topic.append_time_property,
                })
            }),
            retention_ms: record.retention_ms,
            discards_expired: record.discards_expired,
            discards_dead_letters: record.discards_dead_letters,
            forwarding: record.forwarding.as_ref().map(ForwardingRecord::forwarding),
            dead_letter_exchange: record.dead_letter_exchange.clone(),
            dead_letter_routing_key: record.dead_letter_routing_key.clone(),
            overflow: record
                .overflow
                .and_then(|at| OVERFLOWS.get(at as usize).copied()),
            max_priority: record.max_priority.map(|priority| priority as u8),
            delivery_limit: record.delivery_limit.map(|limit| limit as u16),
            has_two_priorities: false,
            retains_dead_letters: false,
            has_default_target: false,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct OwnerRecord {
    #[prost(uint64, tag = "1")]
    pub broker_session: u64,
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

impl OwnerRecord {
    pub fn of(owner: ConnectionId) -> OwnerRecord {
        OwnerRecord {
            broker_session: owner.broker_session.0,
            number: owner.number,
        }
    }

    pub fn owner(&self) -> ConnectionId {
        ConnectionId {
            broker_session: BrokerSessionId(self.broker_session),
            number: self.number,
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct StreamRecord {
    #[prost(uint64, optional, tag = "1")]
    pub max_age_ms: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub max_bytes: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SubscriptionRecord {
    #[prost(string, tag = "1")]
    pub topic: String,
    /// An SQL selector.
    #[prost(string, optional, tag = "2")]
    pub filter: Option<String>,
    #[prost(uint32, tag = "3")]
    pub first_partitions: u32,
    #[prost(bool, tag = "4")]
    pub is_orphan: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct QueueRecord {
    /// The queue's id, which is 0 in a proposal and is set when the change is applied.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub namespace: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(message, optional, tag = "4")]
    pub stream: Option<StreamRecord>,
    #[prost(string, optional, tag = "5")]
    pub forwarded_exchange: Option<String>,
    #[prost(message, optional, tag = "6")]
    pub owner: Option<OwnerRecord>,
    #[prost(bool, tag = "7")]
    pub auto_delete: bool,
    #[prost(bool, tag = "8")]
    pub is_temporary: bool,
    #[prost(uint32, tag = "9")]
    pub partitions: u32,
    /// The settings as they were declared.
    #[prost(message, optional, tag = "10")]
    pub settings: Option<SettingsRecord>,
    #[prost(bytes = "bytes", tag = "11")]
    pub attributes: Bytes,
    #[prost(string, tag = "12")]
    pub resource: String,
    #[prost(bytes = "vec", tag = "13")]
    pub topic_id: Vec<u8>,
    #[prost(bool, tag = "14")]
    pub is_adopted: bool,
    #[prost(int32, optional, tag = "15")]
    pub pooled_partition: Option<i32>,
    #[prost(message, optional, tag = "16")]
    pub subscription: Option<SubscriptionRecord>,
    /// The user who declared the queue. It is empty for the entries from before
    /// `metadata.version` 8.
    #[prost(string, tag = "17")]
    pub creator: String,
    /// The id that a restored queue had at first. This field and the next require
    /// `metadata.version` 8.
    #[prost(uint64, optional, tag = "18")]
    pub original_id: Option<u64>,
    #[prost(bool, tag = "19")]
    pub is_retired: bool,
    /// The role and the parent. This field and the next require `metadata.version` 9.
    #[prost(message, optional, tag = "20")]
    pub role: Option<RoleRecord>,
    #[prost(message, optional, tag = "21")]
    pub dead_letter_owner: Option<UserRecord>,
}

impl QueueRecord {
    pub fn of(queue: &Queue) -> QueueRecord {
        let definition = &queue.definition;
        let mut record = QueueRecord {
            id: queue.id.0,
            original_id: queue.original_id.map(|id| id.0),
            namespace: definition.namespace.clone(),
            name: definition.name.clone(),
            owner: definition.owner.map(OwnerRecord::of),
            auto_delete: definition.auto_delete,
            is_temporary: definition.is_temporary,
            partitions: definition.partitions,
            settings: Some(SettingsRecord::of(&definition.settings)),
            attributes: encode_table(&definition.attributes),
            resource: queue.resource.clone(),
            topic_id: queue.topic_id.to_vec(),
            creator: queue.creator.as_deref().unwrap_or_default().to_owned(),
            role: RoleRecord::of(definition),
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
    pub fn queue(&self) -> Queue {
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
                role: self.role.as_ref().map(RoleRecord::role).unwrap_or_default(),
                parent: self.role.as_ref().and_then(RoleRecord::parent),
                is_role_inferred: self.role.is_none(),
                dead_letter_owner: self.dead_letter_owner.as_ref().and_then(UserRecord::user),
                owner: self.owner.as_ref().map(OwnerRecord::owner),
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

#[derive(Clone, PartialEq, Message)]
pub struct ExchangeRecord {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    #[prost(bool, tag = "4")]
    pub is_logged: bool,
    #[prost(bool, tag = "5")]
    pub is_internal: bool,
    #[prost(bool, tag = "6")]
    pub auto_delete: bool,
    #[prost(string, optional, tag = "7")]
    pub alternate: Option<String>,
    #[prost(bytes = "bytes", tag = "8")]
    pub attributes: Bytes,
    #[prost(string, tag = "9")]
    pub creator: String,
    /// Whether a hash exchange hashes its queues by their names. It is set when the change is
    /// applied, from `metadata.version` 8 on.
    #[prost(bool, tag = "10")]
    pub hashes_names: bool,
}

impl ExchangeRecord {
    pub fn of(exchange: &Exchange) -> ExchangeRecord {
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

    pub fn exchange(&self) -> Exchange {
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

#[derive(Clone, PartialEq, Message)]
pub struct BindingRecord {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub source: String,
    #[prost(string, tag = "3")]
    pub destination: String,
    #[prost(bool, tag = "4")]
    pub is_to_exchange: bool,
    #[prost(string, tag = "5")]
    pub key: String,
    /// The encoded arguments. They are sorted by name, because their order is not part of the
    /// binding's identity.
    #[prost(bytes = "bytes", tag = "6")]
    pub arguments: Bytes,
    /// The user who made the binding. This field and the next are no part of the identity.
    #[prost(string, tag = "7")]
    pub creator: String,
    /// The address of the subscriber's client, if an adapter has made the binding for a subscriber.
    /// The binding then depends on that subscriber's permission.
    #[prost(string, optional, tag = "8")]
    pub subscriber_address: Option<String>,
}

impl BindingRecord {
    pub fn of(binding: &Binding) -> BindingRecord {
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

    /// Returns the `subscriber_address` of an identical stored binding once this one has been made
    /// too. A binding that several users rely on, or that a client has asked for, becomes an
    /// ordinary one.
    pub fn merged_address(&self, stored: Option<&str>, creator: Option<&str>) -> Option<&str> {
        let is_own = stored.is_some() && creator == Some(&self.creator);
        self.subscriber_address.as_deref().filter(|_| is_own)
    }

    pub fn binding(self) -> Binding {
        Binding {
            namespace: self.namespace,
            source: self.source,
            destination: match self.is_to_exchange {
                true => Destination::Exchange(self.destination),
                false => Destination::Queue(self.destination),
            },
            key: self.key,
            arguments: decode_table(self.arguments),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct PolicyRecord {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub pattern: String,
    #[prost(int32, tag = "4")]
    pub priority: i32,
    #[prost(bool, tag = "5")]
    pub applies_to_queues: bool,
    #[prost(bool, tag = "6")]
    pub applies_to_exchanges: bool,
    #[prost(message, optional, tag = "7")]
    pub settings: Option<SettingsRecord>,
    #[prost(string, optional, tag = "8")]
    pub alternate_exchange: Option<String>,
    #[prost(bytes = "bytes", tag = "9")]
    pub attributes: Bytes,
    /// The time of the change in a command, and otherwise 0.
    #[prost(int64, tag = "10")]
    pub now_ms: i64,
    /// Whether this is an operator policy. This field and the next require `metadata.version` 8.
    #[prost(bool, tag = "11")]
    pub is_operator: bool,
    #[prost(bool, tag = "12")]
    pub applies_to_streams: bool,
}

impl PolicyRecord {
    pub fn of(policy: &Policy) -> PolicyRecord {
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

    pub fn policy(&self) -> Policy {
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
