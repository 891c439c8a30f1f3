//! The methods for snapshots, and `Seek`.
//!
//! A snapshot is a subscription that no client consumes. It gets its expiry time only after its
//! state has been copied, so that an interrupted creation leaves nothing that a client could seek
//! to.

use super::{subscriptions, topics};
use crate::call::Call;
use crate::entries::{self, UPDATE_ATTEMPTS_MAX, full_name, resource, stored};
use crate::name::Collection::{Snapshots, Subscriptions};
use crate::name::{self, Name};
use crate::settings::{DAY_SECONDS, check_labels};
use crate::status::{Code, Result, invalid, optional, refuse, require};
use crate::wire::{
    self, CreateSnapshotRequest, Empty, ListRequest, NameRequest, SeekRequest, Snapshot,
    SnapshotNamePage, SnapshotPage, UpdateSnapshotRequest, timestamp, timestamp_ms,
};
use prost::Message as _;
use tidelog_messaging::SeekTarget;
use tidelog_messaging::catalog::{
    Queue, QueueDefinition, QueueSettings, Subscription, resource_name,
};
use tidelog_values::clock::now_ms;

const LIFETIME_MS: i64 = 7 * DAY_SECONDS * 1000;

fn expiry_ms(snapshot: &Snapshot) -> i64 {
    snapshot.expire_time.map_or(0, timestamp_ms)
}

fn is_live(snapshot: &Snapshot) -> bool {
    expiry_ms(snapshot) > now_ms()
}

fn live(entry: &Queue, name: Name) -> Result<Snapshot> {
    Some(resource(entry, name)?)
        .filter(is_live)
        .ok_or_else(|| name.not_found())
}

fn shown(entry: &Queue, project: &str, stored: Snapshot) -> Snapshot {
    Snapshot {
        name: full_name(project, Snapshots, &stored.name),
        topic: entries::topic_name(entry, project, &stored.topic),
        ..stored
    }
}

fn listed(entry: &Queue, project: &str) -> Option<Snapshot> {
    Some(shown(
        entry,
        project,
        stored(entry, Snapshots).filter(is_live)?,
    ))
}

fn state_of(call: &Call, name: Name) -> SeekTarget {
    SeekTarget::Queue {
        namespace: call.client(name.project).namespace,
        name: name.entry(),
    }
}

fn settings() -> QueueSettings {
    QueueSettings {
        idle_expiry_ms: Some(LIFETIME_MS as u64),
        ..QueueSettings::default()
    }
}

/// Checks in advance that the user may perform the last step of a creation. A rejection of that
/// step would leave a hidden entry that retains messages.
fn check_completion(call: &Call, name: Name) -> Result<()> {
    let resource = resource_name(&call.client(name.project).namespace, &name.entry());
    match call.core().may_alter(&call.user, &resource) {
        true => Ok(()),
        false => Err(Code::PermissionDenied.because(format!("{name} needs AlterConfigs"))),
    }
}

pub async fn create(call: &Call, mut request: CreateSnapshotRequest) -> Result<Snapshot> {
    let source = Subscriptions.parse(&request.subscription)?;
    if request.name.is_empty() {
        request.name = full_name(
            source.project,
            Snapshots,
            &format!("auto-{}", uuid::Uuid::new_v4()),
        );
    }
    let name = Snapshots.parse(&request.name)?;
    refuse(&[(!request.tags.is_empty(), "tags")])?;
    check_labels(&request.labels)?;
    let (source_entry, subscription) = subscriptions::attached(call, source).await?;
    if entries::is_orphan(&source_entry) {
        return Err(Code::FailedPrecondition.because(format!("the topic of {source} was deleted")));
    }
    check_completion(call, name)?;
    let earlier = optional(
        call.entry(name)
            .await
            .and_then(|entry| resource(&entry, name)),
    )?;
    if earlier.is_some_and(|earlier| !is_live(&earlier)) {
        call.delete(name).await?;
    }
    let topic = entries::referenced_topic(source.project, &subscription.topic);
    let mut snapshot = Snapshot {
        name: name.id.to_owned(),
        topic: entries::topic_reference(name.project, topic),
        expire_time: None,
        labels: request.labels,
    };
    let definition = QueueDefinition {
        subscription: Some(Subscription {
            topic: source_entry.topic().to_owned(),
            filter: None,
        }),
        settings: settings(),
        ..QueueDefinition::default()
    };
    call.ensure_project(name.project).await?;
    let entry = call
        .create(name, topic.project, definition, snapshot.encode_to_vec())
        .await?;
    call.core()
        .seek(
            &call.client(name.project),
            &name.entry(),
            &state_of(call, source),
        )
        .await?;
    snapshot.expire_time = Some(timestamp(now_ms() + LIFETIME_MS));
    match call
        .replace(name, &entry, settings(), snapshot.encode_to_vec())
        .await?
    {
        true => Ok(shown(&entry, name.project, snapshot)),
        false => Err(entries::contended()),
    }
}

pub async fn get(call: &Call, request: NameRequest) -> Result<Snapshot> {
    let name = Snapshots.parse(&request.name)?;
    let entry = call.entry(name).await?;
    Ok(shown(&entry, name.project, live(&entry, name)?))
}

pub async fn update(call: &Call, request: UpdateSnapshotRequest) -> Result<Snapshot> {
    let (new, paths) = (
        request.snapshot.unwrap_or_default(),
        entries::paths(request.update_mask)?,
    );
    let name = Snapshots.parse(&new.name)?;
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let entry = call.entry(name).await?;
        let mut snapshot = live(&entry, name)?;
        for path in &paths {
            match &**path {
                "labels" => snapshot.labels.clone_from(&new.labels),
                "expire_time" => {
                    require(
                        (1..=expiry_ms(&snapshot)).contains(&expiry_ms(&new)),
                        "expire_time can only be made earlier",
                    )?;
                    snapshot.expire_time = Some(timestamp(expiry_ms(&new)));
                }
                path => return Err(entries::immutable(path)),
            }
        }
        check_labels(&snapshot.labels)?;
        if call
            .replace(name, &entry, settings(), snapshot.encode_to_vec())
            .await?
        {
            return Ok(shown(&entry, name.project, snapshot));
        }
    }
    Err(entries::contended())
}

pub async fn delete(call: &Call, request: NameRequest) -> Result<Empty> {
    let name = Snapshots.parse(&request.name)?;
    resource::<NameRequest>(&*call.entry(name).await?, name)?;
    call.delete(name).await.map(|()| Empty {})
}

pub async fn list(call: &Call, request: ListRequest) -> Result<SnapshotPage> {
    let project = name::project(&request.parent)?;
    let all = call.entries(project, &request).await?;
    let mut all = all
        .iter()
        .filter_map(|entry| Some((&*entry.definition.name, listed(entry, project)?)));
    let (snapshots, next_page_token) = entries::page(&request, &mut all)?;
    Ok(SnapshotPage {
        snapshots,
        next_page_token,
    })
}

pub async fn list_of_topic(call: &Call, request: ListRequest) -> Result<SnapshotNamePage> {
    let name_of = |entry: &Queue, project: &str| Some(listed(entry, project)?.name);
    let (snapshots, next_page_token) = topics::list_readers(call, &request, name_of).await?;
    Ok(SnapshotNamePage {
        snapshots,
        next_page_token,
    })
}

/// Returns the target of a seek to a time, which reaches only the messages that the topic or the
/// subscription has retained.
async fn retained(
    call: &Call,
    name: Name<'_>,
    (entry, subscription): (&Queue, &wire::Subscription),
    time_ms: i64,
) -> Result<SeekTarget> {
    let topic = entries::referenced_topic(name.project, &subscription.topic);
    // A topic of another protocol retains its records by its own settings.
    let is_retained_by_topic = !entries::is_orphan(entry)
        && (topics::find(call, topic).await?.stored())
            .is_none_or(|topic| topic.message_retention_duration.is_some());
    Ok(
        match (is_retained_by_topic, subscription.retain_acked_messages) {
            (true, _) => SeekTarget::Time(time_ms),
            (false, true) => SeekTarget::TimeInSubscription(time_ms),
            (false, false) => SeekTarget::TimeAmongUnfinished(time_ms),
        },
    )
}

pub async fn seek(call: &Call, request: SeekRequest) -> Result<Empty> {
    let name = Subscriptions.parse(&request.subscription)?;
    let (entry, subscription) = subscriptions::attached(call, name).await?;
    let target = match (request.time, request.snapshot.is_empty()) {
        (Some(time), true) => {
            retained(call, name, (&entry, &subscription), timestamp_ms(time)).await?
        }
        (None, false) => {
            let snapshot = Snapshots.parse(&request.snapshot)?;
            let other = call.consumed_entry(snapshot).await?;
            live(&other, snapshot)?;
            if other.topic_id != entry.topic_id {
                return Err(
                    Code::FailedPrecondition.because(format!("{snapshot} is of another topic"))
                );
            }
            state_of(call, snapshot)
        }
        _ => return Err(invalid("a seek needs either a time or a snapshot")),
    };
    call.core()
        .seek(&call.client(name.project), &name.entry(), &target)
        .await?;
    Ok(Empty {})
}
