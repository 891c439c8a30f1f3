//! The state of the whole cluster, as the link service exports and imports it.

use super::FrontEnd;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_api::link::{CatalogContent, Change, Definitions, HostError, StandbyHost};
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_cluster::rpc::{self, PeerCall, StateFetch, StateStatus};
use tidelog_broker_cluster::security::tokens::hmac_of;
use tidelog_broker_coordinator::keyed::{self, PARTITIONS};
use tidelog_broker_messaging_core::Core;
use tidelog_broker_metadata::metadata::catalog::backup::{self, is_exported};
use tidelog_broker_metadata::metadata::catalog::copies::{original_id, replaces_queue};
use tidelog_broker_metadata::metadata::command::{AlterLinks, Outcome, Rejection};
use tidelog_broker_metadata::metadata::state_machine::had_topic;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic, definitions};
use tidelog_broker_metadata::topic_name::{KEYED_STATE, is_internal};
use tidelog_broker_queues::{copies, led_replica, partitions_of};
use tidelog_messaging::SEALED_PREFIX;
use tidelog_messaging::catalog::{Queue, QueueKind};
use tidelog_proto_link::{
    Definition, DefinitionKind, KeyedPage, KeyedPosition, KeyedRecord, QueueProgress, digest,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// An error that the link's next round may not meet.
fn transient(reason: impl ToString) -> HostError {
    HostError(ResponseError::RequestTimedOut.code(), reason.to_string())
}

/// The readers of a stream keep their own offsets.
fn has_progress(queue: &Queue) -> bool {
    is_exported(queue) && !matches!(queue.definition.kind, QueueKind::Stream { .. })
}

fn find_queue<'a>(image: &'a MetadataImage, progress: &QueueProgress) -> Option<&'a Arc<Queue>> {
    let queue = image.catalog.queue_of_group(&progress.group)?;
    (has_progress(queue) && original_id(queue) == progress.original_id).then_some(queue)
}

fn identity(topic: &Topic) -> u64 {
    digest([&topic.id.as_bytes()[..]])
}

/// The topic whose deleted entries `progress` stands for.
fn find_topic<'a>(image: &'a MetadataImage, progress: &QueueProgress) -> Option<&'a Arc<Topic>> {
    let topic = image.topic(&progress.topic)?;
    (progress.group.is_empty() && identity(topic) == progress.original_id).then_some(topic)
}

fn uses_secret_key(definition: &Definition) -> bool {
    match definition.kind() {
        DefinitionKind::AccessKey => true,
        DefinitionKind::Queue => String::from_utf8_lossy(&definition.value).contains(SEALED_PREFIX),
        _ => false,
    }
}

impl FrontEnd {
    async fn keyed_page(&self, from: KeyedPosition) -> Result<KeyedPage, HostError> {
        let cluster = self.own_cluster();
        let image = cluster.metadata.load_full();
        let mut page = KeyedPage {
            partitions: PARTITIONS as u32,
            ..KeyedPage::default()
        };
        page.next.partition = from.partition;
        let Some(topic) = image.topic(KEYED_STATE) else {
            return Ok(page);
        };
        let name = format!("{KEYED_STATE}-{}", from.partition);
        let group = topic
            .partitions
            .get(from.partition as usize)
            .map(|it| it.group);
        let leader = group.and_then(|group| Some((group, cluster.node.leader_of(group)?.leader)));
        let (group, leader) = leader.ok_or_else(|| transient(format!("{name} has no leader")))?;
        let recovery = image.recovery_of(topic).to_be_bytes();
        page.next.history = digest([&topic.id.as_bytes()[..], &recovery]);
        let call = PeerCall::StateFetch(StateFetch {
            group: group.0,
            offset: if from.history == page.next.history {
                from.offset
            } else {
                0
            },
        });
        let reply = rpc::send(cluster, leader, call, CALL_TIMEOUT).await;
        let reply = reply.ok().and_then(|reply| reply.state);
        let reply =
            reply.ok_or_else(|| transient(format!("the leader of {name} is unreachable")))?;
        if reply.status() != StateStatus::Done {
            return Err(transient(format!("cannot read {name}: {}", reply.reason)));
        }
        (page.next.offset, page.has_more) = (reply.next_offset, !reply.is_complete);
        // A shard skips a malformed record too.
        let records = reply.records.into_iter();
        page.records =
            Vec::from_iter(records.filter_map(|it| keyed::portable(it.key, it.value).ok()));
        Ok(page)
    }
}

impl StandbyHost for FrontEnd {
    fn metadata_version(&self) -> u64 {
        self.own_cluster().metadata.load().change_id()
    }

    fn definitions(&self) -> Definitions {
        let image = self.own_cluster().metadata.load_full();
        let all = definitions::export(&image);
        Definitions {
            version: image.change_id(),
            uses_secret_key: all.iter().any(uses_secret_key),
            all,
            copied_from: image.standby.copied_from.clone(),
            marks: image.standby.marks.keys().copied().collect(),
        }
    }

    fn copy_definitions(
        &self,
        link: String,
        changes: Vec<Definition>,
    ) -> BoxFuture<'_, Result<Vec<Option<String>>, HostError>> {
        let command = AlterLinks {
            link_name: link,
            definitions: changes,
            ..AlterLinks::default()
        };
        let refusal = |it: Outcome| (it.refusal() != Rejection::None).then_some(it.message);
        Box::pin(async move {
            let reply = self.propose_links(Ok(command)).await?;
            Ok(reply.outcomes.into_iter().map(refusal).collect())
        })
    }

    fn secret_key_mark(&self) -> Vec<u8> {
        let key = self.config().fixed.delegation_token_secret_key.reveal();
        // Delegation tokens derive their passwords from their ids, which have no spaces.
        hmac_of(key, "mark for links")[..8].to_vec()
    }

    fn was_deleted(&self, topic: &str) -> bool {
        had_topic(&self.own_cluster().metadata.load(), topic)
    }

    fn is_queue(&self, group: &str, topic: &str) -> bool {
        let image = self.own_cluster().metadata.load();
        let queue = image.catalog.queue_of_group(group);
        queue.is_some_and(|queue| has_progress(queue) && queue.topic() == topic)
    }

    fn replaces_queue(&self, stored: &Definition, wanted: &Definition) -> bool {
        replaces_queue(stored, wanted)
    }

    fn catalog_contents(&self, part: &[u8]) -> Result<Vec<CatalogContent>, String> {
        backup::contents(part)
    }

    fn list_progress(&self) -> Vec<QueueProgress> {
        let cluster = self.own_cluster();
        let (image, mut all) = (cluster.metadata.load_full(), Vec::new());
        for queue in image.catalog.queues().filter(|queue| has_progress(queue)) {
            for partition in partitions_of(&image, queue) {
                let replica = led_replica(cluster, &image, queue, partition);
                let state = replica.map(|it| copies::export(&it.partition, queue, false));
                all.push(QueueProgress {
                    group: queue.resource.clone(),
                    partition,
                    topic: queue.topic().to_owned(),
                    original_id: original_id(queue),
                    digest: state.map(|state| digest([&state[..]])),
                    ..QueueProgress::default()
                });
            }
        }
        for topic in image.topics.values().filter(|it| !is_internal(&it.name)) {
            for partition in 0..topic.partitions.len() as i32 {
                if let Ok(replica) = find_leader(cluster, topic, partition, -1) {
                    all.push(QueueProgress {
                        partition,
                        topic: topic.name.clone(),
                        original_id: identity(topic),
                        digest: Some(digest([&copies::deleted::export(&replica.partition)[..]])),
                        ..QueueProgress::default()
                    });
                }
            }
        }
        all
    }

    fn export_progress(&self, listed: QueueProgress) -> QueueProgress {
        let cluster = self.own_cluster();
        let image = cluster.metadata.load_full();
        let state = if let Some(queue) = find_queue(&image, &listed) {
            let replica = led_replica(cluster, &image, queue, listed.partition);
            replica.map(|replica| copies::export(&replica.partition, queue, true))
        } else if let Some(topic) = find_topic(&image, &listed) {
            let replica = find_leader(cluster, topic, listed.partition, -1).ok();
            replica.map(|replica| copies::deleted::export(&replica.partition))
        } else {
            // No copy has the id 0, so the standby keeps its progress until it follows the deletion.
            return QueueProgress {
                original_id: 0,
                state: Some(Default::default()),
                ..listed
            };
        };
        QueueProgress {
            last_move: state.as_deref().and_then(copies::last_move),
            state,
            ..listed
        }
    }

    fn import_progress(&self, progress: QueueProgress) -> Change<'_> {
        Box::pin(async move {
            let cluster = self.own_cluster();
            let image = cluster.metadata.load_full();
            let mirror = image
                .passive_mirror(&progress.topic)
                .filter(|it| it.is_copying());
            if mirror.is_none() {
                return Ok(());
            }
            let (state, later) = (progress.state.as_deref(), progress.later_state.as_deref());
            let name = format!("{}-{}", progress.topic, progress.partition);
            let moved = || transient(format!("{name} has a new leader"));
            let imported = if let Some(queue) = find_queue(&image, &progress) {
                let replica =
                    led_replica(cluster, &image, queue, progress.partition).ok_or_else(moved)?;
                copies::import(&replica.partition, queue, state, later).await
            } else if let Some((topic, state)) = find_topic(&image, &progress).zip(state) {
                let replica =
                    find_leader(cluster, topic, progress.partition, -1).map_err(|_| moved())?;
                copies::deleted::import(&replica.partition, state).await
            } else {
                Ok(())
            };
            imported.map_err(|reason| transient(format!("{name}: {reason}")))
        })
    }

    fn read_keyed(&self, from: KeyedPosition) -> BoxFuture<'_, Result<KeyedPage, HostError>> {
        Box::pin(self.keyed_page(from))
    }

    fn import_keyed(&self, records: Vec<KeyedRecord>) -> Change<'_> {
        let core = Core::new(self.broker().clone());
        Box::pin(async move { core.import_keyed(records).await.map_err(transient) })
    }

    fn import_erasure(&self, order: tidelog_proto_link::erasure::Order) -> Change<'_> {
        Box::pin(async move {
            let stored =
                tidelog_broker_services::erasure::requests::import(self.own_cluster(), order);
            stored
                .await
                .map_err(|it| HostError(it.error.code(), it.message))
        })
    }

    fn is_erasing(&self, id: u64) -> bool {
        self.own_cluster()
            .metadata
            .load()
            .erasures
            .find(id)
            .is_some()
    }
}
