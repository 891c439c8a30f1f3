//! Tells whether a failover would be complete. `records` compares the batches of a partition, and
//! `differences` the `inventory` of each cluster. `access` finds what ACLs keep from the link.

pub mod access;
pub mod differences;
mod inventory;
pub mod records;

use crate::context::{Context, mirrors_of};
use crate::coverage::{bounded, not_mirrored, paused};
use crate::error::Result;
use crate::pattern::pattern;
use crate::peer::{LATEST, Topology, partitions};
use crate::status;
use crate::sync::deleted_records::deleted_records;
use crate::sync::selection::{SCHEMAS, count_offsets, unmirrored};
use tidelog_client::TopicPartition;
use tidelog_proto_link::{Failure, Link, LinkResponse, Missing, Scope, Warning};

/// Warns if the link does not select the source's schemas, which applications usually need.
pub fn omitted_schemas(link: &Link, topology: &Topology) -> Result<Option<String>> {
    let is_omitted =
        topology.topics.contains_key(SCHEMAS) && !pattern(&link.topics)?.is_match(SCHEMAS);
    Ok(is_omitted.then(|| {
        format!(
            "the link does not select {SCHEMAS}, so the ids of the source's schemas have another meaning here"
        )
    }))
}

/// Without their offsets, consumers would skip or repeat records after a switch.
pub fn omitted_groups(link: &Link) -> Option<Missing> {
    let reason = "the link selects none, so it copies no offsets; select them with --groups '.*'";
    (link.groups.is_empty()).then(|| Missing::new(Scope::Groups, "groups", "", reason))
}

/// Describes the link, with the source's ends and all that is missing at this moment.
pub async fn check(context: &Context, link: &Link, skips_acls: bool) -> Result<LinkResponse> {
    let mut response = status::gather(context, &link.name, Vec::new()).await;
    let mut missing = Vec::from_iter(response.links.iter().flat_map(Link::missing).cloned());
    let of_link = |reason: &str| Missing::new(Scope::Topics, "link", "", reason);
    let view = context.host.view();
    if link.is_paused {
        missing.push(paused());
    } else if view.is_held && !link.has_ended {
        missing.push(of_link(crate::context::HELD));
    } else if link.has_ended && !mirrors_of(&view, link).iter().any(|it| it.is_copying()) {
        missing.push(of_link("it has ended"));
    } else if let Err(error) = Box::pin(compare_with_source(
        context,
        (link, skips_acls),
        &mut response,
        &mut missing,
    ))
    .await
    {
        missing.push(of_link(&error.message).pending());
    }
    response.missing = bounded(missing);
    Ok(response)
}

async fn compare_with_source(
    context: &Context,
    (link, skips_acls): (&Link, bool),
    response: &mut LinkResponse,
    missing: &mut Vec<Missing>,
) -> Result<()> {
    let (source, topology) = context.source(link).await?;
    let warnings = omitted_schemas(link, &topology)?.map(|text| Warning {
        link: link.name.clone(),
        text,
    });
    response.warnings.extend(warnings);
    // The controller may not have seen these yet.
    let found = unmirrored(context, link, &topology)?;
    let mut latest = found.missing();
    // The description is older, so it lacks a mirror that has just been created.
    let topics = &response.topics;
    let is_described = |name: &String| {
        topics
            .binary_search_by_key(&name, |it| &it.mirror.topic)
            .is_ok()
    };
    let undescribed = found.mirrored.keys().filter(|name| !is_described(name));
    latest.extend(undescribed.map(|name| not_mirrored(name)));
    latest.retain(|item| !missing.iter().any(|known| known.is_same_resource(item)));
    count_offsets(context, (&source, &topology), &mut latest).await;
    missing.append(&mut latest);
    missing.retain(|item| item.kind != Missing::RECORDS && item.kind != access::HIDDEN);
    missing.extend(access::hidden(link, &source).await?);
    missing.extend(omitted_groups(link));
    if !skips_acls {
        missing.extend(access::unenforced(context, link, &source).await?);
    }
    missing.extend(deleted_records(context, link, (&source, &topology)).await?);

    let (mut followed, mut all) = (Vec::new(), Vec::new());
    for topic in &mut response.topics {
        let (mirror, count) = (&topic.mirror, topic.partition_count as usize);
        let problem = match topology.source_of(mirror) {
            _ if !mirror.follows_source() || mirror.failure() != Failure::None => continue,
            None => "the source no longer has it",
            Some(_) if !mirror.is_copying() => "it does not follow the source yet",
            Some(_) if !topic.is_settled() => "a partition of it has no leader here",
            Some(_) => {
                all.extend(partitions(&mirror.topic, 0..count));
                followed.push(topic);
                continue;
            }
        };
        missing.push(Missing::new(Scope::Topics, Missing::TOPIC, &mirror.topic, problem).pending());
    }
    let mut ends = source.offsets_of(&topology, all, LATEST).await;
    for topic in followed {
        let name = &topic.mirror.topic;
        for log in &mut topic.partitions {
            match ends.take(&TopicPartition::new(&**name, log.index)) {
                Ok(end) => log.source_end = Some(end),
                Err(error) => {
                    let reason = format!("the source's end is unknown: {error}");
                    missing
                        .push(Missing::new(Scope::Topics, Missing::TOPIC, name, reason).pending());
                }
            }
        }
    }
    Ok(())
}
