//! `tidelog queue`: share groups as the queues that they are to people. What is known of one is
//! [`status`]; [`peek`] and [`take`] print records by [`records`], [`redrive`] brings dead letters
//! back.

mod describe;
mod list;
mod peek;
mod records;
mod redrive;
mod status;
mod take;

pub use describe::describe;

use crate::output::Target;
use anyhow::Result;
use clap::{Args, Subcommand};
use peek::Peek;
use redrive::Redrive;
use take::Take;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog queue list\n  tidelog queue describe jobs\n  \
                  tidelog queue take jobs -n 10\n  tidelog queue redrive jobs --execute"
)]
pub struct Queue {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show all queues: how many records wait in each, and how many are with members
    #[command(after_help = "Example:\n  tidelog queue list --output json")]
    List,
    /// Show a queue by partition: what waits since when, what holds it up, what was given up
    #[command(after_help = "Examples:\n  tidelog queue describe jobs\n  \
                      tidelog queue describe jobs --records")]
    Describe {
        group: String,
        /// Show each record that a member has or gave back, not only the first of each partition
        #[arg(long)]
        records: bool,
    },
    /// Print the records that are next, and leave them where they are
    #[command(after_help = "Examples:\n  tidelog queue peek jobs\n  \
                            tidelog queue peek jobs -n 100 --long")]
    Peek(Peek),
    /// Take records out of a queue, and print them
    ///
    /// What is printed is dealt with, unless --give-back or --reject says otherwise.
    #[command(after_help = "Examples:\n  tidelog queue take jobs\n  \
                            tidelog queue take jobs -n 10 --give-back\n  \
                            tidelog queue take jobs -n 1 --reject")]
    Take(Take),
    /// Bring dead letters back to the queues that gave them up; shows how many unless --execute
    ///
    /// A record that its topic still has is handed out again to that queue alone. Where it is gone,
    /// the dead letter's copy is written there. Letters of other clients come back too, if they say
    /// in headers where the record was.
    #[command(after_help = "Examples:\n  tidelog queue redrive jobs\n  \
                            tidelog queue redrive jobs --reason timeout --since 2h --execute\n  \
                            tidelog queue redrive jobs --topic orders:0 --offset 17 --execute\n  \
                            tidelog queue redrive --letters orders.dlq --execute")]
    Redrive(Redrive),
}

impl Queue {
    pub fn run(self) -> Result<()> {
        let target = self.target;
        target.administer(async |admin, json| match self.command {
            Command::List => list::list(admin, json).await,
            Command::Describe { group, records } => describe(admin, &group, records, json).await,
            Command::Peek(peek) => peek.run(admin, target.client()?, json).await,
            Command::Take(take) => take.run(admin, target.client()?, json).await,
            Command::Redrive(redrive) => redrive.run(admin, target.client()?, json).await,
        })
    }
}
