//! Describes links, from the metadata and the leaders of their partitions.

use crate::context::{Context, HELD, is_following, mirrors_of};
use crate::coverage;
use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_broker_api::link::{LinkStats, MirrorStats};
use tidelog_client::Destination;
use tidelog_ops::link::{request, send};
use tidelog_proto_link::{
    Action, Failure, Link, LinkRequest, LinkResponse, Mirror, MirrorState, Missing,
    PartitionStatus, TopicStatus, Warning,
};
use tidelog_values::clock::now_ms;
use tokio::time::timeout;

/// A broker that takes longer is left out.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The partitions that this broker leads. An empty `link` or `topics` selects all.
pub fn local(context: &Context, link: &str, topics: &[String]) -> LinkResponse {
    let view = context.host.view();
    let named: BTreeSet<&String> = topics.iter().collect();
    let is_selected = |name: &str| link.is_empty() || name == link;
    let mut response = LinkResponse {
        cluster_id: view.cluster_id.clone(),
        is_held: view.is_held,
        ..LinkResponse::default()
    };
    let is_promoting = context.host.is_controller()
        && view
            .mirrors
            .iter()
            .any(|(m, _)| m.state() == MirrorState::Promoting);
    for link in view.links.iter().filter(|link| is_selected(&link.name)) {
        response.links.push(Link {
            coverage: Some(coverage::described(context, &view, link)),
            ..(**link).clone()
        });
        context.report(&link.name, |report| {
            let waits = report.waits.values().filter(|_| is_promoting);
            let waits = waits.map(|wait| format!("the promotion waits: {wait}"));
            let texts = report.warnings.values().flatten().cloned().chain(waits);
            let texts = texts.chain(view.is_held.then(|| HELD.to_owned()));
            response
                .warnings
                .extend(BTreeSet::from_iter(texts).into_iter().map(|text| Warning {
                    link: link.name.clone(),
                    text,
                }));
        });
    }
    for (mirror, count) in &view.mirrors {
        if is_selected(&mirror.link) && (named.is_empty() || named.contains(&mirror.topic)) {
            response.topics.push(TopicStatus {
                mirror: (**mirror).clone(),
                partition_count: *count,
                partitions: (0..*count as i32)
                    .filter_map(|i| partition(context, mirror, i))
                    .collect(),
                missing_offsets: 0,
            });
        }
    }
    count_missing_partitions(&mut response);
    response
}

fn count_missing_partitions(response: &mut LinkResponse) {
    let topics = &mut response.topics;
    topics
        .iter_mut()
        .for_each(|topic| topic.missing_offsets = 0);
    let missing = response.links.iter().flat_map(Link::missing);
    for item in missing.filter(|item| item.kind == Missing::PARTITIONS) {
        if let Ok(at) = topics.binary_search_by(|topic| topic.mirror.topic.cmp(&item.name)) {
            topics[at].missing_offsets = item.offsets.unwrap_or(0);
        }
    }
}

fn partition(context: &Context, mirror: &Mirror, index: i32) -> Option<PartitionStatus> {
    let replica = context.host.led_replica(mirror, index)?;
    let log = replica.log();
    let end = if log.is_mirror {
        log.end
    } else {
        log.copied_end
    };
    let lag = || {
        context
            .progress(mirror, index, &*replica)
            .lock()
            .lag(end, now_ms())
    };
    let (lag, lag_ms) = if mirror.has_lag() { lag() } else { (None, 0) };
    Some(PartitionStatus {
        index,
        leader_epoch: replica.epoch(),
        start_offset: log.start,
        end_offset: log.end,
        copied_end: log.copied_end,
        last_epoch: log.last_epoch,
        mode_version: log.mode_version,
        has_open_transaction: log.has_open_transaction,
        skipped_offsets: log.skipped_offsets,
        is_full: log.is_full,
        lag: lag.filter(|_| mirror.failure() == Failure::None),
        lag_ms,
        ..PartitionStatus::default()
    })
}

/// Like [`local`], with the partitions and warnings of all brokers that respond.
pub fn gather<'a>(
    context: &'a Context,
    link: &'a str,
    topics: Vec<String>,
) -> BoxFuture<'a, LinkResponse> {
    Box::pin(async move {
        let mut merged = local(context, link, &topics);
        if merged.links.is_empty() && merged.topics.is_empty() {
            return merged;
        }
        let request = &LinkRequest {
            topics,
            ..request(Action::DescribeLocal, link)
        };
        let mut calls = Vec::new();
        for broker in context.host.live_brokers() {
            if broker != context.host.broker_id() {
                calls.push(timeout(BROKER_TIMEOUT, async move {
                    let peer = context.peer(None).await.ok()?;
                    send(&peer.0, Destination::Broker(broker), request)
                        .await
                        .ok()
                }));
            }
        }
        for response in join_all(calls).await.into_iter().flatten().flatten() {
            merge(&mut merged, response);
        }
        count_missing_partitions(&mut merged);
        forget_outdated_zero_lags(&mut merged);
        merged
    })
}

/// A paused or held link does not ask its source, which may have grown since. Its last known lag is
/// a lower bound, and is reported as unknown if it is 0 in all partitions.
fn forget_outdated_zero_lags(response: &mut LinkResponse) {
    let is_resting = |link: &&Link| link.is_paused || response.is_held;
    for link in response.links.iter().filter(is_resting) {
        let topics = response.topics.iter_mut();
        let topics = topics.filter(|topic| topic.mirror.link == link.name);
        let partitions = Vec::from_iter(topics.flat_map(|topic| &mut topic.partitions));
        if partitions.iter().all(|partition| partition.lag <= Some(0)) {
            for partition in partitions {
                partition.lag = None;
            }
        }
    }
}

fn merge(merged: &mut LinkResponse, other: LinkResponse) {
    let is_live = |link: &Link| link.coverage.as_ref().is_some_and(|it| it.is_live);
    for link in other.links.into_iter().filter(is_live) {
        let own = merged.links.iter_mut().find(|own| own.name == link.name);
        if let Some(own) = own.filter(|own| !is_live(own)) {
            own.coverage = link.coverage;
        }
    }
    for topic in other.topics {
        let position = merged
            .topics
            .binary_search_by(|own| own.mirror.topic.cmp(&topic.mirror.topic));
        let own = position.ok().map(|position| &mut merged.topics[position]);
        if let Some(own) = own.filter(|own| own.mirror.topic_id == topic.mirror.topic_id) {
            let count = own.partition_count as i32;
            own.partitions
                .extend(topic.partitions.into_iter().filter(|p| p.index < count));
            // A replaced leader may respond too.
            own.partitions.sort_by_key(|p| (p.index, -p.leader_epoch));
            own.partitions.dedup_by_key(|p| p.index);
        }
    }
    for warning in other.warnings {
        if !merged.warnings.contains(&warning) {
            merged.warnings.push(warning);
        }
    }
}

pub fn names(mirrors: &[&Mirror]) -> Vec<String> {
    mirrors.iter().map(|mirror| mirror.topic.clone()).collect()
}

pub fn stats(context: &Context) -> Vec<LinkStats> {
    let view = context.host.view();
    let of_topic = |topic: TopicStatus| {
        let partitions = || topic.partitions.iter();
        let has_lag = topic.mirror.has_lag() && !topic.mirror.is_source_deleted;
        (has_lag && !topic.partitions.is_empty()).then(|| MirrorStats {
            name: topic.mirror.topic.clone(),
            lag_offsets: partitions()
                .filter_map(|p| p.lag)
                .sum::<i64>()
                .unsigned_abs(),
            lag_seconds: partitions().map(|p| p.lag_ms / 1000).max().unwrap_or(0),
            skipped_offsets: partitions().map(|p| p.skipped_offsets.unsigned_abs()).sum(),
        })
    };
    let mut all = Vec::new();
    for link in &view.links {
        let mirrors = mirrors_of(&view, link);
        let is_watched = context.host.is_controller()
            && mirrors.iter().any(|m| m.state() == MirrorState::Writable);
        let (copied_bytes, conflicts) =
            context.report(&link.name, |r| (r.copied_bytes, r.conflicting_topics));
        let found = coverage::observed(context, link);
        let copies_state = link.is_standby() && context.host.is_controller();
        let has_state = copies_state && found.state_synced_ms > 0;
        all.push(LinkStats {
            deleted_topics: mirrors.iter().filter(|m| m.is_source_deleted).count() as u64,
            missing: if is_following(&view, link) {
                found.missing.len() as u64 + u64::from(copies_state && !has_state)
            } else {
                0
            },
            state_lag_seconds: match has_state {
                true => (now_ms() - found.state_synced_ms).max(0) as u64 / 1000,
                false => 0,
            },
            name: link.name.clone(),
            is_paused: link.is_paused,
            copied_bytes,
            stopped_topics: mirrors
                .iter()
                .filter(|m| m.failure() != Failure::None)
                .count() as u64,
            conflicting_topics: if is_watched { conflicts } else { 0 },
            topics: local(context, &link.name, &[])
                .topics
                .into_iter()
                .filter_map(of_topic)
                .collect(),
        });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reported lag of a topic whose partitions had these lags.
    fn lag_of(is_paused: bool, lags: [i64; 2]) -> Option<i64> {
        let partition = |lag| PartitionStatus {
            lag: Some(lag),
            ..PartitionStatus::default()
        };
        let mut response = LinkResponse {
            links: vec![Link {
                is_paused,
                ..Link::default()
            }],
            topics: vec![TopicStatus {
                partition_count: 2,
                partitions: lags.map(partition).to_vec(),
                ..TopicStatus::default()
            }],
            ..LinkResponse::default()
        };
        forget_outdated_zero_lags(&mut response);
        response.topics[0].lag()
    }

    #[test]
    fn a_paused_link_reports_its_last_lag_unless_that_is_zero() {
        assert_eq!(lag_of(true, [1490, 0]), Some(1490));
        assert_eq!(lag_of(true, [0, 0]), None);
        assert_eq!(lag_of(false, [0, 0]), Some(0));
    }
}
