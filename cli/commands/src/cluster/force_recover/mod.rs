//! `tidelog cluster force-recover`: continues from the survivors after the loss of a majority, or from
//! restored copies of the data directories.

mod report;

use crate::lost_majority;
use crate::output::{self, Target};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, IsTerminal as _};
use std::path::PathBuf;
use std::time::Duration;
use tidelog_client::Admin;
pub use tidelog_proto_recovery::RecoveryResponse;
use tidelog_proto_recovery::{LOST_MAX, RecoveryRequest, Stage, TAG};
use tidelog_values::cold::CollectMap as _;
use tokio::time::Instant;

const OPERATION: &str = "force a recovery";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After waiting this long, the command prints what it is waiting for.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// A broker's data directory on this machine. The binary provides it, because this crate cannot read
/// one.
pub trait DataDir {
    /// The address for clients, if the broker is running.
    fn client_address(&self) -> Option<String>;
    /// What a recovery without the `lost` brokers would do, or has done. It waits for the
    /// `survivors` at these peer addresses, and for those that the data directory knows. With
    /// `is_restored`, no survivor counts as intact.
    fn plan(
        &mut self,
        lost: &[i32],
        survivors: &BTreeMap<i32, String>,
        is_restored: bool,
    ) -> Result<RecoveryResponse>;
    /// Stores the order for the last plan, and returns its path.
    fn store_order(&self) -> Result<PathBuf>;
}

/// Opens the data directory of a configuration file and further settings.
pub type OpenDataDir = fn(Option<PathBuf>, Vec<String>) -> Result<Box<dyn DataDir>>;

#[derive(Debug, Args)]
pub struct ForceRecover {
    /// The ids of all brokers that are lost for good
    #[arg(long, required_unless_present = "restored", value_name = "ID,...", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    lost: Vec<i32>,
    /// The data directories were restored from snapshots or other copies. Run this on each of them
    /// before you start its broker
    #[arg(long)]
    restored: bool,
    /// Surviving brokers that a plan without a controller does not list, with their peer addresses
    #[arg(long, value_name = "ID@HOST:PORT,...", value_delimiter = ',', value_parser = parse_survivor)]
    survivors: Vec<(i32, String)>,
    /// Configuration file of a surviving broker on this machine; needed if there is no controller
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Setting that overrides the file and the environment. Can be repeated
    #[arg(long = "set", value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Only print what would survive and what may be lost
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl ForceRecover {
    pub fn run(&self, target: &Target, open_data_dir: OpenDataDir) -> Result<()> {
        let lost = Vec::from_iter(BTreeSet::from_iter(self.lost.iter().copied()));
        ensure!(
            lost.len() <= LOST_MAX,
            "--lost may list at most {LOST_MAX} brokers"
        );
        if let Some((broker, _)) = self
            .survivors
            .iter()
            .find(|(broker, _)| lost.contains(broker))
        {
            bail!("both --lost and --survivors list broker {broker}");
        }
        // A container has its settings in the environment, and often a profile for its own broker.
        let is_in_container =
            std::env::var_os("TIDELOG_DATA_DIR").is_some() && !target.is_named_by_flag();
        if self.config.is_none() && self.set.is_empty() && !is_in_container {
            ensure!(
                !self.restored,
                "--restored changes a data directory, and is never sent to a cluster: pass the \
                 restored broker's file with --config"
            );
            if let Some(reason) = quorum_error(target)? {
                bail!(
                    "the cluster has no controller ({reason}): run the command with --config on every \
                     surviving broker; see docs/runbooks/lost-majority.md"
                );
            }
            return self.run_online(target, &lost);
        }
        let mut data_dir = open_data_dir(self.config.clone(), self.set.clone())?;
        let Some(address) = data_dir.client_address().filter(|_| !self.restored) else {
            return self.run_offline(target, &lost, &mut *data_dir);
        };
        let target = target.clone().or_bootstrap(address);
        let quorum_error = quorum_error(&target).context(
            "the broker is running, but cannot be asked whether it has a controller; pass the options \
             that its clients need, or stop it if the cluster has lost its majority",
        )?;
        match quorum_error {
            Some(_) => self.run_offline(&target, &lost, &mut *data_dir),
            None => self.run_online(&target, &lost),
        }
    }

    fn run_offline(&self, target: &Target, lost: &[i32], data_dir: &mut dyn DataDir) -> Result<()> {
        let survivors = self.survivors.iter().cloned().collect_map();
        let plan = data_dir.plan(lost, &survivors, self.restored)?;
        ensure!(
            plan.is_plan || self.dry_run || !self.restored,
            "the broker is running: pass --dry-run for the report of its recovery, or stop all \
             restored brokers to order another one"
        );
        report::print(&plan, target.json())?;
        if !plan.is_plan || !self.is_confirmed()? {
            return Ok(());
        }
        let path = data_dir.store_order()?;
        let next = "to carry it out, and then repeat the command with --dry-run for the report.";
        match self.restored {
            // A copy must not start without its order.
            true => eprintln!("The order is stored. Start this broker {next}"),
            false => eprintln!(
                "The order is stored. Start or restart this broker within an hour {next}\nUntil then, \
                 deleting {} cancels it.",
                path.display()
            ),
        }
        Ok(())
    }

    fn run_online(&self, target: &Target, lost: &[i32]) -> Result<()> {
        target.administer(async |admin, json| {
            let mut response = call(admin, lost, true).await?;
            if response.is_plan {
                report::print(&response, json)?;
                if !self.is_confirmed()? {
                    return Ok(());
                }
                response = call(admin, lost, false).await?;
            }
            let (began, mut reported) = (Instant::now(), String::new());
            while response.recovery.stage() != Stage::Finished && !self.dry_run {
                if began.elapsed() >= NOTICE_DELAY
                    && !response.waiting_for.is_empty()
                    && response.waiting_for != reported
                {
                    reported = response.waiting_for;
                    eprintln!("still waiting: {}", crate::color::plain(&reported));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                response = call(admin, lost, true).await?;
                ensure!(
                    !response.is_plan,
                    "another recovery has taken the place of this one"
                );
            }
            report::print(&response, json)
        })
    }

    /// False for a dry run.
    fn is_confirmed(&self) -> Result<bool> {
        if self.dry_run || self.yes {
            return Ok(self.yes);
        }
        let input = std::io::stdin();
        ensure!(
            input.is_terminal(),
            "nothing was changed; pass --yes to go ahead"
        );
        eprint!("This cannot be undone. Type \"yes\" to go ahead: ");
        let mut line = String::new();
        input.lock().read_line(&mut line)?;
        ensure!(line.trim() == "yes", "nothing was changed");
        Ok(true)
    }
}

fn parse_survivor(text: &str) -> Result<(i32, String), &'static str> {
    let parse = || {
        let (id, address) = text.split_once('@')?;
        address.rsplit_once(':')?.1.parse::<u16>().ok()?;
        Some((id.parse().ok().filter(|id| *id >= 0)?, address.to_owned()))
    };
    parse().ok_or("expected ID@HOST:PORT, as in seed.brokers")
}

/// Why the cluster has no controller; `None` if it has one. An election takes less than this waits.
fn quorum_error(target: &Target) -> Result<Option<String>> {
    let mut error = None;
    output::run(async {
        let config = target.client()?;
        let began = Instant::now();
        loop {
            error = lost_majority::quorum_error(config.clone()).await?;
            if error.is_none() || began.elapsed() >= NOTICE_DELAY {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })?;
    Ok(error)
}

async fn call(admin: &Admin, lost: &[i32], is_dry_run: bool) -> Result<RecoveryResponse> {
    let lost = lost.to_vec();
    let field = RecoveryRequest { lost, is_dry_run }.encode_to_vec().into();
    let response = admin.call_tagged(OPERATION, false, (TAG, field), |field| {
        read(field).map(drop)
    });
    let response = response.await?;
    let response = response.context("the controller is not Tidelog, or must be upgraded first")?;
    Ok(read(&response)?)
}

fn read(field: &Bytes) -> tidelog_client::Result<RecoveryResponse> {
    super::decode(OPERATION, field, |it| (it.error_code, &it.error_message))
}
