//! Client of Tidelog and of every other broker that speaks the Kafka protocol.
//!
//! The rooms: [`ClientConfig`] says where the cluster is; `connection` is one connection, over TCP
//! or as a [`Connector`] makes it, `versions` what it may speak, `cluster` all of them with the
//! cached view of topics and leaders, [`RetryPolicy`] says when to try again, [`WaitHook`] hears
//! why. [`Producer`], [`Consumer`], [`ShareConsumer`] and [`Admin`] stand on these; `group` is how
//! consumers share topics, `security` who a client is, `batch` how records lie on the wire.

#![warn(missing_docs)]

mod admin;
mod batch;
mod cluster;
mod config;
mod connection;
mod connector;
mod consumer;
mod dead_letters;
mod error;
mod error_code;
mod foreign;
mod frames;
mod group;
mod metadata;
#[cfg(test)]
mod mock;
mod offsets;
mod partitioner;
mod producer;
mod record;
mod record_limit;
mod retry;
mod security;
mod session;
mod share;
mod throttle;
mod trace;
mod versions;
mod waits;

/// On an asynchronous function: returns its future in a box. Its code is then compiled with this
/// crate, and not again with each crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

#[doc(hidden)]
pub use admin::ResourceType as ResourceKind;
pub use admin::{
    Admin, ApiRange, ClusterInfo, ConfigChange, ConfigEntry, ConfigExplained, ConfigResource,
    ConfigSource, DelegationToken, Election, Excerpt, ExportedCredential, Feature,
    GroupDescription, GroupGlance, GroupListing, GroupMember, MetadataQuorum, NameFilter,
    NamePattern, NewDelegationToken, NewTopic, Operation, PartitionContents, PartitionProducer,
    QueueRecords, QueueStatus, QuorumReplica, Quota, QuotaEntity, QuotaName, Reassignment,
    ReplicaOnDisk, ResourceType, Rule, RuleFilter, ScramCredential, ScramUser, ShareGroupProgress,
    StoredBatch, StreamsTask, TopicReader, TransactionDescription, TransactionFilters,
    TransactionListing,
};
pub use config::ClientConfig;
pub use connector::{ByteStream, Connector};
pub use consumer::{
    Committer, Consumer, ConsumerConfig, Fetched, GroupConfig, GroupProtocol, Isolation,
    OffsetReset, RebalanceHook,
};
pub use dead_letters::{DeadLetters, Handled};
pub use error::{Error, ErrorCode, Result};
pub use group::{Assignor, CommittedOffset};
pub use metadata::{BrokerInfo, PartitionInfo, TopicInfo};
pub use offsets::StartPosition;
pub use partitioner::{Partitioner, partition_of_key};
pub use producer::{
    Acks, Deliveries, Delivery, Producer, ProducerConfig, Progress, RecordPosition, Transaction,
};
pub use record::{ConsumerRecord, Header, Record};
pub use record_limit::RecordLimit;
pub use retry::{Pauses, RetryPolicy};
#[cfg(feature = "tokens")]
pub use security::{ClientCredentials, TokenSource};
pub use security::{Sasl, ScramHash};
#[cfg(feature = "tls")]
pub use security::{TlsBuilder, TlsConfig};
pub use share::{Acknowledgement, Job, ShareConfig, ShareConsumer, Verdict, Worker};
pub use tidelog_proto_kafka::TopicPartition;
pub use tidelog_records::Compression;
pub use trace::{NotATraceparent, TraceContext};
pub use waits::WaitHook;

/// The program in the README compiles.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
