//! `tidelog cluster`: the state of the cluster.

mod backup;
mod feature;
mod quorum;
mod status;
pub mod trouble;

use crate::output::{self, Target};
use anyhow::Result;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tidelog cluster status\n  tidelog cluster quorum")]
pub struct Cluster {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show brokers, what each leads, and which replicas are behind
    ///
    /// Fails when the cluster has lost its majority, or partitions that cannot be written to, and
    /// says which.
    #[command(
        after_help = "Examples:\n  tidelog cluster status --profile prod --output json\n  \
                      tidelog cluster status --wait 60"
    )]
    Status(status::Show),
    /// Show which brokers vote on the metadata, and how far each is
    #[command(after_help = "Example:\n  tidelog cluster quorum")]
    Quorum,
    /// Show and set the levels of features
    #[command(subcommand)]
    Feature(feature::Feature),
    /// Copy topics with their records, settings and committed offsets into a folder
    Backup(backup::Backup),
    /// Bring a backup into a cluster without topics
    Restore(backup::Restore),
}

impl Cluster {
    pub fn run(self) -> Result<()> {
        let target = &self.target;
        match &self.command {
            // It may have to wait until there is somebody to ask.
            Command::Status(show) => output::run(show.run(target)),
            Command::Feature(feature) => {
                target.administer(async |admin, json| feature.run(admin, json).await)
            }
            Command::Backup(backup) => {
                target.administer(async |admin, _| backup.run(target, admin).await)
            }
            Command::Restore(restore) => {
                target.administer(async |admin, _| restore.run(target, admin).await)
            }
            Command::Quorum => {
                target.administer(async |admin, json| quorum::show(admin, json).await)
            }
        }
    }
}
