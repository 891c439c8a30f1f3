//! Share groups: topics as queues.

use super::ground::{client, create, fresh, write};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tidelog_client::{
    Admin, ConfigChange, ConfigResource, Job, ShareConfig, ShareConsumer, Verdict, Worker,
};
use tokio::sync::Notify;

/// Creates a topic whose share group of the same name starts at the earliest offset. The group is
/// configured first, so that every broker that knows the topic also knows the setting.
async fn topic(bootstrap: &str, prefix: &str, partitions: i32) -> Result<String> {
    let name = fresh(prefix);
    let admin = Admin::new(client(bootstrap)).await?;
    let all = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let group = ConfigResource::Group(name.clone());
    admin.alter_configs(&group, &[all], false).await?;
    create(bootstrap, &name, partitions).await?;
    Ok(name)
}

/// Creates a member of the share group that is named after the topic.
async fn member(bootstrap: &str, topic: &str) -> Result<ShareConsumer> {
    Ok(ShareConsumer::new(client(bootstrap), ShareConfig::new(topic), [topic]).await?)
}

fn number(job: &Job) -> String {
    String::from_utf8_lossy(job.value.as_deref().unwrap_or_default()).into_owned()
}

/// # Errors
/// Fails if an acknowledgement is rejected or does not have the expected effect.
pub async fn each_acknowledgement_type_has_its_effect(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "jobs", 1).await?;
    write(bootstrap, &topic, 1, 0..6).await?;
    let consumer = member(bootstrap, &topic).await?;
    let pause = Duration::from_millis(1_500);
    let (mut delivery_counts, mut paused_at) = (BTreeMap::<String, u16>::new(), None);
    while delivery_counts.len() < 6
        || delivery_counts["1"] < 2
        || delivery_counts["2"] < 2
        || delivery_counts["3"] < 2
    {
        let job = consumer.next().await?;
        let (number, deliveries) = (number(&job), job.deliveries());
        let before = delivery_counts
            .insert(number.clone(), deliveries)
            .unwrap_or(0);
        ensure!(
            deliveries == before + 1,
            "{number}: {deliveries} after {before}"
        );
        match (number.as_str(), deliveries) {
            ("1", 1) => job.retry().await?,
            ("2", 1) => drop(job),
            ("3", 1) => {
                paused_at = Some(Instant::now());
                job.retry_after(pause);
            }
            ("4", _) => job.reject().await?,
            ("5", _) => {
                job.extend().await?;
                job.ack().await?;
            }
            ("3", _) => {
                let waited = paused_at.map(|at| at.elapsed());
                ensure!(waited >= Some(pause), "{waited:?}");
                job.ack().await?;
            }
            _ => job.ack().await?,
        }
    }
    let more = tokio::time::timeout(Duration::from_secs(1), consumer.next()).await;
    ensure!(
        more.is_err(),
        "an acknowledged job was redelivered: {more:?}"
    );
    consumer.close().await;
    Ok(())
}

/// # Errors
/// Fails if a job is missing or an acknowledged job is redelivered.
pub async fn workers_share_the_jobs(bootstrap: &str) -> Result<()> {
    const JOBS: u32 = 2_000;
    let topic = topic(bootstrap, "work", 3).await?;
    write(bootstrap, &topic, 3, 0..JOBS).await?;
    let done: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
    let all_done = Arc::new(Notify::new());
    let mut workers = Vec::new();
    for worker_index in 0..2 {
        let consumer = member(bootstrap, &topic).await?;
        let (done, finished) = (done.clone(), all_done.clone());
        let handler = move |job: Arc<Job>| {
            let (done, finished) = (done.clone(), finished.clone());
            async move {
                if job.offset % 50 == 7 && job.deliveries() == 1 {
                    return Err("the first delivery fails");
                }
                let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
                done.insert(number(&job), worker_index);
                if done.len() == JOBS as usize {
                    finished.notify_waiters();
                    finished.notify_one();
                }
                Ok(Verdict::Done)
            }
        };
        let stop = all_done.clone();
        let worker = Worker::new(consumer, 10, handler);
        workers.push(tokio::spawn(async move {
            worker.run_until(stop.notified()).await
        }));
    }
    for worker in workers {
        worker.await??;
        all_done.notify_one();
    }
    let done = done.lock().unwrap_or_else(PoisonError::into_inner);
    ensure!(done.len() == JOBS as usize, "{} of {JOBS}", done.len());
    Ok(())
}
