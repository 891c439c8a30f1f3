//! Implements [`Forwarders`]: runs one [`task`] for each partition that this broker leads and that
//! belongs to a queue with forwarding.

mod actions;
mod forward_result;
mod pacer;
mod task;
mod vault;

use super::Core;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{ForwarderStatus, QueueCall};
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_broker_queues::{QueuePartition, partitions_of, served_replica};
use tidelog_messaging::catalog::{Queue, QueueId, QueueKind, QueueSettings};
use tidelog_messaging::{
    Client, Forwarder, Forwarders, ForwardingFailure, ForwardingHealth, Message, ObstacleCode,
    Publication, Result, Table, Vault,
};
use tokio::time::sleep;

/// How often the broker looks for the partitions that it has begun to lead.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Registry {
    handlers: Mutex<BTreeMap<&'static str, Arc<dyn Forwarder>>>,
    running: Mutex<BTreeSet<QueuePartition>>,
}

impl Core {
    /// Returns the settings for the audit log, with the target of any forwarder.
    pub(super) fn audited(&self, settings: &QueueSettings, attributes: &Table) -> String {
        let target = settings.forwarding.as_ref().and_then(|forwarding| {
            let handler = self
                .forwarders
                .handlers
                .lock()
                .get(&*forwarding.handler)
                .cloned();
            handler?.target(forwarding, attributes)
        });
        match target {
            Some(target) => format!("{settings}, target={target:?}"),
            None => settings.to_string(),
        }
    }
}

impl Forwarders for Core {
    fn vault(&self) -> Arc<dyn Vault> {
        Arc::new(vault::ClusterVault(self.broker.cluster.clone()))
    }

    fn is_held(&self) -> bool {
        self.broker.cluster.is_held()
    }

    fn outgoing_deliveries(&self) -> Vec<String> {
        let handlers = self.forwarders.handlers.lock().clone();
        let describe = |queue: &Arc<Queue>| {
            let forwarding = queue
                .settings
                .forwarding
                .as_ref()
                .filter(|f| f.pause.is_none())?;
            let handler = handlers
                .get(&*forwarding.handler)
                .filter(|h| h.is_outgoing())?;
            Some(
                match handler.target(forwarding, &queue.definition.attributes) {
                    Some(target) => format!("{} to {target}", queue.resource),
                    None => queue.resource.to_string(),
                },
            )
        };
        let image = self.broker.cluster.metadata.load();
        image.catalog.queues().filter_map(describe).collect()
    }

    fn publish_with_actions<'a>(
        &'a self,
        client: &'a Client,
        message: Message,
    ) -> BoxFuture<'a, Result<Publication>> {
        Box::pin(actions::publish(self, client, message))
    }

    fn register_forwarder(&self, handler: &'static str, forwarder: Arc<dyn Forwarder>) {
        let mut handlers = self.forwarders.handlers.lock();
        if handlers.is_empty() {
            self.tasks().periodic("forwarders", self, supervise);
        }
        handlers.insert(handler, forwarder);
    }

    fn obstacles<'a>(
        &'a self,
        queue: &'a Queue,
    ) -> BoxFuture<'a, Result<Vec<(ObstacleCode, String)>>> {
        Box::pin(async move {
            let (forwarding, mut all) = (queue.settings.forwarding.as_ref(), BTreeSet::new());
            let pause = forwarding.and_then(|it| it.pause.as_ref());
            all.extend(pause.map(|reason| {
                (
                    ObstacleCode::ForwarderPaused,
                    format!("the forwarder is paused: {reason}"),
                )
            }));
            let waiting = match queue.definition.kind {
                QueueKind::Forwarder { .. } => ObstacleCode::DueMessagesWait,
                _ => ObstacleCode::DeadLettersWait,
            };
            for status in statuses(self, queue).await? {
                if status.is_failing && forwarding.is_some() && pause.is_none() {
                    all.insert((
                        ObstacleCode::ForwarderFails,
                        format!("the forwarder fails: {}", status.failure),
                    ));
                }
                all.extend(status.obstacles.into_iter().map(|text| (waiting, text)));
            }
            Ok(all.into_iter().collect())
        })
    }

    fn forwarding_health<'a>(
        &'a self,
        queue: &'a Queue,
    ) -> BoxFuture<'a, Result<ForwardingHealth>> {
        Box::pin(async move {
            let all = statuses(self, queue).await?;
            let last = all
                .iter()
                .filter(|s| s.failed_ms > 0)
                .max_by_key(|s| s.failed_ms);
            Ok(ForwardingHealth {
                last_failure: last.map(|status| ForwardingFailure {
                    time_ms: status.failed_ms,
                    reason: status.failure.clone(),
                }),
                is_failing: all.iter().any(|status| status.is_failing),
                attempt_began_ms: all
                    .iter()
                    .map(|it| it.attempt_began_ms)
                    .filter(|ms| *ms > 0)
                    .min(),
            })
        })
    }
}

/// Returns the status of the forwarder in each partition of the queue. A partition with nothing left to
/// attempt stops failing when another one succeeds.
async fn statuses(core: &Core, queue: &Queue) -> Result<Vec<ForwarderStatus>> {
    let partitions = partitions_of(&core.broker.cluster.metadata.load(), queue);
    let mut all = Vec::new();
    for partition in partitions {
        let reply = core
            .request(queue, partition, QueueCall::Count(false))
            .await?;
        let is_idle = (reply.counts).is_some_and(|it| it.ready + it.delayed + it.leased == 0);
        all.push((*reply.forwarder.unwrap_or_default(), is_idle));
    }
    let succeeded_ms = all.iter().map(|(it, _)| it.succeeded_ms).max().unwrap_or(0);
    for (status, is_idle) in &mut all {
        status.is_failing &= !*is_idle || status.failed_ms >= succeeded_ms;
    }
    Ok(all.into_iter().map(|(status, _)| status).collect())
}

async fn supervise(core: Core) {
    let cluster = &core.broker.cluster;
    let mut changes = cluster.metadata_changes.clone();
    let (mut earlier, mut forwarded) = (Default::default(), BTreeSet::new());
    let mut check = Box::pin(sleep(CHECK_INTERVAL));
    loop {
        let catalog = cluster.metadata.load().catalog.clone();
        // The reverse comparison finds the new queues.
        let new = Catalog::queues_changed_since(&earlier, &catalog);
        for id in catalog.queues_changed_since(&earlier).chain(new) {
            if catalog
                .queue_by_id(id)
                .is_some_and(|q| q.settings.forwarding.is_some())
            {
                forwarded.insert(id);
                start(&core, id);
            } else {
                forwarded.remove(&id);
            }
        }
        earlier = catalog;
        tokio::select! {
                    Ok(()) = changes.changed() => {}
                    () = &mut check, if !forwarded.is_empty() => {
                        forwarded.iter().for_each(|id| start(&core, *id));
                        check.set(sleep(CHECK_INTERVAL));
                    }
                    else => return,
        }
    }
}

/// Starts the tasks that the queue lacks.
fn start(core: &Core, id: QueueId) {
    let cluster = &core.broker.cluster;
    let image = cluster.metadata.load();
    let Some(queue) = image.catalog.queue_by_id(id) else {
        return;
    };
    for partition in partitions_of(&image, queue) {
        let key = (id, partition);
        if served_replica(cluster, &image, queue, partition).is_some()
            && core.forwarders.running.lock().insert(key)
        {
            core.tasks()
                .on_demand("forwarder", task::Task::new(core.clone(), key).run());
        }
    }
}
