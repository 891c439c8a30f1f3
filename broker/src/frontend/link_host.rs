//! The broker, as the link service sees it.

use super::FrontEnd;
use super::link_replica::Led;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tidelog_broker_api::link::{
    Change, HostError, LedReplica, LinkHost, LinkService, LinkView, LocalTopic, TopicShape,
};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::{CATCH_UP_TIMEOUT, propose};
use tidelog_broker_cluster::controller::mirrors;
use tidelog_broker_cluster::partitions::find::find_replica;
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::command::{AlterLinks, Command, Reply};
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_proto_link::{Coverage, Link, Mirror, Seal};
use tidelog_replication::BrokerAction;
use tidelog_replication::Role;
use tokio::io::DuplexStream;
use tokio::sync::watch;

impl FrontEnd {
    /// Passes link requests to `service`, and runs its `task` until the broker stops. The task copies
    /// records, so it runs on the worker threads.
    pub fn run_link_service<S: LinkService + 'static>(
        &self,
        service: Arc<S>,
        task: fn(&S) -> BoxFuture<'static, ()>,
    ) {
        let (cluster, weak) = (self.own_cluster(), Arc::downgrade(&service));
        cluster.link_service.get_or_init(|| weak);
        cluster
            .tasks
            .periodic("links", &service, move |service| task(&service));
    }

    pub(super) fn own_cluster(&self) -> &Arc<Cluster> {
        &self.broker().cluster
    }

    pub(super) async fn propose_links(
        &self,
        planned: Result<AlterLinks, ApiError>,
    ) -> Result<Reply, HostError> {
        let convert = |rejection: ApiError| HostError(rejection.error.code(), rejection.message);
        let command = Command::AlterLinks(Box::new(planned.map_err(convert)?));
        propose(self.own_cluster(), command).await.map_err(convert)
    }

    fn alter_links(&self, planned: Result<AlterLinks, ApiError>) -> Change<'_> {
        Box::pin(async move { self.propose_links(planned).await.map(drop) })
    }
}

impl LinkHost for FrontEnd {
    fn record_panic(&self) {
        self.own_cluster().tasks.record_panic("link-job");
    }

    fn broker_id(&self) -> i32 {
        self.own_cluster().id.0
    }

    fn live_brokers(&self) -> Vec<i32> {
        self.own_cluster()
            .node
            .alive_brokers()
            .iter()
            .map(|id| id.0)
            .collect()
    }

    fn broker_count(&self) -> usize {
        let image = self.own_cluster().metadata.load();
        image
            .brokers
            .len()
            .saturating_sub(image.decommissioning().len())
    }

    fn is_controller(&self) -> bool {
        let cluster = self.own_cluster();
        self.broker().cluster.permits(BrokerAction::TrustMetadata)
            && cluster.node.metadata_leader() == Some(cluster.id)
    }

    fn view(&self) -> LinkView {
        let image = self.own_cluster().metadata.load();
        let with_count = |mirror: &Arc<Mirror>| {
            Some((
                mirror.clone(),
                image.topic(&mirror.topic)?.partitions.len() as u32,
            ))
        };
        LinkView {
            version: image.change_id(),
            cluster_id: image.cluster_id.clone(),
            links: image.links.values().cloned().collect(),
            mirrors: image.mirrors.values().filter_map(with_count).collect(),
            seal: image.standby.seal.clone(),
            is_held: self.is_held(),
        }
    }

    fn link(&self, name: &str) -> Option<Arc<Link>> {
        self.own_cluster().metadata.load().links.get(name).cloned()
    }

    fn watch_metadata(&self) -> watch::Receiver<u64> {
        self.own_cluster().metadata_changes.clone()
    }

    fn catch_up(&self) -> Change<'_> {
        Box::pin(async {
            let caught_up = self
                .own_cluster()
                .node
                .catch_up_with_metadata(CATCH_UP_TIMEOUT)
                .await;
            let code = ResponseError::NotController.code();
            caught_up.map_err(|_| HostError(code, "the controller cannot be reached".to_owned()))
        })
    }

    fn topic(&self, name: &str) -> Option<LocalTopic> {
        let image = self.own_cluster().metadata.load();
        let topic = image.topic(name).filter(|_| !is_internal(name))?;
        Some(LocalTopic {
            id: topic.id.as_bytes().to_vec(),
            partitions: topic.partitions.len() as u32,
            settings: topic.configs.clone(),
            is_tiered: topic.remote.is_some(),
        })
    }

    fn check_setting(&self, name: &str, value: &str) -> Result<(), String> {
        mirrors::check_setting(self.own_cluster(), name, value)
    }

    fn has_password(&self, user: &str) -> bool {
        self.own_cluster()
            .metadata
            .load()
            .access
            .users
            .contains_key(user)
    }

    fn update(&self, mut link: Option<Link>, mirrors: Vec<Mirror>) -> Change<'_> {
        if let Some(link) = link.as_mut().filter(|it| !it.has_ended) {
            link.coverage = None;
        }
        self.alter_links(Ok(AlterLinks {
            link,
            mirrors,
            ..AlterLinks::default()
        }))
    }

    fn delete_link(&self, link: Link) -> Change<'_> {
        self.alter_links(Ok(AlterLinks {
            link: Some(link),
            deletes_link: true,
            ..AlterLinks::default()
        }))
    }

    fn create_mirror(&self, mirror: Mirror, shape: TopicShape) -> Change<'_> {
        self.alter_links(mirrors::plan_creation(self.own_cluster(), mirror, shape))
    }

    fn reshape_mirror(&self, mirror: Mirror, shape: TopicShape) -> Change<'_> {
        self.alter_links(mirrors::plan_reshape(self.own_cluster(), mirror, shape))
    }

    fn delete_mirror(&self, mirror: Mirror) -> Change<'_> {
        self.alter_links(Ok(AlterLinks {
            mirrors: vec![mirror],
            deletes_topic: true,
            ..AlterLinks::default()
        }))
    }

    fn reset_partitions(&self, mirror: Mirror, partitions: Vec<u32>) -> Change<'_> {
        self.alter_links(Ok(AlterLinks {
            mirrors: vec![mirror],
            reset_partitions: partitions,
            ..AlterLinks::default()
        }))
    }

    fn store_coverage(&self, link: String, coverage: Coverage) -> Change<'_> {
        self.alter_links(Ok(AlterLinks {
            link_name: link,
            coverage: Some(coverage),
            ..AlterLinks::default()
        }))
    }

    fn seal_cluster(&self, seal: Seal) -> Change<'_> {
        self.alter_links(Ok(AlterLinks {
            seal: Some(seal),
            ..AlterLinks::default()
        }))
    }

    fn led_replica(&self, mirror: &Mirror, index: i32) -> Option<Box<dyn LedReplica>> {
        let cluster = self.own_cluster();
        let image = cluster.metadata.load();
        let topic = image.topic(&mirror.topic);
        let topic = topic.filter(|topic| topic.id.as_bytes()[..] == mirror.topic_id)?;
        let partition = find_replica(cluster, topic, index).ok()?;
        let Role::Leader { epoch, ready: true } = partition.role() else {
            return None;
        };
        Some(Box::new(Led {
            cluster: cluster.clone(),
            partition,
            epoch,
        }))
    }

    fn own_address(&self) -> String {
        tidelog_broker_api::BrokerHandle::address(self)
    }

    fn connect_as_broker(&self, address: &str) -> io::Result<DuplexStream> {
        self.connect_as(
            Principal::broker(),
            (Ipv4Addr::LOCALHOST, 0).into(),
            address,
        )
    }
}
