//! The Kafka and registry clients of one user. Their connections stay in the process, so ACLs,
//! quotas and the audit log apply as they do to any client.

use crate::error::{Code, Result};
use futures_util::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};
use tidelog_broker_api::budget::Account;
use tidelog_broker_api::{ApiHandle, User};
use tidelog_client::schemas::{self, Deserializer, Registry, Transport};
use tidelog_client::{
    Admin, ByteStream, ClientConfig, Connector, Consumer, ConsumerConfig, GroupConfig, Isolation,
    OffsetReset, Producer, ProducerConfig,
};
use tokio::sync::OnceCell;

const CLIENT_ID: &str = "tidelog-rest";
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const UNKNOWN_TOPIC_TIMEOUT: Duration = Duration::from_millis(500);
/// How soon a long-lived client sees added partitions.
const METADATA_AGE_MAX: Duration = Duration::from_secs(10);
/// A broker forwards requests of up to 1 MiB.
const REQUEST_BYTES_MAX: usize = 768 << 10;
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
struct Loopback {
    broker: Arc<dyn ApiHandle>,
    user: User,
}

impl fmt::Debug for Loopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.user.fmt(f)
    }
}

impl Connector for Loopback {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let stream = self.broker.connect(&self.user, address);
        Box::pin(async { Ok(Box::new(stream?) as _) })
    }
}

impl Transport for Loopback {
    fn send(&self, request: schemas::Request) -> BoxFuture<'_, schemas::Result<schemas::Response>> {
        Box::pin(async move {
            let stopped = || schemas::Error::unreachable("the broker is stopping", None);
            let registry = self.broker.schema_registry().ok_or_else(stopped)?;
            let (user, method) = (&self.user, request.method.as_str());
            let (status, body) = registry
                .call(user, method, &request.path, request.body)
                .await;
            Ok(schemas::Response { status, body })
        })
    }
}

/// The requests of one user from one host share these clients, and therefore share batches.
pub struct Clients {
    loopback: Loopback,
    admin: OnceCell<Admin>,
    producer: OnceCell<Producer>,
    registry: OnceLock<Registry>,
}

impl Clients {
    pub fn new(broker: Arc<dyn ApiHandle>, user: User) -> Clients {
        Clients {
            loopback: Loopback { broker, user },
            admin: OnceCell::new(),
            producer: OnceCell::new(),
            registry: OnceLock::new(),
        }
    }

    fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new(&self.loopback.broker.address());
        config.metadata_age_max = METADATA_AGE_MAX;
        config
            .with_client_id(CLIENT_ID)
            .with_call_timeout(CALL_TIMEOUT)
            .with_unknown_topic_timeout(UNKNOWN_TOPIC_TIMEOUT)
            .with_connector(Arc::new(self.loopback.clone()))
    }

    pub fn open_account(&self) -> Account {
        self.loopback.broker.open_account(&self.loopback.user)
    }

    pub async fn admin(&self) -> Result<&Admin> {
        Ok(self
            .admin
            .get_or_try_init(|| Admin::new(self.config()))
            .await?)
    }

    pub async fn producer(&self) -> Result<&Producer> {
        let connect = || {
            let mut config = ProducerConfig::default()
                .with_linger(Duration::ZERO)
                .with_delivery_timeout(CALL_TIMEOUT)
                .with_trace(false);
            config.request_bytes_max = REQUEST_BYTES_MAX;
            // Unrelated requests share batches.
            config.isolate_invalid_records = true;
            Producer::new(self.config(), config)
        };
        Ok(self.producer.get_or_try_init(connect).await?)
    }

    /// A new consumer of committed records that prefetches little.
    pub async fn consumer(
        &self,
        group: Option<GroupConfig>,
        reset: OffsetReset,
    ) -> Result<Consumer> {
        let mut config = ConsumerConfig::default().with_isolation(Isolation::ReadCommitted);
        config.bytes_max = FETCH_BYTES_MAX;
        config.partition_bytes_max = FETCH_BYTES_MAX;
        config.prefetch_bytes_max = 3 * FETCH_BYTES_MAX;
        config.decompressed_batch_bytes_max = 64 << 20;
        (config.group, config.offset_reset) = (group, reset);
        Ok(Consumer::new(self.config(), config).await?)
    }

    pub fn registry(&self) -> Result<&Registry> {
        if self.loopback.broker.schema_registry().is_none() {
            return Err(Code::Schema.error("schemas need schema.registry.enable=true"));
        }
        Ok((self.registry).get_or_init(|| Registry::with_transport(self.loopback.clone())))
    }

    pub fn deserializer(&self) -> Result<Deserializer> {
        self.registry().cloned().map(Deserializer::new)
    }
}
