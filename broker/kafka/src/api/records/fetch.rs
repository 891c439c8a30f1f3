//! Fetch (versions 4 to 18): long poll, size limits, leader epochs, follower fetch by rack.
//! Sessions are in [`super::fetch_session`].

use super::failures::FailureCounter;
use super::fetch_authorization::{self, Rejections};
use super::fetch_encode::{FetchResult, PartitionResult, encode};
use super::fetch_quotas::TopicQuotas;
use super::fetch_session::{FIRST_WITH_IDS, RequestedPartition};
use crate::api::context::RequestContext;
use crate::api::shedding::limit_poll;
use crate::api::topics::view::ClusterView;
use crate::wire::layout::{
    INT8, INT32, INT32S, INT64, Layout, STRING, Shape, UUID, nested, shape, structs,
};
use crate::wire::response::{EncodedResponse, Head, ResponseFuture};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tidelog_broker_api::CONSOLE_CLIENT_ID;
use tidelog_broker_cluster::partitions::find::find_topic;
use tidelog_broker_cluster::partitions::read::{
    FetchParams, PartitionRead, PartitionRequest, read,
};
use tidelog_broker_cluster::remote::ReaderKind;
use tidelog_broker_metadata::metadata::{BrokerMeta, MetadataImage};
use tidelog_broker_services::metrics::traffic::{Amount, Direction};
use tidelog_replication::BrokerId;

/// The longest that a fetch waits, regardless of the request.
const WAIT_MAX_MS: i32 = 60_000;

const READ_COMMITTED: i8 = 1;
/// First version whose clients can be redirected to a preferred replica.
const FIRST_WITH_RACK: i16 = 11;
/// First version with the client's last fetched epoch.
const FIRST_WITH_LAST_EPOCH: i16 = 12;

impl Layout for FetchRequest {
    const LAYOUT: Shape = shape(
        12,
        &[
            INT32.until(14),
            INT32,
            INT32,
            INT32,
            INT8,
            INT32.since(7),
            INT32.since(7),
            structs(&[
                STRING.until(12),
                UUID.since(13),
                structs(&[
                    INT32,
                    INT32.since(9),
                    INT64,
                    INT32.since(12),
                    INT64.since(5),
                    INT32,
                    UUID.since(17).tagged(0),
                    INT64.since(18).tagged(1),
                ]),
            ]),
            structs(&[STRING.until(12), UUID.since(13), INT32S]).since(7),
            STRING.since(11),
            STRING.tagged(0),
            nested(&[INT32, INT64]).since(15).tagged(1),
        ],
    );
}

pub fn start(context: RequestContext, head: Head, request: FetchRequest) -> ResponseFuture {
    Box::pin(serve(context, head, request))
}

async fn serve(
    context: RequestContext,
    head: Head,
    request: FetchRequest,
) -> anyhow::Result<Option<EncodedResponse>> {
    let sessions = &context.fetch_sessions;
    let mut fetch = match sessions.begin(&request, head.version, Instant::now()) {
        Ok(fetch) => fetch,
        Err(error) => {
            let response = FetchResult {
                error_code: error.code(),
                ..FetchResult::default()
            };
            return encode(head, response).map(Some);
        }
    };
    let wait = request.max_wait_ms.clamp(0, WAIT_MAX_MS);
    let wait = Duration::from_millis(u64::from(wait.unsigned_abs()));
    let usage = context.usage.as_ref();
    let rejected = fetch_authorization::check(&context, head.version, &request, &mut fetch);
    let requested = fetch.requested.clone();
    let each = || requested.iter().enumerate();
    let readable = || each().filter(|(position, _)| !rejected.contains_key(position));
    let by_topic = TopicQuotas::of(&context, readable().map(|it| it.1), head.version);
    let quota_bytes = usage.map_or(usize::MAX, |usage| usage.fetch_bytes_max());
    let quota_bytes = quota_bytes.min(by_topic.bytes_max());
    let response_bytes_max = context.broker.cluster.config.fixed.fetch_max_bytes;
    let params = FetchParams {
        wait: limit_poll(&context.broker.cluster, wait),
        bytes_min: quota_bytes.min(request.min_bytes.clamp(0, response_bytes_max) as usize),
        bytes_max: quota_bytes.min(request.max_bytes.clamp(0, response_bytes_max) as usize),
        committed: request.isolation_level == READ_COMMITTED,
        rack: match head.version {
            FIRST_WITH_RACK.. => request.rack_id.as_str(),
            _ => "",
        },
        listener: &context.session.listener.name,
        reader: match context.client_id.as_deref() {
            Some(CONSOLE_CLIENT_ID) => ReaderKind::Scan,
            _ => ReaderKind::Consumer,
        },
        // A trace parses the batches.
        needs_whole_batches: context.trace.is_some(),
        // Links, which copy empty batches too, use later versions.
        needs_records: head.version < FIRST_WITH_LAST_EPOCH,
    };
    // Preallocate, because a filter has no size hint and a session may have thousands of
    // partitions.
    let mut partition_requests = Vec::with_capacity(requested.len());
    partition_requests.extend(readable().map(|(_, a)| partition_request(a, head.version)));
    let cluster = &context.broker.cluster;
    let began = Instant::now();
    let (read, waited) = read(cluster, &partition_requests, params).await;
    let elapsed = began.elapsed().saturating_sub(waited);
    let found = read.iter().filter(|read| !read.records.is_empty());
    let found: u64 = found.map(|read| read.offsets).sum();
    (context.connection).update_demand(|demand| demand.is_reading = found > 0);
    let recent_bytes: usize = read.iter().map(|read| read.recent_bytes).sum();
    let image = cluster.metadata.load_full();
    fetch_authorization::record_reads(&context, &image, head.version, readable().map(|it| it.1));
    let leaders = read
        .iter()
        .filter_map(|r| r.leader)
        .map(|(leader, _)| leader);
    let endpoints = endpoints(ClusterView::of(&context, &image), leaders);
    let bytes: usize = read.iter().map(bytes_of).sum();
    let sizes = || read.iter().map(bytes_of);
    if !by_topic.allow(sizes()) || usage.is_some_and(|usage| !usage.try_record_fetch(bytes)) {
        return encode(head, sessions.throttled_response(fetch)).map(Some);
    }
    by_topic.record(sizes());
    let outcomes = (&read[..], &rejected);
    count_traffic(&context, (&image, head.version), &requested, outcomes);
    let mut read = read.into_iter();
    let mut responses = Vec::with_capacity(requested.len());
    responses.extend(each().filter_map(|(position, requested)| {
        match rejected.get(&position) {
            Some(error) => Some(PartitionResult::failed(requested.partition, *error)),
            None => read
                .next()
                .map(|read| partition_response(requested.partition, read)),
        }
    }));
    if found > 0 {
        let counts = &context.broker.metrics.counters;
        counts.record_read((found, bytes as u64), elapsed);
        counts.record_recent_read(recent_bytes as u64);
        if cluster.config.is_other_rack(&request.rack_id) {
            counts.record_cross_rack_read(bytes as u64);
        }
    }
    if let Some(trace) = &context.trace {
        let responses = requested.iter().zip(&responses);
        for (requested, responses) in
            responses.filter(|(_, responses)| !responses.records.is_empty())
        {
            let target = partition_request(requested, head.version);
            if let Ok(topic) = find_topic(&image, target.topic, target.topic_id) {
                let records = responses
                    .records
                    .iter()
                    .filter_map(|part| part.to_bytes().ok());
                let records = Vec::from_iter(records.map(Into::into));
                trace.record_read(&topic, responses.index, &records, waited);
            }
        }
    }
    fetch.owner = context.session.account.owner();
    let mut response = sessions.finish(fetch, responses, Instant::now());
    response.endpoints = endpoints;
    encode(head, response).map(Some)
}

fn bytes_of(read: &PartitionRead) -> usize {
    read.records.iter().map(|slice| slice.len()).sum()
}

/// Counts the records and the errors of a response. `read` lacks the rejected partitions.
fn count_traffic(
    context: &RequestContext,
    (image, version): (&MetadataImage, i16),
    requested: &[RequestedPartition],
    (read, rejected): (&[PartitionRead], &Rejections),
) {
    let (traffic, user) = (&context.broker.metrics.traffic, &context.session.principal);
    let (mut read, mut failures) = (read.iter(), FailureCounter::new(context, Direction::Out));
    for (position, requested) in requested.iter().enumerate() {
        let topic = || {
            let topic = match version {
                FIRST_WITH_IDS.. => image.topic_by_id(requested.topic_id),
                _ => image.topic(&requested.topic),
            };
            topic.map(|topic| topic.id)
        };
        if let Some(error) = rejected.get(&position) {
            failures.count(topic(), *error);
        } else if let Some(read) = read.next() {
            if let Some(error) = read.error {
                failures.count(topic(), error.into());
            } else if !read.records.is_empty()
                && let Some(topic) = topic()
            {
                let amount = Amount::new(read.offsets as usize, bytes_of(read));
                traffic.record_read(topic, user.name(), amount);
            }
        }
    }
}

fn partition_request(requested: &RequestedPartition, version: i16) -> PartitionRequest<'_> {
    let last_epoch = requested.last_fetched_epoch;
    PartitionRequest {
        topic: &requested.topic,
        topic_id: (version >= FIRST_WITH_IDS).then_some(requested.topic_id),
        partition: requested.partition,
        epoch: requested.current_leader_epoch,
        offset: requested.fetch_offset,
        last_epoch: (version >= FIRST_WITH_LAST_EPOCH && last_epoch >= 0).then_some(last_epoch),
        bytes_max: requested.max_bytes.max(0) as usize,
    }
}

fn partition_response(index: i32, read: PartitionRead) -> PartitionResult {
    let mut response = PartitionResult {
        index,
        error_code: read.error.map_or(0, |e| ResponseError::from(e).code()),
        diverging: read.diverging,
        current_leader: read.leader.map(|(leader, epoch)| (leader.0, epoch)),
        aborted: read.aborted,
        records: read.records,
        ..PartitionResult::default()
    };
    if let Some(ends) = read.ends {
        response.high_watermark = ends.high_watermark;
        response.last_stable_offset = ends.last_stable;
        response.log_start_offset = ends.log_start;
    }
    if let Some(replica) = read.preferred_replica {
        response.preferred_read_replica = replica.0;
    }
    response
}

/// The addresses, on the client's listener, of the leaders that the response redirects to.
pub fn endpoints(
    view: ClusterView<'_>,
    leaders: impl Iterator<Item = BrokerId>,
) -> Vec<BrokerMeta> {
    let leaders: BTreeSet<BrokerId> = leaders.collect();
    let known = leaders.iter().filter_map(|id| view.broker(*id));
    let reachable = known.map(|(broker, host, port)| BrokerMeta {
        host: host.to_owned(),
        port,
        ..broker.clone()
    });
    reachable.collect()
}
