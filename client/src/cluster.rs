//! The cluster's metadata cache and a pool of broker connections that are opened on demand.

use crate::attempt::LOOK_UP_TOPIC;
use crate::boxed;
use crate::config::ClientConfig;
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use crate::error_kind::{ErrorKind, Failure};
use crate::frames::CLOSED;
use crate::metadata::{BrokerInfo, Metadata, PartitionInfo, TopicInfo};
use crate::retry::Retry;
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeConfigsRequest, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::cold::ColdSort as _;
use tokio::time::Instant;

/// How long the client waits for the brokers that a broker without a controller does not list.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a search that has timed out, so that a survivor's clients are not slowed much.
const SEARCH_PAUSE: Duration = Duration::from_secs(2);

/// The purpose of a connection. A broker responds to a connection's requests in order, so long
/// polls need their own connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Main,
    Fetch,
    /// Group membership: a join blocks until the other members have joined.
    Group,
    /// Metadata requests, which must not queue behind requests to a hung broker.
    Metadata,
}

type Opening = Shared<BoxFuture<'static, Result<Connection>>>;

/// A handle to the cluster. Clones share the connections and the metadata cache.
#[derive(Clone)]
pub(crate) struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    config: ClientConfig,
    metadata: RwLock<Arc<Metadata>>,
    connections: Mutex<HashMap<(String, Lane), Opening>>,
    /// The topics requested so far, which every refresh requests again.
    tracked_topics: Mutex<HashSet<String>>,
    majority: Mutex<MajoritySearch>,
}

/// What the client needs to leave a broker that is cut off from its cluster.
#[derive(Default)]
struct MajoritySearch {
    /// The last known address of each broker, including those that the metadata no longer lists.
    addresses: HashMap<i32, String>,
    /// The addresses of the brokers that were last found cut off, which are asked last.
    avoided: Vec<String>,
    timed_out_at: Option<Instant>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let bootstrap = &self.inner.config.bootstrap;
        f.debug_struct("Cluster")
            .field("bootstrap", bootstrap)
            .finish_non_exhaustive()
    }
}

/// The topics to include in a metadata request.
enum TopicSelection<'a> {
    /// Brokers only.
    None,
    All,
    Some(&'a [String]),
}

impl Cluster {
    /// Fetches metadata from the first bootstrap server that responds.
    ///
    /// # Errors
    /// [`Error::NoBroker`] if none responds. This is not retried, so that the caller learns of it
    /// at startup.
    pub(crate) async fn connect(config: ClientConfig) -> Result<Cluster> {
        let config = config.checked()?;
        let cluster = Cluster {
            inner: Arc::new(Inner {
                config,
                metadata: RwLock::new(Arc::new(Metadata::empty())),
                connections: Mutex::default(),
                tracked_topics: Mutex::default(),
                majority: Mutex::default(),
            }),
        };
        match cluster.fetch_metadata(TopicSelection::None, false).await {
            Ok(_) => Ok(cluster),
            Err(Error::Connection {
                address, reason, ..
            }) if reason == CLOSED => Err(cluster.explain_close(&address).await.at(address)),
            Err(error) => Err(error),
        }
    }

    /// Says why a broker has closed the connection after a Metadata request. A listener that requires
    /// SASL does so after any request but ApiVersions, whereas a faulty broker withholds only metadata.
    #[boxed]
    async fn explain_close(&self, address: &str) -> Failure {
        let probe = async {
            let connection = self.connection(address.to_owned(), Lane::Main).await?;
            let deadline = Instant::now() + self.inner.config.metadata_timeout;
            self.send(&connection, &DescribeConfigsRequest::default(), deadline)
                .await
        };
        let (explanation, kind) = match probe.await {
            Ok(_) => (
                ", because it has no current metadata; use another broker, or see its /readyz for the cause",
                ErrorKind::Disconnected,
            ),
            Err(_) if self.inner.config.sasl.is_none() => (
                ", possibly because it requires SASL authentication",
                ErrorKind::SaslRequired,
            ),
            Err(_) => ("", ErrorKind::Disconnected),
        };
        Failure::new(format!("{CLOSED}{explanation}"), kind)
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    pub(crate) fn metadata(&self) -> Arc<Metadata> {
        self.inner.metadata.read().clone()
    }

    pub(crate) fn retry(&self, operation: &'static str) -> Retry {
        Retry::new(operation, &self.inner.config)
    }

    /// Fetches the topic's current metadata, bypassing the cache.
    pub(crate) async fn topic_now(&self, name: &str) -> Result<Arc<TopicInfo>> {
        {
            let mut metadata = self.inner.metadata.write();
            Arc::make_mut(&mut metadata).topics.remove(name);
        }
        self.topic(name, false).await
    }

    /// Returns the topic's cached metadata, fetching it first if it is missing or stale.
    #[boxed]
    pub(crate) async fn topic(&self, name: &str, create: bool) -> Result<Arc<TopicInfo>> {
        if let Some(topic) = self.cached_topic(name) {
            // A listing of all topics fills the cache, but tracks none of them.
            self.inner.tracked_topics.lock().insert(name.to_owned());
            return Ok(topic);
        }
        let mut retry = self.retry("look up the topic");
        loop {
            let names = [name.to_owned()];
            let attempt = self
                .fetch_metadata(TopicSelection::Some(&names), create)
                .await;
            let error = match attempt {
                Ok(errors) => match (self.metadata().topic(name), errors.get(name)) {
                    (Some(topic), _) if !topic.partitions.is_empty() => return Ok(topic.clone()),
                    (_, Some(code)) if !code.is_unknown_topic() => {
                        Error::broker(format!("{LOOK_UP_TOPIC} {name:?}"), *code)
                    }
                    _ => Error::UnknownTopic {
                        topic: name.to_owned(),
                    },
                },
                Err(error) => error,
            };
            retry.pause(error).await?;
        }
    }

    /// Fetches current metadata for the named topics and returns those that exist.
    pub(crate) async fn existing_topics(&self, names: &[String]) -> Result<Vec<Arc<TopicInfo>>> {
        self.fetch_metadata(TopicSelection::Some(names), false)
            .await?;
        let metadata = self.metadata();
        let found = names.iter().filter_map(|name| metadata.topic(name));
        Ok(found.cloned().collect())
    }

    /// Fetches all uncached topics in one request, which is much faster than one at a time.
    pub(crate) async fn prefetch_topics<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let unknown: BTreeSet<&str> = names.filter(|n| self.cached_topic(n).is_none()).collect();
        if unknown.len() > 1 {
            let unknown: Vec<String> = unknown.into_iter().map(str::to_owned).collect();
            // If this fails, each topic is requested again individually.
            let _ = self
                .fetch_metadata(TopicSelection::Some(&unknown), false)
                .await;
        }
    }

    /// Returns `None` if the topic is not cached or its metadata is too old.
    pub(crate) fn cached_topic(&self, name: &str) -> Option<Arc<TopicInfo>> {
        let metadata = self.inner.metadata.read();
        let cached = metadata.topics.get(name)?;
        let is_fresh = cached.fetched_at.elapsed() <= self.inner.config.metadata_age_max;
        is_fresh.then(|| cached.info.clone())
    }

    /// Refreshes the metadata of the brokers and of every topic requested so far.
    pub(crate) async fn refresh(&self) -> Result<HashMap<String, ErrorCode>> {
        let names: Vec<String> = self.inner.tracked_topics.lock().iter().cloned().collect();
        let selection = if names.is_empty() {
            TopicSelection::None
        } else {
            TopicSelection::Some(&names)
        };
        self.fetch_metadata(selection, false).await
    }

    /// Fetches all topics of the cluster, sorted by name.
    pub(crate) async fn all_topics(&self) -> Result<Vec<Arc<TopicInfo>>> {
        self.fetch_metadata(TopicSelection::All, false).await?;
        let metadata = self.metadata();
        let mut topics: Vec<_> = metadata.topics.values().map(|t| t.info.clone()).collect();
        topics.cold_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns the cached topic, partition and leader ID.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic is not cached.
    pub(crate) fn leader(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<(Arc<TopicInfo>, PartitionInfo, i32)> {
        let metadata = self.metadata();
        let info = metadata.topic(topic).cloned();
        let info = info.ok_or_else(|| Error::UnknownTopic {
            topic: topic.to_owned(),
        })?;
        let found = info
            .partition(partition)
            .ok_or_else(|| Error::UnknownPartition {
                topic: topic.to_owned(),
                partition,
                count: info.partitions.len(),
            })?
            .clone();
        // A broker that has just failed may still be named as leader after it has left the broker
        // list.
        let leader = found.leader.filter(|id| metadata.brokers.contains_key(id));
        let leader = leader.ok_or_else(|| Error::NoLeader {
            topic: topic.to_owned(),
            partition,
        })?;
        Ok((info, found, leader))
    }

    /// A connection to broker `id`.
    pub(crate) async fn broker(&self, id: i32, lane: Lane) -> Result<Connection> {
        let address = self.metadata().brokers.get(&id).map(|b| b.address());
        let address = address.ok_or_else(|| Error::Connection {
            address: format!("broker {id}").into(),
            reason: "the broker is not in the cluster metadata".to_owned(),
            kind: None,
        })?;
        self.connection(address, lane).await
    }

    /// Returns a connection to any broker. Tries connected brokers first, then other known brokers,
    /// then the bootstrap servers.
    pub(crate) async fn any(&self) -> Result<Connection> {
        // Some calls retry without a refresh, and would stay with a broker that may be cut off.
        let is_due = |at: &mut Instant| at.elapsed() >= SEARCH_PAUSE;
        let unfinished_search = self.inner.majority.lock().timed_out_at.take_if(is_due);
        if unfinished_search.is_some() {
            let _ = Box::pin(self.refresh()).await;
        }
        let mut failures = Vec::new();
        let addresses = self.addresses(Lane::Main);
        for address in &addresses {
            match self.connection(address.clone(), Lane::Main).await {
                Ok(connection) => return Ok(connection),
                Err(Error::Connection { reason, kind, .. }) => {
                    failures.push(Failure { reason, kind })
                }
                Err(error) => return Err(error),
            }
        }
        Err(Error::no_broker(&addresses, &failures))
    }

    /// Returns a connection to the controller or, if it is unknown, to any broker, since every
    /// broker forwards to the controller.
    pub(crate) async fn controller(&self) -> Result<Connection> {
        match self.metadata().controller {
            Some(id) => match self.broker(id, Lane::Main).await {
                Ok(connection) => Ok(connection),
                Err(_) => self.any().await,
            },
            None => self.any().await,
        }
    }

    /// Sends `request` in the highest mutually supported version, subject to the call's deadline.
    pub(crate) async fn send<R: Request + 'static>(
        &self,
        connection: &Connection,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response> {
        let version = connection.version::<R>(i16::MAX)?;
        let left = deadline.saturating_duration_since(Instant::now());
        let limit = self.inner.config.request_timeout.min(left);
        connection.send(version, request, limit).await
    }

    fn addresses(&self, lane: Lane) -> Vec<String> {
        let metadata = self.metadata();
        let known = metadata.brokers.values().map(|b| b.address());
        let mut addresses: Vec<String> = Vec::new();
        for address in known.chain(self.inner.config.bootstrap.iter().cloned()) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        let avoided = self.inner.majority.lock().avoided.clone();
        let connections = self.inner.connections.lock();
        // The broker that has served the metadata is known to work.
        addresses.cold_sort_by_key(|address| {
            let [is_unconnected, lacks_metadata] = [lane, Lane::Metadata].map(|lane| {
                let opened = connections.get(&(address.clone(), lane));
                !opened.is_some_and(|o| matches!(o.peek(), Some(Ok(c)) if !c.is_closed()))
            });
            // A broker closes a connection to make the client try another one.
            let has_failed = match connections.get(&(address.clone(), lane)) {
                Some(opening) => is_unconnected && opening.peek().is_some(),
                None => false,
            };
            (
                avoided.contains(address),
                is_unconnected,
                has_failed,
                lacks_metadata,
            )
        });
        addresses
    }

    async fn connection(&self, address: String, lane: Lane) -> Result<Connection> {
        let opening = {
            let mut connections = self.inner.connections.lock();
            let current = connections.get(&(address.clone(), lane));
            let usable = current.filter(|opening| match opening.peek() {
                Some(Ok(connection)) => !connection.is_closed(),
                Some(Err(_)) => false,
                None => true,
            });
            match usable {
                Some(opening) => opening.clone(),
                None => {
                    let config = self.inner.config.clone();
                    let to = address.clone();
                    let open = async move { Connection::open(&to, &config).await };
                    let opening = open.boxed().shared();
                    connections.insert((address, lane), opening.clone());
                    opening
                }
            }
        };
        opening.await
    }

    pub(crate) fn is_throttled(&self) -> bool {
        let connections = self.inner.connections.lock();
        let mut open = connections.values().filter_map(Shared::peek).flatten();
        open.any(Connection::is_throttled)
    }

    /// Tries brokers in turn until one responds, and merges its metadata into the cache.
    async fn fetch_metadata(
        &self,
        selection: TopicSelection<'_>,
        create: bool,
    ) -> Result<HashMap<String, ErrorCode>> {
        let (mut request_error, mut failures) = (None, Vec::new());
        let addresses = self.addresses(Lane::Metadata);
        for address in &addresses {
            let connection = match self.connection(address.clone(), Lane::Metadata).await {
                Ok(connection) => connection,
                Err(Error::Connection { reason, kind, .. }) => {
                    failures.push(Failure { reason, kind });
                    continue;
                }
                Err(error) => return Err(error),
            };
            let deadline = Instant::now() + self.inner.config.metadata_timeout;
            match self
                .fetch_metadata_from(&connection, &selection, create, deadline)
                .await
            {
                Ok(response) => {
                    let better = self
                        .ask_majority(address, &response, &selection, create)
                        .await;
                    return Ok(self.update_metadata(better.unwrap_or(response), &selection));
                }
                Err(error @ Error::Connection { .. }) => request_error = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(request_error.unwrap_or_else(|| Error::no_broker(&addresses, &failures)))
    }

    /// A broker that names no controller may be cut off from the brokers that it does not list.
    /// Returns the metadata of the first of those that names one.
    async fn ask_majority(
        &self,
        asked: &str,
        response: &MetadataResponse,
        selection: &TopicSelection<'_>,
        create: bool,
    ) -> Option<MetadataResponse> {
        if response.controller_id.0 >= 0 {
            self.inner.majority.lock().avoided.retain(|a| a != asked);
            return None;
        }
        let listed = response.brokers.iter().filter_map(BrokerInfo::decode);
        let minority: Vec<_> = listed
            .map(|b| b.address())
            .chain([asked.to_owned()])
            .collect();
        let others: BTreeSet<String> = {
            let search = self.inner.majority.lock();
            if search
                .timed_out_at
                .is_some_and(|at| at.elapsed() < SEARCH_PAUSE)
            {
                return None;
            }
            let known = search
                .addresses
                .values()
                .chain(&self.inner.config.bootstrap);
            known.filter(|a| !minority.contains(a)).cloned().collect()
        };
        let deadline = Instant::now() + self.inner.config.metadata_timeout;
        let mut requests = FuturesUnordered::new();
        for address in others {
            let request = async move {
                let connection = self.connection(address, Lane::Metadata).await?;
                self.fetch_metadata_from(&connection, selection, create, deadline)
                    .await
            };
            requests.push(request.boxed());
        }
        let until = Instant::now() + SEARCH_TIMEOUT;
        while let Ok(next) = tokio::time::timeout_at(until, requests.next()).await {
            if let Ok(other) = next?
                && other.controller_id.0 >= 0
                && other.cluster_id == response.cluster_id
            {
                self.inner.majority.lock().avoided = minority;
                return Some(other);
            }
        }
        self.inner.majority.lock().timed_out_at = Some(Instant::now());
        None
    }

    async fn fetch_metadata_from(
        &self,
        connection: &Connection,
        selection: &TopicSelection<'_>,
        create: bool,
        deadline: Instant,
    ) -> Result<MetadataResponse> {
        let names: Option<&[String]> = match selection {
            TopicSelection::None => Some(&[]),
            TopicSelection::All => None,
            TopicSelection::Some(names) => Some(names),
        };
        let topics = names.map(|names| {
            let topics = names.iter().map(|name| {
                let name = TopicName(StrBytes::from_string(name.clone()));
                MetadataRequestTopic::default().with_name(Some(name))
            });
            topics.collect()
        });
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(create);
        self.send(connection, &request, deadline).await
    }

    fn update_metadata(
        &self,
        response: MetadataResponse,
        selection: &TopicSelection<'_>,
    ) -> HashMap<String, ErrorCode> {
        if let TopicSelection::Some(names) = selection {
            let mut tracked_topics = self.inner.tracked_topics.lock();
            tracked_topics.extend(names.iter().cloned());
        }
        let mut metadata = self.inner.metadata.write();
        // A broker that has just started may not know the other brokers yet.
        if response.brokers.is_empty() && !metadata.brokers.is_empty() {
            return HashMap::new();
        }
        let (merged, errors) = metadata.merge(response, matches!(selection, TopicSelection::All));
        let addresses = merged.brokers.values().map(|b| (b.id, b.address()));
        self.inner.majority.lock().addresses.extend(addresses);
        *metadata = Arc::new(merged);
        errors
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test(start_paused = true)]
    async fn a_closed_connection_hints_at_missing_sasl() {
        let error = Cluster::connect(mock::client(|_| None)).await.unwrap_err();
        assert!(
            error.to_string().contains("requires SASL authentication"),
            "{error}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_withholds_only_metadata_does_not_require_sasl() {
        let config =
            mock::client(|incoming| incoming.with(|_: DescribeConfigsRequest| Default::default()));
        let error = Cluster::connect(config).await.unwrap_err().to_string();
        assert!(error.contains("no current metadata"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_without_a_controller_is_left_only_for_one_that_has_a_controller() {
        for (others_respond, broker_count) in [(true, 2), (false, 1)] {
            let requests = AtomicUsize::new(0);
            let config = mock::client(move |incoming| {
                let mut response = mock::cluster("t", &[]).with_controller_id(1.into());
                match requests.fetch_add(1, Ordering::Relaxed) {
                    0 => {}
                    1 => {
                        response.brokers.truncate(1);
                        response.controller_id = (-1).into();
                    }
                    _ if others_respond => drop(response.brokers.remove(0)),
                    _ => return Some(mock::never()),
                }
                incoming.with(|_: MetadataRequest| response)
            });
            let cluster = Cluster::connect(config).await.unwrap();
            let first = cluster.any().await.unwrap();
            cluster.refresh().await.unwrap();
            assert_eq!(cluster.metadata().brokers.len(), broker_count);
            let next = cluster.any().await.unwrap();
            assert_eq!(next.address() != first.address(), others_respond);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_connection_leads_to_another_broker() {
        let metadata = |_: MetadataRequest| mock::cluster("t", &[]);
        let config = mock::client(move |incoming| incoming.with(metadata));
        let cluster = Cluster::connect(config).await.unwrap();
        let first = cluster.any().await.unwrap();
        first.close(CLOSED);
        assert_ne!(cluster.any().await.unwrap().address(), first.address());
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_without_a_valid_port_are_rejected_before_connecting() {
        for bad in ["", "localhost", "localhost:", "localhost:0", "a:1,b:70000"] {
            let error = Cluster::connect(ClientConfig::new(bad)).await.unwrap_err();
            assert!(matches!(error, Error::Config { .. }), "{bad}: {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_cluster_fails_immediately() {
        let address = tidelog_test_ports::free_address().unwrap().to_string();
        let error = Cluster::connect(ClientConfig::new(&address))
            .await
            .unwrap_err();
        assert!(matches!(error, Error::NoBroker { .. }), "{error}");
        assert!(error.to_string().contains(&address));
    }
}
