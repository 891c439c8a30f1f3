//! Members that wait for records.

use super::*;
use crate::shares::in_hand::{Hands, Reach};
use tokio::time::Instant;

fn later() -> Instant {
    Instant::now() + LIMIT
}

/// Joins the wait queue, as a long poll does.
fn wait(queue: &Arc<Queue>, member: &str, hands: &Arc<Hands>) -> InLine {
    let waiting = Waiting {
        member: member.into(),
        reach: Reach {
            hands: hands.clone(),
            session: 1,
        },
        appetite: SOME,
        unwritten: Vec::new(),
    };
    InLine::join([queue].into_iter(), waiting, false)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_comes_is_offered_to_one_member_after_the_other() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let in_line = || wait(&queue, "dora", &Arc::default());
    let (first, second, third) = (in_line(), in_line(), in_line());
    let is_called = async |member: &InLine| {
        let called = tokio::time::timeout(LIMIT / 2, member.called(later())).await;
        assert!(called.expect("woken").is_none());
    };
    world.produce(2).await;
    is_called(&first).await;
    assert!(second.called(later()).now_or_never().is_none());
    // The first member leaves without acquiring anything.
    drop(first);
    is_called(&second).await;
    // This acquisition leaves a record behind.
    let one = Appetite {
        records: 1,
        strictly: true,
        ..SOME
    };
    let taken = queue.acquire(&Arc::from("ben"), one).await;
    assert_eq!(taken.expect("an acquisition").count(), 1);
    is_called(&third).await;
    assert_eq!(take(&queue, "cleo").await, [(1, 1, 1)]);
    let fourth = in_line();
    second.leave();
    third.leave();
    assert!(fourth.called(later()).now_or_never().is_none());
    let released = queue.release("cleo");
    is_called(&fourth).await;
    assert_eq!(released.await, Ok(()));
    world.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_who_has_waited_in_vain_has_nobody_called() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let in_line = || wait(&queue, "dora", &Arc::default());
    let (first, second, third) = (in_line(), in_line(), in_line());
    assert!(first.called(Instant::now()).await.is_none());
    world.produce(1).await;
    assert!(second.called(later()).await.is_none());
    drop(first);
    assert!(third.called(later()).now_or_never().is_none());
    world.running.stop().await;
}

/// Otherwise the share partition would stay in memory for as long as producers write.
#[tokio::test(flavor = "multi_thread")]
async fn who_writes_does_not_use_the_queue() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let _hands = hands(&queue).await;
    let used = queue.used_ms();
    // The clock has millisecond resolution, so a use within the same millisecond would not show.
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert_eq!(produce(&world).await, 0);
    assert_eq!(queue.used_ms(), used);
    assert_eq!(take(&queue, "ann").await, [(0, 0, 1)]);
    assert!(queue.used_ms() > used);
    world.running.stop().await;
}

/// Like `wait`, but blocked after a first check that found nothing.
fn wait_for_long(queue: &Arc<Queue>, member: &str, hands: &Arc<Hands>) -> InLine {
    let waits = wait(queue, member, hands);
    assert!(waits.called(later()).now_or_never().is_none());
    waits
}

/// The lock of a member that has fetched from the partition before.
async fn hands(queue: &Queue) -> Arc<Hands> {
    let hands = Arc::<Hands>::default();
    let source = queue.source();
    let place = (source.topic, source.partition);
    assert!(hands.hold().await.reach_into(place));
    hands
}

fn job() -> (BatchHeader, bytes::Bytes) {
    let mut batch = BatchBuilder::new(0, 0, 1000, None);
    batch.push(b"", Some(b"job"));
    let batch = batch.finish();
    (BatchHeader::parse(&batch).expect("a batch"), batch)
}

async fn produce(world: &World) -> i64 {
    let (header, batch) = job();
    let partition = world.partition();
    let written = world.shares().produce(&partition, &header, batch).await;
    written.expect("written").base_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_is_given_a_record_with_the_entry_behind_it() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let hands = hands(&queue).await;
    let wait_long = |member| wait_for_long(&queue, member, &hands);
    let (first, second) = (wait_long("ann"), wait_long("ben"));
    // A member that is still checking gets no early acquisition, because it may acquire other
    // records.
    let looks = wait(&queue, "cleo", &hands);
    let proposals: Vec<_> = (0..2)
        .map(|_| {
            let (header, batch) = job();
            world.shares().produce(&world.partition(), &header, batch)
        })
        .collect();
    // The records are acquired before the batches are committed.
    let status = queue.standing();
    assert_eq!((status.in_flight, status.next), (2, 2));
    for proposal in proposals {
        proposal.await.expect("written");
    }
    for (member, in_line, offset) in [("ann", first, 0), ("ben", second, 1)] {
        let given = in_line.called(later()).await.expect("a record");
        assert_eq!(given.committed.await, Ok(()));
        let acquired = queue.look_up(member, given.ranges).await;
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
    assert_eq!(produce(&world).await, 2);
    assert!(looks.called(later()).await.is_none());
    assert_eq!(take(&queue, "ann").await, [(2, 2, 1)]);
    world.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_given_to_a_session_that_is_over() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let hands = hands(&queue).await;
    let waits = wait_for_long(&queue, "ann", &hands);
    hands.hold().await.session = 2;
    assert_eq!(produce(&world).await, 0);
    assert!(waits.called(later()).await.is_none());
    assert_eq!(take(&queue, "ben").await, [(0, 0, 1)]);
    world.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_came_back_goes_before_what_is_coming() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let hands = hands(&queue).await;
    assert_eq!(produce(&world).await, 0);
    assert_eq!(take(&queue, "ben").await, [(0, 0, 1)]);
    assert_eq!(queue.release("ben").await, Ok(()));
    let waits = wait_for_long(&queue, "ann", &hands);
    assert_eq!(produce(&world).await, 1);
    assert!(waits.called(later()).await.is_none());
    assert_eq!(take(&queue, "ann").await, [(0, 0, 2), (1, 1, 1)]);
    world.running.stop().await;
}

/// A batch that timed out before it was written is dropped, but its early acquisition may still be
/// committed.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_given_and_never_came_is_as_if_nobody_had_had_it() {
    let world = World::start(&[]).await;
    let queue = world.queue().await;
    let hands = hands(&queue).await;
    let waits = wait_for_long(&queue, "ann", &hands);
    let (header, batch) = job();
    queue.give(&header, &batch);
    let given = waits.called(later()).await.expect("an acquisition");
    assert_eq!(given.committed.await, Ok(()));
    let nothing = queue.look_up("ann", given.ranges).await;
    assert!(nothing.is_ok_and(|acquired| acquired.is_none()));
    assert_eq!(take(&queue, "ann").await, []);
    assert_eq!(produce(&world).await, 0);
    assert_eq!(produce(&world).await, 1);
    assert_eq!(take(&queue, "ben").await, [(0, 1, 1)]);
    world.running.stop().await;
}
