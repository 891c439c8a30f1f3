//! ShareFetch (versions 1 and 2): applies a share group member's acknowledgements and acquires more
//! records for it (KIP-932, KIP-1206, KIP-1222).
//!
//! Both are written as one change if possible: acknowledgements are deferred until the next
//! acquisition, at the latest until the response. `BatchSize` is only a hint and is ignored,
//! because it would bring no benefit here.

use super::share_acks::{Pending, acknowledge};
use super::share_fetch_encode::{ShareAnswer, SharePartition, encode};
use super::share_member::{Leaders, Readable, admit, lock_ms, refused};
use crate::api_error::Refused;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{Layout, Shape};
use crate::protocols::kafka::wire::reply::{Answer, Head, Reply};
use crate::shares::sessions::poll::Terms;
use crate::shares::sessions::{Asker, FIRST_EPOCH, LAST_EPOCH, Place, SessionError, ShareSession};
use crate::shares::{Acquired, Unwritten};
use kafka_protocol::error::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_kafka::ShareFetchRequest;

/// The longest that a fetch waits, regardless of the request.
const WAIT_MAX_MS: i32 = 60_000;
/// The most record bytes in one response, regardless of the request. A single batch may be larger.
const RESPONSE_MAX_BYTES: i32 = 55 << 20;
/// The values of `ShareAcquireMode`.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

impl Layout for ShareFetchRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub fn start(context: RequestContext, head: Head, request: ShareFetchRequest) -> Answer {
    Box::pin(answer(context, head, request))
}

async fn answer(
    context: RequestContext,
    head: Head,
    request: ShareFetchRequest,
) -> anyhow::Result<Option<Reply>> {
    let answer = serve(&context, request).await;
    let answer = answer.unwrap_or_else(|refused| ShareAnswer {
        refused: Some(refused),
        ..ShareAnswer::default()
    });
    encode(head, answer).map(Some)
}

async fn serve(
    context: &RequestContext,
    mut request: ShareFetchRequest,
) -> Result<ShareAnswer, Refused> {
    let ids = (request.group_id.clone(), request.member_id.clone());
    let (group, member) = admit(context, ids.0.as_ref(), ids.1.as_ref())?;
    check(&request)?;
    let asker = Asker {
        group,
        member,
        connection: &context.session,
    };
    let session = session(context, &asker, &request).await?;
    let epoch = request.share_session_epoch;
    let said = take_said(&mut request);
    let (pending, unwritten) = acknowledge(context, &session, said, request.is_renew_ack).await;
    let mut told = BTreeMap::new();
    if epoch != LAST_EPOCH && !request.is_renew_ack {
        fetch(context, &session, &request, &unwritten, &mut told).await;
        if session.is_over() {
            return Err(SessionError::NotFound.into());
        }
        if epoch == FIRST_EPOCH {
            // As in Kafka, the first response lists all partitions, so that the client sees that
            // they are served.
            for place in session.places() {
                put(&mut told, place);
            }
        }
    }
    unwritten.iter().for_each(Unwritten::write);
    let answer = tell(context, told, pending).await;
    if epoch == LAST_EPOCH {
        context.broker.shares.close_session(&session).await;
    }
    Ok(ShareAnswer {
        lock_ms: lock_ms(context, group),
        ..answer
    })
}

/// Validates the request on its own, without any state.
fn check(request: &ShareFetchRequest) -> Result<(), Refused> {
    let invalid = |why: &str| Err(Refused::new(ResponseError::InvalidRequest, why));
    let wants = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    if request.is_renew_ack && wants != [0; 4] {
        return invalid(
            "MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 if IsRenewAck is set.",
        );
    }
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return invalid("Unknown ShareAcquireMode.");
    }
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let says = partitions.any(|partition| !partition.acknowledgement_batches.is_empty());
    if request.share_session_epoch == FIRST_EPOCH && says {
        return invalid("The first request of a session must not contain acknowledgements.");
    }
    Ok(())
}

async fn session(
    context: &RequestContext,
    asker: &Asker<'_>,
    request: &ShareFetchRequest,
) -> Result<Arc<ShareSession>, Refused> {
    let shares = &context.broker.shares;
    let topics = request.topics.iter();
    let places = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.topic_id, partition.partition_index))
    });
    let places = places.collect();
    if request.share_session_epoch != FIRST_EPOCH {
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten = forgotten.flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| (topic.topic_id, *index))
        });
        let forgotten: Vec<Place> = forgotten.collect();
        let epoch = request.share_session_epoch;
        return Ok(shares.sessions.next(asker, epoch, places, &forgotten)?);
    }
    let max = context
        .broker
        .cluster
        .config
        .fixed
        .group_share_max_share_sessions;
    match shares.sessions.open(asker, places, max) {
        Ok(session) => {
            shares.begin_session(&session).await;
            Ok(session)
        }
        Err(error) => {
            // Delay the error, because the client retries immediately.
            tokio::time::sleep(wait(request)).await;
            Err(error.into())
        }
    }
}

fn wait(request: &ShareFetchRequest) -> Duration {
    let wait_ms = request.max_wait_ms.clamp(0, WAIT_MAX_MS);
    Duration::from_millis(u64::from(wait_ms.unsigned_abs()))
}

/// Takes the acknowledgements out of the request.
fn take_said(
    request: &mut ShareFetchRequest,
) -> Vec<(
    Place,
    Vec<tidelog_proto_kafka::share_fetch::AcknowledgementBatch>,
)> {
    let topics = request.topics.iter_mut();
    let said = topics.flat_map(|topic| {
        let id = topic.topic_id;
        topic.partitions.iter_mut().map(move |partition| {
            let batches = std::mem::take(&mut partition.acknowledgement_batches);
            ((id, partition.partition_index), batches)
        })
    });
    said.filter(|(_, batches)| !batches.is_empty()).collect()
}

/// The result for each partition.
type Told = BTreeMap<Place, SharePartition>;

/// Acquires records from the session's partitions that the client may read.
async fn fetch(
    context: &RequestContext,
    session: &ShareSession,
    request: &ShareFetchRequest,
    unwritten: &[Unwritten],
    told: &mut Told,
) {
    let image = context.broker.cluster.metadata.load_full();
    let mut readable = Readable::new(context, &image);
    let mut places = session.places();
    if places.is_empty() || request.max_records <= 0 || request.max_bytes <= 0 {
        return;
    }
    places.retain(|place| match readable.check(place.0) {
        Ok(()) => true,
        Err(refused) => {
            put(told, *place).refused = Some(refused);
            false
        }
    });
    let bill = context.bill.as_deref();
    let at_once = bill.map_or(usize::MAX, |bill| bill.fetch_bytes_max());
    let terms = Terms {
        wait: wait(request),
        bytes_min: at_once.min(request.min_bytes.max(0) as usize),
        bytes_max: at_once.clamp(1, request.max_bytes.min(RESPONSE_MAX_BYTES) as usize),
        records_max: request.max_records as usize,
        strictly: request.share_acquire_mode == RECORD_LIMIT,
        bill,
        unwritten,
        refused: told.keys().copied().collect(),
    };
    let (handed, waited) = context.broker.shares.poll(session, &places, &terms).await;
    let mut gave = BTreeSet::new();
    let mut bytes = 0;
    for (place, acquired) in handed {
        let partition = put(told, place);
        match acquired {
            Ok(acquired) => {
                bytes += acquired.bytes();
                if let (Some(trace), Some(topic)) = (&context.trace, image.topic_by_id(place.0)) {
                    let only = acquired.ranges.iter().map(|r| (r.first, r.last));
                    let (of, only) = ((&**topic, place.1), only.collect::<Vec<_>>());
                    trace.reads_only(of, &acquired.records, Some(&only), waited);
                }
                gave.insert(place);
                partition.acquired = acquired;
            }
            Err(error) => partition.refused = Some(refused(&error)),
        }
    }
    session.had_their_turn(&gave);
    if let Some(bill) = bill {
        bill.fetched(bytes);
    }
}

fn put(told: &mut Told, place: Place) -> &mut SharePartition {
    told.entry(place).or_insert_with(|| SharePartition {
        index: place.1,
        acquired: Acquired::default(),
        ..SharePartition::default()
    })
}

/// Waits for the outcomes of the acknowledgements and builds the response.
async fn tell(context: &RequestContext, mut told: Told, pending: Vec<Pending>) -> ShareAnswer {
    for (place, outcome) in pending {
        put(&mut told, place).unacknowledged = outcome.await.err();
    }
    let image = context.broker.cluster.metadata.load_full();
    let mut leaders = Leaders::new(context, &image);
    let mut answer = ShareAnswer::default();
    for (place, mut partition) in told {
        let errors = [&partition.refused, &partition.unacknowledged];
        let codes = errors.map(|error| error.as_ref().map_or(0, |error| error.error.code()));
        let mut instead = codes
            .into_iter()
            .filter_map(|code| leaders.instead(place, code));
        partition.leader = instead.next();
        match answer.topics.last_mut() {
            Some((topic, partitions)) if *topic == place.0 => partitions.push(partition),
            _ => answer.topics.push((place.0, vec![partition])),
        }
    }
    answer.endpoints = leaders.endpoints();
    answer
}
