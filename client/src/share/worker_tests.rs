//! Tests how a worker limits its handlers, and how it and its consumer end.

use super::*;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(100);

#[tokio::test(start_paused = true)]
async fn a_handler_that_panics_before_it_returns_its_future_releases_only_its_job() {
    let (consumer, queue, _) = consumer(MockShareGroup::new(1)).await;
    let worker = Worker::new(consumer, 1, |job: Arc<Job>| {
        assert!(job.deliveries() > 1, "simulated handler panic");
        async {}
    });
    worker.run_until(sleep(TICK)).await.unwrap();
    assert_eq!(queue.lock().records, [(State::Done, 2)]);
}

#[tokio::test(start_paused = true)]
async fn slow_handlers_hold_as_many_jobs_as_the_concurrency_for_thirty_more_seconds() {
    for (concurrency, expected) in [(0, 1), (3, 3)] {
        let (consumer, queue, _) = consumer(MockShareGroup::new(20)).await;
        let started = Mutex::new(0);
        let worker = Worker::new(consumer, concurrency, |_| {
            *started.lock() += 1;
            std::future::pending::<()>()
        });
        let began = Instant::now();
        worker.run_until(sleep(TICK)).await.unwrap();
        assert_eq!((*started.lock(), began.elapsed().as_secs()), (expected, 30));
        assert_eq!(queue.lock().count(State::Free), 20);
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_the_consumer_releases_its_jobs_and_leaves_the_group() {
    let (consumer, queue, _) = consumer(MockShareGroup::new(1)).await;
    let _job = next(&consumer).await;
    drop(consumer);
    sleep(TICK).await;
    assert_eq!(queue.lock().released, [0]);
    assert!(queue.lock().has_left);
}

#[tokio::test(start_paused = true)]
async fn without_renewals_a_delayed_job_is_released_before_its_lock_expires() {
    let mut queue = MockShareGroup::new(1);
    queue.lock = 10 * TICK;
    let (consumer, queue, _) = consumer_named(mock::BEFORE_RENEWALS, queue).await;
    next(&consumer).await.retry_after(100 * TICK);
    sleep(4 * TICK).await;
    assert!(queue.lock().released.is_empty());
    sleep(6 * TICK).await;
    assert_eq!(queue.lock().released, [0]);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_needs_a_topic() {
    let created = ShareConsumer::new(mock::client(|_| None), ShareConfig::new("g"), [""; 0]).await;
    assert!(matches!(created, Err(Error::Config { .. })), "{created:?}");
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_record_is_released_and_reported_while_the_worker_continues() {
    let mut queue = MockShareGroup::new(1);
    queue.is_corrupt = true;
    let (consumer, queue, errors) = consumer(queue).await;
    let worker = Worker::new(consumer, 1, |_| async {});
    worker.run_until(sleep(TICK)).await.unwrap();
    assert_eq!(queue.lock().records, [(State::Done, 2)]);
    let errors = errors.lock();
    assert!(
        matches!(errors[..], [Error::DamagedBatch { .. }]),
        "{errors:?}"
    );
}
