//! Fetch (versions 4 to 18): long poll, size limits, leader epochs, follower fetch by rack.
//! Sessions are in [`super::fetch_session`].

use super::fetch_encode::{FetchAnswer, PartitionAnswer, encode};
use super::fetch_session::{Asked, FIRST_WITH_IDS};
use super::read_rights;
use crate::metadata::BrokerMeta;
use crate::partitions::find::find_topic;
use crate::partitions::read::{Read, ReadError, Terms, Wanted, read};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::topics::view::View;
use crate::protocols::kafka::wire::layout::{
    INT8, INT32, INT32S, INT64, Layout, STRING, Shape, UUID, nested, shape, structs,
};
use crate::protocols::kafka::wire::reply::{Answer, Head, Reply};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tidelog_replication::BrokerId;

/// The longest that a fetch waits, regardless of the request.
const WAIT_MAX_MS: i32 = 60_000;
/// The most record bytes in one response, regardless of the request, like Kafka's
/// `fetch.max.bytes`. A single batch may be larger.
const RESPONSE_MAX_BYTES: i32 = 55 << 20;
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

pub fn start(context: RequestContext, head: Head, request: FetchRequest) -> Answer {
    Box::pin(answer(context, head, request))
}

async fn answer(
    context: RequestContext,
    head: Head,
    request: FetchRequest,
) -> anyhow::Result<Option<Reply>> {
    let sessions = &context.fetch_sessions;
    let mut fetch = match sessions.begin(&request, head.version, Instant::now()) {
        Ok(fetch) => fetch,
        Err(error) => {
            let answer = FetchAnswer {
                error_code: error.code(),
                ..FetchAnswer::default()
            };
            return encode(head, answer).map(Some);
        }
    };
    let wait = request.max_wait_ms.clamp(0, WAIT_MAX_MS);
    let bill = context.bill.as_ref();
    let at_once = bill.map_or(usize::MAX, |bill| bill.fetch_bytes_max());
    let terms = Terms {
        wait: Duration::from_millis(u64::from(wait.unsigned_abs())),
        bytes_min: at_once.min(request.min_bytes.max(0) as usize),
        bytes_max: at_once.min(request.max_bytes.clamp(0, RESPONSE_MAX_BYTES) as usize),
        committed: request.isolation_level == READ_COMMITTED,
        rack: match head.version {
            FIRST_WITH_RACK.. => request.rack_id.as_str(),
            _ => "",
        },
        listener: &context.session.listener.name,
    };
    let refused = read_rights::check(&context, head.version, &request, &mut fetch);
    let asked = fetch.asked.clone();
    let each = || asked.iter().enumerate();
    let readable = each().filter(|(place, _)| !refused.contains_key(place));
    // Preallocate, because a filter has no size hint and a session may have thousands of
    // partitions.
    let mut all_wanted = Vec::with_capacity(asked.len());
    all_wanted.extend(readable.map(|(_, a)| wanted(a, head.version)));
    let cluster = &context.broker.cluster;
    let began = Instant::now();
    let (read, waited) = read(cluster, &all_wanted, terms).await;
    let took = began.elapsed().saturating_sub(waited);
    let found = read.iter().filter(|read| !read.records.is_empty());
    let found: u64 = found.map(|read| read.offsets).sum();
    let image = cluster.metadata.load_full();
    let leaders = read
        .iter()
        .filter_map(|r| r.leader)
        .map(|(leader, _)| leader);
    let endpoints = endpoints(View::of(&context, &image), leaders);
    let mut read = read.into_iter();
    let mut told = Vec::with_capacity(asked.len());
    told.extend(
        each().filter_map(|(place, asked)| match refused.get(&place) {
            Some(error) => Some(PartitionAnswer::failed(asked.partition, *error)),
            None => read.next().map(|read| told_of(asked.partition, read)),
        }),
    );
    let bytes = || {
        let records = told.iter().flat_map(|partition| &partition.records);
        records.map(|slice| slice.len()).sum()
    };
    if bill.is_some_and(|bill| !bill.fetch(bytes())) {
        return encode(head, sessions.put_off(fetch)).map(Some);
    }
    if found > 0 {
        let counts = &context.broker.metrics.counts;
        counts.read((found, bytes() as u64), took);
    }
    if let Some(trace) = &context.trace {
        let told = asked.iter().zip(&told);
        for (asked, told) in told.filter(|(_, told)| !told.records.is_empty()) {
            let wanted = wanted(asked, head.version);
            if let Ok(topic) = find_topic(&image, wanted.topic, wanted.topic_id) {
                trace.reads(&topic, told.index, &told.records, waited);
            }
        }
    }
    let mut answer = sessions.finish(fetch, told, Instant::now());
    answer.endpoints = endpoints;
    encode(head, answer).map(Some)
}

fn wanted(asked: &Asked, version: i16) -> Wanted<'_> {
    let last_epoch = asked.last_fetched_epoch;
    Wanted {
        topic: &asked.topic,
        topic_id: (version >= FIRST_WITH_IDS).then_some(asked.topic_id),
        partition: asked.partition,
        epoch: asked.current_leader_epoch,
        offset: asked.fetch_offset,
        last_epoch: (version >= FIRST_WITH_LAST_EPOCH && last_epoch >= 0).then_some(last_epoch),
        bytes_max: asked.max_bytes.max(0) as usize,
    }
}

fn told_of(index: i32, read: Read) -> PartitionAnswer {
    let mut answer = PartitionAnswer {
        index,
        error_code: read.error.map_or(0, |e| ResponseError::from(e).code()),
        diverging: read.diverging,
        current_leader: read.leader.map(|(leader, epoch)| (leader.0, epoch)),
        aborted: read.aborted,
        records: read.records,
        ..PartitionAnswer::default()
    };
    if let Some(ends) = read.ends {
        answer.high_watermark = ends.high_watermark;
        answer.last_stable_offset = ends.last_stable;
        answer.log_start_offset = ends.log_start;
    }
    if let Some(replica) = read.better {
        answer.preferred_read_replica = replica.0;
    }
    answer
}

/// The addresses, on the client's listener, of the leaders that the response redirects to.
pub fn endpoints(view: View<'_>, leaders: impl Iterator<Item = BrokerId>) -> Vec<BrokerMeta> {
    let leaders: BTreeSet<BrokerId> = leaders.collect();
    let known = leaders.iter().filter_map(|id| view.broker(*id));
    let reached = known.map(|(broker, host, port)| BrokerMeta {
        host: host.to_owned(),
        port,
        ..broker.clone()
    });
    reached.collect()
}

impl From<ReadError> for ResponseError {
    fn from(error: ReadError) -> ResponseError {
        match error {
            ReadError::Partition(error) => error.into(),
            ReadError::OutOfRange => ResponseError::OffsetOutOfRange,
            ReadError::NotYet => ResponseError::OffsetNotAvailable,
            ReadError::Storage => ResponseError::KafkaStorageError,
        }
    }
}
