//! Creates, alters, pauses, resumes and deletes a link.

use super::plan::{Call, Plan};
use crate::check::{access, omitted_groups, omitted_schemas};
use crate::context::mirrors_of;
use crate::error::{Error, Result, ensure};
use crate::pattern::pattern;
use crate::peer::{Peer, Topology};
use crate::standby::check_source;
use crate::sync::selection::{SCHEMAS, unmirrored};
use crate::sync::topics;
use tidelog_proto_link::{Action, Failure, Link, Mirror, MirrorState};

const LINKS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
const EVERYTHING: &str = ".*";

pub fn check_name(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    ensure!(
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(is_allowed)
            && !name.starts_with('.'),
        "a link's name has 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-', and does not begin with '.'"
    );
    Ok(())
}

/// The existing or new link, with the fields that the request sets.
pub fn requested_link(call: &Call<'_>) -> Result<Link> {
    let request = call.request.clone();
    check_name(&request.link)?;
    let known = call.link().unwrap_or_else(|_| Link {
        groups: EVERYTHING.to_owned(),
        ..Link::default()
    });
    ensure!(
        known.version > 0 || call.view.links.len() < LINKS_MAX,
        "a cluster may have at most {LINKS_MAX} links"
    );
    let has_selection = request.topic_pattern.is_some()
        || request.group_pattern.is_some()
        || request.copies_acls.is_some();
    ensure!(
        !(has_selection && (request.copies_everything || known.copies_everything)),
        "a link that copies everything has no patterns, and always copies ACLs"
    );
    let mut link = Link {
        name: request.link,
        source: request.source.unwrap_or(known.source),
        topics: request.topic_pattern.unwrap_or(known.topics),
        groups: request.group_pattern.unwrap_or(known.groups),
        copies_acls: request.copies_acls.unwrap_or(known.copies_acls),
        throttle_bytes_per_second: request
            .throttle_bytes_per_second
            .unwrap_or(known.throttle_bytes_per_second),
        replication_factor: request
            .replication_factor
            .unwrap_or(known.replication_factor),
        ..known
    };
    ensure!(!link.source.is_empty(), "a link needs a source");
    if request.copies_everything && request.action == i32::from(Action::Create) {
        select_everything(call, &mut link)?;
    }
    pattern(&link.topics).and(pattern(&link.groups))?;
    let (factor, brokers) = (
        request.replication_factor.unwrap_or(0),
        call.context.host.broker_count(),
    );
    ensure!(
        factor as usize <= brokers,
        "the replication factor {factor} exceeds the {brokers} brokers"
    );
    Ok(link)
}

/// Makes the link one that copies the whole cluster.
pub fn select_everything(call: &Call<'_>, link: &mut Link) -> Result<()> {
    let mut others = call.view.links.iter().filter(|it| it.name != link.name);
    if let Some(other) = others.find(|it| it.is_standby()) {
        let reason = format!("this cluster is already the standby of link {}", other.name);
        return Err(Error::new(reason));
    }
    (link.topics, link.groups) = (EVERYTHING.to_owned(), EVERYTHING.to_owned());
    // Its ACLs are among the definitions.
    (link.copies_everything, link.copies_acls) = (true, false);
    Ok(())
}

/// Connects to the source. A new link is bound to its cluster id.
pub async fn bind_source(call: &Call<'_>, link: &mut Link) -> Result<(Peer, Topology)> {
    let unreachable = |error| Error::new(format!("cannot reach source {:?}: {error}", link.source));
    let source = call
        .context
        .peer(Some(&link.source))
        .await
        .map_err(unreachable)?;
    let topology = source.topology(None).await.map_err(unreachable)?;
    ensure!(
        topology.cluster_id != call.view.cluster_id,
        "source {:?} is this cluster",
        link.source
    );
    if link.version == 0 {
        link.source_cluster_id.clone_from(&topology.cluster_id);
    }
    topology.check_cluster(link)?;
    Ok((source, topology))
}

pub async fn define(call: &Call<'_>) -> Result<Plan> {
    let mut link = requested_link(call)?;
    let mut plan = Plan::default();
    if call.request.action() == Action::Alter {
        let known = call.link()?;
        let adds_acls = link.copies_acls && !known.copies_acls;
        if (&known.source, &known.topics) == (&link.source, &link.topics) && !adds_acls {
            return Ok(Plan {
                link: Some(link),
                ..plan
            });
        }
    } else if let Ok(known) = call.link() {
        ensure!(
            !known.has_ended,
            "link {} exists, and has ended; delete it first",
            link.name
        );
        ensure!(
            known == link && known.copies_everything == call.request.copies_everything,
            "link {} exists with other settings",
            link.name
        );
    }
    let (source, topology) = bind_source(call, &mut link).await?;
    if link.copies_everything {
        check_source(&source).await?;
    }
    call.check_authorizer(&link, &source).await?;
    let found = unmirrored(call.context, &link, &topology)?;
    ensure!(
        !found.taken.iter().any(|name| name == SCHEMAS),
        "this cluster has its own topic {SCHEMAS}, so records of the source would be decoded with the wrong schemas; delete it with `tidelog topic delete {SCHEMAS}` unless it has schemas that you need, or else leave it out of the link"
    );
    plan.warnings.extend(found.warnings());
    plan.warnings.extend(omitted_schemas(&link, &topology)?);
    plan.missing.extend(found.conflicts());
    plan.missing.extend(access::hidden(&link, &source).await?);
    plan.missing.extend(omitted_groups(&link));
    for (mirror, shape) in topics::shapes(
        call.context,
        &link,
        (&source, &topology),
        found.new,
        &mut plan.warnings,
    )
    .await?
    {
        plan.add(mirror, shape.partitions);
    }
    let selection = pattern(&link.topics)?;
    if !topology.topics.keys().any(|name| selection.is_match(name)) {
        plan.warnings
            .insert("no topic of the source matches the pattern yet".to_owned());
    }
    if !link.copies_everything {
        warn_of_definitions(call, &source, &mut plan).await;
    }
    Ok(Plan {
        link: Some(link),
        ..plan
    })
}

/// Reports the queues and users that only a link of the whole cluster would copy.
async fn warn_of_definitions(call: &Call<'_>, source: &Peer, plan: &mut Plan) {
    let catalog = source.0.export_catalog().await;
    if catalog.is_ok_and(|catalog| !catalog.groups.is_empty()) {
        plan.warnings.insert("the source has declared queues; only a link with --everything copies declarations, so declare them here too".to_owned());
    }
    for user in source.0.describe_users(None).await.unwrap_or_default() {
        if !call.context.host.has_password(&user.name) {
            plan.warnings.insert(format!(
                "user {:?} has a password in the source, but none here",
                user.name
            ));
        }
    }
}

pub fn pause(call: &Call<'_>) -> Result<Plan> {
    let link = call.link()?;
    for mirror in mirrors_of(&call.view, &link) {
        let is_fenced = matches!(
            mirror.state(),
            MirrorState::Promoting | MirrorState::Cancelling
        );
        ensure!(
            !is_fenced,
            "topic {} is {}; the link cannot pause until that has ended",
            mirror.topic,
            mirror.state_name()
        );
    }
    Ok(Plan {
        link: Some(Link {
            is_paused: true,
            ..link
        }),
        ..Plan::default()
    })
}

pub fn resume(call: &Call<'_>) -> Result<Plan> {
    let link = call.link()?;
    let mut plan = Plan::default();
    for (mirror, count) in &call.view.mirrors {
        if mirror.link == link.name
            && matches!(mirror.failure(), Failure::Diverged | Failure::Stale)
        {
            plan.add(
                Mirror {
                    failure: Failure::None.into(),
                    reason: String::new(),
                    ..(**mirror).clone()
                },
                *count,
            );
        }
    }
    Ok(Plan {
        link: Some(Link {
            is_paused: false,
            ..link
        }),
        ..plan
    })
}

pub async fn delete(call: &Call<'_>) -> Result<Plan> {
    let link = call.link()?;
    for mirror in mirrors_of(&call.view, &link) {
        ensure!(
            mirror.state() == MirrorState::Writable,
            "topic {} is {}; promote it, fail it over, or pause the link and delete the topic",
            mirror.topic,
            mirror.state_name()
        );
    }
    if let Some(saved) = link
        .saved_topics
        .iter()
        .find(|it| call.context.host.topic(&it.name()).is_some())
    {
        return Err(Error::new(crate::standby::saved::notice(saved)));
    }
    if !call.request.is_dry_run {
        call.context.host.delete_link(link.clone()).await?;
        if link.copies_everything {
            let left = Box::pin(crate::standby::erasures::leave(call.context, &link));
            let _ = tokio::time::timeout(std::time::Duration::from_secs(2), left).await;
        }
    }
    Ok(Plan::default())
}
