//! The steps of a promotion that need the source: set the fence, reach the end, copy the last offsets
//! and decide, or lift the fence of a cancelled one.

use crate::context::{Context, Warnings, mirrors_of};
use crate::coverage::{self, Due};
use crate::error::{Error, Result, ensure};
use crate::peer::{EARLIEST, Peer, Topology, partitions};
use crate::standby::StateSync;
use crate::status::{self, names};
use crate::sync::selection::unmirrored;
use crate::sync::topics::stale_settings;
use crate::sync::{acls, offsets::OffsetSync};
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{AclBinding, AclBindingFilter, TopicPartition};
use tidelog_ops::link::{call, request};
use tidelog_proto_link::{
    Action, CopyEnd, Fence, Link, LinkRequest, Mirror, MirrorState, Missing, Promotion, Seal,
    TopicStatus,
};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

/// Without a seal, the source's ends must stand still for this long. An ACL needs time to reach all
/// brokers, and writes may be in flight.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// By topic and partition.
type Ends = Vec<Vec<i64>>;

/// The periodic syncs, of which a promotion runs the last round.
pub type Syncs<'a> = (&'a mut OffsetSync, &'a mut StateSync);

#[derive(Default)]
pub struct Promoter {
    /// By number and topics, the promotions whose fence is set, with the source's ends and when they last moved.
    fenced: BTreeMap<(u64, Vec<String>), (Ends, Instant)>,
}

/// The topics in `state`, grouped by their promotion.
pub fn group<'a>(
    mirrors: &[&'a Mirror],
    state: MirrorState,
) -> Vec<(&'a Promotion, Vec<&'a Mirror>)> {
    let mut groups = BTreeMap::new();
    for mirror in mirrors.iter().filter(|mirror| mirror.state() == state) {
        if let Some(promotion) = &mirror.promotion {
            groups
                .entry(promotion.number)
                .or_insert((promotion, Vec::new()))
                .1
                .push(*mirror);
        }
    }
    groups.into_values().collect()
}

/// The request that sets or lifts the seal of these topics' sources.
pub fn seal_request(
    context: &Context,
    link: &str,
    number: u64,
    mirrors: &[&Mirror],
    is_lifted: bool,
) -> LinkRequest {
    LinkRequest {
        topics: names(mirrors),
        topic_ids: mirrors
            .iter()
            .map(|mirror| mirror.source_topic_id.clone())
            .collect(),
        seal: Some(Seal {
            cluster_id: context.host.view().cluster_id,
            link: link.to_owned(),
            number,
            is_lifted,
            is_of_whole_cluster: context.host.link(link).is_some_and(|it| it.is_standby()),
        }),
        ..request(Action::Seal, link)
    }
}

pub fn record_fence(link: &mut Link, fence: Fence, mirrors: &[&Mirror]) {
    if fence == Fence::Acl {
        link.fenced_topics.extend(names(mirrors));
        link.fenced_topics.sort();
        link.fenced_topics.dedup();
    }
}

/// Fails with the first missing resource that the promotion must wait for. A forced one waits only for
/// what the link is still expected to copy.
fn wait_for(
    context: &Context,
    link: &Link,
    promotion: &Promotion,
    missing: &[Missing],
) -> Result<()> {
    let is_strict = promotion.ends_link && !promotion.is_forced;
    let reported = coverage::observed(context, link).missing;
    let is_accepted = |item: &Missing| match item.is_pending {
        true => {
            promotion.is_forced
                && reported
                    .iter()
                    .any(|it| it.is_same_resource(item) && !it.is_pending)
        }
        false => !is_strict,
    };
    match missing.iter().find(|item| !is_accepted(item)) {
        Some(item) => Err(Error::new(item.to_string())),
        None => Ok(()),
    }
}

/// Adds the topics that have appeared since the promotion of a whole link began. Fails while there
/// are any.
async fn include_new_topics(
    context: &Context,
    link: &Link,
    promotion: &Promotion,
    topology: &Topology,
) -> Result<()> {
    let view = context.host.view();
    let mut new = mirrors_of(&view, link);
    let mut missing = unmirrored(context, link, topology)?.missing();
    missing.extend(new.iter().filter_map(|mirror| coverage::stopped(mirror)));
    wait_for(context, link, promotion, &missing)?;
    new.retain(|mirror| mirror.state() == MirrorState::Mirroring && mirror.is_copying());
    if new.is_empty() {
        return Ok(());
    }
    let join = |mirror: &&Mirror| Mirror {
        state: MirrorState::Promoting.into(),
        promotion: Some(promotion.clone()),
        ..(*mirror).clone()
    };
    let mut link = link.clone();
    record_fence(&mut link, promotion.fence(), &new);
    context
        .host
        .update(Some(link), new.iter().map(join).collect())
        .await?;
    Err(Error::new("new topics have joined the promotion"))
}

impl Promoter {
    /// Returns whether a promotion is in progress.
    pub async fn run(
        &mut self,
        context: &Context,
        link: &Link,
        (offsets, state): Syncs<'_>,
        warnings: &mut Warnings,
    ) -> bool {
        let view = context.host.view();
        let mirrors = mirrors_of(&view, link);
        let mut waits = BTreeMap::new();
        for (promotion, mirrors) in group(&mirrors, MirrorState::Promoting) {
            let syncs = (&mut *offsets, &mut *state);
            let advanced = self.advance(context, link, (promotion, &mirrors), syncs);
            if let Err(error) = Box::pin(advanced).await {
                waits.insert(promotion.number, error.message);
            }
        }
        self.fenced
            .retain(|(number, _), _| waits.contains_key(number));
        let is_promoting = !waits.is_empty();
        context.report(&link.name, |report| report.waits = waits);
        for (promotion, mirrors) in group(&mirrors, MirrorState::Cancelling) {
            if let Err(error) = Box::pin(cancel(context, link, promotion, &mirrors)).await {
                warnings.insert(format!(
                    "cannot lift the fence of a cancelled promotion: {error}"
                ));
            }
        }
        is_promoting
    }

    /// Decides the promotion, or fails with the condition that it waits for.
    async fn advance(
        &mut self,
        context: &Context,
        link: &Link,
        (promotion, mirrors): (&Promotion, &[&Mirror]),
        (offsets, state): Syncs<'_>,
    ) -> Result<()> {
        let (source, topology) = context.source(link).await?;
        if promotion.ends_link {
            include_new_topics(context, link, promotion, &topology).await?;
        }
        let key = (promotion.number, names(mirrors));
        if !self.fenced.contains_key(&key) {
            set_fence(context, &source, promotion, mirrors, false).await?;
        }
        let still = self
            .fenced
            .entry(key)
            .or_insert((Ends::new(), Instant::now()));
        let is_sealed = promotion.fence() == Fence::Seal;
        let ends = match is_sealed {
            true => {
                sealed_ends(
                    &source,
                    seal_request(context, &mirrors[0].link, promotion.number, mirrors, false),
                )
                .await?
            }
            false => source.ends(&topology, mirrors).await?,
        };
        if ends != still.0 {
            *still = (ends.clone(), Instant::now());
        }
        ensure!(
            is_sealed || still.1.elapsed() >= QUIET_PERIOD,
            "the source's end has not stood still for {QUIET_PERIOD:?}; its producers must stop"
        );
        let topics = status::gather(context, &link.name, names(mirrors))
            .await
            .topics;
        ensure!(
            topics.iter().map(|t| &t.mirror).eq(mirrors.iter().copied()),
            "a topic has changed"
        );
        topics
            .iter()
            .zip(&ends)
            .try_for_each(|(topic, ends)| check_complete(topic, ends))?;
        if !link.groups.is_empty() {
            let missing = offsets.copy(context, link, topics, true).await?;
            wait_for(context, link, promotion, &missing)?;
        }
        // With an outdated retention, a promoted topic would delete records that its source keeps.
        let records: Vec<Mirror> = mirrors.iter().copied().cloned().collect();
        let stale = stale_settings(context, link, (&source, &topology), records).await?;
        wait_for(context, link, promotion, &stale)?;
        if link.is_standby() {
            let missing = Box::pin(state.copy_last(context, link)).await?;
            wait_for(context, link, promotion, &missing)?;
            Box::pin(check_starts(context, link, (&source, &topology))).await?;
            // The source may have created a topic just before it was sealed.
            let (_, topology) = context.source(link).await?;
            include_new_topics(context, link, promotion, &topology).await?;
        }
        ensure!(
            is_sealed || source.ends(&topology, mirrors).await? == ends,
            "the source is still being written to"
        );
        let mut decided = Vec::new();
        for (mirror, ends) in mirrors.iter().zip(ends) {
            let ends = ends
                .into_iter()
                .map(|offset| CopyEnd {
                    offset,
                    lag: Some(0),
                })
                .collect();
            decided.push(Mirror {
                state: MirrorState::Opening.into(),
                switched_ms: now_ms(),
                ends,
                ..(*mirror).clone()
            });
        }
        let mut found = coverage::observed(context, link);
        found
            .missing
            .retain(|item| promotion.is_forced && !item.is_pending);
        let ended = promotion.ends_link.then(|| Link {
            has_ended: true,
            coverage: Some(found),
            ..link.clone()
        });
        // The decision may end this task before it reports.
        context.report(&link.name, |report| report.waits.remove(&promotion.number));
        Ok(context.host.update(ended, decided).await?)
    }
}

/// Fails while a mirror has records that its source has deleted, because they would return.
async fn check_starts(
    context: &Context,
    link: &Link,
    (source, topology): (&Peer, &Topology),
) -> Result<()> {
    let mut topics = status::gather(context, &link.name, Vec::new()).await.topics;
    topics.retain(|topic| topic.mirror.state() == MirrorState::Promoting);
    let mut all = Vec::new();
    for topic in &topics {
        all.extend(partitions(
            &topic.mirror.topic,
            0..topic.partition_count as usize,
        ));
    }
    let mut starts = source.offsets_of(topology, all, EARLIEST).await;
    for topic in &topics {
        for log in &topic.partitions {
            let partition = TopicPartition::new(&*topic.mirror.topic, log.index);
            if log.start_offset < starts.take(&partition)? {
                // The leader of a queue's mirror waits for the stored time of the last barrier.
                coverage::store(context, &link.name, Due::AnyChange).await?;
                return Err(Error::new(format!(
                    "{partition} still has records that its source has deleted"
                )));
            }
        }
    }
    Ok(())
}

fn check_complete(topic: &TopicStatus, source_ends: &[i64]) -> Result<()> {
    let name = &topic.mirror.topic;
    ensure!(topic.mirror.is_copying(), "topic {name} has stopped");
    ensure!(
        topic.partition_count as usize == source_ends.len(),
        "the source of {name} has {} partitions",
        source_ends.len()
    );
    ensure!(topic.is_settled(), "a partition of {name} has no leader");
    for (partition, source_end) in topic.partitions.iter().zip(source_ends) {
        let (index, end) = (partition.index, partition.end_offset);
        ensure!(
            end == *source_end,
            "{name}-{index} ends at offset {end}, and its source at {source_end}"
        );
        // Equal ends prove nothing until the fetcher has compared the histories.
        ensure!(
            partition.lag == Some(0) && partition.lag_ms == 0,
            "the leader of {name}-{index} has not reached the source"
        );
        ensure!(
            !partition.has_open_transaction,
            "{name}-{index} has an open transaction"
        );
    }
    Ok(())
}

/// The final ends of the topics that `sealing` has sealed.
async fn sealed_ends(source: &Peer, sealing: LinkRequest) -> Result<Ends> {
    let describe = LinkRequest {
        topics: sealing.topics,
        ..request(Action::Describe, "")
    };
    let topics = call(&source.0, &describe).await?.topics;
    ensure!(
        topics
            .iter()
            .map(|t| &t.mirror.topic_id)
            .eq(&sealing.topic_ids),
        "the source has not sealed its topics"
    );
    let mut ends = Ends::new();
    for topic in topics {
        let name = &topic.mirror.topic;
        ensure!(
            topic.mirror.seal == sealing.seal && topic.is_settled(),
            "the source has not sealed all partitions of {name}"
        );
        let is_open = topic
            .partitions
            .iter()
            .any(|partition| partition.has_open_transaction);
        ensure!(!is_open, "the source of {name} has an open transaction");
        ends.push(
            topic
                .partitions
                .iter()
                .map(|partition| partition.end_offset)
                .collect(),
        );
    }
    Ok(ends)
}

async fn set_fence(
    context: &Context,
    source: &Peer,
    promotion: &Promotion,
    mirrors: &[&Mirror],
    is_lifted: bool,
) -> Result<()> {
    let acls: Vec<AclBinding> = mirrors
        .iter()
        .map(|mirror| acls::fence(&mirror.topic))
        .collect();
    match promotion.fence() {
        Fence::None => {}
        Fence::Acl if is_lifted => {
            let filters: Vec<AclBindingFilter> = acls.iter().map(Into::into).collect();
            source.0.delete_acls(&filters).await?;
        }
        Fence::Acl => source.0.create_acls(&acls).await?,
        Fence::Seal => drop(
            call(
                &source.0,
                &seal_request(
                    context,
                    &mirrors[0].link,
                    promotion.number,
                    mirrors,
                    is_lifted,
                ),
            )
            .await?,
        ),
    }
    Ok(())
}

async fn cancel(
    context: &Context,
    link: &Link,
    promotion: &Promotion,
    mirrors: &[&Mirror],
) -> Result<()> {
    if promotion.fence() != Fence::None {
        let (source, _) = context.source(link).await?;
        // An ACL has no number, so a replaced controller could lift the fence of a later promotion.
        context.host.catch_up().await?;
        ensure!(context.host.is_controller(), "the controller has changed");
        set_fence(context, &source, promotion, mirrors, true).await?;
    }
    let resume = |mirror: &&Mirror| Mirror {
        state: MirrorState::Mirroring.into(),
        ..(*mirror).clone()
    };
    Ok(context
        .host
        .update(None, mirrors.iter().map(resume).collect())
        .await?)
}
