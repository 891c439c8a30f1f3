//! Programs that take jobs from a share group. A second consumer must get every job that the first
//! has not finished, and none whose acknowledgement was confirmed.

use super::case::Case;
use super::topics::{self, INPUT, RECORDS, RecordId, id};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{ConfigChange, ConfigResource, Result, ShareConfig, ShareConsumer, Worker};
use tokio::sync::Notify;
use tokio::time::sleep;

pub const CONSUMER_CALLS: &[&str] = &[
    "ShareConsumer::new",
    "ShareConsumer::next",
    "Acknowledgement",
    "ShareConsumer::close",
];
pub const WORKER_CALLS: &[&str] = &["Worker::run_until"];

async fn start_group_at_earliest(case: &Case) -> Result<()> {
    let earliest = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let group = ConfigResource::Group(case.name());
    case.admin.alter_configs(&group, &[earliest], false).await
}

async fn join(case: &Case) -> Result<ShareConsumer> {
    let config = ShareConfig::new(case.name()).with_wait_max(Duration::from_millis(50));
    let create = async || ShareConsumer::new(case.client.clone(), config.clone(), [INPUT]).await;
    case.repeat("ShareConsumer::new", create).await
}

/// Takes jobs until all are finished, and returns those that it took. A lost job makes the case
/// time out.
async fn finish_the_rest(case: &Case, finished: &BTreeSet<RecordId>) -> Result<BTreeSet<RecordId>> {
    let (consumer, mut taken) = (join(case).await?, BTreeSet::new());
    while finished | &taken != topics::all_ids() {
        let job = consumer.next().await?;
        taken.insert(id(&job));
        job.ack();
    }
    consumer.close().await;
    Ok(taken)
}

pub async fn consume(case: &Case) -> Result<()> {
    start_group_at_earliest(case).await?;
    let (consumer, mut finished) = (join(case).await?, BTreeSet::new());
    for _ in 0..3 {
        let job = case
            .repeat("ShareConsumer::next", async || consumer.next().await)
            .await?;
        assert!(
            finished.insert(id(&job)),
            "{case}: {:?} was delivered again",
            id(&job)
        );
        case.call("Acknowledgement", job.ack()).await.transpose()?;
    }
    // The consumer is closed with a job that the program still holds.
    let _unfinished = consumer.next().await?;
    case.repeat("ShareConsumer::close", async || consumer.close().await)
        .await;
    let taken = finish_the_rest(case, &finished).await?;
    assert!(
        taken.is_disjoint(&finished),
        "{case}: {finished:?} and then {taken:?}"
    );
    Ok(())
}

pub async fn work(case: &Case) -> Result<()> {
    start_group_at_earliest(case).await?;
    let finished = Arc::new(Mutex::new(BTreeSet::new()));
    let half_done = Arc::new(Notify::new());
    let worker = Worker::new(join(case).await?, 2, |job| {
        let (finished, half_done) = (finished.clone(), half_done.clone());
        async move {
            sleep(Duration::from_millis(5)).await;
            let mut finished = finished.lock();
            finished.insert(id(&job));
            if finished.len() == RECORDS / 2 {
                half_done.notify_one();
            }
        }
    });
    let stopped = case
        .call("Worker::run_until", worker.run_until(half_done.notified()))
        .await;
    stopped.transpose()?;
    let finished = finished.lock().clone();
    let taken = finish_the_rest(case, &finished).await?;
    assert!(
        taken.is_disjoint(&finished),
        "{case}: {finished:?} and then {taken:?}"
    );
    Ok(())
}
