//! A backup of only the last records of some topics, for `tidelog link resync`.

use super::copier::Copier;
use super::manifest::Manifest;
use super::take::create_empty_dir;
use anyhow::{Result, ensure};
use std::ops::Range;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tidelog_client::{Admin, ClientConfig, Isolation};

pub struct Tail {
    pub topic: String,
    /// By partition.
    pub offsets: Vec<Range<i64>>,
    /// An open transaction hides the committed records behind it, so all records are saved.
    pub has_open_transaction: bool,
}

/// Returns when the backup is durable.
pub async fn save_tails(
    client: &ClientConfig,
    admin: &Admin,
    dir: &Path,
    tails: &[Tail],
) -> Result<()> {
    create_empty_dir(dir)?;
    let taken_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let mut manifest = Manifest::new(taken_ms, admin.describe_cluster().await?.id.clone());
    for (index, tail) in tails.iter().enumerate() {
        let topic = admin.describe_topic(&tail.topic).await?;
        ensure!(
            topic.partitions.len() == tail.offsets.len(),
            "the partitions of topic {:?} have changed",
            tail.topic
        );
        let keys = (0..).map(|partition| (tail.topic.clone(), partition));
        let ranges = &keys.zip(tail.offsets.iter().cloned()).collect();
        let isolation = if tail.has_open_transaction {
            Isolation::ReadUncommitted
        } else {
            Isolation::ReadCommitted
        };
        let copier = Copier {
            dir,
            client,
            admin,
            ranges,
            isolation,
        };
        manifest.topics.extend(copier.copy(&[topic], index).await?);
    }
    manifest.write(dir)
}
