//! `tidelog journal`: moves the journal of a stopped broker, or gives up one that the broker refuses.

use crate::start::Settings;
use anyhow::{Result, anyhow, bail};
use clap::Subcommand;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::data_dir::{DataDirError, StoppedBroker};
use tidelog_broker::formation::Formation;
use tidelog_replication::journal_volume::{JournalDirError, JournalId, Moved};

#[derive(Debug, Subcommand)]
pub enum Journal {
    /// Move the journal to journal.dir, or into data.dir if journal.dir is not set. After an
    /// interruption, repeat the command
    #[command(
        after_help = "Examples:\n  tidelog journal move --config /etc/tidelog/broker.toml\n  \
                      tidelog journal move --config broker.toml --set journal.dir=/mnt/journal"
    )]
    Move {
        #[command(flatten)]
        settings: Settings,
    },
    /// Give up a journal that the broker refuses, so that its next start rebuilds every replica from
    /// the other brokers. Partitions without another replica are lost
    #[command(
        after_help = "Example:\n  tidelog journal rebuild --config broker.toml --lost 5f0c9d1e7a3b2468"
    )]
    Rebuild {
        #[command(flatten)]
        settings: Settings,
        /// The id of the journal, which the refused broker has printed
        #[arg(long, value_name = "ID")]
        lost: JournalId,
        /// Only show what the command would do
        #[arg(long)]
        dry_run: bool,
    },
}

impl Journal {
    pub fn run(self) -> Result<()> {
        match self {
            Journal::Move { settings } => move_journal(&settings.load()?),
            Journal::Rebuild {
                settings,
                lost,
                dry_run: true,
            } => preview_rebuild(&settings.load()?, lost),
            Journal::Rebuild { settings, lost, .. } => order_rebuild(&settings.load()?, lost),
        }
    }
}

/// These errors state their causes, so their sources are not attached again.
fn explain(error: JournalDirError) -> anyhow::Error {
    anyhow!("{error}")
}

fn lock(config: &BrokerConfig) -> Result<StoppedBroker> {
    StoppedBroker::lock(config).map_err(|error| match error {
        DataDirError::Locked(_) => anyhow!("{error}: stop the broker first"),
        other => anyhow!("{other}"),
    })
}

fn move_journal(config: &BrokerConfig) -> Result<()> {
    let broker = lock(config)?;
    let layout = &broker.layout;
    match layout.move_journal().map_err(explain)? {
        Moved::NoJournal => println!(
            "{} has no journal, so there is nothing to move",
            layout.data_dir.display()
        ),
        Moved::InPlace(dir) => println!("the journal is in {} already", dir.display()),
        Moved::Done { from, to } => println!(
            "moved the journal from {} to {}",
            from.display(),
            to.display()
        ),
    }
    Ok(())
}

fn preview_rebuild(config: &BrokerConfig, lost: JournalId) -> Result<()> {
    let broker = lock(config)?;
    let Err(refusal) = broker.layout.check() else {
        bail!("the broker does not refuse its journal, so there is nothing to order: start it");
    };
    if refusal.lost_journal() != Some(lost) {
        bail!("the broker does not refuse journal {lost}: {refusal}");
    }
    let me = config.broker_id();
    println!("would give up journal {lost}, and the partitions that only broker {me} has");
    Ok(())
}

fn order_rebuild(config: &BrokerConfig, lost: JournalId) -> Result<()> {
    let broker = lock(config)?;
    let me = config.broker_id();
    // An empty data directory that may not form a cluster waits for the brokers of its old one.
    let awaits_cluster = !broker.is_used && Formation::of(config) != Formation::Automatic;
    let expects_others = awaits_cluster || config.seeds().iter().any(|seed| seed.broker != me);
    let ordered = broker.layout.order_rebuild(lost, expects_others);
    if let Some(kept) = ordered.map_err(explain)?.set_aside {
        println!(
            "the refused files are in {}; delete them when the cluster is healthy",
            kept.display()
        );
    }
    println!(
        "journal {lost} is given up: start broker {me}, and keep all other brokers running until it \
         is ready"
    );
    Ok(())
}
