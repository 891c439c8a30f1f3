//! The services available to the request handlers of every protocol.

use crate::acl::Principal;
use crate::audit::Audit;
use crate::cluster::Cluster;
use crate::connections::OpenConnections;
use crate::connections::adapters::AdapterConnections;
use crate::connections::pool::Pool;
use crate::controller::changes::ProducerIds;
use crate::coordinator::Coordinator;
use crate::coordinator::group::GroupShard;
use crate::coordinator::keyed::KeyedCoordinator;
use crate::coordinator::transaction::TransactionShard;
use crate::coordinator::transaction::markers::MarkerWriter;
use crate::housekeeping::cleaner::CleanerStatus;
use crate::listeners::admission::Limits;
use crate::listeners::authentication::SaslListener;
use crate::listeners::tls::Tls;
use crate::metrics::Metrics;
use crate::produce::Appender;
use crate::queues::QueueManager;
use crate::quotas::QuotaTracker;
use crate::security::Authorizer;
use crate::security::sasl::Passwords;
use crate::shares::Shares;
use crate::stats::Collector;
use crate::telemetry::Telemetry;
use crate::topic_logs::TopicLogs;
use crate::traces::Traces;
use std::sync::{Arc, OnceLock, Weak};
use tidelog_budget::{Account, Budget};
use tidelog_messaging::Messaging;

/// Shared by all connections of one broker.
pub struct Broker {
    pub cluster: Arc<Cluster>,
    pub metrics: Arc<Metrics>,
    pub cleaner: Arc<CleanerStatus>,
    pub limits: Arc<Limits>,
    /// The memory of all clients.
    pub budget: Budget,
    /// For what the broker forwards without a client.
    pub own_account: Account,
    /// Kafka requests as they arrive: `queued.max.request.bytes`.
    pub frames: Arc<Pool>,
    pub connections: Arc<OpenConnections>,
    pub adapter_connections: Arc<AdapterConnections>,
    pub producer_ids: ProducerIds,
    /// Consumer groups and committed offsets.
    pub groups: Arc<Coordinator<GroupShard>>,
    pub transactions: Arc<Coordinator<TransactionShard>>,
    /// The share partitions of share groups.
    pub shares: Arc<Shares>,
    pub queues: Arc<QueueManager>,
    pub keyed: KeyedCoordinator,
    pub topic_logs: TopicLogs,
    /// The authorizer.
    pub access: Arc<Authorizer>,
    pub audit: Audit,
    /// Quota usage of clients.
    pub quotas: Arc<QuotaTracker>,
    pub appender: Arc<Appender>,
    pub markers: Arc<MarkerWriter>,
    /// TLS state of the listeners that use TLS.
    pub tls: Vec<Arc<Tls>>,
    /// The listeners that require SASL authentication.
    pub sasl_listeners: Vec<Arc<SaslListener>>,
    pub passwords: Passwords,
    /// Client metrics.
    pub telemetry: Arc<Telemetry>,
    /// Record tracing, if enabled.
    pub traces: Option<Arc<Traces>>,
    /// Statistics of the last hour.
    pub stats: Arc<Collector>,
    /// Weak, because the messaging core holds the broker.
    pub messaging: OnceLock<Weak<dyn Messaging>>,
}

impl Broker {
    /// The messaging core, until the broker stops.
    pub fn messaging(&self) -> Option<Arc<dyn Messaging>> {
        self.messaging.get()?.upgrade()
    }

    /// Whether the broker can authorize `principal`. After a start, its ACLs may be stale until it
    /// has caught up with the metadata quorum.
    pub fn can_authorize(&self, principal: &Principal) -> bool {
        !self.access.is_enabled() || self.has_caught_up() || self.access.is_super_user(principal)
    }

    /// Whether the broker has caught up with the metadata since it started. Until then it may
    /// still know removed users and old passwords, and lack new ones.
    pub fn has_caught_up(&self) -> bool {
        *self.cluster.registered.borrow()
    }
}
