//! The Rust client's share consumer against three brokers, one of which is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use tidelog_client::{
    Admin, ConfigChange, ConfigResource, Error, Job, Producer, ProducerConfig, Record, ShareConfig,
    ShareConsumer, Worker,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::tool_requests::wait_for_group_config;

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";
const PARTITIONS: i32 = 6;
const JOBS: usize = 600;
/// Handlers per member. Each handler waits for its acknowledgement to complete, so many handlers
/// keep the test short on slow brokers.
const HANDLERS: usize = 32;

/// The jobs that the two members have processed, by record value.
#[derive(Default)]
struct JobLog {
    handled: BTreeMap<usize, u32>,
    /// Jobs whose acknowledgement the broker confirmed.
    acknowledged: BTreeSet<usize>,
    released: BTreeSet<usize>,
    redelivered_after_ack: Vec<usize>,
}

type Shared = Arc<Mutex<JobLog>>;

fn number(job: &Job) -> usize {
    let value = String::from_utf8_lossy(job.value.as_deref().unwrap_or_default());
    value.parse().unwrap_or(usize::MAX)
}

/// Handles jobs until the consumer is closed.
async fn handle(consumer: Arc<ShareConsumer>, job_log: Shared) -> Result<()> {
    let lock = || job_log.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let job = match consumer.next().await {
            Ok(job) => job,
            Err(Error::Closed) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let number = number(&job);
        {
            let mut job_log = lock();
            *job_log.handled.entry(number).or_default() += 1;
            if job_log.acknowledged.contains(&number) {
                job_log.redelivered_after_ack.push(number);
            }
        }
        // Some jobs skip this branch, because their first delivery was in a response lost with the
        // broker.
        if number % 10 == 3 && job.deliveries() == 1 {
            lock().released.insert(number);
            job.retry();
            continue;
        }
        match job.ack().await {
            Ok(()) => drop(lock().acknowledged.insert(number)),
            // The job will be redelivered.
            Err(Error::LockLost { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

async fn write(bootstrap: &str, jobs: std::ops::Range<usize>) -> Result<()> {
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    let mut deliveries = Vec::new();
    for number in jobs {
        let record = Record::new(TOPIC, number.to_string())
            .with_partition(i32::try_from(number)? % PARTITIONS);
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(producer.close().await?)
}

async fn start() -> Result<Cluster> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let all = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let group = ConfigResource::Group(GROUP.into());
    admin.alter_configs(&group, &[all], false).await?;
    wait_for_group_config(&cluster, GROUP, "share.auto.offset.reset", "earliest").await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_job_is_processed_although_a_broker_is_killed() -> Result<()> {
    let mut cluster = start().await?;
    let bootstrap = cluster.bootstrap();
    write(&bootstrap, 0..JOBS).await?;

    let job_log = Shared::default();
    let acknowledged = || {
        let job_log = job_log.lock().unwrap_or_else(PoisonError::into_inner);
        job_log.acknowledged.len()
    };
    let (mut members, mut tasks) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        let config = ShareConfig::new(GROUP);
        let consumer = ShareConsumer::new(client(&bootstrap), config, [TOPIC]).await?;
        let consumer = Arc::new(consumer);
        for _ in 0..HANDLERS {
            tasks.push(tokio::spawn(handle(consumer.clone(), job_log.clone())));
        }
        members.push(consumer);
    }
    wait::until("some jobs are done", RECOVERY_TIMEOUT, async || {
        Ok((acknowledged() > JOBS / 10).then_some(()))
    })
    .await?;
    let leader = topics::leader_of(&cluster, TOPIC, 0).await?;
    cluster.broker_mut(leader).kill()?;
    // Some acknowledgement responses were lost with the broker, so only the surviving brokers know
    // whether those jobs will be redelivered.
    let admin = Admin::new(client(&bootstrap)).await?;
    // Allow for six leader elections and the lock timeouts of in-flight jobs on a busy machine.
    wait::until("all jobs are done", 3 * RECOVERY_TIMEOUT, async || {
        let partitions = admin.share_group_progress(GROUP).await?;
        let done = partitions
            .values()
            .filter_map(|p| p.as_ref().ok()?.queue.as_ref());
        let done: u64 = done.map(|queue| queue.acknowledged).sum();
        Ok((done == JOBS as u64).then_some(()))
    })
    .await?;
    for member in members {
        member.close().await;
    }
    for task in tasks {
        task.await??;
    }
    let job_log = job_log.lock().unwrap_or_else(PoisonError::into_inner);
    ensure!(
        job_log.redelivered_after_ack.is_empty(),
        "redelivered after acknowledgement: {:?}",
        job_log.redelivered_after_ack
    );
    ensure!(job_log.handled.keys().copied().eq(0..JOBS));
    ensure!(!job_log.released.is_empty(), "the test released no job");
    for number in &job_log.released {
        ensure!(
            job_log.handled[number] >= 2,
            "job {number} was released but not redelivered"
        );
    }
    Ok(())
}

/// The next worker processes the jobs that a stopped worker leaves.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn successive_workers_process_every_job() -> Result<()> {
    let cluster = start().await?;
    let bootstrap = cluster.bootstrap();
    write(&bootstrap, 0..JOBS).await?;
    let done = Arc::new(Mutex::new(BTreeSet::new()));
    let count = || done.lock().unwrap_or_else(PoisonError::into_inner).len();
    for part in 1..=3 {
        let config = ShareConfig::new(GROUP);
        let consumer = ShareConsumer::new(client(&bootstrap), config, [TOPIC]).await?;
        let processed = done.clone();
        let worker = Worker::new(consumer, 16, move |job: Arc<Job>| {
            let processed = processed.clone();
            async move {
                tokio::task::yield_now().await;
                let mut processed = processed.lock().unwrap_or_else(PoisonError::into_inner);
                processed.insert(number(&job));
            }
        });
        let enough = wait::until("enough jobs are done", RECOVERY_TIMEOUT, async || {
            Ok((count() >= JOBS * part / 3).then_some(()))
        });
        tokio::time::timeout(2 * RECOVERY_TIMEOUT, worker.run_until(enough))
            .await
            .context("the worker has not stopped")??;
    }
    ensure!(count() == JOBS, "{} of {JOBS}", count());
    Ok(())
}
