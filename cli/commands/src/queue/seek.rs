//! `tidelog queue seek` and `snapshot`, which replay or skip the records of a declared queue.

use super::manage::{explained, print_result, with_contents};
use crate::dry_run::{DryRun, effects, would};
use crate::partitions::position::{Position, ago, position};
use anyhow::Result;
use clap::{ArgGroup, Args};
use tidelog_client::{Admin, QueuePosition, StartPosition};
use tidelog_ops::plan::queue::{QueueChange, plan};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("position").args(["to", "to_snapshot"]).required(true))]
pub struct Seek {
    /// Queue name
    group: String,
    /// earliest, latest, a time such as 2026-12-20T13:30:00Z, or a duration ago such as 5m
    #[arg(long, value_name = "POSITION", value_parser = queue_position)]
    to: Option<QueuePosition>,
    /// A snapshot, or any other queue on the same topic
    #[arg(long, value_name = "NAME")]
    to_snapshot: Option<String>,
    #[command(flatten)]
    dry_run: DryRun,
}

fn queue_position(text: &str) -> Result<QueuePosition, String> {
    let start = match position(text) {
        Ok(Position::At(start)) => Some(start),
        Ok(Position::Ago(ms)) => Some(ago(ms)),
        _ => None,
    };
    match start {
        Some(StartPosition::Earliest) => Ok(QueuePosition::Earliest),
        Some(StartPosition::Latest) => Ok(QueuePosition::Latest),
        Some(StartPosition::Timestamp(ms)) => Ok(QueuePosition::Timestamp(ms)),
        _ => Err(
            "expected earliest, latest, a time such as 2026-12-20T13:30:00Z, or a duration \
                  such as 5m"
                .to_owned(),
        ),
    }
}

impl Seek {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let snapshot = || QueuePosition::Queue(self.to_snapshot.unwrap_or_default());
        let position = self.to.unwrap_or_else(snapshot);
        if self.dry_run.is_on() {
            let queue = with_contents(admin, &self.group).await?;
            let plan = plan(admin, &self.group, QueueChange::Seek(&position)).await?;
            would(json, &format!("replace the progress of {queue}"))?;
            return effects(json, &plan);
        }
        let moved = admin.seek_queue(&self.group, &position).await;
        match position {
            // The broker's error names the queue that is missing.
            QueuePosition::Queue(_) => moved?,
            _ => explained(&self.group, moved)?,
        }
        print_result(json, &self.group, "moved", None)
    }
}

#[derive(Debug, Args)]
pub struct Snapshot {
    /// Queue name
    group: String,
    /// Name of the snapshot
    name: String,
}

impl Snapshot {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let taken = admin.snapshot_queue(&self.group, &self.name).await;
        explained(&self.group, taken)?;
        print_result(json, &self.name, "created", None)
    }
}
