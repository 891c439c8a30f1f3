//! The topic of a load.

use crate::interrupts::Interrupts;
use anyhow::{Context, Result, bail};
use clap::Args;
use tidelog_client::{Admin, NewTopic};

#[derive(Debug, Args)]
pub struct LoadTopic {
    /// Written to; without it a topic is made for the run and deleted after it
    #[arg(long)]
    topic: Option<String>,
    /// Of the topic that is made
    #[arg(long, short, default_value = "6", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Of the topic that is made; as the cluster is set to when left out
    #[arg(long, short, alias = "replicas")]
    replication_factor: Option<i16>,
}

impl LoadTopic {
    /// Runs `load` on it. Ctrl-C ends the load, and the topic with it; a second one leaves the
    /// topic.
    pub async fn lend<T>(
        &self,
        admin: &Admin,
        load: impl AsyncFnOnce(&str) -> Result<T>,
    ) -> Result<T> {
        if let Some(topic) = &self.topic {
            return load(topic).await;
        }
        let topic = NewTopic {
            name: format!("tidelog-bench-{}", std::process::id()),
            partitions: Some(self.partitions),
            replication_factor: self.replication_factor,
            ..NewTopic::default()
        };
        // Heard from before the topic is there: else a stop in between would leave it.
        let mut stops = Interrupts::new()?;
        admin.create_topic(&topic, false).await?;
        let measured = tokio::select! {
            measured = load(&topic.name) => measured,
            () = stops.next() => return stopped(admin, &topic.name, stops).await,
        };
        delete(admin, &topic.name).await?;
        measured
    }
}

async fn delete(admin: &Admin, topic: &str) -> Result<()> {
    for (_, deleted) in admin.delete_topics(&[topic.to_owned()]).await? {
        deleted?;
    }
    Ok(())
}

async fn stopped<T>(admin: &Admin, topic: &str, mut stops: Interrupts) -> Result<T> {
    let left = format!("stopped; the topic {topic} is left");
    tokio::select! {
        deleted = delete(admin, topic) => deleted.context(left)?,
        () = stops.next() => bail!(left),
    }
    bail!("stopped; the topic {topic} is deleted")
}
