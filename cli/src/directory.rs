//! `tidelog directory`: an operator's decisions about the data directory of a broker on this machine.

use crate::start::Settings;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Subcommand;
use std::path::Path;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::data_dir::{DataDirError, StoppedBroker, consent};
use tidelog_replication::Roster;

#[derive(Debug, Subcommand)]
pub enum Directory {
    /// Let a running broker that waits for consent be rebuilt. Its earlier data directory can then
    /// never take part again, and the partitions that only that directory has are lost
    #[command(after_help = "Example:\n  tidelog directory admit --config /etc/tidelog/broker.toml")]
    Admit {
        #[command(flatten)]
        settings: Settings,
    },
    /// Let a stopped broker start again, although a peer has reported that its data directory was
    /// replaced or lost, or is an older copy
    #[command(
        after_help = "Example:\n  tidelog directory reinstate --config /etc/tidelog/broker.toml"
    )]
    Reinstate {
        #[command(flatten)]
        settings: Settings,
    },
}

impl Directory {
    pub fn run(self) -> Result<()> {
        match self {
            Directory::Admit { settings } => admit(&settings.load()?),
            Directory::Reinstate { settings } => reinstate(&settings.load()?),
        }
    }
}

fn admit(config: &BrokerConfig) -> Result<()> {
    let (path, broker) = (Path::new(&config.fixed.data_dir), config.broker_id());
    let is_given = consent::give(path, broker).map_err(|error| anyhow!("{error}"))?;
    ensure!(
        is_given,
        "broker {broker} is not running on {}: start it first, because a consent applies only to \
         the process that waits for it",
        path.display()
    );
    println!(
        "if broker {broker} is waiting for consent, it is rebuilt as soon as that is safe; follow \
         it with `tidelog health --ready --wait 3600`"
    );
    Ok(())
}

fn reinstate(config: &BrokerConfig) -> Result<()> {
    let stopped = StoppedBroker::lock(config).map_err(|error| match error {
        DataDirError::Locked(_) => anyhow!("{error}: stop the broker first"),
        other => anyhow!("{other}"),
    })?;
    let (path, broker) = (&stopped.layout.data_dir, config.broker_id());
    let Some(identity) = &stopped.layout.identity else {
        bail!("no broker has used {}: check data.dir", path.display());
    };
    let failed = || format!("cannot update peers.json in {}", path.display());
    let mut roster = Roster::read(path, identity.incarnation).with_context(failed)?;
    if !roster.clear_marks() {
        println!(
            "the data directory of broker {broker} is not marked as replaced or as an older copy"
        );
        return Ok(());
    }
    roster.write(path).with_context(failed)?;
    println!(
        "broker {broker} can start again, and ignores any forced recovery that has declared it lost. \
         It stops again if its cluster has admitted another data directory in its place, or has seen a \
         later state of this one"
    );
    Ok(())
}
