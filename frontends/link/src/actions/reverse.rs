//! Makes a former source follow the cluster that has taken its topics over.

use super::definition::{bind_source, requested_link, select_everything};
use super::plan::{Call, Plan};
use crate::check::{access, omitted_groups};
use crate::context::find_mirror;
use crate::error::{Error, Result, ensure};
use crate::pattern::pattern;
use crate::sync::selection::unmirrored;
use std::collections::BTreeMap;
use tidelog_client::StartPosition;
use tidelog_ops::link::request;
use tidelog_proto_link::{Action, Link, LinkRequest, Mirror, MirrorState, Mode, Seal, TopicStatus};

pub async fn reverse(call: &Call<'_>) -> Result<Plan> {
    let mut link = requested_link(call)?;
    let (source, topology) = bind_source(call, &mut link).await?;
    let describe = LinkRequest {
        topics: call.request.topics.clone(),
        ..request(Action::Describe, "")
    };
    let remote = tidelog_ops::link::call(&source.0, &describe).await;
    let remote = remote.map_err(|error| {
        Error::new(format!(
            "cannot describe the links of source {:?}: {error}",
            link.source
        ))
    })?;
    let selection = pattern(call.request.topic_pattern.as_deref().unwrap_or(".*"))?;
    // A whole cluster may have no topics.
    let is_successor = |it: &&Link| it.source_cluster_id == call.view.cluster_id && it.has_ended;
    let whole = (remote.links.iter())
        .filter(is_successor)
        .find(|it| it.copies_everything);
    let (mut plan, mut forward) = (Plan::default(), whole);
    let is_whole = whole.is_some()
        || remote.topics.iter().any(|TopicStatus { mirror, .. }| {
            mirror.is_of_whole_cluster && mirror.source_cluster_id == call.view.cluster_id
        });
    let mut starts = Vec::new();
    for TopicStatus {
        mirror: successor,
        partitions,
        ..
    } in remote.topics
    {
        // Only the topic that the successor has copied may follow it.
        let local = call.context.host.topic(&successor.topic).filter(|local| {
            successor.source_cluster_id == call.view.cluster_id
                && successor.source_topic_id == local.id
        });
        let is_opening = local.is_some() && successor.state() == MirrorState::Opening;
        ensure!(
            !is_opening,
            "the source is still opening topic {:?}",
            successor.topic
        );
        let has_taken_over =
            successor.state() == MirrorState::Writable && successor.mode() == Mode::Writable;
        let Some(local) = local.filter(|_| has_taken_over && selection.is_match(&successor.topic))
        else {
            continue;
        };
        forward = forward.or(remote.links.iter().find(|link| link.name == successor.link));
        let known = find_mirror(&call.view, &successor.topic)
            .cloned()
            .unwrap_or_default();
        if known.follows_source() || known.state() == MirrorState::Opening {
            let is_own = known.link == link.name && known.follows_source();
            ensure!(
                is_own,
                "topic {} is {} in link {}",
                known.topic,
                known.state_name(),
                known.link
            );
            plan.add(known, local.partitions);
            continue;
        }
        starts.extend(
            partitions
                .iter()
                .map(|p| ((successor.topic.clone(), p.index), p.start_offset)),
        );
        let mirror = Mirror {
            topic: successor.topic,
            topic_id: local.id,
            link: link.name.clone(),
            source_cluster_id: link.source_cluster_id.clone(),
            source_topic_id: successor.topic_id,
            state: MirrorState::Reversing.into(),
            promotion: None,
            ends: successor.ends,
            switched_ms: successor.switched_ms,
            seal: known.seal.map(Seal::lifted),
            is_of_whole_cluster: is_whole,
            ..known
        };
        plan.add(mirror, local.partitions);
    }
    for name in &call.request.topics {
        let is_found = plan
            .topics
            .binary_search_by_key(&name, |topic| &topic.mirror.topic)
            .is_ok();
        ensure!(
            is_found,
            "source {:?} has not taken topic {name:?} over from this cluster",
            link.source
        );
    }
    ensure!(
        !plan.topics.is_empty() || whole.is_some(),
        "source {:?} has taken no topic over from this cluster; reverse runs on the former source",
        link.source
    );
    if is_whole {
        let request = call.request;
        ensure!(
            request.topics.is_empty()
                && request.topic_pattern.is_none()
                && request.group_pattern.is_none(),
            "the source has taken the whole cluster over, so the link must copy everything"
        );
        if !link.is_standby() {
            link.adopts_marks = true;
            // The new source has copied these topics like any others.
            plan.warnings.extend(link.saved_topics.drain(..).map(|saved| format!("topic {} keeps unfinished messages of the deleted topic {}, which no link will move; read or delete it in the source", saved.name(), saved.topic)));
        }
        select_everything(call, &mut link)?;
    } else if let Some(forward) = forward.filter(|_| link.version == 0) {
        link.copies_acls = call.request.copies_acls.unwrap_or(forward.copies_acls);
        link.topics.clone_from(
            call.request
                .topic_pattern
                .as_ref()
                .unwrap_or(&forward.topics),
        );
        link.groups.clone_from(
            call.request
                .group_pattern
                .as_ref()
                .unwrap_or(&forward.groups),
        );
    }
    plan.missing.extend(omitted_groups(&link));
    Box::pin(warn_of_gaps(
        call,
        &link,
        starts.into_iter().collect(),
        &mut plan,
    ))
    .await?;
    link.switched_topic_ids.clear();
    (link.is_reversed, link.is_paused) = (true, false);
    // While the forward link discovers topics, the two would recreate each other's deleted topics.
    link.has_ended = forward.is_some_and(|forward| !forward.has_ended);
    (link.copies_everything, link.coverage) = (is_whole, None);
    let mut found = unmirrored(call.context, &link, &topology)?;
    let is_reversed = |name: &String| {
        plan.topics
            .binary_search_by_key(&name, |it| &it.mirror.topic)
            .is_ok()
    };
    found.taken.retain(|name| !is_reversed(name));
    plan.missing.extend(found.conflicts());
    // Sealing a returned source is urgent, so this refuses nothing. A promotion does.
    plan.missing
        .extend(access::hidden(&link, &source).await.unwrap_or_default());
    Ok(Plan {
        link: Some(link),
        ..plan
    })
}

/// Reports the topics that stay writable, and the records that only the new source still has.
/// `starts` has the log starts of the new source.
async fn warn_of_gaps(
    call: &Call<'_>,
    link: &Link,
    starts: BTreeMap<(String, i32), i64>,
    plan: &mut Plan,
) -> Result<()> {
    let (local, selection) = (call.context.peer(None).await?, pattern(&link.topics)?);
    for (name, topic) in local.topology(None).await?.topics {
        let is_reversed = plan
            .topics
            .binary_search_by_key(&&name, |t| &t.mirror.topic)
            .is_ok();
        if call.request.topics.is_empty()
            && !topic.is_internal
            && !is_reversed
            && selection.is_match(&name)
        {
            plan.warnings.insert(format!(
                "topic {name} is not reversed, because the source has not taken it over"
            ));
        }
    }
    let exists = |(name, index): &&(String, i32)| {
        call.context
            .host
            .topic(name)
            .is_some_and(|t| *index < t.partitions as i32)
    };
    let partitions: Vec<_> = starts
        .keys()
        .filter(exists)
        .map(|(name, index)| (name.clone(), *index, StartPosition::Earliest))
        .collect();
    // Sealing a returned source is more urgent than this warning.
    for (name, index, start) in local.0.offsets(partitions).await.unwrap_or_default() {
        if starts
            .get(&(name.clone(), index))
            .is_some_and(|kept| *kept < start)
        {
            plan.warnings.insert(format!("topic {name} has deleted records that the source still has; to keep them after a fail back, delete the topic here, so that it is copied again"));
        }
    }
    Ok(())
}
