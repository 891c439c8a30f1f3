//! A client for Tidelog and any other broker that implements the Kafka protocol.
//!
//! The entry points are [`Producer`], [`Consumer`], [`ShareConsumer`] and [`Admin`].
//! [`ClientConfig`] specifies how to reach the cluster, a [`Connector`] can replace TCP as the
//! transport, [`RetryPolicy`] controls retries, a [`WaitHook`] is notified of the reason for
//! each wait, and a [`MetricsHook`] receives measurements. [`Properties`] makes the configurations from Kafka's properties.
//! The feature `schemas` adds a module with a schema registry client and serializers, and the feature
//! `testing` adds one with a cluster for an application's tests.
//!
//! A call is *cancelled* when its future is dropped, for example by `select!` or a timeout. Every
//! async method has a section "Cancel safety". No cancelled call skips a record, commits one that
//! does not count as processed, or leaves a transaction that a later call commits. A future that was
//! never polled has done nothing, except that dropping it drops the arguments that it owns.
//!
//! Internally, `connection` is one broker connection, `versions` negotiates API versions, and
//! `cluster` holds the connection pool and the metadata cache. `group` implements consumer group
//! membership, `security` TLS and SASL, and `batch` the record batch format.
//!
//! Within the workspace, it depends only on `proto`.

#![warn(missing_docs)]

mod admin;
#[doc(hidden)]
pub mod attempt;
mod batch;
mod cluster;
mod config;
#[cfg(test)]
mod config_tests;
mod connection;
mod connector;
mod consumer;
mod count_check;
mod dead_letters;
#[cfg(test)]
mod documentation_tests;
mod durations;
mod error;
mod error_code;
mod error_kind;
#[cfg(all(test, feature = "tls", feature = "tokens"))]
mod error_kind_tests;
mod frames;
mod group;
mod metadata;
mod metrics;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod mock_topics;
mod offsets;
mod partitioner;
mod producer;
mod properties;
mod rdkafka_partitioner;
mod reauthentication;
mod record;
mod record_limit;
mod retry;
#[cfg(feature = "schemas")]
pub mod schemas;
mod security;
mod share;
mod tasks;
#[cfg(feature = "testing")]
pub mod testing;
mod throttle;
mod trace;
mod versions;
mod waits;
mod wrong_port;

/// Makes an async function return a boxed future, so that its code is compiled once in this crate
/// instead of in every crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use admin::AccessKey;
#[doc(hidden)]
pub use admin::Destination;
pub use admin::{
    AclBinding, AclBindingFilter, Admin, ApiRange, BalanceMove, BrokerBalance, ClusterBalance,
    ClusterFinding, ClusterInfo, ConfigChange, ConfigDescription, ConfigEntry, ConfigResource,
    ConfigSource, DelegationToken, Election, ExportedCatalog, ExportedCredential, Feature,
    GroupDescription, GroupListing, GroupMember, GroupSummary, MetadataQuorum, NameFilter,
    NamePattern, NewDelegationToken, NewTopic, Operation, PartitionContents, PartitionProducer,
    PartitionSize, QueueRecords, QueueStatus, QuorumReplica, Quota, QuotaEntity, QuotaName,
    Reassignment, RecordPage, RecoveredPartition, RecoveredTopic, ReplicaOnDisk, ResourceType,
    ScramCredential, ScramUser, ShareGroupProgress, StoredBatch, StreamsTask, TieredSize,
    TopicReader, TopicRecovery, TransactionDescription, TransactionFilters, TransactionListing,
};
pub use admin::{
    CutTransaction, DeclaredQueue, QueueCounts, QueueDeletion, QueuePosition, QueueSettings,
};
pub use batch::TransactionalBatch;
#[doc(hidden)]
pub use batch::{RecordFilter, RecordHead};
pub use config::ClientConfig;
pub use connector::{ByteStream, Connector};
pub use consumer::{
    Committer, Consumer, ConsumerConfig, Fetched, GroupConfig, GroupProtocol, Isolation,
    OffsetReset, PartitionStream, RebalanceHook,
};
pub use dead_letters::{DeadLetters, Handled};
pub use error::{Error, ErrorCode, Result};
pub use error_kind::ErrorKind;
pub use group::{Assign, Assignment, Assignor, CommittedOffset, MemberView};
pub use metadata::{BrokerInfo, PartitionInfo, TopicInfo};
pub use metrics::{Measurement, MetricsHook};
pub use offsets::StartPosition;
pub use partitioner::{Partitioner, partition_of_key};
pub use producer::{
    Acks, Deliveries, Delivery, Producer, ProducerConfig, Progress, RecordPosition, Transaction,
};
pub use properties::{Dialect, Properties};
#[doc(hidden)]
pub use properties::{SaslSettings, TlsError, TlsSettings};
pub use rdkafka_partitioner::RdkafkaPartitioner;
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
pub use tidelog_values::problems::{ObstacleCode, Severity};
pub use trace::{NotATraceparent, TraceContext};
pub use waits::WaitHook;

/// Checks that the example in the README compiles.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
