use super::*;
use crate::ErrorCode;
use crate::mock::{self, CALL_TIMEOUT, MockRequest};
use crate::waits::tests::RecordingHook;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use parking_lot::Mutex;
use std::time::Duration;
use tidelog_proto_kafka::share_acknowledge::{self, ShareAcknowledgeTopicResponse};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use tidelog_proto_kafka::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use tokio::sync::Notify;
use tokio::time::timeout;
use uuid::Uuid;

/// Long enough for any test here, even on a busy machine.
const LIMIT: Duration = Duration::from_secs(20);
const TOPIC: Uuid = Uuid::from_u128(7);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Free,
    Locked,
    Done,
    Rejected,
}

/// A mock share group with one member and one partition.
#[derive(Debug)]
struct MockShareGroup {
    /// Each record's state and delivery count.
    records: Vec<(State, i16)>,
    leader: i32,
    epoch: i32,
    lock: Duration,
    renewals: usize,
    /// The offsets that were released explicitly.
    released: Vec<i64>,
    /// The error to return for the next request.
    next_error: Option<ErrorCode>,
    /// The partition's error code in a fetch.
    partition_error: i16,
    /// Whether the first delivery of each record has a wrong checksum.
    is_corrupt: bool,
    has_left: bool,
}

impl MockShareGroup {
    fn new(records: usize) -> MockShareGroup {
        MockShareGroup {
            records: vec![(State::Free, 0); records],
            leader: 1,
            epoch: 0,
            lock: Duration::from_secs(30),
            renewals: 0,
            released: Vec::new(),
            next_error: None,
            partition_error: 0,
            is_corrupt: false,
            has_left: false,
        }
    }

    fn count(&self, state: State) -> usize {
        self.records.iter().filter(|(s, _)| *s == state).count()
    }

    fn respond(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        incoming
            .with(|_: MetadataRequest| mock::cluster("t", &[Some(self.leader)]))
            .or_else(|| {
                incoming.with(|request: FindCoordinatorRequest| {
                    let key = request.coordinator_keys[0].clone();
                    let found = Coordinator::default()
                        .with_key(key)
                        .with_node_id(BrokerId(0));
                    FindCoordinatorResponse::default().with_coordinators(vec![found])
                })
            })
            .or_else(|| incoming.with(|request| self.beat(&request)))
            .or_else(|| incoming.with(|request| self.fetch(&request)))
            .or_else(|| incoming.with(|request| self.acknowledge(&request)))
    }

    fn beat(&mut self, request: &ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        self.has_left = request.member_epoch < 0;
        let topic = TopicPartitions::default()
            .with_topic_id(TOPIC)
            .with_partitions(vec![0]);
        ShareGroupHeartbeatResponse::default()
            .with_member_epoch(1)
            .with_heartbeat_interval_ms(50)
            .with_assignment(Some(
                Assignment::default().with_topic_partitions(vec![topic]),
            ))
    }

    /// Validates a request's session epoch and injects the configured error, if any.
    fn open(&mut self, epoch: i32) -> i16 {
        if epoch <= 0 || self.next_error.is_some() {
            let locked = self.records.iter_mut().filter(|(s, _)| *s == State::Locked);
            locked.for_each(|(state, _)| *state = State::Free);
            self.epoch = 0;
        }
        if let Some(code) = self.next_error.take() {
            return code.0;
        }
        if epoch > 0 && epoch != self.epoch {
            return ErrorCode::INVALID_SHARE_SESSION_EPOCH.0;
        }
        self.epoch = epoch.max(0) + 1;
        0
    }

    fn take(&mut self, batches: &[AcknowledgementBatch]) -> i16 {
        for batch in batches {
            for offset in batch.first_offset..=batch.last_offset {
                let (state, _) = &mut self.records[offset as usize];
                if *state != State::Locked {
                    return ErrorCode::INVALID_RECORD_STATE.0;
                }
                *state = match batch.acknowledge_types[..] {
                    [1] => State::Done,
                    [2] => {
                        self.released.push(offset);
                        State::Free
                    }
                    [3] => State::Rejected,
                    [4] => {
                        self.renewals += 1;
                        State::Locked
                    }
                    ref other => panic!("{other:?}"),
                };
            }
        }
        0
    }

    fn fetch(&mut self, request: &ShareFetchRequest) -> ShareFetchResponse {
        let acquisition_lock_timeout_ms = self.lock.as_millis() as i32;
        let error_code = self.open(request.share_session_epoch);
        if error_code != 0 {
            return ShareFetchResponse {
                error_code,
                ..ShareFetchResponse::default()
            };
        }
        let incoming = request.topics.iter().flat_map(|topic| &topic.partitions);
        let acks: Vec<_> = incoming
            .flat_map(|p| p.acknowledgement_batches.clone())
            .collect();
        let acknowledge_error_code = self.take(&acks);
        let free = self.records.iter_mut().zip(0u8..);
        let free = free.filter(|((state, _), _)| *state == State::Free);
        let (mut bytes, mut acquired_records) = (Vec::new(), Vec::new());
        for ((state, deliveries), offset) in free.take(request.max_records as usize) {
            *state = State::Locked;
            *deliveries += 1;
            let mut batch = mock::batch("v").to_vec();
            batch[7] = offset;
            batch[17] ^= u8::from(self.is_corrupt && *deliveries == 1);
            bytes.extend(batch);
            acquired_records.push(AcquiredRecords {
                first_offset: i64::from(offset),
                last_offset: i64::from(offset),
                delivery_count: *deliveries,
            });
        }
        ShareFetchResponse {
            acquisition_lock_timeout_ms,
            responses: vec![ShareFetchableTopicResponse {
                topic_id: TOPIC,
                partitions: vec![PartitionData {
                    error_code: self.partition_error,
                    acknowledge_error_code,
                    records: Some(Bytes::from(bytes)),
                    acquired_records,
                    ..PartitionData::default()
                }],
            }],
            ..ShareFetchResponse::default()
        }
    }

    fn acknowledge(&mut self, request: &ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
        let acquisition_lock_timeout_ms = self.lock.as_millis() as i32;
        let mut acks = request.topics.iter().flat_map(|topic| &topic.partitions);
        let acks = acks.next().map(|p| p.acknowledgement_batches.clone());
        let closes = request.share_session_epoch < 0;
        let taken = acks.map(|acks| self.take(&acks));
        let error_code = self.open(request.share_session_epoch);
        if closes {
            self.epoch = 0;
        }
        ShareAcknowledgeResponse {
            error_code,
            acquisition_lock_timeout_ms,
            responses: vec![ShareAcknowledgeTopicResponse {
                topic_id: TOPIC,
                partitions: vec![share_acknowledge::PartitionData {
                    error_code: taken.unwrap_or(0),
                    ..share_acknowledge::PartitionData::default()
                }],
            }],
            ..ShareAcknowledgeResponse::default()
        }
    }
}

type Errors = Arc<Mutex<Vec<Error>>>;

async fn consumer_named(
    name: &str,
    queue: MockShareGroup,
) -> (ShareConsumer, Arc<Mutex<MockShareGroup>>, Errors) {
    let queue = Arc::new(Mutex::new(queue));
    let (shared, errors) = (queue.clone(), Errors::default());
    let client = mock::client(move |incoming| shared.lock().respond(incoming)).with_client_id(name);
    let reported = errors.clone();
    let config = ShareConfig::new("g")
        .with_wait_max(Duration::from_millis(10))
        .with_error_hook(move |error| reported.lock().push(error.clone()));
    let consumer = ShareConsumer::new(client, config, ["t"]).await.unwrap();
    (consumer, queue, errors)
}

async fn consumer(queue: MockShareGroup) -> (ShareConsumer, Arc<Mutex<MockShareGroup>>, Errors) {
    consumer_named("new", queue).await
}

async fn next(consumer: &ShareConsumer) -> Job {
    let next = timeout(LIMIT, consumer.next()).await;
    next.expect("a job in time").unwrap()
}

#[tokio::test(start_paused = true)]
async fn closing_releases_only_the_jobs_that_the_application_took() {
    let (consumer, queue, _) = consumer(MockShareGroup::new(200)).await;
    // A fast consumer prefetches.
    for _ in 0..40 {
        drop(next(&consumer).await.ack());
    }
    let taken = next(&consumer).await;
    consumer.close().await;
    let queue = queue.lock();
    assert_eq!(queue.released, [taken.offset]);
    let prefetched = &queue.records[taken.offset as usize + 1];
    assert_eq!(*prefetched, (State::Free, 1));
}

/// The paused clock advances only while every task sleeps.
#[tokio::test(start_paused = true)]
async fn closing_sleeps_while_a_leader_is_slower_than_the_heartbeats() {
    let queue = Mutex::new(MockShareGroup::new(1));
    let client = mock::client(move |incoming| {
        match incoming.with(|_: ShareAcknowledgeRequest| ShareAcknowledgeResponse::default()) {
            Some(_) => Some(mock::never()),
            None => queue.lock().respond(incoming),
        }
    });
    let consumer = ShareConsumer::new(client, ShareConfig::new("g"), ["t"])
        .await
        .unwrap();
    let _job = next(&consumer).await;
    let began = tokio::time::Instant::now();
    consumer.close().await;
    assert!(began.elapsed() >= CALL_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn every_acknowledgement_type_reaches_the_broker() {
    let (consumer, queue, errors) = consumer(MockShareGroup::new(4)).await;
    let job = next(&consumer).await;
    assert_eq!((job.offset, job.deliveries()), (0, 1));
    assert!(job.time_left() > Duration::from_secs(20));
    job.extend().await.unwrap();
    assert_eq!(queue.lock().renewals, 1);
    job.ack().await.unwrap();
    next(&consumer).await.reject().await.unwrap();
    let job = next(&consumer).await;
    let again = job.offset;
    job.retry().await.unwrap();
    loop {
        let job = next(&consumer).await;
        if job.offset == again {
            assert_eq!(job.deliveries(), 2);
            job.ack().await.unwrap();
            break;
        }
        // Dropping the job without an acknowledgement releases it.
    }
    next(&consumer).await.ack().await.unwrap();
    consumer.close().await;
    {
        let queue = queue.lock();
        let done = (queue.count(State::Done), queue.count(State::Rejected));
        assert_eq!(done, (3, 1));
        assert!(queue.has_left && queue.epoch == 0, "{queue:?}");
    }
    assert!(errors.lock().is_empty(), "{errors:?}");
    let after = consumer.next().await;
    assert!(matches!(after, Err(Error::Closed)), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn retry_after_holds_the_lock_until_the_delay_ends() {
    let mut queue = MockShareGroup::new(1);
    queue.lock = Duration::from_millis(400);
    let (consumer, queue, _) = consumer(queue).await;
    let pause = Duration::from_secs(1);
    let began = tokio::time::Instant::now();
    next(&consumer).await.retry_after(pause);
    let job = next(&consumer).await;
    assert!(began.elapsed() >= pause && job.deliveries() == 2);
    assert!(queue.lock().renewals > 1, "the lock was renewed meanwhile");
}

#[tokio::test(start_paused = true)]
async fn acquired_jobs_are_lost_and_redelivered_when_the_session_is_evicted() {
    let (consumer, queue, errors) = consumer(MockShareGroup::new(2)).await;
    let (first, second) = (next(&consumer).await, next(&consumer).await);
    queue.lock().next_error = Some(ErrorCode::SHARE_SESSION_NOT_FOUND);
    let error = first.ack().await.unwrap_err();
    assert!(
        matches!(error, Error::LockLost { offset: 0, .. }),
        "{error}"
    );
    assert!(second.time_left().is_zero());
    drop(second.ack());
    assert_eq!(
        errors.lock().len(),
        1,
        "the unawaited failure reaches the hook"
    );
    for _ in 0..2 {
        let job = next(&consumer).await;
        assert_eq!(job.deliveries(), 2);
        job.ack().await.unwrap();
    }
    assert_eq!(queue.lock().count(State::Done), 2);
}

#[tokio::test(start_paused = true)]
async fn only_extend_fails_on_brokers_without_renewals() {
    let (consumer, queue, _) = consumer_named(mock::BEFORE_RENEWALS, MockShareGroup::new(1)).await;
    let job = next(&consumer).await;
    let error = job.extend().await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::Config {
                setting: "extend",
                ..
            }
        ),
        "{error}"
    );
    job.ack().await.unwrap();
    assert_eq!(queue.lock().count(State::Done), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_handles_every_job_whatever_its_handlers_do() {
    const JOBS: usize = 60;
    const AT_ONCE: usize = 8;
    let (consumer, queue, errors) = consumer(MockShareGroup::new(JOBS)).await;
    let running = Arc::new(Mutex::new((0, 0)));
    let worker = Worker::new(consumer, AT_ONCE, move |job: Arc<Job>| {
        let running = running.clone();
        async move {
            {
                let mut running = running.lock();
                running.0 += 1;
                running.1 = running.0.max(running.1);
                assert!(running.0 <= AT_ONCE);
            }
            tokio::task::yield_now().await;
            running.lock().0 -= 1;
            match (job.offset % 5, job.deliveries()) {
                (1, 1) => panic!("simulated handler panic"),
                (2, 1) => Err("simulated handler error"),
                (3, 1) => Ok(Verdict::RetryAfter(Duration::from_millis(1))),
                _ => Ok(Verdict::Done),
            }
        }
    });
    // The last handlers' acknowledgements arrive after the handlers have ended.
    let nearly_done = async {
        while JOBS - queue.lock().count(State::Done) > 2 * AT_ONCE {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(LIMIT, worker.run_until(nearly_done))
        .await
        .unwrap()
        .unwrap();
    let queue = queue.lock();
    assert_eq!(queue.count(State::Locked), 0);
    assert!(queue.count(State::Done) >= JOBS - 2 * AT_ONCE, "{queue:?}");
    assert!(queue.has_left);
    assert!(errors.lock().is_empty(), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_worker_releases_jobs_after_the_grace_period() {
    let mut queue = MockShareGroup::new(3);
    queue.lock = Duration::from_millis(400);
    let (consumer, queue, _) = consumer(queue).await;
    let began = Arc::new(Notify::new());
    let beginning = began.clone();
    let worker = Worker::new(consumer, 3, move |job: Arc<Job>| {
        let began = beginning.clone();
        async move {
            if job.offset == 0 {
                began.notify_one();
                std::future::pending::<()>().await;
            }
        }
    });
    let worker = worker.with_grace(Duration::from_secs(1));
    timeout(LIMIT, worker.run_until(began.notified()))
        .await
        .unwrap()
        .unwrap();
    let queue = queue.lock();
    assert_eq!(queue.records[0].0, State::Free);
    assert!(
        queue.renewals > 1,
        "the lock was renewed while the handler ran"
    );
    assert_eq!(queue.count(State::Locked), 0);
}

/// A non-retriable error stops the worker and is returned to the caller.
#[tokio::test(start_paused = true)]
async fn a_group_authorization_failure_stops_the_worker() {
    for _ in 0..2 {
        let mut queue = MockShareGroup::new(1);
        queue.next_error = Some(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        let (consumer, _, _) = consumer(queue).await;
        let worker = Worker::new(consumer, 1, |_| async {});
        let running = worker.run_until(std::future::pending::<()>());
        let error = timeout(LIMIT, running).await.unwrap().unwrap_err();
        let code = error.code();
        assert_eq!(code, Some(ErrorCode::GROUP_AUTHORIZATION_FAILED), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn unresponsive_brokers_are_reported_after_the_call_timeout() {
    let silent = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let is_silent = silent.clone();
    let queue = Mutex::new(MockShareGroup::new(1));
    let client = mock::client(move |incoming| {
        let is_silent = is_silent.load(std::sync::atomic::Ordering::Relaxed);
        (!is_silent).then(|| queue.lock().respond(incoming))?
    });
    let config = ShareConfig::new("g").with_wait_max(Duration::from_millis(10));
    let consumer = ShareConsumer::new(client, config, ["t"]).await.unwrap();
    let job = next(&consumer).await;
    silent.store(true, std::sync::atomic::Ordering::Relaxed);
    let began = tokio::time::Instant::now();
    let error = timeout(LIMIT, consumer.next()).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    assert!(began.elapsed() >= CALL_TIMEOUT / 2);
    let lost = job.ack().await.unwrap_err();
    assert!(matches!(lost, Error::LockLost { .. }), "{lost}");
    silent.store(false, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(next(&consumer).await.deliveries(), 2);
}

#[test]
fn handler_results_convert_to_verdicts() {
    let verdict = |handled: Result<Verdict, &str>| Verdict::from(handled);
    assert_eq!(verdict(Ok(Verdict::Reject)), Verdict::Reject);
    assert_eq!(verdict(Err("no")), Verdict::Retry);
    assert_eq!(Verdict::from(Ok::<(), &str>(())), Verdict::Done);
}

#[tokio::test(start_paused = true)]
async fn a_storage_error_is_reported_to_the_wait_hook_and_retried() {
    let queue = Arc::new(Mutex::new(MockShareGroup::new(0)));
    queue.lock().partition_error = ErrorCode::KAFKA_STORAGE_ERROR.0;
    let (shared, hook) = (queue.clone(), RecordingHook::after(CALL_TIMEOUT / 10));
    let client = mock::client(move |incoming| shared.lock().respond(incoming));
    let client = client.with_wait_hook(hook.clone());
    let config = ShareConfig::new("g").with_wait_max(Duration::from_millis(10));
    let consumer = ShareConsumer::new(client, config, ["t"]).await.unwrap();
    assert!(timeout(CALL_TIMEOUT / 2, consumer.next()).await.is_err());
    let cause = hook.causes.lock().pop().expect("a reported cause");
    assert!(cause.contains("remote storage"), "{cause}");
    queue.lock().partition_error = 0;
    queue.lock().records.push((State::Free, 0));
    assert_eq!(next(&consumer).await.offset, 0);
}

#[path = "worker_tests.rs"]
mod workers;
