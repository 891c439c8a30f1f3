//! `tidelog cluster`: the state of the cluster.

pub(crate) mod backup;
mod balance;
pub(crate) mod check;
mod copies;
pub mod diagnosis;
mod feature;
pub mod force_recover;
pub mod form;
mod quorum;
mod release;
mod scrub;
pub(crate) mod status;

use crate::output::{self, Target};
use anyhow::{Result, bail};
use bytes::Bytes;
use clap::{Args, Subcommand};
use tidelog_client::{Error, ErrorCode};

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
    /// Show the brokers, their leader counts and under-replicated partitions
    ///
    /// Exits with an error if the cluster has lost its quorum or has partitions that cannot be
    /// written to, and reports which.
    #[command(
        after_help = "Examples:\n  tidelog cluster status --profile prod --output json\n  \
                      tidelog cluster status --wait 60"
    )]
    Status(status::Show),
    /// List what an operator must know before production, with the remedies
    ///
    /// Checks the replicas and racks, the listeners and the peer port, the disks, the clocks and the
    /// feature levels. Exits with an error if there is a finding.
    #[command(after_help = "Examples:\n  tidelog cluster check\n  \
                            tidelog cluster check --ignore tls,racks --output json")]
    Check(check::Check),
    /// Show each broker's disk use and load, the moves in progress, and what prevents others
    ///
    /// The command changes nothing. See docs/guides/balancing.md.
    #[command(after_help = "Examples:\n  tidelog cluster balance\n  \
                            tidelog cluster balance --dry-run --output json")]
    Balance(balance::Balance),
    /// Verify all stored records now, and repair the damaged ones from other replicas
    ///
    /// Every broker does this by itself within log.scrub.interval.ms. A pass that the command starts is
    /// faster, but still yields to clients. If one is running already, the command only shows it. Exits
    /// with an error if damage remains. See docs/runbooks/damaged-files.md.
    #[command(after_help = "Examples:\n  tidelog cluster scrub --wait\n  \
                            tidelog cluster scrub --status --output json")]
    Scrub(scrub::Scrub),
    /// Show the voters of the metadata quorum and their replication progress
    #[command(after_help = "Example:\n  tidelog cluster quorum")]
    Quorum,
    /// Show and set feature levels
    #[command(subcommand)]
    Feature(feature::Feature),
    /// Create a new cluster from seed brokers with empty data directories
    ///
    /// Run it once, after the first start of the brokers. It calls the peer port of the lowest seed
    /// broker, with the addresses and the certificate of a broker's configuration. It changes nothing if
    /// the cluster exists. Never put it into a script that starts a broker.
    #[command(after_help = "Example:\n  tidelog cluster form --config /etc/tidelog/broker.toml")]
    Form(form::Form),
    /// Continue from the surviving brokers after the loss of a majority
    ///
    /// Records that only the lost brokers had are gone for good, even if they were acknowledged. The
    /// command first prints what survives. If the cluster has a controller, it recovers the partitions
    /// that have lost their majority. Otherwise run it with --config on every survivor, and restart
    /// them. Repeating the command prints the report. See docs/runbooks/lost-majority.md.
    #[command(
        after_help = "Examples:\n  tidelog cluster force-recover --config broker.toml --lost 2,3 \
                      --dry-run\n  tidelog cluster force-recover --profile prod --lost 4,5"
    )]
    ForceRecover(force_recover::ForceRecover),
    /// End the hold of a cluster that was restored from copies, or whose brokers have all moved
    ///
    /// The cluster takes the object store over from its original, and starts its links, webhooks and
    /// subscriptions. Stop the original first, and never release a rehearsal. This cannot be undone.
    /// See docs/runbooks/restore-snapshots.md.
    #[command(
        after_help = "Examples:\n  tidelog cluster release --dry-run\n  tidelog cluster release"
    )]
    Release(release::Release),
    /// Back up topics with their records, settings and committed offsets to a directory
    Backup(backup::Backup),
    /// Restore a backup, or some of its topics with their queues
    Restore(backup::Restore),
}

impl Cluster {
    pub fn run(
        self,
        open_data_dir: force_recover::OpenDataDir,
        request_formation: form::RequestFormation,
    ) -> Result<()> {
        let target = &self.target;
        match &self.command {
            // `status` may have to wait until a broker is reachable.
            Command::Status(show) => output::run(show.run(target)),
            Command::Check(check) => {
                target.administer(async |admin, json| check.run(admin, json).await)
            }
            Command::Balance(balance) => {
                target.administer(async |admin, json| balance.run(admin, json).await)
            }
            Command::Scrub(scrub) => {
                target.administer(async |admin, json| scrub.run(admin, json).await)
            }
            Command::Feature(feature) => {
                target.administer(async |admin, json| feature.run(admin, json).await)
            }
            Command::Form(_) if target.is_named_by_flag() => bail!(
                "--profile does not apply, and neither does --bootstrap, because the command calls \
                 the peer port: pass a broker's configuration with --config"
            ),
            Command::Form(form) => form.run(request_formation, target.json()),
            Command::ForceRecover(recover) => recover.run(target, open_data_dir),
            Command::Release(release) => {
                target.administer(async |admin, json| release.run(admin, json).await)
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

/// Decodes the tagged field of a response to `operation`. `error_of` gives its code and its message.
fn decode<R: prost::Message + Default>(
    operation: &str,
    field: &Bytes,
    error_of: fn(&R) -> (i32, &String),
) -> tidelog_client::Result<R> {
    let (code, message) = match R::decode(field.clone()) {
        Ok(response) => match error_of(&response) {
            (0, _) => return Ok(response),
            (code, message) => (ErrorCode(code as i16), message.clone()),
        },
        Err(error) => (ErrorCode::INVALID_REQUEST, error.to_string()),
    };
    Err(Error::Broker {
        what: operation.to_owned(),
        code,
        message: Some(message),
    })
}
