//! Compares the inventories of a link's two clusters at one moment. The caller allows for the lag.

use super::inventory::{self, ACL, Inventory, Position, Selection};
use crate::context::{Context, find_mirror};
use crate::error::Result;
use crate::pattern::pattern;
use crate::peer::Topology;
use crate::sync::acls::fence;
use futures_util::future::try_join;
use std::collections::BTreeSet;
use tidelog_client::{Admin, StartPosition};
use tidelog_ops::existing_offsets;
use tidelog_proto_link::{Difference, Link, LinkResponse, Missing, Scope, Warning};

/// A comparison that has failed is listed as missing.
pub async fn list(context: &Context, link: &Link) -> LinkResponse {
    compare(context, link)
        .await
        .unwrap_or_else(|error| LinkResponse {
            missing: vec![Missing::new(Scope::State, "comparison", "", error.message).pending()],
            ..LinkResponse::default()
        })
}

fn selection(context: &Context, link: &Link, source: &Topology) -> Result<Selection> {
    let (view, selected, mut topics) =
        (context.host.view(), pattern(&link.topics)?, BTreeSet::new());
    for (name, topic) in source.topics.iter().filter(|(_, it)| !it.is_internal) {
        let is_switched = link
            .switched_topic_ids
            .contains(&topic.id.as_bytes().to_vec());
        let is_selected = match find_mirror(&view, name).filter(|it| it.link == link.name) {
            Some(mirror) => mirror.follows_source(),
            None => !link.has_ended && !is_switched && selected.is_match(name),
        };
        topics.extend((is_selected || link.is_standby()).then(|| name.clone()));
    }
    let groups = if link.is_standby() {
        "(?s).*"
    } else {
        &link.groups
    };
    Ok(Selection {
        topics,
        groups: (!groups.is_empty()).then(|| pattern(groups)).transpose()?,
        has_acls: link.is_standby() || (link.copies_acls && !link.has_ended),
        is_everything: link.is_standby(),
    })
}

async fn compare(context: &Context, link: &Link) -> Result<LinkResponse> {
    let ((peer, topology), own) = (context.source(link).await?, context.peer(None).await?);
    let selection = selection(context, link, &topology)?;
    let read = |admin| inventory::read(admin, &*context.host, &selection);
    let (mut source, mut local) = try_join(read(&peer.0), read(&own.0)).await?;
    for topic in &link.fenced_topics {
        source.values.remove(&(ACL, fence(topic).to_string()));
    }
    if local.is_unsecured && !source.is_unsecured {
        source.values.retain(|(kind, _), _| *kind != ACL);
    }
    let mut differences = offset_differences(link, &peer.0, [&source, &local]).await?;
    let difference = |(kind, name): (&str, String), source, local| Difference {
        kind: kind.to_owned(),
        name,
        source,
        local,
    };
    // A topic that is absent needs no line for each of its settings.
    let has_topic = |name: &str| local.values.contains_key(&("topic", name.to_owned()));
    source.values.retain(|(kind, name), _| {
        *kind != "setting"
            || name
                .split_once(" of topic ")
                .is_none_or(|(_, topic)| has_topic(topic.trim_matches('"')))
    });
    for (key, value) in source.values {
        let copy = local.values.remove(&key);
        if copy.as_ref() != Some(&value) {
            differences.push(difference(key, Some(value), copy));
        }
    }
    if link.is_standby() && source.unread.is_empty() {
        // A newer build has more settings.
        let extra = local
            .values
            .into_iter()
            .filter(|((kind, _), _)| *kind != "setting");
        differences.extend(extra.map(|(key, value)| difference(key, None, Some(value))));
    }
    let warning = |text| Warning {
        link: link.name.clone(),
        text,
    };
    Ok(LinkResponse {
        differences,
        warnings: source.unread.into_iter().map(warning).collect(),
        ..LinkResponse::default()
    })
}

/// Two offsets are the same if a consumer continues with the same record of the source.
async fn offset_differences(
    link: &Link,
    admin: &Admin,
    [source, local]: [&Inventory; 2],
) -> Result<Vec<Difference>> {
    let mut unequal = Vec::from_iter(&source.offsets);
    unequal.retain(|(position, offset)| local.offsets.get(position) != Some(offset));
    if unequal.is_empty() {
        return Ok(Vec::new());
    }
    let partitions = BTreeSet::from_iter(unequal.iter().map(|(it, _)| it.partition.clone()));
    let starts = existing_offsets(admin, partitions.clone(), StartPosition::Earliest).await?;
    let ends = existing_offsets(admin, partitions, StartPosition::Latest).await?;
    let mut differences = Vec::new();
    for (position, offset) in unequal {
        let Position {
            group,
            is_share,
            partition,
        } = position;
        let Some((start, end)) = starts.get(partition).zip(ends.get(partition)) else {
            continue;
        };
        let within = |offset: &i64| *offset.max(start).min(end);
        let copy = local.offsets.get(position);
        let is_copied = match copy.map(within) {
            Some(copy) if link.is_standby() => copy == within(offset),
            // During a migration, a group may have moved here before its topics.
            Some(copy) => copy >= within(offset),
            None => !link.is_standby() && offset <= start,
        };
        if !is_copied {
            let kind = if *is_share { "queue" } else { "group" };
            differences.push(Difference {
                kind: Difference::OFFSET.to_owned(),
                name: format!("of {kind} {group:?} in {partition}"),
                source: Some(offset.to_string()),
                local: copy.map(i64::to_string),
            });
        }
    }
    Ok(differences)
}
