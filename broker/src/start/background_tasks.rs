//! The tasks that run as long as the broker does.

use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::{Cluster, catch_up};
use tidelog_broker_cluster::connections::shedding;
use tidelog_broker_cluster::controller::admission::older_copy;
use tidelog_broker_cluster::controller::catalog::broker_sessions;
use tidelog_broker_cluster::controller::{
    bootstrap_user, downtimes, members, migration, rebuild, reconcile, registration, voters,
};
use tidelog_broker_cluster::listeners::tls::watch_files;
use tidelog_broker_cluster::quotas::QuotaTracker;
use tidelog_broker_coordinator::transaction::markers;
use tidelog_broker_queues::{self as queues};
use tidelog_broker_services::audit_topic;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::dead_letters;
use tidelog_broker_services::housekeeping::cleaner::Removals;
use tidelog_broker_services::housekeeping::{
    balance, consumed, producer_expiry, recent_batches, retention, tenant_bytes, token_expiry,
};
use tidelog_broker_services::recovery;
use tidelog_broker_services::scrub::Scrubber;
use tidelog_broker_services::telemetry::Telemetry;
use tidelog_broker_services::tiering;
use tidelog_broker_services::usage::recorder::Recorder;

use tidelog_broker_metadata::config::Endpoint;

/// `endpoints` has the advertised address of each client listener.
pub fn start(broker: &Arc<Broker>, endpoints: &[Endpoint], removals: &Removals) {
    start_essential(broker, endpoints);
    let (cluster, tasks) = (&broker.cluster, &broker.cluster.tasks);
    tasks.periodic("migration", cluster, migration::run);
    from_floor(cluster, "queues", &broker.queues, queues::supervise);
    from_floor(cluster, "dead-letters", &broker.appender, dead_letters::run);
    let unread_timeout = Duration::from_millis(cluster.config.fixed.client_unread_timeout_ms);
    tasks.periodic("connections", broker, move |broker| {
        let memory = (broker.frames.clone(), broker.budget.clone());
        broker.connections.clone().run(memory, unread_timeout)
    });
    tasks.periodic("shedding", broker, |broker| {
        shedding::run(broker.cluster.clone(), broker.connections.clone())
    });
    tasks.periodic("audit-topic", broker, audit_topic::run);
    from_floor(cluster, "usage", &broker.usage, Recorder::run);
    tasks.periodic("certificates", &broker.tls, watch_files);
    tasks.periodic("client-metrics", &broker.telemetry, Telemetry::run);
    tasks.periodic("quotas", &broker.quotas, QuotaTracker::evict_unused);
    from_floor(cluster, "reassignments", cluster, members::run);
    from_floor(cluster, "voters", cluster, voters::run);
    from_floor(cluster, "downtimes", cluster, downtimes::run);
    from_floor(cluster, "balancer", &broker.balancer, balance::run);
    tasks.periodic("catch-up", cluster, catch_up::run);
    from_floor(cluster, "retention", cluster, retention::run);
    let (groups, removals) = (broker.groups.clone(), removals.clone());
    let consumed = move |cluster| consumed::run(cluster, groups.clone(), removals.clone());
    from_floor(cluster, "consumed-records", cluster, consumed);
    from_floor(
        cluster,
        "broker-sessions",
        cluster,
        broker_sessions::end_stale,
    );
    tasks.periodic("erasures", broker, tidelog_broker_services::erasure::run);
    from_floor(cluster, "scrub", &broker.scrubber, Scrubber::run);
    from_floor(cluster, "tiering", cluster, tiering::run);
    from_floor(cluster, "producer-expiry", &broker.appender, |appender| {
        producer_expiry::run(appender.cluster.clone(), appender.producers.clone())
    });
    tasks.periodic("recent-batches", cluster, recent_batches::run);
    from_floor(cluster, "tenant-bytes", cluster, tenant_bytes::run);
    from_floor(cluster, "token-expiry", cluster, token_expiry::run);
    tasks.periodic("rebuild-progress", cluster, rebuild::run);
    from_floor(
        cluster,
        "forced-recovery",
        cluster,
        recovery::controller::run,
    );
    tasks.periodic("removal", cluster, registration::fail_if_removed);
    tasks.periodic("first-user", cluster, bootstrap_user::create_with_retries);
}

/// Starts a periodic task that acts on the cluster's data, and so must wait for a migration.
fn from_floor<C, F>(
    cluster: &Arc<Cluster>,
    name: &'static str,
    context: &C,
    run: impl Fn(C) -> F + Send + 'static,
) where
    C: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let context = (cluster.clone(), context.clone());
    let waiting = move |(cluster, context): (Arc<Cluster>, C)| {
        let task = Box::pin(run(context));
        async move {
            cluster.reach_floor().await;
            task.await;
        }
    };
    cluster.tasks.periodic(name, &context, waiting);
}

fn start_essential(broker: &Broker, endpoints: &[Endpoint]) {
    let (cluster, tasks) = (broker.cluster.clone(), &broker.cluster.tasks);
    // These only own the tasks of the shards and of the transactions, which are repeated.
    tasks.essential("group-coordinator", broker.groups.clone().run());
    tasks.essential("transaction-coordinator", broker.transactions.clone().run());
    tasks.essential("keyed-coordinator", broker.keyed.shards.clone().run());
    tasks.essential("usage-coordinator", broker.usage.shard.clone().run());
    tasks.essential("transaction-markers", markers::run(broker.markers.clone()));
    // A second attempt could open a log whose files the first one is still changing.
    tasks.essential("replicas", reconcile::run(cluster.clone()));
    let registration = registration::build(&cluster, endpoints, cluster.config.peer_address());
    tasks.essential(
        "older-copy",
        older_copy::run(cluster.clone(), registration.clone()),
    );
    tasks.essential("registration", async move {
        if let Err(reason) = registration::maintain(&cluster, &registration).await {
            cluster.tasks.fail(reason);
        }
    });
}
