//! The entries of the catalog as commands, snapshots and backups store them. Attributes and arguments
//! are tables in the encoding of AMQP 1.0.

pub use crate::settings_record::{
    DeadLetterTopicRecord, ForwardingRecord, SettingsRecord, UserRecord,
};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A namespace, and the name of an entry in it.
pub type Key<'a> = (&'a str, &'a str);

#[derive(Clone, PartialEq, Message)]
pub struct CatalogRecord {
    /// The names of the namespaces, without the default namespace.
    #[prost(string, repeated, tag = "1")]
    pub namespaces: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub policies: Vec<PolicyRecord>,
    /// The exchanges, without the built-in ones.
    #[prost(message, repeated, tag = "3")]
    pub exchanges: Vec<ExchangeRecord>,
    #[prost(message, repeated, tag = "4")]
    pub queues: Vec<QueueRecord>,
    #[prost(message, repeated, tag = "5")]
    pub bindings: Vec<BindingRecord>,
    #[prost(uint64, tag = "6")]
    pub last_id: u64,
    /// The id of each broker's session, by the broker's id.
    #[prost(btree_map = "int32, uint64", tag = "7")]
    pub broker_sessions: BTreeMap<i32, u64>,
    #[prost(message, repeated, tag = "8")]
    pub documents: Vec<DocumentRecord>,
    /// The attributes of the namespaces that have any, including the default one.
    #[prost(message, repeated, tag = "9")]
    pub namespace_attributes: Vec<NamespaceRecord>,
    /// Only in a restore: the backup may come from below `metadata.version` 8. It has an effect from
    /// version 11.
    #[prost(bool, tag = "10")]
    pub may_lack_queue_types: bool,
}

/// A namespace with its attributes. Without attributes, the encoding equals that of the name alone.
#[derive(Clone, PartialEq, Message)]
pub struct NamespaceRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The attributes as an encoded table, or empty if there are none.
    #[prost(bytes = "bytes", tag = "2")]
    pub attributes: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct DocumentRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub version: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub value: Bytes,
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

#[derive(Clone, PartialEq, Message)]
pub struct OwnerRecord {
    #[prost(uint64, tag = "1")]
    pub broker_session: u64,
    #[prost(uint64, tag = "2")]
    pub number: u64,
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
pub struct RoleRecord {
    /// The number is 0 for a queue of AMQP, STOMP or the `tidelog` command.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    #[prost(string, optional, tag = "2")]
    pub parent_exchange: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub parent_queue: Option<String>,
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

impl QueueRecord {
    pub fn key(&self) -> Key<'_> {
        (&self.namespace, &self.name)
    }

    pub fn topic(&self) -> &str {
        let subscription = self.subscription.as_ref();
        subscription.map_or(&self.resource, |subscription| &subscription.topic)
    }

    pub fn forwarding(&self) -> Option<&ForwardingRecord> {
        self.settings.as_ref()?.forwarding.as_ref()
    }
}

impl ExchangeRecord {
    pub fn key(&self) -> Key<'_> {
        (&self.namespace, &self.name)
    }
}

impl BindingRecord {
    pub fn source(&self) -> Key<'_> {
        (&self.namespace, &self.source)
    }

    pub fn destination(&self) -> Key<'_> {
        (&self.namespace, &self.destination)
    }

    /// Returns the `subscriber_address` of an identical stored binding once this one has been made
    /// too. A binding that several users rely on, or that a client has asked for, becomes an
    /// ordinary one.
    pub fn merged_address(&self, stored: Option<&str>, creator: Option<&str>) -> Option<&str> {
        let is_own = stored.is_some() && creator == Some(&self.creator);
        self.subscriber_address.as_deref().filter(|_| is_own)
    }
}
