//! Creates mirror topics, and copies their partition counts and settings.

use super::deleted_records::deleted_records;
use super::selection::{Unmirrored, count_offsets, unmirrored};
use crate::check::access;
use crate::context::{Context, Warnings, mirrors_of};
use crate::coverage::set_missing;
use crate::error::{Error, Result};
use crate::peer::{Peer, Topology, text};
use crate::standby::deleted_topics;
use crate::status::names;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_api::link::{Settings, TopicShape};
use tidelog_client::{ConfigResource, Destination, ErrorCode};
use tidelog_ops::record_lifetime::{for_queue_topic, without_limit};
use tidelog_proto_link::{Failure, Link, Mirror, MirrorState, Missing, Scope, is_local_setting};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

const TIERING: &str = "remote.storage.enable";
const TOPIC_RESOURCE: i8 = 2;
/// The source of a setting that the topic itself has.
const TOPIC_CONFIG: i8 = 1;
const TOPICS_PER_REQUEST: usize = 200;
/// A broker of the source may briefly lack a topic after it has started.
const ABSENCE_MAX: Duration = Duration::from_secs(3);
/// The source audits each denied request, so the search for hidden topics is not part of every round.
const VISIBILITY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct TopicSync {
    absent_since: BTreeMap<String, Instant>,
    visibility: Option<Visibility>,
}

/// The result of the last search for hidden topics.
struct Visibility {
    at: Instant,
    /// A change of the link, or a check, makes the result outdated.
    link_version: u64,
    hidden: Option<Missing>,
}

impl TopicSync {
    pub async fn run(
        &mut self,
        context: &Context,
        link: &Link,
        warnings: &mut Warnings,
    ) -> Result<()> {
        let (source, began_ms) = (context.peer(Some(&link.source)).await?, now_ms());
        let topology = source.topology(None).await?;
        let changed = self
            .check_sources(context, link, (&source, &topology))
            .await?;
        if !changed.is_empty() {
            context.host.update(None, changed).await?;
        }
        topology.check_cluster(link)?;
        context.report(&link.name, |report| report.findings.contact_ms = began_ms);
        let view = context.host.view();
        let mut mirrors = unmirrored(context, link, &topology)?.new;
        mirrors.extend(
            mirrors_of(&view, link)
                .into_iter()
                .filter(|m| m.is_copying() && topology.source_of(m).is_some())
                .cloned(),
        );
        // By topic, why it lacks the shape of its source.
        let unread = |it: &Mirror| (it.topic.clone(), "its settings cannot be read".to_owned());
        let mut errors = BTreeMap::from_iter(mirrors.iter().map(unread));
        for (mirror, shape) in
            shapes(context, link, (&source, &topology), mirrors, warnings).await?
        {
            let name = mirror.topic.clone();
            errors.remove(&name);
            if let Err(error) = follow_shape(context, mirror, shape).await {
                warnings.insert(format!("cannot mirror topic {name}: {error}"));
                // Another task has changed the record, and the next round uses the new one.
                if error.code != ErrorCode::REQUEST_TIMED_OUT {
                    errors.insert(name, error.message);
                }
            }
        }
        let found = unmirrored(context, link, &topology)?;
        warnings.extend(found.warnings());
        let mut missing = with_reasons(&found, errors);
        count_offsets(context, (&source, &topology), &mut missing).await;
        missing.extend(deleted_records(context, link, (&source, &topology)).await?);
        missing.extend(self.hidden(link, &source).await?);
        set_missing(context, link, Scope::Topics, missing);
        context.report(&link.name, |report| {
            report.findings.mirrored = found.mirrored
        });
        Ok(())
    }

    async fn hidden(&mut self, link: &Link, source: &Peer) -> Result<Option<Missing>> {
        let is_current = |it: &&Visibility| {
            it.link_version == link.version && it.at.elapsed() < VISIBILITY_INTERVAL
        };
        if let Some(known) = self.visibility.as_ref().filter(is_current) {
            return Ok(known.hidden.clone());
        }
        let hidden = access::hidden(link, source).await?;
        self.visibility = Some(Visibility {
            at: Instant::now(),
            link_version: link.version,
            hidden: hidden.clone(),
        });
        Ok(hidden)
    }

    /// The mirrors whose source has gone or has returned.
    async fn check_sources(
        &mut self,
        context: &Context,
        link: &Link,
        (source, topology): (&Peer, &Topology),
    ) -> Result<Vec<Mirror>> {
        let (view, before) = (context.host.view(), std::mem::take(&mut self.absent_since));
        let (mut changed, mut absent) = (Vec::new(), Vec::new());
        let with = |mirror: &Mirror, failure: Failure, reason: &str| Mirror {
            failure: failure.into(),
            reason: reason.to_owned(),
            is_source_deleted: false,
            ..mirror.clone()
        };
        let mut mirrors = mirrors_of(&view, link);
        if link.is_standby() && topology.check_cluster(link).is_ok() {
            // Such a mirror has not failed. The link deletes it behind the next barrier.
            let mut gone = mirrors.clone();
            gone.retain(|it| {
                it.state() == MirrorState::Mirroring && topology.source_of(it).is_none()
            });
            let deleted = deleted_topics(source, link, &names(&gone)).await?;
            mirrors.retain(|mirror| !deleted.contains(&mirror.topic));
        }
        for mirror in mirrors {
            let is_gone = mirror.failure() == Failure::SourceGone;
            match (topology.source_of(mirror), topology.check_cluster(link)) {
                // Without an id, the topic may be a new one.
                (Some(_), _) if is_gone && mirror.source_topic_id != [0; 16] => {
                    changed.push(with(mirror, Failure::None, ""));
                }
                (None, Err(error)) if mirror.is_copying() => {
                    changed.push(with(mirror, Failure::SourceGone, &error.message));
                }
                (found, Ok(()))
                    if topology.topics.contains_key(&mirror.topic)
                        && (mirror.is_source_deleted
                            || (found.is_none() && mirror.is_copying())) =>
                {
                    changed.push(with(
                        mirror,
                        Failure::SourceGone,
                        "the source topic was recreated",
                    ));
                }
                (None, Ok(())) if mirror.is_copying() => {
                    let since = before.get(&mirror.topic).copied();
                    let since = since.unwrap_or_else(Instant::now);
                    self.absent_since.insert(mirror.topic.clone(), since);
                    absent.extend((since.elapsed() >= ABSENCE_MAX).then_some(mirror));
                }
                _ => {}
            }
        }
        if absent.is_empty() {
            return Ok(changed);
        }
        let named = source.topology(Some(names(&absent))).await?;
        for mirror in absent {
            // A link of a whole cluster deletes the mirror once the source has confirmed the deletion.
            let is_deleted = named.unknown.contains(&mirror.topic) && !link.copies_everything;
            let reason = match is_deleted {
                true => {
                    "the source topic was deleted; delete the mirror unless you need its records"
                }
                false => "the source topic was deleted, or the link may not describe it",
            };
            changed.push(Mirror {
                is_source_deleted: is_deleted,
                ..with(mirror, Failure::SourceGone, reason)
            });
        }
        Ok(changed)
    }
}

/// Creates the mirror, or gives it the partitions and settings of its source.
async fn follow_shape(context: &Context, mirror: Mirror, shape: TopicShape) -> Result<()> {
    let host = &context.host;
    match host.topic(&mirror.topic) {
        None if mirror.version == 0 => host.create_mirror(mirror, shape).await?,
        Some(mut local) if mirror.version > 0 => {
            local.settings.retain(|name, _| !is_local_setting(name));
            if local.partitions < shape.partitions {
                // The settings follow in the next round, so that a conflict does not keep records away.
                let settings = local.settings;
                (host.reshape_mirror(mirror, TopicShape { settings, ..shape })).await?;
            } else if local.settings != shape.settings {
                host.reshape_mirror(mirror, shape).await?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// The mirrors whose settings differ from those that their sources have now.
pub async fn stale_settings(
    context: &Context,
    link: &Link,
    source: (&Peer, &Topology),
    mirrors: Vec<Mirror>,
) -> Result<Vec<Missing>> {
    let (mut stale, mut warnings) = (Vec::new(), Warnings::new());
    for (mirror, shape) in shapes(context, link, source, mirrors, &mut warnings).await? {
        let Some(mut local) = context.host.topic(&mirror.topic) else {
            continue;
        };
        local.settings.retain(|name, _| !is_local_setting(name));
        if local.settings != shape.settings {
            let reason = "they are not copied yet";
            stale.push(
                Missing::new(Scope::Topics, Missing::SETTINGS, &mirror.topic, reason).pending(),
            );
        }
    }
    Ok(stale)
}

/// What is missing after a round. An error of a topic that has all its partitions concerns its settings.
fn with_reasons(found: &Unmirrored, mut errors: BTreeMap<String, String>) -> Vec<Missing> {
    let mut missing = found.missing();
    for item in missing.iter_mut().filter(|item| item.is_pending) {
        if let Some(error) = errors.remove(&item.name) {
            (item.reason, item.is_pending) = (error, false);
        }
    }
    let settings = |(name, error): (String, String)| {
        Missing::new(Scope::Topics, Missing::SETTINGS, &name, error)
    };
    missing.extend(errors.into_iter().map(settings));
    missing
}

/// The shapes of the mirrors' sources. A topic that cannot be described is left out.
pub fn shapes<'a>(
    context: &'a Context,
    link: &'a Link,
    (source, topology): (&'a Peer, &'a Topology),
    mirrors: Vec<Mirror>,
    warnings: &'a mut Warnings,
) -> BoxFuture<'a, Result<Vec<(Mirror, TopicShape)>>> {
    Box::pin(async move {
        let mut shapes = Vec::new();
        for chunk in mirrors.chunks(TOPICS_PER_REQUEST) {
            let mut described = read_settings(context, source, chunk, warnings).await?;
            for mirror in chunk {
                let Some((topic, settings)) = topology
                    .source_of(mirror)
                    .zip(described.remove(&mirror.topic))
                else {
                    continue;
                };
                let replication_factor = match link.replication_factor {
                    0 => topic
                        .replication_factor
                        .max(3)
                        .min(context.host.broker_count()) as u32,
                    factor => factor,
                };
                shapes.push((
                    mirror.clone(),
                    TopicShape {
                        partitions: topic.leaders.len() as u32,
                        replication_factor,
                        settings,
                    },
                ));
            }
        }
        Ok(shapes)
    })
}

/// The values that a local topic has unless it sets its own.
async fn local_defaults(context: &Context, topic: &str) -> Result<Settings> {
    let (local, resource) = (
        context.peer(None).await?,
        ConfigResource::Topic(topic.to_owned()),
    );
    let configs = local.0.explain_configs(&resource).await?.into_iter();
    Ok(Settings::from_iter(
        configs.filter_map(|it| Some((it.entry.name, it.inherited?.0))),
    ))
}

/// Reads effective values, because the defaults of the two clusters may differ.
async fn read_settings(
    context: &Context,
    source: &Peer,
    mirrors: &[Mirror],
    warnings: &mut Warnings,
) -> Result<BTreeMap<String, Settings>> {
    let resource = |mirror: &Mirror| {
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(&mirror.topic))
            .with_configuration_keys(None)
    };
    let request =
        DescribeConfigsRequest::default().with_resources(mirrors.iter().map(resource).collect());
    let (mut described, mut checked) = (BTreeMap::new(), BTreeMap::new());
    let mut defaults = Settings::new();
    for result in source
        .0
        .send_raw(Destination::Any, i16::MAX, &request)
        .await?
        .results
    {
        let topic = result.resource_name.to_string();
        if let Err(error) = Error::check(result.error_code, "read the source's settings") {
            warnings.insert(format!("topic {topic}: {error}"));
            continue;
        }
        let is_tiered = result
            .configs
            .iter()
            .any(|c| *c.name == *TIERING && c.value.as_deref() == Some("true"));
        if is_tiered
            && context
                .host
                .topic(&topic)
                .is_none_or(|local| !local.settings.contains_key(TIERING))
        {
            warnings.insert(format!("topic {topic} is tiered in the source, and needs local space for all its records unless you set {TIERING} here"));
        }
        let (mut settings, has_queue) = (Settings::new(), context.host.is_queue(&topic, &topic));
        for config in result
            .configs
            .into_iter()
            .filter(|c| !is_local_setting(&c.name))
        {
            let (name, Some(mut value)) = (config.name, config.value) else {
                continue;
            };
            if has_queue
                && config.config_source != TOPIC_CONFIG
                && without_limit(&name, &value).is_some()
            {
                if defaults.is_empty() {
                    defaults = Box::pin(local_defaults(context, &topic)).await?;
                }
                let default = defaults.get(&*name).map_or("", String::as_str);
                let Some(own) = for_queue_topic(&name, &value, default) else {
                    continue;
                };
                value = text(own);
            }
            let check = || context.host.check_setting(&name, &value);
            match checked
                .entry((name.clone(), value.clone()))
                .or_insert_with(check)
            {
                Ok(()) => drop(settings.insert(name.to_string(), value.to_string())),
                Err(reason) => {
                    warnings.insert(format!("a topic setting is not copied: {reason}"));
                }
            }
        }
        described.insert(topic, settings);
    }
    Ok(described)
}
