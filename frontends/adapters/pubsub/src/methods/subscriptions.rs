//! Creates, changes, lists and deletes subscriptions.

use super::topics::{self, Found};
use crate::call::Call;
use crate::entries::{self, UPDATE_ATTEMPTS_MAX, full_name, resource, stored};
use crate::name::Collection::{Subscriptions, Topics};
use crate::name::{self, Name};
use crate::status::{Code, Result, invalid, require};
use crate::wire::{
    Empty, ListRequest, ModifyPushConfigRequest, NameRequest, Subscription, SubscriptionNamePage,
    SubscriptionPage, UpdateSubscriptionRequest,
};
use crate::{filter, oidc, settings};
use prost::Message as _;
use std::sync::Arc;
use tidelog_messaging::catalog::{self, Queue, QueueDefinition, QueueSettings};
use tidelog_messaging::{SEALED_URL_REFUSAL, is_sealed_url};

type Edit<'a> = dyn Fn(&mut Subscription) -> Result<()> + Sync + 'a;

/// Returns the subscription as the caller may see it. Only a user who may change the subscription
/// sees the query of its URL.
fn shown(call: &Call, entry: &Queue, project: &str, mut stored: Subscription) -> Subscription {
    let (core, is_push) = (call.core(), stored.push_endpoint().is_some());
    let may_alter = is_push && core.may_alter(&call.user, &entry.resource);
    stored.map_push_endpoint(|url| core.vault().shown_url(url, may_alter));
    Subscription {
        name: full_name(project, Subscriptions, &stored.name),
        topic: entries::topic_name(entry, project, &stored.topic),
        ..stored
    }
}

/// Finds a subscription whose messages the caller may read. Fails if it is detached.
pub async fn attached(call: &Call, name: Name<'_>) -> Result<(Arc<Queue>, Subscription)> {
    let entry = call.consumed_entry(name).await?;
    let subscription: Subscription = resource(&entry, name)?;
    match subscription.detached {
        true => Err(Code::FailedPrecondition.because(format!("{name} is detached"))),
        false => Ok((entry, subscription)),
    }
}

/// Normalizes the subscription, checks the targets that `earlier` did not have, and returns the
/// settings for its queue.
async fn prepare(
    call: &Call,
    name: Name<'_>,
    subscription: &mut Subscription,
    earlier: &Subscription,
) -> Result<QueueSettings> {
    subscription.normalize()?;
    let is_same_target = (subscription.push_endpoint(), subscription.oidc_token())
        == (earlier.push_endpoint(), earlier.oidc_token());
    // A new target needs authorization, because a user who chooses the endpoint or the audience
    // gets the tokens.
    if let Some(token) = subscription.oidc_token().filter(|_| !is_same_target) {
        oidc::authorize(call.core(), &call.user, token)?;
    }
    if let Some(url) = subscription
        .push_endpoint()
        .filter(|url| Some(*url) != earlier.push_endpoint())
    {
        call.context
            .sender
            .check(url)
            .map_err(|error| invalid(format!("push_endpoint: {error}")))?;
        require(!is_sealed_url(url), SEALED_URL_REFUSAL)?;
        subscription.map_push_endpoint(|url| call.core().vault().seal_url(url));
    }
    let mut settings = subscription.settings();
    let Some(policy) = &subscription.dead_letter_policy else {
        return Ok(settings);
    };
    let target = Topics.parse(&policy.dead_letter_topic)?;
    require(
        target != entries::referenced_topic(name.project, &subscription.topic),
        "the dead-letter topic must not be the subscription's own topic",
    )?;
    let client = call.client(target.project);
    if earlier.dead_letter_policy.as_ref() != Some(policy)
        && let Found::Plain(_) = topics::find(call, target).await?
    {
        // A plain topic gets an entry here, because the broker forwards only to entries of the
        // catalog.
        let stream = QueueDefinition {
            name: target.entry(),
            ..topics::definition()
        };
        call.core().declare_queue(&client, stream).await?;
    }
    settings::add_dead_letters(
        &mut settings,
        name,
        (client.namespace, target.id),
        policy.max_delivery_attempts,
    );
    Ok(settings)
}

pub async fn create(call: &Call, mut subscription: Subscription) -> Result<Subscription> {
    let (mut text, topic) = (subscription.name, subscription.topic);
    let topic = Topics.parse(&topic)?;
    if text.is_empty() {
        text = full_name(
            topic.project,
            Subscriptions,
            &format!("auto-{}", uuid::Uuid::new_v4()),
        );
    }
    let name = Subscriptions.parse(&text)?;
    let topic_project = topic.project;
    subscription.name = name.id.to_owned();
    subscription.topic = entries::topic_reference(name.project, topic);
    let (filter, topic) = (
        filter::parse(&subscription.filter)?,
        topics::find(call, topic).await?,
    );
    subscription.topic_message_retention_duration = topic
        .stored()
        .and_then(|topic| topic.message_retention_duration);
    let definition = QueueDefinition {
        settings: prepare(call, name, &mut subscription, &Subscription::default()).await?,
        subscription: Some(catalog::Subscription {
            topic: topic.resource().to_owned(),
            filter,
        }),
        ..QueueDefinition::default()
    };
    call.ensure_project(name.project).await?;
    let entry = call
        .create(
            name,
            topic_project,
            definition,
            subscription.encode_to_vec(),
        )
        .await?;
    Ok(shown(call, &entry, name.project, subscription))
}

pub async fn get(call: &Call, request: NameRequest) -> Result<Subscription> {
    let name = Subscriptions.parse(&request.name)?;
    let entry = call.entry(name).await?;
    Ok(shown(call, &entry, name.project, resource(&entry, name)?))
}

/// Applies `edit` to a subscription. A paused push subscription resumes only if `sets_push` says
/// that the request sets its push configuration.
async fn change(
    call: &Call,
    name: &str,
    (edit, sets_push): (&Edit<'_>, bool),
) -> Result<Subscription> {
    let name = Subscriptions.parse(name)?;
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let entry = call.entry(name).await?;
        let earlier: Subscription = resource(&entry, name)?;
        let mut subscription = earlier.clone();
        edit(&mut subscription)?;
        let topic = entries::referenced_topic(name.project, &earlier.topic);
        if !entries::is_orphan(&entry) {
            let topic = topics::find(call, topic).await?.stored();
            subscription.topic_message_retention_duration =
                topic.and_then(|topic| topic.message_retention_duration);
        }
        let mut settings = prepare(call, name, &mut subscription, &earlier).await?;
        if entry.settings.idle_expiry_ms.is_some() {
            // An update counts as a use of the subscription, which delays its expiry. A failure is
            // ignored, because a subscription without a leader cannot expire either.
            let _ = call.core().count(&entry, true).await;
        }
        let current = entry.definition.settings.forwarding.as_ref();
        if let Some((new, current)) = settings
            .forwarding
            .as_mut()
            .zip(current)
            .filter(|_| !sets_push)
        {
            new.pause.clone_from(&current.pause);
        }
        if call
            .replace(name, &entry, settings, subscription.encode_to_vec())
            .await?
        {
            return Ok(shown(call, &entry, name.project, subscription));
        }
    }
    Err(entries::contended())
}

fn copy_field(to: &mut Subscription, from: Subscription, path: &str) -> Result<()> {
    // An unchanged filter is accepted, because Celery names the filter in every update, although it
    // cannot change.
    if path == "filter" && to.filter == from.filter {
        return Ok(());
    }
    macro_rules! copy {
        ($($field:ident $(($($part:ident),*))?),*) => {
            match path {
                $(stringify!($field) => to.$field = from.$field,
                $($(concat!(stringify!($field), ".", stringify!($part)) => {
                    to.$field.get_or_insert_default().$part = from.$field.unwrap_or_default().$part;
                })*)?)*
                _ => return Err(entries::immutable(path)),
            }
        };
    }
    copy!(
        ack_deadline_seconds,
        bigquery_config,
        bigtable_config,
        cloud_storage_config,
        dead_letter_policy(dead_letter_topic, max_delivery_attempts),
        enable_exactly_once_delivery,
        expiration_policy(ttl),
        labels,
        message_retention_duration,
        message_transforms,
        push_config(push_endpoint, attributes, oidc_token, no_wrapper),
        retain_acked_messages,
        retry_policy(minimum_backoff, maximum_backoff)
    );
    Ok(())
}

pub async fn update(call: &Call, request: UpdateSubscriptionRequest) -> Result<Subscription> {
    let (new, paths) = (
        request.subscription.unwrap_or_default(),
        entries::paths(request.update_mask)?,
    );
    let edit: &Edit = &|to| {
        paths
            .iter()
            .try_for_each(|path| copy_field(to, new.clone(), path))
    };
    let sets_push = paths.iter().any(|path| path.starts_with("push_config"));
    change(call, &new.name, (edit, sets_push)).await
}

pub async fn modify_push_config(call: &Call, request: ModifyPushConfigRequest) -> Result<Empty> {
    let edit: &Edit = &|subscription| {
        subscription.push_config.clone_from(&request.push_config);
        Ok(())
    };
    change(call, &request.subscription, (edit, true))
        .await
        .map(|_| Empty {})
}

pub async fn detach(call: &Call, request: NameRequest) -> Result<Empty> {
    let edit: &Edit = &|subscription| {
        subscription.detached = true;
        Ok(())
    };
    change(call, &request.name, (edit, false))
        .await
        .map(|_| Empty {})
}

pub async fn delete(call: &Call, request: NameRequest) -> Result<Empty> {
    let name = Subscriptions.parse(&request.name)?;
    resource::<NameRequest>(&*call.entry(name).await?, name)?;
    call.delete(name).await.map(|()| Empty {})
}

pub async fn list(call: &Call, request: ListRequest) -> Result<SubscriptionPage> {
    let project = name::project(&request.parent)?;
    let all = call.entries(project, &request).await?;
    let mut all = all.iter().filter_map(|entry| {
        Some((
            &*entry.definition.name,
            shown(call, entry, project, stored(entry, Subscriptions)?),
        ))
    });
    let (subscriptions, next_page_token) = entries::page(&request, &mut all)?;
    Ok(SubscriptionPage {
        subscriptions,
        next_page_token,
    })
}

pub async fn list_of_topic(call: &Call, request: ListRequest) -> Result<SubscriptionNamePage> {
    let name_of = |entry: &Queue, project: &str| {
        let subscription: Subscription = stored(entry, Subscriptions)?;
        (!subscription.detached).then(|| full_name(project, Subscriptions, &subscription.name))
    };
    let (subscriptions, next_page_token) = topics::list_readers(call, &request, name_of).await?;
    Ok(SubscriptionNamePage {
        subscriptions,
        next_page_token,
    })
}
