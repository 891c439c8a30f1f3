//! Members that wait for records.

use super::*;
use crate::shares::acquired::{MemberLock, SessionHandle};
use tokio::time::Instant;

fn deadline() -> Instant {
    Instant::now() + LIMIT
}

/// Joins the wait queue, as a long poll does.
fn wait(
    queue: &Arc<SharePartition>,
    member: &str,
    member_lock: &Arc<MemberLock>,
) -> WaitRegistration {
    let waiting = WaitingMember {
        member: member.into(),
        session: SessionHandle {
            member_lock: member_lock.clone(),
            session: 1,
        },
        limits: FETCH_LIMITS,
        deferred_acks: Vec::new(),
    };
    WaitRegistration::join([queue].into_iter(), waiting, false)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_records_wake_one_member_at_a_time() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let waiter = || wait(&queue, "dora", &Arc::default());
    let (first, second, third) = (waiter(), waiter(), waiter());
    let assert_woken = async |member: &WaitRegistration| {
        let woken = tokio::time::timeout(LIMIT / 2, member.wait(deadline())).await;
        assert!(woken.expect("woken").is_none());
    };
    fixture.produce(2).await;
    assert_woken(&first).await;
    assert!(second.wait(deadline()).now_or_never().is_none());
    // The first member leaves without acquiring anything.
    drop(first);
    assert_woken(&second).await;
    // This acquisition leaves a record behind.
    let one = FetchLimits {
        records: 1,
        is_strict: true,
        ..FETCH_LIMITS
    };
    let taken = queue.acquire(&Arc::from("ben"), one).await;
    assert_eq!(taken.expect("an acquisition").count(), 1);
    assert_woken(&third).await;
    assert_eq!(acquire(&queue, "cleo").await, [(1, 1, 1)]);
    let fourth = waiter();
    second.leave();
    third.leave();
    assert!(fourth.wait(deadline()).now_or_never().is_none());
    let released = queue.release("cleo");
    assert_woken(&fourth).await;
    assert_eq!(released.await, Ok(()));
    fixture.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timed_out_waiter_wakes_no_other_member() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let waiter = || wait(&queue, "dora", &Arc::default());
    let (first, second, third) = (waiter(), waiter(), waiter());
    assert!(first.wait(Instant::now()).await.is_none());
    fixture.produce(1).await;
    assert!(second.wait(deadline()).await.is_none());
    drop(first);
    assert!(third.wait(deadline()).now_or_never().is_none());
    fixture.running.stop().await;
}

/// Otherwise the share partition would stay in memory for as long as producers write.
#[tokio::test(flavor = "multi_thread")]
async fn producing_does_not_count_as_use() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let _member_lock = member_lock(&queue).await;
    let used = queue.last_used_ms();
    // The clock has millisecond resolution, so a use within the same millisecond would not show.
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert_eq!(produce(&fixture).await, 0);
    assert_eq!(queue.last_used_ms(), used);
    assert_eq!(acquire(&queue, "ann").await, [(0, 0, 1)]);
    assert!(queue.last_used_ms() > used);
    fixture.running.stop().await;
}

/// Like `wait`, but blocked after a first check that found nothing.
fn wait_blocked(
    queue: &Arc<SharePartition>,
    member: &str,
    member_lock: &Arc<MemberLock>,
) -> WaitRegistration {
    let registration = wait(queue, member, member_lock);
    assert!(registration.wait(deadline()).now_or_never().is_none());
    registration
}

/// The lock of a member that has fetched from the partition before.
async fn member_lock(queue: &SharePartition) -> Arc<MemberLock> {
    let member_lock = Arc::<MemberLock>::default();
    let source = queue.source();
    let key = (source.topic, source.partition);
    assert!(member_lock.lock().await.track(key));
    member_lock
}

fn job() -> (BatchHeader, bytes::Bytes) {
    let mut batch = BatchBuilder::new(0, 0, 1000, None);
    batch.push(b"", Some(b"job"));
    let batch = batch.finish();
    (BatchHeader::parse(&batch).expect("a batch"), batch)
}

async fn produce(fixture: &Fixture) -> i64 {
    let (header, batch) = job();
    let partition = fixture.partition();
    let written = fixture.shares().produce(&partition, &header, batch).await;
    written.expect("written").base_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_member_acquires_a_record_before_it_is_committed() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let member_lock = member_lock(&queue).await;
    let blocked = |member| wait_blocked(&queue, member, &member_lock);
    let (first, second) = (blocked("ann"), blocked("ben"));
    // A member that is still checking gets no early acquisition, because it may acquire other
    // records.
    let checking = wait(&queue, "cleo", &member_lock);
    let proposals: Vec<_> = (0..2)
        .map(|_| {
            let (header, batch) = job();
            fixture
                .shares()
                .produce(&fixture.partition(), &header, batch)
        })
        .collect();
    // The records are acquired before the batches are committed.
    let status = queue.memory_status();
    assert_eq!((status.in_flight, status.next), (2, 2));
    for proposal in proposals {
        proposal.await.expect("written");
    }
    for (member, waiter, offset) in [("ann", first, 0), ("ben", second, 1)] {
        let acquisition = waiter.wait(deadline()).await.expect("a record");
        assert_eq!(acquisition.committed.await, Ok(()));
        let acquired = queue.read_acquired(member, acquisition.ranges).await;
        let acquired = acquired
            .expect("readable")
            .expect("the record is in the log");
        let range = AcquiredRange {
            first: offset,
            last: offset,
            deliveries: 1,
        };
        assert_eq!(
            (&*acquired.ranges, acquired.records.len()),
            (&[range][..], 1)
        );
        let done = all_of(offset, offset, AcknowledgeType::Accept);
        assert_eq!(queue.acknowledge(member, &done).await, Ok(()));
    }
    assert_eq!(produce(&fixture).await, 2);
    assert!(checking.wait(deadline()).await.is_none());
    assert_eq!(acquire(&queue, "ann").await, [(2, 2, 1)]);
    fixture.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ended_session_acquires_nothing_early() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let member_lock = member_lock(&queue).await;
    let registration = wait_blocked(&queue, "ann", &member_lock);
    member_lock.lock().await.session = 2;
    assert_eq!(produce(&fixture).await, 0);
    assert!(registration.wait(deadline()).await.is_none());
    assert_eq!(acquire(&queue, "ben").await, [(0, 0, 1)]);
    fixture.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_records_take_precedence_over_early_acquisition() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let member_lock = member_lock(&queue).await;
    assert_eq!(produce(&fixture).await, 0);
    assert_eq!(acquire(&queue, "ben").await, [(0, 0, 1)]);
    assert_eq!(queue.release("ben").await, Ok(()));
    let registration = wait_blocked(&queue, "ann", &member_lock);
    assert_eq!(produce(&fixture).await, 1);
    assert!(registration.wait(deadline()).await.is_none());
    assert_eq!(acquire(&queue, "ann").await, [(0, 0, 2), (1, 1, 1)]);
    fixture.running.stop().await;
}

/// A batch that timed out before it was written is dropped, but its early acquisition may still be
/// committed.
#[tokio::test(flavor = "multi_thread")]
async fn an_early_acquisition_of_a_dropped_batch_does_not_count_as_a_delivery() {
    let fixture = Fixture::start(&[]).await;
    let queue = fixture.queue().await;
    let member_lock = member_lock(&queue).await;
    let registration = wait_blocked(&queue, "ann", &member_lock);
    let (header, batch) = job();
    queue.acquire_early(&header, &batch);
    let acquisition = registration.wait(deadline()).await.expect("an acquisition");
    assert_eq!(acquisition.committed.await, Ok(()));
    let nothing = queue.read_acquired("ann", acquisition.ranges).await;
    assert!(nothing.is_ok_and(|acquired| acquired.is_none()));
    assert_eq!(acquire(&queue, "ann").await, []);
    assert_eq!(produce(&fixture).await, 0);
    assert_eq!(produce(&fixture).await, 1);
    assert_eq!(acquire(&queue, "ben").await, [(0, 1, 1)]);
    fixture.running.stop().await;
}
