//! Creates a subscription for the member that joins it first, and deletes it with the last one.

use super::members::Members;
use crate::Core;
use crate::access::Subject;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::controller::catalog::{Proposed, change, change_as, deadline, storage};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::commands::CatalogChange;
use tidelog_broker_metadata::metadata::catalog::records::QueueRecord;
use tidelog_broker_metadata::metadata::catalog::records::Stored as _;
use tidelog_messaging::catalog::{
    DEFAULT_NAMESPACE, Kind, Queue, QueueDefinition, QueueId, QueueSettings, Role, Storage,
    Subscription,
};
use tidelog_messaging::{
    Client, Error, MqttDiscard, Queues as _, Result, SeekTarget, SharedSubscription, SharingMember,
    Table, Topic, Value,
};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

const API: &str = "JoinSubscription";
/// The attribute with the time to which a new queue has yet to be moved. Any member can complete
/// that move.
const SINCE: &str = "shared.since";
/// How long a deletion waits for the number of messages. It succeeds without them.
const COUNT_WAIT: Duration = Duration::from_secs(3);

fn contended(name: &str) -> Error {
    Error::Unavailable(format!(
        "concurrent changes have prevented a change of '{name}'"
    ))
}

/// Lets the members at this broker change a subscription one at a time, so that few changes are
/// stale.
async fn take_turn(core: &Core, name: &str, deadline: Instant) -> Result<OwnedMutexGuard<()>> {
    let turn = core
        .broker
        .topic_logs
        .turn((Uuid::nil(), 0, name.to_owned()));
    timeout_at(deadline, turn)
        .await
        .map_err(|_| contended(name))
}

pub async fn join(
    core: &Core,
    client: &Client,
    topic: &Topic,
    shared: SharedSubscription,
) -> Result<Option<Arc<Queue>>> {
    let (cluster, name) = (&core.broker.cluster, &*shared.name);
    let (deadline, mut turn) = (deadline(cluster), None);
    while Instant::now() < deadline {
        let image = core.image().await?;
        let existing = image.catalog.queue(&client.namespace, name);
        if existing.is_none() && shared.creation.is_none() {
            return Ok(None);
        }
        let planned = plan(&image, &client.namespace, topic, &shared);
        let queue = existing.map_or(&planned, |queue| queue);
        core.authorize_read(client, API, &Subject::of(queue))?;
        if queue.definition.subscription != planned.definition.subscription
            || storage::subscribable(&image, &client.namespace, &topic.name).is_none()
        {
            return Err(Error::Invalid(format!(
                "'{name}' cannot subscribe to topic {}",
                topic.name
            )));
        }
        let definition = &queue.definition;
        if let Some(queue) = existing
            && Members::of(&definition.attributes).is_some_and(|members| members.is_empty())
        {
            delete(core, queue).await?;
            continue;
        }
        let (settings, attributes) = joined(&image, definition, &shared);
        if let Some(queue) = existing
            && (&settings, &attributes) == (&definition.settings, &definition.attributes)
        {
            drop(turn.take());
            // Each leader fixes the subscription's start when it first opens it.
            match core.count(queue, true).await {
                Err(Error::NotFound { .. }) => continue,
                counted => return counted.map(|_| Some(queue.clone())),
            }
        }
        if turn.is_none() {
            turn = Some(take_turn(core, name, deadline).await?);
            continue;
        }
        let command = match existing {
            None => CatalogChange::CreateQueue(Box::new(QueueRecord::of(&planned))),
            Some(queue) => {
                move_to_start(core, client, queue).await?;
                CatalogChange::update(queue, &settings, &attributes)
            }
        };
        let result = change_as(cluster, &client.user.name, (command, None)).await;
        let is_audited = existing.is_none() || settings != definition.settings;
        if is_audited && !matches!(result, Ok(Proposed::Stale | Proposed::Unchanged)) {
            core.record_change(
                client,
                API,
                (Kind::Queue, name),
                (|| settings.to_string(), &result),
            );
        }
        result?;
    }
    Err(contended(name))
}

/// Returns the settings and attributes of a queue that the member has joined.
fn joined(
    image: &MetadataImage,
    definition: &QueueDefinition,
    shared: &SharedSubscription,
) -> (QueueSettings, Table) {
    let (mut settings, mut attributes) =
        (definition.settings.clone(), definition.attributes.clone());
    settings.idle_expiry_ms = settings
        .idle_expiry_ms
        .map(|ms| ms.max(shared.idle_expiry_ms));
    attributes.retain(|(name, _)| name != SINCE);
    if let Some(mut members) = Members::of(&attributes)
        && !members.contains(shared.member)
    {
        members.remove_ended(|broker_session| image.catalog.has_ended(broker_session));
        members.add(shared.member);
        members.store(&mut attributes);
    }
    (settings, attributes)
}

async fn move_to_start(core: &Core, client: &Client, queue: &Arc<Queue>) -> Result<()> {
    let definition = &queue.definition;
    let since = definition.attributes.iter().find(|(name, _)| name == SINCE);
    let Some(&(_, Value::I64(since_ms))) = since else {
        return Ok(());
    };
    core.count(queue, true).await?;
    let target = SeekTarget::Time(since_ms);
    core.seek(client, &definition.name, &target).await
}

pub async fn leave(core: &Core, name: &str, member: SharingMember) -> Result<()> {
    let cluster = &core.broker.cluster;
    let (deadline, mut turn) = (deadline(cluster), None);
    while Instant::now() < deadline {
        let image = core.image().await?;
        let Some(queue) = image.catalog.queue(DEFAULT_NAMESPACE, name) else {
            return Ok(());
        };
        let mut attributes = queue.definition.attributes.clone();
        let mut members = match Members::of(&attributes) {
            Some(members) if members.is_empty() => return delete(core, queue).await,
            Some(members) if members.contains(member) => members,
            _ => return Ok(()),
        };
        if turn.is_none() {
            turn = Some(take_turn(core, name, deadline).await?);
            continue;
        }
        members.remove(member);
        members.remove_ended(|broker_session| image.catalog.has_ended(broker_session));
        members.store(&mut attributes);
        let update = CatalogChange::update(queue, &queue.definition.settings, &attributes);
        change(cluster, update, None).await?;
    }
    Err(contended(name))
}

/// Deletes the queue of a subscription without members, and counts its messages.
async fn delete(core: &Core, queue: &Arc<Queue>) -> Result<()> {
    let counts = timeout(COUNT_WAIT, core.count(queue, false)).await;
    let counts = counts.ok().and_then(Result::ok).unwrap_or_default();
    let deletion = CatalogChange::DeleteQueue(queue.id.0);
    if change(&core.broker.cluster, deletion, None).await? == Proposed::Changed {
        let messages = counts.ready + counts.leased + counts.delayed;
        let metrics = &core.broker.metrics.mqtt;
        metrics.record_discards(MqttDiscard::GroupEnded, messages);
    }
    Ok(())
}

fn plan(
    image: &MetadataImage,
    namespace: &str,
    topic: &Topic,
    shared: &SharedSubscription,
) -> Queue {
    let mut attributes = Table::new();
    if let Some(start) = &shared.creation {
        attributes.clone_from(&start.attributes);
        attributes.extend(start.since_ms.map(|ms| (SINCE.to_owned(), Value::I64(ms))));
        let mut members = Members::default();
        members.add(shared.member);
        members.store(&mut attributes);
    }
    let definition = QueueDefinition {
        namespace: namespace.to_owned(),
        name: shared.name.clone(),
        role: Role::MqttSubscription,
        subscription: Some(Subscription {
            topic: topic.name.clone(),
            filter: shared.filter.clone(),
        }),
        settings: QueueSettings {
            idle_expiry_ms: Some(shared.idle_expiry_ms),
            ..QueueSettings::default()
        },
        attributes,
        ..QueueDefinition::default()
    };
    Queue {
        id: QueueId::default(),
        original_id: None,
        definition,
        settings: QueueSettings::default(),
        policy: None,
        creator: None,
        resource: storage::unused_resource(image, namespace, &shared.name),
        topic_id: topic.id,
        storage: Storage::Subscribed {
            first_partitions: 0,
            is_orphan: false,
        },
    }
}
