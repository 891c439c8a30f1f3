//! Tells whether a failover would be complete. `records` compares the batches of a partition, and
//! `differences` the `inventory` of each cluster.

pub mod differences;
mod inventory;
pub mod records;

use crate::context::{Context, mirrors_of};
use crate::coverage::{bounded, paused};
use crate::error::Result;
use crate::pattern::pattern;
use crate::peer::{LATEST, Topology, partitions};
use crate::status;
use crate::sync::deleted_records::deleted_records;
use crate::sync::selection::{SCHEMAS, count_offsets, unmirrored};
use tidelog_client::TopicPartition;
use tidelog_proto_link::{Failure, Link, LinkResponse, Missing, Scope, Warning};

/// What the link does not select, although applications usually need it.
pub fn omissions(link: &Link, topology: &Topology) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if link.groups.is_empty() {
        warnings.push("the link selects no groups, so it copies no offsets".to_owned());
    }
    if topology.topics.contains_key(SCHEMAS) && !pattern(&link.topics)?.is_match(SCHEMAS) {
        warnings.push(format!(
            "the link does not select {SCHEMAS}, so the ids of the source's schemas have another meaning here"
        ));
    }
    Ok(warnings)
}

/// Describes the link, with the source's ends and all that is missing at this moment.
pub async fn check(context: &Context, link: &Link) -> Result<LinkResponse> {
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
        link,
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
    link: &Link,
    response: &mut LinkResponse,
    missing: &mut Vec<Missing>,
) -> Result<()> {
    let (source, topology) = context.source(link).await?;
    let warnings = omissions(link, &topology)?.into_iter().map(|text| Warning {
        link: link.name.clone(),
        text,
    });
    response.warnings.extend(warnings);
    // The controller may not have seen these yet.
    let mut latest = unmirrored(context, link, &topology)?.missing();
    latest.retain(|item| !missing.iter().any(|known| known.is_same_resource(item)));
    count_offsets(context, (&source, &topology), &mut latest).await;
    missing.append(&mut latest);
    missing.retain(|item| item.kind != Missing::RECORDS);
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
