//! The topic that a benchmark writes to.

use crate::interrupts::Interrupts;
use anyhow::{Context, Result, bail};
use clap::Args;
use tidelog_client::{Admin, NewTopic};

#[derive(Debug, Args)]
pub struct LoadTopic {
    /// Topic to write to; by default a temporary topic is created and deleted after the run
    #[arg(long)]
    topic: Option<String>,
    /// Partition count of the temporary topic
    #[arg(long, short, default_value = "6", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Replication factor of the temporary topic; defaults to the cluster's setting
    #[arg(long, short)]
    replication_factor: Option<i16>,
}

impl LoadTopic {
    /// Runs `load` on the topic. Ctrl-C stops the load and deletes a temporary topic; a second
    /// Ctrl-C skips the deletion.
    pub async fn with_topic<T>(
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
        // Listen for signals before creating the topic, or an interrupt in between would leak it.
        let mut interrupts = Interrupts::new()?;
        admin.create_topic(&topic, false).await?;
        let measured = tokio::select! {
            measured = load(&topic.name) => measured,
            () = interrupts.next() => return clean_up_after_interrupt(admin, &topic.name, interrupts).await,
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

async fn clean_up_after_interrupt<T>(
    admin: &Admin,
    topic: &str,
    mut interrupts: Interrupts,
) -> Result<T> {
    let not_deleted = format!("interrupted; topic {topic} was not deleted");
    tokio::select! {
        deleted = delete(admin, topic) => deleted.context(not_deleted)?,
        () = interrupts.next() => bail!(not_deleted),
    }
    bail!("interrupted; topic {topic} was deleted")
}
